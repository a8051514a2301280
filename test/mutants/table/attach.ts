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
const simulated = byTestIn("sim/volume-clients");

const FAILOVER = "volume/attach/failover";

export const attachMutants: readonly Mutant[] = [
  {
    name: "attach.kept-writes-forgotten",
    area: "attach",
    edits: [[FAILOVER, "requests.reopenAll();", ";"]],
  },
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
  decided("lost-flush-unseen", "has lost a flushed write", [FAILOVER, "!matches(target)", "false"]),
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
  decided("patience-constant", "gets more time", [FAILOVER, "2 * this.patienceMs", "0"]),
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
    "this.generations.note(id)",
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
  simulated("heir-writes-at-once", "an heir writes only", [
    "else if («this.holds(caller)»)",
    "true",
  ]),
  simulated("detached-heir-stays", "an heir writes only", ["heirOf(before) === host", "false"]),
];
