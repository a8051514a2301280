/** Deliberate bugs in the assignments of claimed volumes, and in who may format one. */
import type { Edit, Mutant } from "../mutant.ts";

const seeded = (name: string, edit: Edit): Mutant => ({
  name: `assign.${name}`,
  area: "assign",
  edits: [edit],
});
const tested = (name: string, title: string, edit: Edit): Mutant => ({
  name: `assign.${name}`,
  test: ["sim/volume-assignments", title],
  edits: [edit],
});

const RULES = "volume/assignment/rules";

export const assignmentMutants: readonly Mutant[] = [
  seeded("two-writers", [
    RULES,
    "identityDigestOf(connectionId) === digestOfIdentity(assignment.attachment)",
    "true",
  ]),
  seeded("writes-unassigned", [RULES, "if (assignment === null) return «false»;", "true"]),
  seeded("second-format", [RULES, "isOwn && «answer.isNew === true»", "true"]),
  seeded("stays-new", [RULES, "if («!claim.isNew») return map;", "true"]),
  seeded("serves-second-kubernetes", [
    "csi/ownership",
    "if («!isForeign(volume, site)») return;",
    "true",
  ]),
  seeded("takes-from-operator", ["csi/ownership", "return «assigner === site.name»;", "true"]),
  seeded("displaced-device-reads", [
    "volume/attach/failover",
    "link.isReadOnly && this.offer?.isReadOnly === false",
    "false",
  ]),
  seeded("missed-displacement-reads", [
    "volume/attach/gateway",
    "isReadOnly && hadVolume",
    "false",
  ]),
  tested("replays-fenced-write", "lost write", ["!isFenced(proposed ?? map, lost)", "true"]),
  tested("admits-waiting-write", "waits at the owner", [
    "if («isReassigned») gateways.displace();",
    "false",
  ]),
  tested("answers-for-successor", "displaced before its answer", [
    "if («command.attachment !== null») checkAssigned",
    "false",
  ]),
  tested("swaps-blindly", "compare-and-swap", [RULES, "present !== expected", "false"]),
  tested("former-returns", "compare-and-swap", [
    RULES,
    "former.includes(digestOfIdentity(attachment))",
    "false",
  ]),
  tested("takes-from-holder", "ordinary client", [RULES, 'exclusive.holder !== ""', "false"]),
  tested("formats-by-status", "may format", [RULES, "answer.isCommitted && isOwn", "isOwn"]),
  tested("used-clone-is-new", "a clone", [
    RULES,
    "claim.blankSnapshots.includes(snapshot)",
    "true",
  ]),
  tested("deletes-assigned", "deleted", [
    "volume/service",
    '!mayDelete(found, "attachment" in body ? body.attachment : null)',
    "false",
  ]),
  tested("trusts-old-map", "older than its mirrors", [
    "isNewer ? distrustedClaim(map) : map.claim",
    "map.claim",
  ]),
  tested("restores-data-as-new", "restore", ["savedBytesOf(saved) === 0", "true"]),
];
