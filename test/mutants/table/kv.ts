/** Deliberate bugs in revisions, leases, watches and tokens. */
import type { Mutant } from "../mutant.ts";

const API = "kv/etcd/api.test.ts";
const FORMATS = "kv/formats.test.ts";
const PORT = "kv/etcd/port.test.ts";
const SERVICES = "kv/etcd/services.test.ts";
const REMOVAL = "kv/removal.test.ts";
const SERVICE = "kv/service.long.test.ts";

export const kvMutants: readonly Mutant[] = [
  {
    name: "kv.second-wide-delete-dropped",
    test: ["kv/removal.test.ts", "two wide deletes in one transaction"],
    edits: [["kv/removal", "spans.length <= 1", "true"]],
  },
  {
    name: "kv.upgrade-without-readers",
    test: [FORMATS, "the store stays in format 1"],
    edits: [["kv/service", "=> «!readers.includes(id)»", "false"]],
  },
  {
    name: "kv.value-taken-for-head",
    test: [FORMATS, "answers as one of format 2"],
    edits: [["kv/stored", "row.version > headsAfter.version", "row.value.length === 37"]],
  },
  {
    name: "kv.format-raised-twice",
    test: [FORMATS, "is never left"],
    edits: [["kv/service", "|| «state.headsAfter !== null»", "false"]],
  },
  {
    name: "kv.unwritten-events-missed",
    test: [FORMATS, "answers as one of format 2"],
    edits: [["kv/stored", "if («revision >= firstUnwritten»)", "false"]],
  },
  {
    name: "kv.full-disk-keeps-value",
    test: [SERVICE, "a delete keeps no old value"],
    edits: [["kv/draft", "if («reign.isTight») this.ops", "false"]],
  },
  {
    name: "kv.key-written-twice",
    test: [SERVICE, "writes each key once"],
    edits: [["kv/draft", "if («this.draft.written.has(name)»)", "false"]],
  },
  {
    name: "kv.large-request-shares-batch",
    test: [SERVICE, "never exceeds what the store takes"],
    edits: [["kv/draft", "&& («!draft.isEmpty» ||", "false"]],
  },
  {
    name: "kv.renewal-forgotten",
    test: [SERVICE, "expires with its keys"],
    edits: [["kv/leases", "if («lease !== null») restart(draft, id, lease);", "false"]],
  },
  {
    name: "kv.lease-of-another-token",
    test: [SERVICE, "is open to others as far as"],
    edits: [["kv/leases", "if («caller !== lease.owner»)", "false"]],
  },
  {
    name: "kv.reader-renews-lease",
    test: [SERVICE, "is open to others as far as"],
    edits: [["kv/leases", 'mayWrite || «use === "read"»', "true"]],
  },
  {
    name: "kv.foreign-lease-listed",
    test: [SERVICE, "is open to others as far as"],
    edits: [["kv/leases", "|| «isReadable(id)»", "true"]],
  },
  {
    name: "kv.sweep-overtakes-watch",
    test: ["kv/compaction.test.ts", "stay for as long as a watch reads"],
    edits: [["kv/history", "revision < «dueBelow»", "state.compacted"]],
  },
  {
    name: "kv.watch-skips-erased-event",
    test: ["kv/compaction.test.ts", "once its events are erased"],
    edits: [["kv/watch-pages", "«rowAt(source, revision, part) === null»", "false"]],
  },
  {
    name: "kv.watch-reads-erased-value",
    test: ["kv/compaction.test.ts", "a full disk kept no value"],
    edits: [["kv/watch-pages", "«!hasValue(source, key, after)»", "false"]],
  },
  {
    name: "kv.progress-overtakes",
    test: [SERVICE, "progress never overtakes"],
    edits: [["kv/watches", "reached = «Math.min(reached, next - 1)»", "revision"]],
  },
  {
    name: "kv.any-secret",
    test: [API, "gets in"],
    edits: [["kv/tokens", "equalBytes(each, proof)", "true"]],
  },
  {
    name: "kv.certificate-for-secret",
    test: [API, "gets in"],
    edits: [["kv/tokens", "? «hash === null» &&", "true"]],
  },
  {
    name: "kv.stranger-is-administrator",
    test: [API, "gets in"],
    edits: [["kv/etcd/access", "return «access.token === null» ?", "true"]],
  },
  {
    name: "kv.any-password",
    test: [API, "gets in"],
    edits: [
      [
        "kv/etcd/api",
        "if («(await callerOf({ secret, certificateName: null }, access, store)) === null»)",
        "false",
      ],
    ],
  },
  {
    name: "kv.grant-without-start",
    test: [API, "reaches only its keys"],
    edits: [["kv/tokens", "granted.from <= from", "true"]],
  },
  {
    name: "kv.grant-without-end",
    test: [API, "reaches only its keys"],
    edits: [["kv/tokens", "to <= granted.to", "true"]],
  },
  {
    name: "kv.reader-writes",
    test: [API, "reaches only its keys"],
    edits: [["kv/tokens", 'grant.mayWrite || use === "read"', "true"]],
  },
  {
    name: "kv.comparison-unchecked",
    test: [API, "reaches only its keys"],
    edits: [["kv/tokens", 'mayUse(caller, compare, "read")', "true"]],
  },
  {
    name: "kv.failure-branch-unchecked",
    test: [API, "reaches only its keys"],
    edits: [["kv/tokens", "[...operation.success, ...operation.failure]", "operation.success"]],
  },
  {
    name: "kv.range-unchecked",
    test: [API, "reaches only its keys"],
    edits: [["kv/etcd/api", "!mayPerform(caller, range)", "false"]],
  },
  {
    name: "kv.write-unchecked",
    test: [API, "reaches only its keys"],
    edits: [["kv/etcd/api", "!mayPerform(caller, operation)", "false"]],
  },
  {
    name: "kv.watch-unchecked",
    test: [API, "reaches only its keys"],
    edits: [["kv/etcd/api", 'mayUse(caller, asked, "read")', "true"]],
  },
  {
    name: "kv.anyone-compacts",
    test: [API, "reaches only its keys"],
    edits: [["kv/etcd/api", '!mayUse(caller, EVERY_KEY, "write")', "false"]],
  },
  {
    name: "kv.reader-grants",
    test: [API, "reaches only its keys"],
    edits: [["kv/etcd/api", "caller.grants?.some(({ mayWrite }) => mayWrite) === false", "false"]],
  },
  {
    name: "kv.lease-shows-all-keys",
    test: [API, "only its leases"],
    edits: [["kv/etcd/long-answers", 'mayUse(caller, keySpan(key), "read")', "true"]],
  },
  {
    name: "kv.all-leases-listed",
    test: [API, "only its leases"],
    edits: [["kv/etcd/api", "reads.leases(«caller.name», reader", '""']],
  },
  {
    name: "kv.revoked-token-watches",
    test: [API, "revoked token's streams"],
    edits: [["kv/etcd/api", "if («this.isRevoked(opened)») return void", "false"]],
  },
  {
    name: "kv.revoked-token-renews",
    test: [API, "revoked token's streams"],
    edits: [["kv/etcd/api", "if («this.isRevoked(opened)») throw", "false"]],
  },
  {
    name: "kv.revoked-token-stays",
    test: [API, "revoked token's streams"],
    edits: [["kv/etcd/api", "else if («this.isRevoked(opened)»)", "false"]],
  },
  {
    name: "kv.token-of-same-name",
    test: [API, "revoked token's streams"],
    edits: [["kv/etcd/store", "proves(proof, token)", "true"]],
  },
  {
    name: "kv.write-sent-twice",
    test: [API, "stalled leader"],
    edits: [["kv/etcd/store", "isRepeatable(command)", "true"]],
  },
  {
    name: "kv.renewal-waits-for-old-leader",
    test: [API, "stalled leader"],
    edits: [["kv/etcd/store", "isRepeatable(command)", "false"]],
  },
  {
    name: "kv.lock-without-lease",
    test: [API, "ended while it waited"],
    edits: [["kv/etcd/lock", 'numberOf(rows[0]?.["create_revision"]) !== created', "false"]],
  },
  {
    name: "kv.lock-of-later-call-freed",
    test: [API, "contender that leaves"],
    edits: [["kv/etcd/lock", "{ compare, success }", "{ success }"]],
  },
  {
    name: "kv.former-leader-proclaims",
    test: [SERVICES, "passes the leadership on"],
    edits: [["kv/etcd/election", "{ compare, success: [operation] }", "{ success: [operation] }"]],
  },
  {
    name: "kv.anyone-maintains",
    test: [SERVICES, "only the administrator"],
    edits: [["kv/etcd/maintenance", "grants !== null", "false"]],
  },
  {
    name: "kv.call-after-goaway",
    test: [PORT, "cannot serve"],
    edits: [["node/kv/grpc", "isLeaving || !api.ports.canServe()", "false"]],
  },
  {
    name: "kv.gzip-unbounded",
    test: [PORT, "gzip"],
    edits: [["node/kv/grpc", "maxOutputLength: «bytesMax»", "2 ** 30"]],
  },
  {
    name: "kv.metrics-for-anyone",
    test: [PORT, "metrics"],
    edits: [["kv/etcd/json", "request.certificateName?.() == null", "false"]],
  },
  {
    name: "kv.sweep-skips-values",
    test: [SERVICE, "several sweeps"],
    edits: [["kv/history", "draft.view.get(oldAt(middle)) === null", "true"]],
  },
  {
    name: "kv.watch-passes-unsent-event",
    test: [SERVICE, "never its own"],
    edits: [["kv/watches", "watch.next <= next && «!takeOut(watch)»", "false"]],
  },
  {
    name: "kv.leases-unbounded",
    test: [SERVICE, "beyond the limit is refused"],
    edits: [["kv/leases", "state.leaseCount >= LEASE_COUNT_MAX", "false"]],
  },
  {
    name: "kv.watches-unbounded",
    test: [SERVICE, "beyond the limit are refused"],
    edits: [["kv/watches", "this.count >= WATCH_COUNT_MAX", "false"]],
  },
  {
    name: "kv.version-exceeds-room",
    test: [SERVICE, "more operations than fit"],
    edits: [["kv/draft", "this.ops.length >= draft.opsLeft", "false"]],
  },
  {
    name: "kv.sweep-exceeds-room",
    test: [SERVICE, "more operations than fit"],
    edits: [["kv/history", "Math.min(changes.length, from + leftCount)", "changes.length"]],
  },
  {
    name: "kv.removed-keys-stay-visible",
    test: [REMOVAL, "is whole from its first version"],
    edits: [["kv/range", "const hidesRemoved = «state.removal !== null» &&", "false"]],
  },
  {
    name: "kv.removal-hides-the-past",
    test: [REMOVAL, "is whole from its first version"],
    edits: [["kv/range", "at >= state.removal.revision", "true"]],
  },
  {
    name: "kv.removed-keys-stay-on-kv",
    test: [REMOVAL, "is whole from its first version"],
    edits: [
      ["kv/stored", "if («isRemoved(source, key, row)») return null;\n    if (!isHead", "false"],
    ],
  },
  {
    name: "kv.write-overtakes-removal",
    test: [REMOVAL, "makes a write to one of its keys wait"],
    edits: [["kv/draft", "if («draft.state.removal !== null») {", "false"]],
  },
  {
    name: "kv.removal-beside-a-write",
    test: [REMOVAL, "waits for the next version"],
    edits: [["kv/draft", "draft.written.size > 0", "false"]],
  },
  {
    name: "kv.sweep-overtakes-result",
    test: [REMOVAL, "is whole from its first version"],
    edits: [["kv/history", "revision < heldFrom", "true"]],
  },
  {
    name: "kv.step-beside-new-members",
    test: [REMOVAL, "makes a second one wait"],
    edits: [
      ["paxos/services/services", "outcomes.length + left.length > 0", "outcomes.length > 0"],
    ],
  },
  {
    name: "kv.deferred-misses-own-writes",
    test: [REMOVAL, "those of one step"],
    edits: [["kv/etcd/long-answers", "!isOld && «revision > base»", "false"]],
  },
  {
    name: "kv.watch-reads-half-a-removal",
    test: [REMOVAL, "holds up only the watches"],
    edits: [["kv/watches", "watch.next === removal?.revision", "false"]],
  },
  {
    name: "kv.idle-watch-misses-removal",
    test: [REMOVAL, "holds up only the watches"],
    edits: [["kv/watches", "source.state.removal?.revision === next", "false"]],
  },
  {
    name: "kv.revoke-takes-foreign-key",
    test: [SERVICE, "may write all its keys"],
    edits: [["kv/leases", "if («!lease.isEnding») mustHaveKeys", "false"]],
  },
  {
    name: "kv.large-value-before-finalizing",
    test: [API, "a value may fill a request"],
    edits: [["kv/etcd/api", "longestValueIn(operation) > KV_VALUE_BYTES_MAX", "false"]],
  },
  {
    name: "kv.overlay-dropped-after-a-part",
    test: ["paxos/gather.test.ts", "several commits"],
    edits: [["paxos/history", "upTo >= state.partsUpTo", "true"]],
  },
  {
    name: "kv.delete-not-marked",
    test: [SERVICE, "however busy the others were"],
    edits: [["kv/draft", "this.unwritten.some(deletesKey)", "false"]],
  },
  {
    name: "kv.unwritten-delete-missed",
    test: [SERVICE, "however busy the others were"],
    edits: [["kv/past", "unwritten.length > 0", "false"]],
  },
  {
    name: "kv.import-before-the-sweep",
    test: ["kv/import.test.ts", "earlier history"],
    edits: [["kv/import", "state.swept < since", "false"]],
  },
  {
    name: "kv.import-misreads-old-rows",
    test: ["kv/import.test.ts", "is refused"],
    edits: [["kv/import", "first !== undefined", "false"]],
  },
  {
    name: "kv.stream-window-not-moved",
    test: ["kv/etcd/port.test.ts", "new initial window size"],
    edits: [["node/kv/grpc", "windows.correct(bytes)", "bytes"]],
  },
  {
    name: "kv.stream-window-never-renewed",
    test: ["kv/etcd/port.test.ts", "several times its window"],
    edits: [["node/kv/grpc", "setLocalWindowSize(«WINDOW_BYTES»)", "16 * WINDOW_BYTES"]],
  },
];
