/** Deliberate bugs in audited buckets. */
import type { Edit, Mutant } from "../mutant.ts";

const byTest = (name: string, title: string, edit: Edit): Mutant => ({
  name: `audit.${name}`,
  test: ["s3/audit/records", title],
  edits: [edit],
});

const caught = (name: string, title: string, edit: Edit): Mutant => ({
  ...byTest(name, title, edit),
  test: ["s3/audit/dishonest", title],
});

const reported = (name: string, title: string, edit: Edit): Mutant => ({
  ...byTest(name, title, edit),
  test: ["s3/audit/incidents", title],
});

const RUN = "client/audit/run";
const COMPARISON = "s3/audit/comparison";
const TRUST = "client/audit/trust";
const RETENTION = "s3/audit/retention";
const AUDITOR = "s3/audit/auditor";
const CHAIN = "s3/audit/chain";
const TRAIL = "s3/metadata/audit/trail";

export const auditMutants: readonly Mutant[] = [
  {
    name: "audit.cursor-moves-before-publication",
    area: "audit",
    edits: [["this.flight.splice(0, «count»)", "requests.length"]],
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
  byTest("chain-unchecked", "dropped, moved", [CHAIN, "prev !== this.head", "false"]),
  byTest("leaf-hash-unchecked", "a second leaf", [CHAIN, "own === hash", "true"]),
  byTest("imitation-believed", "a second leaf", ["await verifyEd25519InPool(...signed)", "true"]),
  byTest("write-excuses-its-key", "excuses only its own version", [
    COMPARISON,
    "!seen.has(each) && «!auditor.hasChanged(each)»",
    "!auditor.hasKeyChanged(each.key)",
  ]),
  byTest("write-excuses-the-order", "excuses only its own version", [
    COMPARISON,
    "«!listed.isLatest» &&",
    "true",
  ]),
  caught("old-copy-passes", "an audit refuses", [TRUST, "nowMs - cosignedMs <= maxAgeMs", "true"]),
  caught("future-is-fresh", "an audit refuses", ["timeSeconds <= secondsMax", "true"]),
  caught("time-zero-counts", "without a time", [
    "cosignedAt(note, witness) || null",
    "cosignedAt(note, witness)",
  ]),
  caught("unlogged-change-listed", "very end", [AUDITOR, "seq < count", "true"]),
  caught("short-page-accepted", "even without the log", ["chain.count >= end", "true"]),
  caught("date-believed", "dated ahead", [RETENTION, "Math.min(timeMs, rules.nowMs())", "timeMs"]),
  caught("weakened-lock-passes", "weakened first", [
    AUDITOR,
    "isWeakened(old.lock, lock)",
    "false",
  ]),
  caught("hold-ignored", "legal hold", [AUDITOR, "old.lock.isHeld", "false"]),
  caught("slow-master-accused", "slow leader", [
    TRAIL,
    "Math.max(this.timeMs, agreedMs ?? 0)",
    "this.timeMs",
  ]),
  caught("old-state-unchecked", "older state file", ["records.slice(0, 2).some(isLink)", "true"]),
  caught("object-read-for-ever", "no further than its size", ["at > size", "false"]),
  reported("any-code-accepts", "accepts its own findings", [
    RUN,
    "acceptCode === plan.acceptCode",
    "plan.acceptCode !== undefined",
  ]),
  reported("unfinished-is-accepted", "hides no other", [
    RUN,
    "«isFinished» && findings.length > 0",
    "true",
  ]),
  reported("lag-is-rollback", "neither passes nor accuses", [RUN, "«!isBroken») throw", "false"]),
  reported("restart-forgets", "went missing between", [
    AUDITOR,
    "this.unconfirmed = «new Set(this.known.all())»",
    "new Set()",
  ]),
  reported("old-chain-stays-open", "frozen copy", [TRAIL, "spareId === null", "true"]),
  reported("date-unchecked", "a date is compared", [
    COMPARISON,
    "listed.dateS === wanted.dateS",
    "true",
  ]),
  reported("marker-date-believed", "dated by the voters", ["timeMs !== previousMs", "true"]),
  reported("witness-not-heard", "whether the audit is stale", ["(reported ?? 0) <= size", "true"]),
  {
    name: "audit.witness-root-not-compared",
    test: ["s3/audit/acts", "a rollback passes only"],
    edits: [["equalBytes(root, checkpoint.root)", "true"]],
  },
  reported("outdated-witness-checkpoint-counts", "forged or outdated", [
    "checkpoint.size < (reported.size ?? 0)",
    "false",
  ]),
  reported("proxy-404-is-loss", "404 is no loss", ["Boolean(error.answer.s3Code)", "true"]),
  reported("refusals-unbounded", "hides no other", ["refusedCount >= REFUSED_COUNT_MAX", "false"]),
  {
    name: "audit.cache-believed",
    test: ["s3/audit/acts", "never called tampering"],
    edits: [["client/audit/records", "crypto.randomUUID()", '""']],
  },
  reported("one-download-believed", "one maintenance page", ["wrong && «checkOnce()»", "wrong"]),
  reported("proxy-page-believed", "accuses nobody", ["«isProxyPage(response)»)", "false"]),
  byTest("lost-key-awaited", "unless its key is lost", [TRAIL, "isKeyLost === true", "false"]),
  {
    name: "audit.renewal-not-copied",
    test: ["client/publish", "gets renewed cosignatures"],
    edits: [["«isRenewed» ||", "false"]],
  },
  {
    name: "audit.binary-entry-throws",
    test: ["s3/audit/inputs.prop", "no entry that others add"],
    edits: [["lenientText(entry)", 'new TextDecoder("utf-8", { fatal: true }).decode(entry)']],
  },
  {
    name: "gate.election-refused",
    test: ["s3/gate", "waits through an election"],
    edits: [["yield* this.election;", ""]],
  },
];
