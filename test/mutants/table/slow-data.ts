/** Deliberate bugs in how S3, volumes and store sync follow the pace of links and disks. */
import type { Edit, Mutant } from "../mutant.ts";

const caughtIn =
  (file: string) =>
  (name: string, title: string, ...edits: Edit[]): Mutant => ({
    name: `pace.${name}`,
    test: [file, title],
    edits,
  });

const stores = caughtIn("s3/slow-stores");
const standbys = caughtIn("s3/standbys");
const mirror = caughtIn("volume/slow-mirror");
const owner = caughtIn("volume/slow-owner");
const thin = caughtIn("volume/thin-links");
const sync = caughtIn("sync/window");

const THIN = "volume/owner/thin-links";

export const slowDataMutants: readonly Mutant[] = [
  owner("thin-owner-stays", "its own thin links", [THIN, "node.handOver(map.id, DRAIN_MS);", ";"]),
  owner("thin-owner-leaves-early", "empties its window", [THIN, "map.id, «DRAIN_MS»", "undefined"]),
  thin("thin-owner-leaves-for-thin-links", "an owner stays", [THIN, "otherMs < THIN_MS", "true"]),
  thin("thin-owner-leaves-for-little", "an owner stays", [
    THIN,
    "ownMs > FASTER_FACTOR * otherMs",
    "true",
  ]),
  thin("thin-owner-leaves-fast-link", "an owner stays", [THIN, "ownMs > THIN_MS", "true"]),
  thin("thin-owner-measures-once", "an owner stays", [THIN, "round < «ROUND_COUNT»", "1"]),
  thin("thin-owner-leaves-own-client", "an owner stays", [
    THIN,
    "this.newestRemoteWrite() <= period.seq",
    "false",
  ]),
  thin("thin-owner-leaves-no-quorum", "an owner stays", [
    THIN,
    "Math.max(2, map.writeQuorum)",
    "2",
  ]),
  thin("thin-owner-measures-without-need", "an owner stays", [THIN, "!isPaced", "false"]),
  thin("thin-owner-measures-without-rest", "asks once", [
    THIN,
    "nowMs < this.restsUntilMs",
    "false",
  ]),
  stores("far-store-counts-as-near", "an upload fills", [
    "(this.shortestMs ?? 0) >= FAR_MS",
    "false",
  ]),
  stores("upload-floods-link", "thin link short", ["Math.min(wanted, limit)", "limit"]),
  stores("refills-flood-link", "thin link short", ["this.heldBytes < limitBytes", "true"]),
  stores("fixed-wait-for-holder", "a second holder", [
    "decayedPeakMs(paces.of(next).readTime, deps.monotonicMs())",
    "0",
  ]),
  stores("slow-store-awaited", "one slow disk", [
    "behind.every(({ pace }) => pace.isSlow)",
    "false",
  ]),
  stores("one-pause-makes-slow", "one slow disk", ["startedMs < this.lateMs", "false"]),
  stores("uploads-end-together", "one after the other", ["other.ticket <= ticket", "true"]),
  stores("backlog-grows", "has a backlog", ["this.isSkipped(target)", "false"]),
  stores("needed-store-skipped", "has a backlog", ["!other.pace.hasFailed", "true"]),
  standbys("no-standby", "still counts as down", ["placement.standbys(id, targets)", "[]"]),
  standbys("slow-store-no-standby", "dropped as slow", [
    "this.standbys.addSlow(target.node);",
    ";",
  ]),
  standbys("refused-standby-counted", "is not counted", ["return «!isRefused»;", "true"]),
  standbys("silent-standby-chosen", "no standby answers", [
    "s3/chunks/transfer/standbys",
    'if (answer.kind !== "chunk.ack") continue;',
    ";",
  ]),
  mirror("mirror-paces-writes", "stays stale under load", [
    "peer.pacingMs >= PACING_MS_MAX",
    "false",
  ]),
  mirror("resync-not-deferred", "stays stale under load", ["peer.deferredMs === 0", "true"]),
  mirror("slow-mirror-flaps", "stays stale under load", ["(«peer.pacingMs === 0» ||", "true"]),
  mirror("own-mirror-sets-pace", "no mirror becomes stale", [
    "Math.max(FASTER_COUNT_MIN, map.writeQuorum)",
    "map.writeQuorum",
  ]),
  mirror("harmless-lag-counts", "no write waits", ["this.writes.isAnyWaiting", "true"]),
  mirror("needed-mirror-deferred", "needs it", ["owner.isServing() && !isStalled", "true"]),
  owner("snapshot-reads-flood-link", "room for heartbeats", [
    'call.kind !== "volume.snapshot-read"',
    "true",
  ]),
  owner("mirror-reads-flood-link", "room for heartbeats", [
    "this.fitsReadWindow(each, replyBytes)",
    "true",
  ]),
  owner("backlog-stops-pings", "has a backlog", [
    "this.isPingDue(peer, nowMs)",
    "this.isPingDue(peer, nowMs) && !host.isBacklogged(peer.node)",
  ]),
  owner("fixed-mirror-lag", "is slow too", [
    "adaptiveTimeout(host.limits.lagMs, tookMs)",
    "host.limits.lagMs",
  ]),
  owner("no-pong-without-ping", "a long message", [
    "host.monotonicMs() - known.pongMs >= 2 * host.limits.pingMs",
    "false",
  ]),
  owner("arriving-answer-is-silence", "a long message", [
    "stream.isArriving(node.host.partialBytes(this.owner))",
    "false",
  ]),
  owner("stuck-message-keeps-stream", "a long message", ["partialBytes !== before", "true"]),
  owner("replay-floods-link", "its lost writes", ["this.round.bytes >= limitBytes", "false"]),
  owner("batch-gets-no-transfer-time", "crowded for a moment", [
    "0 : «this.replicator.transitMs(peer)»",
    "0",
  ]),
  owner("slow-commit-deposes-owner", "a working leader", ["owner.proposed === map", "false"]),
  owner("claim-cut-short", "the first claim", [
    "volume/owner/swap",
    'host.ask({ kind: "volume.swap", map })',
    'host.ask({ kind: "volume.swap", map }, SWAP_MS)',
  ]),
  owner("no-poll-backoff", "polls back off", ["this.pollCount++", "0"]),
  sync("sync-floods-link", "a thin link", [
    "flyingBytes >= windowBytes(transfer.sendWindow, ctx.monotonicMs)",
    "false",
  ]),
  sync("slow-disk-shrinks-window", "a slow disk", ["nowMs - WINDOW_MS / RESPONSE_FACTOR", "0"]),
];
