/** Deliberate bugs in founding a cluster and in admitting a disk. */
import type { Edit, Mutant } from "../mutant.ts";

const seeded = (name: string, ...edits: Edit[]): Mutant => ({
  name: `founding.${name}`,
  area: "founding",
  edits,
});

/** These need an order of events that a seed rarely draws. */
const tested = (name: string, file: string, title: string, edit: Edit): Mutant => ({
  name: `founding.${name}`,
  test: [`${file}.test.ts`, title],
  edits: [edit],
});

const FOUNDING = "paxos/founding";
const ADMISSION = "paxos/admission";

export const foundingMutants: readonly Mutant[] = [
  seeded("without-agreement", [FOUNDING, "others.length === 0", "true"]),
  seeded("with-a-majority", [FOUNDING, "disks.length < «round.size»", "majority"]),
  seeded("copy-keeps-its-birth", [FOUNDING, 'return «{ kind: "renew" }»;', '({ kind: "keep" })']),
  seeded("copy-starts-alone", [FOUNDING, "founders.every(isThere)", "true"]),
  tested("any-majority-founds", "paxos/founding", "only in the first majority", [
    FOUNDING,
    "founders.includes(name)",
    "true",
  ]),
  tested("waiting-disk-is-a-founder", "paxos/founding", "only with its prepared birth", [
    FOUNDING,
    '"NOT_READY", «hasNewBirth» ?',
    "false",
  ]),
  tested("new-disk-is-a-founder", "paxos/founding", "only with its prepared birth", [
    FOUNDING,
    "equalBytes(birth, prepared)",
    "true",
  ]),
  seeded("admitted-by-name", [ADMISSION, "equalBytes(known, birth)", "true"]),
  seeded("address-not-asked", [
    ADMISSION,
    "mustBeApplicant(admitter, applicant, found as Report);",
    "",
  ]),
  seeded("address-from-config-only", [ADMISSION, "admitter.listed(id) ?? «decided»", "null"]),
  seeded("votes-without-a-store", [ADMISSION, "map.version === 0 && admitter.isFounder", "true"]),
  tested("welcome-from-any-config", "paxos/admission", "founders' own map", [
    ADMISSION,
    "0 && «admitter.isFounder»",
    "true",
  ]),
  tested("own-invitation-cancelled", "scenarios", "founding/two-members-invite", [
    ADMISSION,
    'if (isAdmitted(admitter, applicant)) return "known";',
    "",
  ]),
  tested("invitation-removed", "scenarios", "founding/late-cancel", [
    ADMISSION,
    'what: «"cancel"»',
    '"remove"',
  ]),
  tested("map-read-after-asking", "scenarios", "founding/late-renewal", [
    ADMISSION,
    "was = «member»?.birth",
    "anyMemberOf(admitter.map(), id)",
  ]),
];
