/** Deliberate bugs in audited buckets. */
import type { Edit, Mutant } from "../mutant.ts";

const byTest = (name: string, title: string, edit: Edit): Mutant => ({
  name: `audit.${name}`,
  test: ["s3/audit/records.test.ts", title],
  edits: [edit],
});

const AUDITOR = "s3/audit/auditor";
const TRAIL = "s3/audit/trail";

export const auditMutants: readonly Mutant[] = [
  {
    name: "audit.cursor-moves-before-publication",
    area: "audit",
    edits: [["s3/audit/relay", "this.flight.splice(0, «count»)", "asked.length"]],
  },
  byTest("begins-twice", "begins once", [TRAIL, "(state?.id ?? null) !== replaces", "false"]),
  byTest("backlog-unbounded", "backlog is full", [
    TRAIL,
    "seq - logged >= BACKLOG_COUNT_MAX",
    "false",
  ]),
  byTest("cursor-goes-back", "cursor only moves on", [
    TRAIL,
    "Math.max(before.logged, count)",
    "count",
  ]),
  byTest("unlogged-records-removed", "cursor only moves on", [
    TRAIL,
    "audit.logged < audit.count",
    "false",
  ]),
  byTest("customer-data-hashed", "customer key", [
    TRAIL,
    "encryption?.isCustomer === true",
    "false",
  ]),
  byTest("chain-unchecked", "dropped, moved", [AUDITOR, "record.prev !== this.head", "false"]),
  byTest("leaf-hash-unchecked", "a second leaf", [
    AUDITOR,
    "this.awaited.get(seq) !== hash",
    "false",
  ]),
  byTest("imitation-believed", "a second leaf", [
    "s3/audit/record",
    "await verifyEd25519InPool(...signed)",
    "true",
  ]),
  byTest("write-excuses-its-key", "excuses only its own version", [
    AUDITOR,
    "!seen.has(each) && «!this.hasChanged(each)»",
    "!this.hasKeyChanged(each.key)",
  ]),
  byTest("write-excuses-the-order", "excuses only its own version", [
    AUDITOR,
    "«!listed.isLatest» &&",
    "true",
  ]),
  {
    name: "gate.election-refused",
    test: ["s3/gate.test.ts", "waits through an election"],
    edits: [["s3/api/gateway", "await this.election;", ""]],
  },
];
