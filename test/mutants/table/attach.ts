/** Deliberate bugs in `cairn volume attach`, in waiting through outages, and in handing a volume over. */
import type { Edit, Mutant } from "../mutant.ts";

const byTestIn =
  (file: string) =>
  (name: string, title: string, edit: Edit): Mutant => ({
    name: `attach.${name}`,
    test: [file, title],
    edits: [edit],
  });
const decided = byTestIn("volume/attach-failover");
const watched = byTestIn("volume/attach-watchdog");
const simulated = byTestIn("sim/volume-clients");
const connected = byTestIn("volume/attach-sockets");
const resumed = byTestIn("volume/attach-resume");
const described = byTestIn("volume/nbd-info");
const seeded = (name: string, edit: Edit): Mutant => ({
  name: `attach.${name}`,
  area: "attach",
  edits: [edit],
});

const ROSTER = "volume/attach/roster";
const RESUME = "volume/attach/resume";
const FAILOVER = "volume/attach/failover";

export const attachMutants: readonly Mutant[] = [
  byTestIn("volume/attach-sockets")("disc-drops-writes", "has sent DISC", [
    "«graceMs > 0» && isDisconnect",
    "false",
  ]),
  seeded("resume-without-evidence", [RESUME, "missingWrite(evidence, reads)", "null"]),
  resumed("resumes-failed-device", "is refused", [RESUME, "evidence.failure !== null", "false"]),
  resumed("resumes-other-cluster", "is refused", [RESUME, "cluster !== evidence.cluster", "false"]),
  resumed("resumes-other-volume", "is refused", [
    RESUME,
    "!isSameVolume(lineage.identity, evidence.identity)",
    "false",
  ]),
  resumed("resumes-without-hold", "is refused", [RESUME, "if («hasLostHold» ||", "false"]),
  resumed("resumes-read-only", "is refused", [
    RESUME,
    "isReadOnly && !evidence.isReadOnly",
    "false",
  ]),
  resumed("resumes-other-history", "is refused", [
    RESUME,
    "hasLostWrites(lineage, evidence.flushed, newest)",
    "false",
  ]),
  resumed("resumes-over-other-writer", "is refused", [
    RESUME,
    "!matchesSample(sample, target)",
    "false",
  ]),
  resumed("resumes-unread", "cannot be read", [
    FAILOVER,
    "error === null ? newest : undefined",
    "newest",
  ]),
  resumed("answer-unrecorded", "before the step", ["recorder.answered(request);", ";"]),
  resumed("generation-unrecorded", "before the step", ["this.hooks.advanced();", ";"]),
  resumed("trim-answered-unflushed", "a trim", [FAILOVER, "kind !== DATA", "false"]),
  byTestIn("volume/attach-device")("foreign-record-used", "another device", [
    "record.backend !== backend",
    "false",
  ]),
  seeded("kept-writes-forgotten", [FAILOVER, "requests.reopenAll();", ";"]),
  seeded("other-cluster-used", [ROSTER, "if («this.isForeign(fingerprint)») return", "false"]),
  seeded("other-program-used", ["if («this.cluster === null») return null;", "true"]),
  seeded("other-cluster-believed", [ROSTER, "!this.isForeign(fingerprint)", "true"]),
  seeded("removed-node-kept", ["this.reports.delete(id);", ";"]),
  seeded("removed-node-returns", [
    ROSTER,
    "!this.members.some(({ id }) => id === report.id)",
    "false",
  ]),
  seeded("new-admin-ports-unasked", [ROSTER, "admin ?? []", "[]"]),
  seeded("abandoned-write-sent", [FAILOVER, "each.connection === connection", "false"]),
  seeded("orphans-replayed", [FAILOVER, "lineage?.isHolder === true", "true"]),
  seeded("everyone-holds", [
    "volume/attach/lineage",
    "effectiveHost(map.exclusive, caller) === map.exclusive?.holder",
    "true",
  ]),
  seeded("flattened-is-another", ["flattenedBranch(tree.branch)", "state.host.random()"]),
  seeded("one-address-never-left", [
    "volume/attach/finder",
    "filter(«isDue»)",
    "(each) => isDue(each) && each !== this.last.node",
  ]),
  seeded("second-attachment-writes", [
    "volume/owner/clients/client-sessions",
    "this.exclusive.mayWrite(session)",
    '"go"',
  ]),
  decided("abandoned-write-stays-at-node", "ends with its link", ["abandoned.length > 0", "false"]),
  decided("replay-outlives-client", "only looked for", [
    "this.orphans !== null && !this.isResumed",
    "false",
  ]),
  decided("lost-orphan-unseen", "only looked for", ["orphans?.all() ?? []", "[]"]),
  decided("client-passes-orphans", "waits for the last one", [
    "open.size > 0 || heldBytes === 0",
    "false",
  ]),
  decided("size-stays", "gets the present size", [
    "(offer?.sizeBytes ?? 0) > (this.link?.sizeBytes ?? 0)",
    "false",
  ]),
  decided("reader-keeps-hold", "a reader that leaves last", [
    "this.hadWriter && this.isDeserted",
    "false",
  ]),
  decided("reader-keeps-dead-write", "readers that stay", [
    "if («connection.hasWritten») {",
    "this.isDeserted",
  ]),
  decided("new-reader-keeps-dead-write", "readers that stay", [
    "if («this.isDeserted») this.orphans",
    "true",
  ]),
  decided("live-write-orphaned", "keeps its own write", [
    "this.requests.writes().filter(isReplay).every(isOrphan)",
    "true",
  ]),
  decided("overwritten-orphan-sought", "keeps its own write", [
    "[this.samples, «this.orphans»]",
    "null",
  ]),
  decided("live-write-sought", "beside a busy writer", ["writes.filter(isOrphan)", "writes"]),
  decided("earlier-flush-ends-orphans", "beside a busy writer", [
    "!requests.writes().some(isOrphan)",
    "true",
  ]),
  decided("read-only-stays", "once the volume is free", ["«isFreed» && joining", "false"]),
  described("alias-not-detached", "a member is one host", ["«barred» ?? all", "undefined"]),
  described("alias-does-not-hold", "a member is one host", ["all.find(holds)", "undefined"]),
  described("alias-is-no-heir", "a member is one host", ["host === nextHolderOf(access)", "false"]),
  decided("slow-node-dialled-again", "behind one address", [
    "(shown ?? node) === this.last.server",
    "false",
  ]),
  decided("dead-link-kept", "behind one address", ["this.silentMs < DEAD_LINK_MS", "true"]),
  decided("first-cluster-unpinned", "behind one address", ["dialer.roster.pin(shown);", ";"]),
  decided("stranger-refuses-client", "speaks wrongly", ["this.last.generation === 0", "true"]),
  decided("stopping-node-reset", "soft disconnect", [
    'this.drop("it is stopping", «true»)',
    "false",
  ]),
  connected("fingerprint-unasked", "a stored address", [
    "volume/nbd/client",
    "whyRejected !== undefined",
    "false",
  ]),
  connected("handshake-dropped", "a stored address", [
    "this.sendOption(OPTION.abort, new Uint8Array(0));",
    ";",
  ]),
  connected("removed-node-used", "a removed node", [ROSTER, "gone === undefined", "true"]),
  connected("old-list-believed", "a removed node", ["newest.version >= this.version", "true"]),
  connected("full-socket-hides-death", "socket is full", ["socket.data.setReading(true);", ";"]),
  simulated("dead-heir-writes", "a successor that has died", [
    "this.exclusive.isHeldAgainst(session)",
    "false",
  ]),
  watched("dead-device-unseen", "a dead device", [
    "if (failure !== null) throw lost(failure);",
    ";",
  ]),
  watched("outage-ends-device", "only a shutdown", ["await this.machine.isShuttingDown()", "true"]),
  watched("shutdown-awaits-cluster", "only a shutdown", ["this.stalledMs >= STALLED_MS", "false"]),
  watched("shutdown-awaits-unmount", "only a shutdown", ["this.busyMs >= BUSY_MS", "false"]),
  watched("slow-taken-for-stalled", "idle or slow", ["oldestId === this.oldestId", "true"]),
  decided("replay-out-of-order", "in their first order", [
    "volume/attach/requests",
    "a.id - b.id",
    "0",
  ]),
  decided("flush-passes-replay", "in their first order", [
    FAILOVER,
    "this.link === null || «this.unansweredCount > 0»",
    "false",
  ]),
  decided("lost-flush-unseen", "has lost a flushed write", [
    FAILOVER,
    "!matchesSample(sample, target)",
    "false",
  ]),
  decided("identity-unchecked", "vouched for by its stamp", [
    FAILOVER,
    "!isSame && this.offer !== null",
    "false",
  ]),
  decided("history-unchecked", "vouched for by its stamp", [
    "compareStamps(kept, flushed) < 0",
    "false",
  ]),
  decided("newest-unchecked", "vouched for by its stamp", [
    "compareStamps(newest, flushed) < 0",
    "false",
  ]),
  decided("empty-epoch-noted", "vouched for by its stamp", [FAILOVER, "flushed.seq > 0", "true"]),
  decided("changed-block-sampled", "proves nothing", ["writes.some(mayChange)", "false"]),
  decided("old-sample-kept", "proves nothing", ["this.samples.some(isIn)", "false"]),
  decided("first-eio-believed", "gives it too", [FAILOVER, "!this.doubted.has(request)", "false"]),
  decided("timeout-constant", "gets more time", [FAILOVER, "2 * this.timeoutMs", "0"]),
  decided("smaller-volume-used", "deleted or smaller", [
    FAILOVER,
    "link.sizeBytes >= this.offer.sizeBytes",
    "true",
  ]),
  decided("unbounded", "held to a limit", [
    FAILOVER,
    "inFlightBytes || «this.requests.heldBytes >= keptBytes»",
    "false",
  ]),
  simulated("old-connection-stays", "closes an earlier connection", [
    "this.generations.record(id)",
    "false",
  ]),
  simulated("owner-fails-in-outage", "through a long outage", [
    'host.limits.onOutage === "wait"',
    "false",
  ]),
  simulated("gateway-fails-in-outage", "through a long outage", [
    "volume/attach/gateway",
    'limits.onOutage === "error"',
    "true",
  ]),
  simulated("heir-writes-at-once", "a successor writes only", [
    "else if («this.holds(caller)»)",
    "true",
  ]),
  simulated("detached-heir-stays", "a successor writes only", [
    "nextHolderOf(before) === host",
    "false",
  ]),
];
