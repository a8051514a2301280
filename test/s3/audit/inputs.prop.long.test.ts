/**
 * Entries, records, listings, proofs and witnesses' answers are anyone's bytes. Whatever they are, a
 * verifier ends with a verdict or an error of the manual, and accepts only what is true.
 */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { fromUtf8, lenientText, utf8 } from "../../../src/engine/base/bytes.ts";
import { EngineError } from "../../../src/engine/base/errors.ts";
import { createLogTrust } from "../../../src/engine/client/audit/trust.ts";
import { encodeBundle } from "../../../src/engine/log/format/entry.ts";
import { leafHash, leafHashes } from "../../../src/engine/log/format/merkle.ts";
import { parseNote } from "../../../src/engine/log/format/note.ts";
import { encodeProof, verifyProofFile } from "../../../src/engine/log/format/proof-file.ts";
import { verifyLog } from "../../../src/engine/log/format/verify.ts";
import { witnessVerdict } from "../../../src/engine/log/format/witness.ts";
import { objectProofText, openObjectProof } from "../../../src/engine/s3/audit/proof.ts";
import { parseRecord, recordText } from "../../../src/engine/s3/metadata/audit/record.ts";
import { LOG_KEY, Operator, POLICY } from "./operator.ts";

/** Shrinking a failure would take thousands of audits. */
const RUNS = { endOnFailure: true };
const trust = createLogTrust(LOG_KEY, POLICY);

const TRAPS = [
  "\n",
  "\n\n",
  "%",
  "%ff",
  "\\ud800",
  "null",
  "-1",
  "1e400",
  "9".repeat(20),
  '"',
  "<",
  "&#0;",
  " ",
];
const piece = fc.oneof(fc.uint8Array({ maxLength: 8 }), fc.constantFrom(...TRAPS).map(utf8));
const splice = fc.tuple(fc.nat(9_999), fc.constantFrom(0, 1, 1, 2, 8, 64, 9_999), piece);
/** Changes up to three places of a valid input, so that most of it still parses. */
const damages = fc.array(fc.noBias(splice), { minLength: 1, maxLength: 3 });
type Damage = typeof damages extends fc.Arbitrary<infer Each> ? Each : never;

const damaged = (honest: Uint8Array, damage: Damage): Uint8Array =>
  damage.reduce((bytes, [place, length, put]) => {
    const at = Math.floor((place * bytes.length) / 10_000);
    return Buffer.concat([bytes.subarray(0, at), put, bytes.subarray(at + length)]);
  }, honest);

/** Null after an error of the manual. Any other error fails the test. */
async function outcomeOf<T>(work: () => T | Promise<T>): Promise<T | null> {
  try {
    return await work();
  } catch (error) {
    if (error instanceof EngineError) return null;
    throw error;
  }
}

function bucket(): Operator {
  const operator = new Operator();
  for (const key of ["a%é", "b", "b", "c"]) operator.put(key, "x");
  operator.master.delete("c");
  return operator.publish();
}

test("no entry that others add to the log changes an audit", async () => {
  const entry = fc.oneof(fc.uint8Array({ minLength: 1, maxLength: 300, size: "max" }), damages);
  const property = fc.property(fc.array(entry, { minLength: 20, maxLength: 40 }), async (added) => {
    const operator = bucket();
    const leaf = operator.entries[3]!;
    const entries = added.map((each) => (each instanceof Uint8Array ? each : damaged(leaf, each)));
    operator.entries.push(...entries.filter((each) => Buffer.compare(each, leaf) !== 0));
    expect((await operator.audit()).hashed).toBe(2);
  });
  await fc.assert(property, { ...RUNS, numRuns: 30 });
});

test.each([
  "state",
  "records",
  "listing",
  "objects",
  "object",
  "checkpoint",
  "tile/0",
  "tile/entries",
])("a damaged %s gives an error, or the true result", async (target) => {
  const operator = bucket();
  const { versions } = (await operator.audit()).saved;
  const records = await operator.history();
  let refusedCount = 0;
  const property = fc.property(damages, async (damage) => {
    operator.change = (name, honest) =>
      name === target || name.startsWith(`${target}/`) ? damaged(honest, damage) : honest;
    const report = await outcomeOf(() => operator.audit({ trust }));
    if (report === null) refusedCount++;
    else expect(report.saved.versions).toEqual(versions);
    if (target === "state" || target === "records")
      expect((await outcomeOf(() => operator.history())) ?? records).toEqual(records);
    else if (/tile|checkpoint/.test(target))
      await outcomeOf(() => verifyLog(operator.plan().log, { vkey: LOG_KEY, policy: POLICY }));
  });
  await fc.assert(property, { ...RUNS, numRuns: 80 });
  expect(refusedCount).toBeGreaterThan(40);
});

test("a record has one spelling, and only text that can be sent back", async () => {
  const honest = utf8(bucket().records()[2]!);
  const property = fc.property(fc.oneof(damages, fc.json()), (input) => {
    const text = typeof input === "string" ? input : lenientText(damaged(honest, input));
    const record = parseRecord(text);
    if (record === null) return;
    expect(recordText(record)).toBe(text);
    expect(() => new Date(record.timeMs).toISOString()).not.toThrow();
  });
  await fc.assert(property, { ...RUNS, numRuns: 3_000 });
  expect(parseRecord(fromUtf8(honest).replace("%", "\\ud800"))).toBeNull();
});

test("a damaged proof is refused, or proves the same record", async () => {
  const operator = bucket();
  const leaf = operator.entries[2]!;
  operator.entries.splice(0, Number.POSITIVE_INFINITY, leaf, utf8("another entry"));
  const path = leafHashes(encodeBundle(operator.entries.slice(1)));
  const proof = encodeProof({ index: 0, path, checkpoint: operator.checkpoint(), extra: null });
  const record = operator.records()[2]!;
  const honest = objectProofText({ record, parts: "", leaf: fromUtf8(leaf), proof });
  const verify = (text: string): string => {
    const opened = openObjectProof(text);
    const vkey = trust.keyFor(opened.proof.checkpoint);
    verifyProofFile(opened.proof, { vkey, leaf: leafHash(opened.leaf) });
    trust.open(opened.proof.checkpoint);
    return recordText(opened.record);
  };
  expect(verify(honest)).toBe(record);
  const property = fc.property(damages, async (damage) => {
    const text = lenientText(damaged(utf8(honest), damage));
    expect((await outcomeOf(() => verify(text))) ?? record).toBe(record);
  });
  await fc.assert(property, { ...RUNS, numRuns: 1_000 });
});

test("a witness's answer gives its true cosignature, a size, or a printable reason", async () => {
  const note = bucket().checkpoint();
  const line = `${note.split("\n").at(-4)}\n`;
  const bodies = fc.oneof(
    fc.uint8Array(),
    piece,
    damages.map((damage) => damaged(utf8(line + line), damage)),
  );
  const kinds = new Set<string>();
  const property = fc.property(
    fc.constantFrom(200, 409, 422, 0, 302, 500),
    bodies,
    (status, body) => {
      const answer = { oldSize: 1, size: 7, status, body };
      const verdict = witnessVerdict(answer, parseNote(note).body, POLICY.witnesses[0]!);
      kinds.add(verdict.kind);
      if (verdict.kind === "cosigned") expect(verdict.line).toBe(line);
      else if (verdict.kind === "failed") expect(verdict.why).toMatch(/^[ -~]{0,300}$/);
      else expect(Number.isSafeInteger(verdict.size)).toBe(true);
    },
  );
  await fc.assert(property, { ...RUNS, numRuns: 2_000, examples: [[409, utf8("3\n")]] });
  expect(kinds.size).toBe(3);
});
