/** The masks and the file of a capture, without processes. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync, gzipSync } from "node:zlib";
import type { NodeImage } from "../../src/engine/assembly/image.ts";
import { concatBytes, u64be, utf8 } from "../../src/engine/base/bytes.ts";
import {
  ALLOWED_MESSAGES,
  endsWithFullDisk,
  maskedEvent,
  oldLinesEndWithFullDisk,
} from "../../src/engine/capture/events.ts";
import { CAPTURE_FORMAT, CAPTURE_MAGIC } from "../../src/engine/capture/format.ts";
import { Mask } from "../../src/engine/capture/mask.ts";
import { maskedRow } from "../../src/engine/capture/mask-store.ts";
import { readCapture } from "../../src/engine/capture/read.ts";
import { realSimOf, WRITTEN_BYTES_MAX } from "../../src/engine/debugger/real/simulation.ts";
import { realStatus } from "../../src/engine/debugger/real/status.ts";
import { headRow, rowKeys } from "../../src/engine/kv/schema.ts";
import { decodeBatch, encodeBatch } from "../../src/engine/store/batch.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { batchHash } from "../../src/engine/store/versions.ts";
import { readFixture } from "../../src/repl/fixtures.ts";
import { marksIn } from "./marks.ts";
import { expectTroubleAndRepair, worldOf } from "./world.ts";

const ROOT = join(import.meta.dir, "../..");
const FIXTURE = join(ROOT, "fixtures/formats/capture-v1/marked.capture");
const folder = mkdtempSync(join(tmpdir(), "cairn-capture-"));
afterAll(() => rmSync(folder, { recursive: true }));

const mask = new Mask(new Uint8Array(32).fill(1));
const masked = (key: Uint8Array, value: Uint8Array, has = false) =>
  maskedRow(mask, "replicated", { key, value }, () => has);

function codeFor(content: Uint8Array): string {
  const path = join(folder, "changed.capture");
  writeFileSync(path, content);
  try {
    readCapture(path);
    return "opened";
  } catch (error) {
    return (error as { code: string }).code;
  }
}

test("a capture of format 1 opens, has the cluster's trouble, and can be repaired", () => {
  expectTroubleAndRepair(FIXTURE);
  expect(worldOf(FIXTURE)("status")).toContain("recorded no faults of links");
});

test("a running node begins at its version, and keeps a wrong clock that the others do not follow", () => {
  const { nodes } = readCapture(FIXTURE);
  const [a, b, c] = nodes as [NodeImage, NodeImage, NodeImage];
  const wrong = { ...b, timeMs: b.timeMs + 400 * 24 * 3_600_000 };
  const image = { nodes: [a, wrong, c], findings: [], isMasked: true };
  const sim = realSimOf(image, 1, WRITTEN_BYTES_MAX);
  expect(sim.paxos.world.epochMs).toBe(Math.max(a.timeMs, c.timeMs));
  const status = realStatus(sim).join("\n");
  expect(status).toMatch(/^a( b)? up at [1-9]/);
  expect(status).toMatch(/problem: the clock of node b is \d+d \d+h ahead of/);
});

test("a capture or a directory in the place of a fixture is told to use --from", async () => {
  for (const path of [FIXTURE, folder])
    await expect(readFixture(path, [])).rejects.toThrow("needs --from");
});

test("a file that is cut, damaged or something else gets a clear error", () => {
  const whole = readFileSync(FIXTURE);
  const content = gunzipSync(whole);
  const places = Array.from({ length: 40 }, (_, at) => Math.floor((at * whole.length) / 40));
  const cut = [...places, whole.length - 1].map((end) => whole.subarray(0, end));
  const flipped = places.map((at) => whole.with(at, (whole[at] as number) ^ 4));
  // The dates in gzip's headers have no checksum, and no meaning.
  const isHarmless = (file: Uint8Array): boolean =>
    codeFor(file) === "opened" && gunzipSync(file).equals(content);
  const others = [
    utf8("text"),
    gzipSync("some other file that is long enough"),
    gzipSync(content.subarray(0, -6)),
    gzipSync(concatBytes(content, Uint8Array.of(0))),
    gzipSync(concatBytes(content, content.subarray(-6))),
  ];
  const codes = [...cut, ...flipped.filter((file) => !isHarmless(file)), ...others].map(codeFor);
  expect(new Set(codes)).toEqual(new Set(["CAPTURE_DAMAGED"]));
  expect(codeFor(gzipSync(content.with(CAPTURE_MAGIC.length, CAPTURE_FORMAT + 1)))).toBe(
    "STORE_FORMAT",
  );
});

test("unknown rows, and known ones that do not decode, are left out of a store and of its versions", () => {
  const value = utf8("marked-value");
  const keys = ["new/marked", "kv/new/marked", "table/9/marked", "cluster/marked", "kv/rev/marked"];
  for (const key of keys) expect(masked(utf8(key), value)).toBeNull();
  const ops = keys.slice(0, -1).map((key) => ({ op: "put", key: utf8(key), value }) as const);
  const range = { op: "delRange", key: utf8("kv/key/marked"), end: utf8("kv/key/z") } as const;
  const before = utf8("marked-batch");
  const batch = encodeBatch([...ops, range], batchHash(before));
  const row = masked(replicatedKeys.version(2), batch)?.value ?? batch;
  expect(decodeBatch(row.subarray(32)).batch).toEqual([]);
  expect(marksIn(row, ["marked", before, batch])).toEqual([]);
});

test("a value that looks like a head is masked as a value", () => {
  const key = replicatedKeys.kv(utf8("k"));
  const head = { createRevision: 7, modRevision: 7, version: 1, lease: 0n, valueBytes: 99 };
  expect(masked(key, headRow.encode(head))?.value).toHaveLength(8);
  expect(masked(key, headRow.encode(head), true)?.value).toEqual(
    headRow.encode({ ...head, valueBytes: 8 }),
  );
});

test("a name is masked alike in all its rows, and differently in each capture", () => {
  const name = utf8("marked-key");
  const mask = new Mask(new Uint8Array(32).fill(1));
  const other = new Mask(new Uint8Array(32).fill(2));
  const keys = [
    replicatedKeys.kv(name),
    rowKeys.meta(name),
    rowKeys.leased(5n, name),
    concatBytes(rowKeys.olds, u64be(3), name),
    concatBytes(rowKeys.values, u64be(3), name),
  ];
  for (const key of keys) expect(masked(key, name)?.key.slice(-16)).toEqual(mask.name(name));
  expect(other.name(name)).not.toEqual(mask.name(name));
  expect(other.value(name, name)).not.toEqual(mask.value(name, name));
  expect(other.tokens(batchHash(name))).not.toEqual(mask.tokens(batchHash(name)));
});

test("of an event, only listed messages, listed fields, numbers and error codes stay", () => {
  const line = (message: string, fields = {}): string =>
    maskedEvent({ time: "T", level: "warn", message, fields });
  expect([
    line("peer back", { peer: "c", seconds: 3, key: "marked" }),
    line("sync transfer failed", { detail: "STORE_CORRUPT: key kv/key/MARKED_KEY" }),
    line("chunk repair failed", { detail: "store: key table/b/marked: bad checksum" }),
    line("the store is damaged: key kv/key/marked"),
    line("S3: marked", { node: "marked" }),
  ]).toEqual([
    'T WARN peer back peer=c seconds=3 key="…"',
    'T WARN sync transfer failed detail="STORE_CORRUPT …"',
    'T WARN chunk repair failed detail="…"',
    "T WARN the store is damaged …",
    'T WARN … node="…"',
  ]);
});

test("a disk that was still full is found in the events, and in the lines of an older capture", () => {
  const isFullAfter = (...messages: string[]): boolean[] => [
    endsWithFullDisk(
      messages.map((message) => ({ time: "T", level: "error", message, fields: {} })),
    ),
    oldLinesEndWithFullDisk(messages.map((message) => `T ERROR ${message}`)),
  ];
  expect(isFullAfter("disk has room again", "disk full", "peer lost")).toEqual([true, true]);
  expect(isFullAfter("disk full", "disk has room again")).toEqual([false, false]);
  expect(isFullAfter("peer lost")).toEqual([false, false]);
});

test("every listed message is one that a node logs", () => {
  const sources = ["src/engine/node", "src/engine/operations", "src/cmd/node"].flatMap((base) =>
    readdirSync(join(ROOT, base), { recursive: true, encoding: "utf8" })
      .filter((path) => path.endsWith(".ts"))
      .map((path) => readFileSync(join(ROOT, base, path), "utf8")),
  );
  expect(
    ALLOWED_MESSAGES.filter((message) => !sources.some((text) => text.includes(message))),
  ).toEqual([]);
});
