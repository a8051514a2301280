/** Deliberate bugs that take a slow part for a dead one, or a stuck part for a working one. */
import type { Edit, Mutant } from "../mutant.ts";

const bySeed = (name: string, ...edits: Edit[]): Mutant => ({
  name: `slow.${name}`,
  area: "slow",
  edits,
});

const byTest = (name: string, title: string, ...edits: Edit[]): Mutant => ({
  name: `slow.${name}`,
  test: ["sim/slow-parts", title],
  edits,
});

const byLease = (name: string, title: string, edit: Edit): Mutant => ({
  name: `slow.${name}`,
  test: ["sim/slow-leases", title],
  edits: [edit],
});

export const slowMutants: readonly Mutant[] = [
  bySeed(
    "fixed-election-timer",
    [
      "Math.max(backedOffMs(floorMs, state.pacing.lateRounds.count), adaptiveTimeout(floorMs, flushMs))",
      "floorMs",
    ],
    ["&& «voteWriteSinceMs(state) !== null»", "false"],
  ),
  bySeed("begin-resent-into-moving-link", ["hasVersion(inflights, version)", "false"]),
  bySeed("stuck-primary-keeps-log", ["this.failover.isStuck(config, sample)", "false"]),
  bySeed("queued-write-times-out", ["state.pacing.queueMovedMs + requestMs", "0"]),
  bySeed("moving-link-times-out", ["id === this.oldest", "false"]),
  bySeed("clock-not-awaited", ['boundsOf(round, "wallMs") === null && deps.isGateOpen()', "false"]),
  byTest("send-window-unbounded", "on thin links", [
    "Math.max(WINDOW_BYTES_MIN, recentBytes(window, nowMs))",
    "Infinity",
  ]),
  byTest("late-ack-ignored", "a late ack keeps", ["LEASES_REMEMBERED * leaseMs", "leaseMs / 2"]),
  byTest("late-ack-allows-reads", "a late ack keeps", [
    "paxos/lease",
    "countLeaseAck(state, from, requestId, body)",
    "(leading?.leases.has(requestId) && leading.leases.set(requestId, ctx.monotonicMs), $&)",
  ]),
  byTest("batch-resent-into-moving-link", "on thin links", ["this.transitMs(peer)", "0"]),
  byTest("client-far-ahead", "on thin links", ["this.isFarAhead()", "false"]),
  byTest("no-election-backoff", "elections back off", ["lateRounds.count + 1", "0"]),
  byTest("slow-candidate-outrun", "whose messages are slow", [
    "body.epoch < votes.epoch && shouldAck(ctx, from, body)",
    "false",
  ]),
  byTest("read-times-out-behind-values", "a read at a follower", [
    "Math.min(QUEUED_MS_MAX, timeoutMs)",
    'body.kind === "kv.read" ? 0 : QUEUED_MS_MAX',
  ]),
  byTest("calls-share-a-link", "reads do not wait behind", [
    'kind === "paxos.call" || kind === "paxos.result"',
    "false",
  ]),
  byTest("fixed-forward-window", "thousands of puts", [
    "FORWARDS_MIN + state.pacing.forwardGrowth",
    "FORWARDS_MIN",
  ]),
  byTest("forward-window-unbounded", "thousands of puts", [
    "forwardGrowth, «FORWARDS_MAX»)",
    "Infinity",
  ]),
  byTest("forwarded-queue-times-out", "thousands of puts", [
    "pacing.forwardGrowth > 0 && version > 0",
    "false",
  ]),
  {
    name: "slow.calls-fill-the-link",
    test: ["wire/link", "forwarded writes"],
    edits: [['body.kind === "paxos.call" ? 0 : 1', "1"]],
  },
  {
    name: "slow.no-commit-delay",
    test: ["node/journal", "after a slow flush"],
    edits: [["if («this.wasSlow»)", "false"]],
  },
  byTest("slow-storage-asked-first", "only the first receipt", ["paceMs(a) - paceMs(b)", "0"]),
  byTest("early-read-refused", "for the moments", [
    "state.leading.clients.earlyRequests.length < EARLY_REQUESTS_MAX",
    "false",
  ]),
  byTest("successor-writes-first", "hands over in four", ["!isDiskSlow(ctx)", "true"]),
  byLease("keep-alive-queued", "waits for no flush", [
    "if («tryBypassQueue(ctx, command)»)",
    "false",
  ]),
  byLease("keep-alive-passes-expiry", "once the expiry", [
    "equalBytes(now.body, later.body)",
    "true",
  ]),
  byLease("keep-alive-passes-found", "at a new leader", [
    "Math.max(state.last, leading.ownVersion)",
    "state.last",
  ]),
  byLease("keep-alive-shortens", "does not shorten", ["Math.max(«earliestMs», draft", "0"]),
  byLease("refused-candidate-waits", "after the loss", [
    "state.electing?.epoch === body.epoch",
    "false",
  ]),
  byTest("successor-never-named", "hands over in four", [
    "roundTimeoutMs(ctx, HANDOVER_MS)",
    "HANDOVER_MS",
  ]),
  byTest("overtaken-candidate-waits", "has been overtaken", [
    "isOvertaken(ctx, body.epoch)",
    "false",
  ]),
  byTest("late-leader-deposed", "followers wait longer", ["delayMs < limitMs", "false"]),
  byTest("own-pause-counted", "followers wait longer", [
    "monotonicMs - pacing.renewedMs - 2 * renewMs",
    "0",
  ]),
  byTest("dead-leader-awaited", "followers wait longer", ["&& «isExtended»", "false"]),
  byTest("outpaced-leader-stays", "disk alone holds up", ["isOutpaced(ctx, leading)", "false"]),
  byTest("inflights-unbounded", "a bounded amount", [
    "bytesOf(inflights) >= INFLIGHT_BYTES_MAX",
    "false",
  ]),
  byTest("lease-names-unsent", "a bounded amount", ["lowestVersion(inflights) - 1", "state.last"]),
  byTest("fetch-repeated", "a bounded amount", [
    "adaptiveTimeout(FETCH_MS, pacing.fetchTookMs)",
    "FETCH_MS",
  ]),
  byTest("lag-for-each-block", "does not pace", [
    "this.allowedLagMs(behind, nowMs - sinceMs)",
    "LAG_MS",
  ]),
  byTest("cut-off-owner-stays", "gives the volume up", [
    "nowMs - leaderHeardMs >= UNCOMMITTED_MS",
    "false",
  ]),
  {
    name: "slow.frontend-paces-log",
    test: ["log/merge/dist", "until there is more to sign"],
    edits: [["areMostDone && canSign", "false"]],
  },
  {
    name: "slow.frontends-get-no-time",
    test: ["log/merge/dist", "most frontends are as slow"],
    edits: [["2 * senders.filter(isSenderDone).length > senders.length", "true"]],
  },
  byTest("latched-primary-replaced", "halted on purpose", ["merge?.latch !== null", "false"]),
  byTest("stuck-secondary-takes-over", "leaves a working primary", [
    "(merge.signedSize ?? 0) > signedSize",
    "false",
  ]),
  byTest("unsettled-counts-as-unsigned", "leaves a working primary", [
    "log/merge/promotion/waiting",
    "(index ?? signedSize) >= signedSize",
    "true",
  ]),
  byTest("fixed-wait-for-receipt", "a receipt waits", [
    "adaptiveTimeout(PUT_WAIT_MS, state.writeTookMs)",
    "PUT_WAIT_MS",
  ]),
];
