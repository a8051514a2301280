/** Deliberate bugs in revisions, leases, watches and tokens. */
import type { Mutant } from "../mutant.ts";

const API = "kv/etcd/api";
const FORMATS = "kv/formats";
const LEASE_CLOCK = "kv/lease-clock";
const PORT = "kv/etcd/port";
const SERVICES = "kv/etcd/services";
const REMOVAL = "kv/removal";
const SERVICE = "kv/service";

export const kvMutants: readonly Mutant[] = [
  {
    name: "kv.second-wide-delete-dropped",
    test: ["kv/removal", "two wide deletes in one transaction"],
    edits: [["spans.length <= 1", "true"]],
  },
  {
    name: "kv.upgrade-without-readers",
    test: [FORMATS, "the store stays in format 1"],
    edits: [["kv/service", "=> «!readers.includes(id)»", "false"]],
  },
  {
    name: "kv.value-taken-for-head",
    test: [FORMATS, "answers as one of format 2"],
    edits: [["row.version > headsAfter.version", "row.value.length === 37"]],
  },
  {
    name: "kv.format-raised-twice",
    test: [FORMATS, "is never left"],
    edits: [["|| «state.headsAfter !== null»", "false"]],
  },
  {
    name: "kv.unwritten-events-missed",
    test: [FORMATS, "answers as one of format 2"],
    edits: [["if («revision >= firstUnwritten»)", "false"]],
  },
  {
    name: "kv.full-disk-keeps-value",
    test: [SERVICE, "a delete keeps no old value"],
    edits: [["if («term.isTight») this.ops", "false"]],
  },
  {
    name: "kv.key-written-twice",
    test: [SERVICE, "writes each key once"],
    edits: [["if («draft.written.has(name)»)", "false"]],
  },
  {
    name: "kv.large-request-shares-batch",
    test: [SERVICE, "never exceeds what the store takes"],
    edits: [["&& («!draft.isEmpty» ||", "false"]],
  },
  {
    name: "kv.renewal-forgotten",
    test: [SERVICE, "expires with its keys"],
    edits: [["if («lease !== null») restartLease(draft, id,", "false"]],
  },
  {
    name: "kv.renewal-keeps-stamp",
    test: [LEASE_CLOCK, "ends early"],
    edits: [["lease !== null && «lease.stampMs !== null»", "false"]],
  },
  {
    name: "kv.lease-without-grace",
    test: [LEASE_CLOCK, "grace"],
    edits: [["Math.max(graceEndMs, leftUntilMs)", "leftUntilMs"]],
  },
  {
    name: "kv.stamp-beside-old-release",
    test: [LEASE_CLOCK, "until the cluster's format is raised"],
    edits: [["clusterFormatOf(draft.before) < LEASE_CLOCK_FORMAT", "false"]],
  },
  {
    name: "kv.recovery-keeps-lease-clock",
    test: [LEASE_CLOCK, "recovery"],
    edits: [["compacted: revision, leaseClockMs: «null»", "state.leaseClockMs"]],
  },
  {
    name: "kv.lease-of-another-token",
    test: [SERVICE, "is open to others as far as"],
    edits: [["if («caller !== lease.owner»)", "false"]],
  },
  {
    name: "kv.reader-renews-lease",
    test: [SERVICE, "is open to others as far as"],
    edits: [["kv/leases", 'mayWrite || «use === "read"»', "true"]],
  },
  {
    name: "kv.foreign-lease-listed",
    test: [SERVICE, "is open to others as far as"],
    edits: [["|| «isReadable(id)»", "true"]],
  },
  {
    name: "kv.sweep-overtakes-watch",
    test: ["kv/compaction", "stay for as long as a watch reads"],
    edits: [["revision < «dueBelow»", "state.compacted"]],
  },
  {
    name: "kv.watch-skips-erased-event",
    test: ["kv/compaction", "once its events are erased"],
    edits: [["«historyRowAt(source, revision, part) === null»", "false"]],
  },
  {
    name: "kv.watch-reads-erased-value",
    test: ["kv/compaction", "a full disk kept no value"],
    edits: [["«!isValueRetained(source, key, after)»", "false"]],
  },
  {
    name: "kv.progress-overtakes",
    test: [SERVICE, "progress never overtakes"],
    edits: [["reached = «Math.min(reached, next - 1)»", "revision"]],
  },
  {
    name: "kv.any-secret",
    test: [API, "gets in"],
    edits: [["equalBytes(each, proof)", "true"]],
  },
  {
    name: "kv.certificate-for-secret",
    test: [API, "gets in"],
    edits: [["? «hash === null» &&", "true"]],
  },
  {
    name: "kv.stranger-is-administrator",
    test: [API, "gets in"],
    edits: [["return «access.token === null» && stranger === null ?", "true"]],
  },
  {
    name: "kv.any-password",
    test: [API, "gets in"],
    edits: [["if («(await authenticateKv(credentials, access, store)) === null»)", "false"]],
  },
  {
    name: "kv.grant-without-start",
    test: [API, "reaches only its keys"],
    edits: [["granted.from <= from", "true"]],
  },
  {
    name: "kv.grant-without-end",
    test: [API, "reaches only its keys"],
    edits: [["to <= granted.to", "true"]],
  },
  {
    name: "kv.reader-writes",
    test: [API, "reaches only its keys"],
    edits: [['grant.mayWrite || use === "read"', "true"]],
  },
  {
    name: "kv.comparison-unchecked",
    test: [API, "reaches only its keys"],
    edits: [['mayAccess(caller, compare, "read")', "true"]],
  },
  {
    name: "kv.failure-branch-unchecked",
    test: [API, "reaches only its keys"],
    edits: [["[...operation.success, ...operation.failure]", "operation.success"]],
  },
  {
    name: "kv.range-unchecked",
    test: [API, "reaches only its keys"],
    edits: [["!mayPerform(caller, range)", "false"]],
  },
  {
    name: "kv.write-unchecked",
    test: [API, "reaches only its keys"],
    edits: [["!mayPerform(caller, operation)", "false"]],
  },
  {
    name: "kv.watch-unchecked",
    test: [API, "reaches only its keys"],
    edits: [['mayAccess(caller, request, "read")', "true"]],
  },
  {
    name: "kv.anyone-compacts",
    test: [API, "reaches only its keys"],
    edits: [['!mayAccess(caller, EVERY_KEY, "write")', "false"]],
  },
  {
    name: "kv.reader-grants",
    test: [API, "reaches only its keys"],
    edits: [["caller.grants?.some(({ mayWrite }) => mayWrite) === false", "false"]],
  },
  {
    name: "kv.lease-shows-all-keys",
    test: [API, "only its leases"],
    edits: [['mayAccess(caller, keySpan(key), "read")', "true"]],
  },
  {
    name: "kv.all-leases-listed",
    test: [API, "only its leases"],
    edits: [["reads.leases(«caller.name», reader", '""']],
  },
  {
    name: "kv.revoked-token-watches",
    test: [API, "revoked token's streams"],
    edits: [["if («this.isRevoked(opened)») return void", "false"]],
  },
  {
    name: "kv.revoked-token-renews",
    test: [API, "revoked token's streams"],
    edits: [["if («this.hasLostAccess(opened)») throw", "false"]],
  },
  {
    name: "kv.revoked-token-stays",
    test: [API, "revoked token's streams"],
    edits: [["else if («this.hasLostAccess(opened)»)", "false"]],
  },
  {
    name: "kv.token-of-same-name",
    test: [API, "revoked token's streams"],
    edits: [["kv/etcd/store", "matchesToken(proof, token)", "true"]],
  },
  {
    name: "kv.write-sent-twice",
    test: [API, "stalled leader"],
    edits: [["isIdempotent(command)", "true"]],
  },
  {
    name: "kv.renewal-waits-for-old-leader",
    test: [API, "stalled leader"],
    edits: [["isIdempotent(command)", "false"]],
  },
  {
    name: "kv.lock-without-lease",
    test: [API, "ended while it waited"],
    edits: [['numberField(rows[0]?.["create_revision"]) !== created', "false"]],
  },
  {
    name: "kv.lock-of-later-call-freed",
    test: [API, "contender that leaves"],
    edits: [["{ compare, success }", "{ success }"]],
  },
  {
    name: "kv.former-leader-proclaims",
    test: [SERVICES, "passes the leadership on"],
    edits: [["{ compare, success: [operation] }", "{ success: [operation] }"]],
  },
  {
    name: "kv.anyone-maintains",
    test: [SERVICES, "only the administrator"],
    edits: [["kv/etcd/maintenance", "grants !== null", "false"]],
  },
  {
    name: "kv.call-after-goaway",
    test: [PORT, "cannot serve"],
    edits: [["this.finalId !== null", "false"]],
  },
  {
    name: "kv.gzip-unbounded",
    test: [PORT, "gzip"],
    edits: [["maxOutputLength: «bytesMax»", "2 ** 30"]],
  },
  {
    name: "kv.metrics-for-anyone",
    test: [PORT, "metrics"],
    edits: [["request.certificateName?.() == null", "false"]],
  },
  {
    name: "kv.sweep-skips-values",
    test: [SERVICE, "several sweeps"],
    edits: [["draft.view.get(oldAt(at)) !== null", "false"]],
  },
  {
    name: "kv.watch-passes-unsent-event",
    test: [SERVICE, "never its own"],
    edits: [["watch.next <= next && «!takeOut(watch)»", "false"]],
  },
  {
    name: "kv.leases-unbounded",
    test: [SERVICE, "beyond the limit is refused"],
    edits: [["state.leaseCount >= LEASE_COUNT_MAX", "false"]],
  },
  {
    name: "kv.watches-unbounded",
    test: [SERVICE, "beyond the limit are refused"],
    edits: [["this.count >= WATCH_COUNT_MAX", "false"]],
  },
  {
    name: "kv.version-exceeds-room",
    test: [SERVICE, "more operations than fit"],
    edits: [["this.ops.length >= draft.opsLeft", "false"]],
  },
  {
    name: "kv.sweep-exceeds-room",
    test: [SERVICE, "more operations than fit"],
    edits: [["Math.min(changes.length, from + leftCount)", "changes.length"]],
  },
  {
    name: "kv.removed-keys-stay-visible",
    test: [REMOVAL, "is whole from its first version"],
    edits: [["const hidesRemoved = «state.removal !== null» &&", "false"]],
  },
  {
    name: "kv.removal-hides-the-past",
    test: [REMOVAL, "is whole from its first version"],
    edits: [["at >= state.removal.revision", "true"]],
  },
  {
    name: "kv.removed-keys-stay-on-kv",
    test: [REMOVAL, "is whole from its first version"],
    edits: [["if («isBulkDeleted(source, key, row)») return null;\n    if (!isHead", "false"]],
  },
  {
    name: "kv.write-overtakes-removal",
    test: [REMOVAL, "makes a write to one of its keys wait"],
    edits: [["if («draft.state.removal !== null») {", "false"]],
  },
  {
    name: "kv.removal-beside-a-write",
    test: [REMOVAL, "waits for the next version"],
    edits: [["draft.written.size > 0", "false"]],
  },
  {
    name: "kv.sweep-overtakes-result",
    test: [REMOVAL, "is whole from its first version"],
    edits: [["revision < heldFrom", "true"]],
  },
  {
    name: "kv.step-beside-new-members",
    test: [REMOVAL, "makes a second one wait"],
    edits: [["outcomes.length + left.length > 0", "outcomes.length > 0"]],
  },
  {
    name: "kv.deferred-misses-own-writes",
    test: [REMOVAL, "those of one step"],
    edits: [["!isOld && «revision > base»", "false"]],
  },
  {
    name: "kv.watch-reads-half-a-removal",
    test: [REMOVAL, "holds up only the watches"],
    edits: [["watch.next === removal?.revision", "false"]],
  },
  {
    name: "kv.idle-watch-misses-removal",
    test: [REMOVAL, "holds up only the watches"],
    edits: [["source.state.removal?.revision === next", "false"]],
  },
  {
    name: "kv.revoke-takes-foreign-key",
    test: [SERVICE, "may write all its keys"],
    edits: [["if («!lease.isEnding») mustHaveKeys", "false"]],
  },
  {
    name: "kv.overlay-dropped-after-a-part",
    test: ["paxos/gather", "several commits"],
    edits: [["upTo >= applying.partsUpTo", "true"]],
  },
  {
    name: "kv.delete-not-marked",
    test: [SERVICE, "however busy the others were"],
    edits: [["this.unwritten.some(deletesKey)", "false"]],
  },
  {
    name: "kv.unwritten-delete-missed",
    test: [SERVICE, "however busy the others were"],
    edits: [["unwritten.length > 0", "false"]],
  },
  {
    name: "kv.stream-window-not-moved",
    test: ["kv/etcd/port", "new initial window size"],
    edits: [["output.initialWindowBytes > earlierBytes", "false"]],
  },
  {
    name: "kv.stream-window-never-renewed",
    test: ["kv/etcd/port", "several times its window"],
    edits: [["this.stream.wantMore()", "0"]],
  },
];
