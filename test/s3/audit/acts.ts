/**
 * One seed of an operator who acts at random, and one of an honest cluster that lags and refuses. The
 * first knows no kinds of fault: it picks any row or chunk, and any field or byte of it.
 */
import { expect } from "bun:test";
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { EngineError } from "../../../src/engine/base/errors.ts";
import type { AuditPlan, AuditReport } from "../../../src/engine/client/audit/run.ts";
import type { SavedAudit } from "../../../src/engine/client/audit/state-file.ts";
import { auditHash } from "../../../src/engine/s3/metadata/audit/record.ts";
import { auditOf } from "../../../src/engine/s3/metadata/audit/trail.ts";
import { PartList } from "../../../src/engine/s3/metadata/manifest.ts";
import {
  auditRow,
  bucketRow,
  objectRow,
  prefixes,
  rowKeys,
} from "../../../src/engine/s3/metadata/schema.ts";
import { Rng } from "../../requests/rng.ts";
import { inBucket, PLAIN } from "../master.ts";
import { digestOf, Operator } from "./operator.ts";
import { refusal, serve, textOf } from "./served.ts";
import { Witnessed } from "./witnessed.ts";

const KEYS = ["a", "b", "b/1", "c d", "e", "é", "f"];
const START_MS = Date.UTC(2026, 0);
const { bucketId } = inBucket;
const { bucket, current, older, inline, nullVersion, manifest, audit, record } = prefixes;
/** The rows that a reader's or an auditor's request reads. */
const TABLES = [bucket, current, older, inline, nullVersion, manifest, audit, record].map((each) =>
  each.toHex(),
);

/** One change by a client. Returns its key. */
function write(operator: Operator, rng: Rng): string {
  const { master, chunks } = operator;
  const key = rng.pick(KEYS);
  const body = () => utf8(`${key} ${rng.below(1_000_000)}`);
  const stored = (bytes: Uint8Array) => {
    const chunk = master.newChunk(bytes.length);
    chunks.set(chunk.id, bytes);
    return { chunk, etag: auditHash(bytes).slice(0, 32), digests: [digestOf(bytes)] };
  };
  master.timeMs += 1 + rng.below(3_000);
  const kind = rng.below(10);
  if (kind < 3) operator.put(key, fromUtf8(body()));
  else if (kind < 5) master.put(key, stored(body()));
  else if (kind < 6) {
    const upload = master.run({ kind: "begin", ...PLAIN, key }).stamp;
    const pieces = [stored(body()), stored(body())];
    const parts = pieces.map((piece, at) => {
      const { chunk, etag } = piece;
      master.run({ kind: "part", ...PLAIN, key, upload, number: at + 1, ...piece });
      return { number: at + 1, size: chunk.size, etag, checksum: null, chunk: chunk.id };
    });
    const digests = pieces.flatMap((piece) => piece.digests);
    master.run({ kind: "complete", ...PLAIN, key, upload, parts: PartList.of(parts), digests });
  } else if (kind < 8) master.delete(key);
  else if (kind < 9) master.delete(key, rng.pick(["null", ...versionIdsOf(operator, key)]));
  else master.setVersioning(rng.below(3) === 0 ? "Suspended" : "Enabled");
  return key;
}

const entriesOf = (operator: Operator, query: Record<string, string>): string[] =>
  textOf({ ...operator.held, pageCount: 1_000 }, { path: "docs", query }).match(
    /<(Version|DeleteMarker|Contents)>.*?<\/\1>/gs,
  ) ?? [];
const keyOf = (entry: string): string => decodeURIComponent(/<Key>(.*?)</s.exec(entry)![1]!);
const VERSIONS = { versions: "", "encoding-type": "url" };

const versionIdsOf = (operator: Operator, key: string): string[] =>
  entriesOf(operator, VERSIONS)
    .filter((entry) => keyOf(entry) === key)
    .map((entry) => /<VersionId>(\w*)/.exec(entry)![1]!);

/** By key, all that a reader sees of it. Null if the bucket cannot be listed. */
function viewOf(operator: Operator): Map<string, string> | null {
  const view = new Map<string, string[]>(KEYS.map((key) => [key, []]));
  const read = (key: string, query = {}): string => {
    try {
      return serve(operator.held, { method: "GET", path: `docs/${key}`, query })[1].toHex();
    } catch {
      return "no bytes";
    }
  };
  try {
    for (const query of [VERSIONS, { "list-type": "2", "encoding-type": "url" }])
      for (const entry of entriesOf(operator, query)) {
        const [key, versionId] = [keyOf(entry), /<VersionId>(\w*)/.exec(entry)?.[1]];
        const bytes = versionId === undefined ? "" : read(key, { versionId });
        // The manual leaves the storage class out, as a header.
        const shown = entry.replace(/<StorageClass>\w*/, "");
        view.set(key, [...(view.get(key) ?? []), shown + bytes]);
      }
  } catch {
    return null;
  }
  return new Map(Array.from(view, ([key, seen]) => [key, `${seen.sort()} ${read(key)}`]));
}

function mutated(value: unknown, rng: Rng): unknown {
  if (typeof value === "boolean") return !value;
  if (typeof value === "number") return Math.max(0, value + rng.pick([-1e11, -1, 1, 5_000]));
  if (typeof value !== "string") return value;
  const at = rng.below(Math.max(1, value.length));
  return value.slice(0, at) + (value[at] === "0" ? "1" : "0") + value.slice(at + 1);
}

function flipped(bytes: Uint8Array, rng: Rng): Uint8Array {
  const copy = bytes.slice();
  copy[rng.below(copy.length)]! ^= 1 << rng.below(8);
  return copy;
}

const jsonRow = {
  decode: (raw: Uint8Array) => JSON.parse(fromUtf8(raw)),
  encode: (value: unknown) => utf8(JSON.stringify(value)),
};

/** The row with another value in one field, if it has fields, or else in one byte. */
function changed(value: Uint8Array, rng: Rng): Uint8Array {
  if (rng.below(6) > 0)
    for (const codec of [jsonRow, objectRow, auditRow, bucketRow] as (typeof jsonRow)[])
      try {
        const row = codec.decode(value);
        const name = rng.pick(Object.keys(row).filter((each) => typeof row[each] !== "object"));
        return codec.encode({ ...row, [name]: mutated(row[name], rng) });
      } catch {}
  return flipped(value, rng);
}

type Row = { readonly key: Uint8Array; readonly value: Uint8Array };
const rowsOf = ({ master }: Operator): Row[] =>
  [...master.storedRows()].filter(({ key }) => TABLES.some((each) => key.toHex().startsWith(each)));

/** Changes, moves, copies or drops one row or chunk, or puts back one that there was. */
function tamper(operator: Operator, rng: Rng, past: readonly Row[]): void {
  const { layer } = operator.master;
  const { chunks } = operator;
  const set = (key: Uint8Array, value: Uint8Array): unknown =>
    layer.rows.set(key.toHex(), { op: "put", key, value, wroteAt: 1 });
  const act = rng.pick(["change", "change", "move", "copy", "drop", "put back"]);
  if (rng.below(5) === 0 && chunks.size > 0) {
    const [id, other] = [rng.pick([...chunks.keys()]), rng.pick([...chunks.values()])];
    if (act === "drop") chunks.delete(id);
    else chunks.set(id, act === "change" ? flipped(chunks.get(id)!, rng) : other);
    return;
  }
  // Records outnumber the objects, so the table is picked first.
  const from = act === "put back" ? past : rowsOf(operator);
  const table = rng.pick([...TABLES, ...TABLES.slice(1, 4), ...TABLES.slice(1, 3)]);
  const inTable = from.filter(({ key }) => key.toHex().startsWith(table));
  const { key, value } = rng.pick(inTable.length > 0 ? inTable : from);
  if (act === "move" || act === "drop") layer.rows.delete(key.toHex());
  if (act === "change") set(key, changed(value, rng));
  if (act === "put back") set(key, value);
  if (act === "move" || act === "copy") {
    const name = rng.pick([...KEYS, "planted"]);
    const stamp = rng.pick([1, 2 ** 50]);
    const places = [rowKeys.current(bucketId, name), rowKeys.older(bucketId, name, stamp)];
    const isObject = [current, older].some((each) => key.toHex().startsWith(each.toHex()));
    const others = (inTable.length > 0 ? inTable : from).map((each) => each.key);
    set(rng.pick(isObject ? [...places, rng.pick(others)] : others), value);
  }
  layer.order = null;
}

/** What a damaged bucket can no longer do is left undone. */
function unlessBroken(step: () => unknown): void {
  try {
    step();
  } catch {}
}

/** Those that the audit's row counts. */
function recordsOf(operator: Operator): string {
  try {
    return operator.records().slice(0, auditOf(operator.master.rows, bucketId)!.count).join("\n");
  } catch {
    return "";
  }
}

const isNamed = ({ findings, obstacles }: AuditReport, key: string): boolean =>
  findings.some((each) => each.key === key) ||
  obstacles.some(({ message }) => message.includes(JSON.stringify(key)));

export type Tally = Record<"named" | "accepted" | "refused" | "unseen", number>;

export async function dishonestSeed(seed: number, tally: Tally): Promise<void> {
  const rng = new Rng(seed);
  const operator = new Operator((early) => {
    early.master.timeMs = START_MS;
    for (let count = rng.below(6); count > 0; count--) write(early, rng);
  });
  operator.pageCount = rng.pick([2, 5, 1_000]);
  const witnessed = new Witnessed(operator, seed);
  const report = (more: Partial<AuditPlan>) => operator.report({ ...witnessed.plan, ...more });
  const [backups, past] = [[operator.backUp()], rowsOf(operator)];
  /** The keys that were written since the last audit. */
  const unseen = new Set<string>();
  let saved: SavedAudit | null = null;
  for (let round = 0; round < 3; round++) {
    for (let count = 1 + rng.below(9); count > 0; count--) unseen.add(write(operator, rng));
    witnessed.publish();
    backups.push(operator.backUp());
    past.push(...rowsOf(operator));
    if (round > 0 && rng.below(3) === 0) continue;
    ({ saved } = await operator.audit({ ...witnessed.plan, saved }));
    unseen.clear();
  }
  const history = viewOf(operator)!;
  const recordsBefore = recordsOf(operator);
  let hasRestarted = false;
  let areRecordsKept = true;
  for (let count = 1 + rng.below(4); count > 0; count--) {
    const kind = rng.below(8);
    if (kind === 0) rng.pick(backups)(rng.below(2) === 0);
    else if (kind > 1) tamper(operator, rng, past);
    else {
      hasRestarted = true;
      unlessBroken(() => operator.start() && operator.adopt());
    }
    areRecordsKept &&= recordsOf(operator).startsWith(recordsBefore);
  }
  unlessBroken(() => witnessed.publish());
  witnessed.loadFailures();

  const view = viewOf(operator);
  const found = await report({ saved }).catch((error: unknown) => {
    if (error instanceof EngineError) return null;
    throw error;
  });
  const differing = [...(view ?? [])].filter(([key, seen]) => history.get(key) !== seen);
  if (view === null || differing.length > 0) expect(found?.verdict).not.toBe("passed");
  // An operator who refuses the listing or the records is found out, but no object is named.
  const isRefused = found?.obstacles.some(({ message }) =>
    /^InternalError|malformed/.test(message),
  );
  if (view === null || found === null || isRefused) return void tally.refused++;
  const told = [...found.findings, ...found.obstacles].map(({ message }) => message).join("\n");
  for (const [key] of differing) {
    // Nobody can name what was destroyed together with its record before any auditor saw it.
    const isUnknowable = unseen.has(key) && !isNamed(found, key) && !areRecordsKept;
    const isListed = found.changes.some((each) => each.key === key) && !areRecordsKept;
    if (!isUnknowable)
      expect(isNamed(found, key) || isListed, `${key} is not in:\n${told}`).toBe(true);
    tally[isUnknowable ? "unseen" : "named"]++;
  }
  if (areRecordsKept && !hasRestarted)
    for (const { key, kind } of found.findings)
      if (key !== undefined && kind !== "records")
        expect(view.get(key) !== history.get(key), `${key} is wrongly in:\n${told}`).toBe(true);

  // Only the right code moves the state, and the next audit then passes.
  unlessBroken(() => witnessed.forget());
  const { acceptCode } = await report({ saved });
  if (acceptCode === null) return;
  expect((await report({ saved, acceptCode: "0" })).verdict).toBe("tampered");
  const accepted = await report({ saved, acceptCode });
  expect(accepted.verdict).toBe("passed");
  const next = await report({ saved: accepted.saved });
  expect([next.findings, next.verdict]).toEqual([[], "passed"]);
  tally.accepted++;
}

/** The cluster is put back and goes on, while witnesses come and go. Returns what became of the audit. */
export async function rollbackSeed(seed: number): Promise<string> {
  const rng = new Rng(seed);
  const operator = new Operator();
  const witnessed = new Witnessed(operator, seed);
  const goOn = (count: number): void => {
    for (let left = count; left > 0; left--) operator.put(rng.pick(KEYS), `${rng.below(1e9)}`);
    witnessed.publish();
  };
  goOn(1);
  const saved = rng.below(2) === 0 ? null : (await operator.audit(witnessed.plan)).saved;
  const putBack = operator.backUp();
  goOn(1 + rng.below(2));
  putBack();
  goOn(rng.below(8));
  for (const each of witnessed.all) {
    each.isAway = rng.below(4) === 0;
    each.showsCheckpoint = rng.below(4) > 0;
  }
  const { verdict, log } = await operator.report({ ...witnessed.plan, saved });
  const isShown = await operator.history(true, witnessed.plan).then(
    () => true,
    () => false,
  );
  expect(isShown, `seed ${seed}`).toBe(verdict === "passed");
  if (verdict !== "passed") return log?.head.doubt === null ? "caught by a root" : "doubted";
  for (const { name, isAway, showsCheckpoint } of witnessed.knowingBetter()) {
    expect(isAway || !showsCheckpoint, `seed ${seed}: ${name} was not heard`).toBe(true);
    expect(log?.witnesses.find((each) => each.name === name)?.problem).toBeString();
  }
  return "passed with a warning";
}

/** Returns the verdicts. Clients write during each audit, and the log and the gateway are unreliable. */
export async function honestSeed(seed: number): Promise<string[]> {
  const rng = new Rng(seed);
  const operator = new Operator((early) => {
    early.master.timeMs = START_MS;
    write(early, rng);
  });
  operator.pageCount = rng.pick([2, 5, 1_000]);
  const witnessed = new Witnessed(operator, seed);
  const verdicts: string[] = [];
  let saved: SavedAudit | null = null;
  let writeCount = 0;
  /** A proxy keeps every listing and object that it has passed on. */
  const cache = new Map<string, Uint8Array[]>();
  for (let round = 0; round < 4; round++) {
    for (let count = rng.below(8); count > 0; count--) write(operator, rng);
    const [faultPercent, lagPercent] = [rng.pick([0, 10, 30, 70]), rng.pick([0, 50, 100])];
    const cachedSize = 1 + rng.below(Math.max(1, operator.entries.length));
    witnessed.publish();
    const plan = operator.plan();
    const disturb = (): void => {
      if (rng.below(8) === 0 && writeCount++ < 80) write(operator, rng);
      if (rng.below(2) === 0) witnessed.publish();
      if (rng.below(100) >= faultPercent) return;
      throw rng.pick([
        refusal(429, null, "", 1_000),
        refusal(503, "SlowDown", "", 30_000),
        refusal(502, null),
        new EngineError("TIMEOUT", "no answer"),
        ...(rng.below(20) === 0 ? [refusal(404, null)] : []),
      ]);
    };
    const send = plan.client.send;
    plan.client.send = async (ask) => {
      disturb();
      const url = JSON.stringify([ask.path, ask.query]);
      const [body] = cache.get(url) ?? (await Array.fromAsync(await send(ask)));
      if (!("cairn-audit" in ask.query!)) cache.set(url, [body]);
      const from = Number(/\d+/.exec(ask.headers?.["range"] ?? "0"));
      const statusCode = from > 0 && rng.below(2) === 0 ? 206 : 200;
      const rest: Uint8Array = body!.subarray(statusCode === 206 ? from : 0);
      const isCut = rng.below(100) < faultPercent;
      function* pieces(): Generator<Uint8Array> {
        yield rest.subarray(0, isCut ? rng.below(rest.length + 1) : rest.length);
        if (isCut) throw new Error("reset");
      }
      return Object.assign(pieces(), { statusCode, headers: {} }) as never;
    };
    const read = async (path: string) => {
      disturb();
      if (rng.below(100) >= lagPercent) return plan.log.read(path);
      if (path === "checkpoint") return utf8(operator.checkpoint(cachedSize));
      return rng.below(3) === 0 ? null : plan.log.read(path);
    };
    const asked = rng.below(2) === 0 ? witnessed.plan : {};
    const retryPolicy = { waitMs: 10_000, triesMin: 3 };
    const found: AuditReport | null = await operator
      .report({ ...plan, ...asked, ...retryPolicy, log: { read }, saved })
      .catch((error: unknown) => {
        if (error instanceof EngineError && error.row.exit !== 7) return null;
        throw error;
      });
    expect(found?.findings ?? []).toEqual([]);
    expect(found?.obstacles.filter(({ row }) => row.exit === 7) ?? []).toEqual([]);
    if (found?.verdict === "passed") ({ saved } = found);
    verdicts.push(found?.verdict ?? "unfinished");
  }
  return verdicts;
}
