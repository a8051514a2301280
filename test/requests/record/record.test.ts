/** The record keeps its lines within its bytes, and says which ones it lacks. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { recordSettingsOf } from "../../../src/engine/config/requests-config.ts";
import { matchesFilter, parseFilter } from "../../../src/engine/requests/filter.ts";
import { missingTexts, reachText } from "../../../src/engine/requests/words.ts";
import { Members, MIB, turn } from "./bench.ts";

const noise = (at: number): string => Bun.SHA512.hash(String(at), "hex");
const gapsOf = ({ nodes }) => nodes.flatMap(({ coverage }) => coverage.gaps);
const NAMES = ["a", 'a"', "a/", "a/b", "ab", "é\n", '","bucket":"docs', "\ud800"];

test("pages of any size find each matching line once, whatever the clocks say", async () => {
  const name = fc.constantFrom(...NAMES);
  const kind = fc.constantFrom("admin", "delete", "write", "refusal");
  const status = fc.constantFrom(200, 403, 404, 503);
  const fields = { kind, status, object: name, bucket: name, credential: name, client: name };
  const line = fc.record({ ...fields, owner: name, durationMs: fc.nat(3) });
  const filter = fc.record(
    {
      ...fields,
      isPrefix: fc.boolean(),
      outcome: fc.constantFrom("ok", "refused", "failed"),
      slowMs: fc.nat(3),
      sinceMs: fc.nat(120).map((ms) => 1_800_000_000_000 + ms),
      untilMs: fc.nat(120).map((ms) => 1_800_000_000_050 + ms),
    },
    { requiredKeys: [] },
  );
  const step = fc.record({
    node: fc.constantFrom("a", "b"),
    line,
    skewMs: fc.constantFrom(0, 0, -40, 40),
  });
  const run = fc.record({
    steps: fc.array(step, { minLength: 60, maxLength: 120 }),
    filter,
    fieldCount: fc.nat(3),
    limit: fc.constantFrom(3, 7, 1_000),
    isLate: fc.boolean(),
    isSkewed: fc.boolean(),
  });
  await fc.assert(
    fc.asyncProperty(run, async ({ steps, filter, fieldCount, limit, isLate, isSkewed }) => {
      const members = new Members(["a", "b"]);
      const all = steps.map(({ node, line, skewMs }, at) => {
        members.skewsMs.set(node, isSkewed ? skewMs : 0);
        // Long lines fill several segments.
        const long = {
          reason: "r".repeat(1_000),
          rule: "r".repeat(1_000),
          detail: "d".repeat(1_000),
        };
        members.add(node, { ...line, ...long, id: `n-${at}` });
        const timeMs = members.timeMs + members.skewsMs.get(node);
        return { ...line, id: `n-${at}`, timeMs };
      });
      members.stepMs = isLate ? 1_000 : 0;
      const asked = Object.fromEntries(Object.entries(filter).slice(-fieldCount - 1));
      const found = (await members.search(asked, limit)).lines.map(({ id }) => id);
      const wanted = all.filter((each) => matchesFilter(asked, each)).map(({ id }) => id);
      expect(isSkewed ? found.sort() : found).toEqual(isSkewed ? wanted.sort() : wanted.reverse());
    }),
    { numRuns: 25 },
  );
});

test("each part of a filter leaves out the lines that it does not name", async () => {
  const members = new Members(["a"]);
  members.add("a", { bucket: "docs", object: "a", credential: "CK1", owner: "ada", id: "one" });
  members.add("a", { bucket: "docs", object: "a/b", credential: "ada", durationMs: 9 });
  members.add("a", { bucket: "docs2", object: "ab", kind: "refusal", status: 403, client: "::1" });
  members.add("a", {
    object: "v",
    kind: "admin",
    service: "volume",
    operation: "Drop",
    status: 503,
  });
  const rows = [
    [{ id: "one" }, "a"],
    [{ object: "a" }, "a"],
    [{ object: "a/", isPrefix: true }, "a/b"],
    [{ bucket: "docs" }, "a/b a"],
    [{ credential: "ada" }, "a/b a"],
    [{ credential: "CK1" }, "a"],
    [{ client: "::1" }, "ab"],
    [{ outcome: "ok" }, "a/b a"],
    [{ outcome: "refused" }, "ab"],
    [{ outcome: "failed" }, "v"],
    [{ status: 403 }, "ab"],
    [{ kind: "admin" }, "v"],
    [{ service: "volume" }, "v"],
    [{ operation: "Drop" }, "v"],
    [{ slowMs: 9 }, "a/b"],
    [{ sinceMs: members.timeMs - 2, untilMs: members.timeMs }, "ab a/b"],
  ];
  for (const [filter, objects] of rows)
    expect([filter, (await members.objects(filter)).join(" ")]).toEqual([filter, objects]);
  for (const json of ['{"buckets":"docs"}', '{"status":"403"}', "[", '{"constructor":1}'])
    expect(() => parseFilter(json)).toThrow("the filter must be");
});

test("a flood of one kind stays within the limit, and pushes out no other kind", async () => {
  const members = new Members(["a"]);
  const beganMs = members.timeMs;
  for (const kind of ["admin", "delete", "write"]) members.add("a", { kind, object: kind });
  for (let at = 0; at < 6_000; at++) {
    members.add("a", { kind: "refusal", status: 403, object: `r${at}`, reason: noise(at) });
    if (at % 1_000 === 0) await members.search({ id: "none" });
  }
  const { lines, nodes } = await members.search();
  expect(lines.slice(-3).map(({ object }) => object)).toEqual(["write", "delete", "admin"]);
  expect(members.folders.get("a").bytes).toBeLessThan(MIB / 8 + 2_000);
  const refusals = lines.slice(0, -3);
  expect(refusals.length).toBeWithin(1_000, 3_000);
  expect(refusals.map(({ object }) => object)).toEqual(refusals.map((_, at) => `r${5_999 - at}`));
  expect(reachText(nodes, String)).toBe(
    `The record of a has administrators' changes, deletions, writes since ${beganMs}; refusals since ${refusals.at(-1).timeMs}. It has no reads.`,
  );
});

test("a restart keeps the lines, and only a crash leaves a gap", async () => {
  const members = new Members(["a"]);
  members.add("a", { object: "before" });
  await members.of("a").close();
  members.start("a");
  members.add("a", { object: "between" });
  expect(gapsOf(await members.search())).toEqual([]);
  const folder = members.folders.get("a");
  folder.add(
    [...folder.files.keys()].find((name) => name.startsWith("write.")),
    Buffer.from('{"timeMs":1'),
  );
  members.timeMs += 60_000;
  members.start("a");
  members.add("a", { object: "after" });
  const found = await members.search();
  expect(found.lines.map(({ object }) => object)).toEqual(["after", "between", "before"]);
  expect(gapsOf(found).map(({ cause }) => cause)).toEqual(["crash", "damage"]);
  expect(missingTexts(found.nodes, String)[0]).toStartWith("a was not stopped cleanly");
  expect(gapsOf(await members.search({ object: "after", sinceMs: members.timeMs + 1 }))).toEqual(
    [],
  );
});

test("a crash or a failure at any change of the files repeats no line, and loses none without a gap", async () => {
  for (const how of ["crash", "failure"])
    for (let faultAt = 0; faultAt < 10; faultAt++) {
      const members = new Members(["a"]);
      const folder = members.folders.get("a");
      let callCount = 0;
      const crashed = Promise.withResolvers();
      folder.fault = async (call, name, bytes) => {
        if (callCount++ !== faultAt) return;
        if (call === "append") folder.add(name, bytes.subarray(0, bytes.length >> 1));
        if (how === "failure") throw new Error("EIO");
        crashed.resolve();
        await new Promise(() => {});
      };
      for (let at = 0; at < 450; at++)
        members.add("a", { kind: "admin", object: `k${at}`, reason: "r".repeat(50) });
      if (how === "crash") {
        await crashed.promise;
        members.start("a");
      } else await members.search();
      const found = await members.search();
      const objects = found.lines.map(({ object }) => object);
      expect([how, faultAt, objects]).toEqual([how, faultAt, [...new Set(objects)]]);
      // Before the first state is saved, the record begins with the next run.
      const isTold = gapsOf(found).length > 0 || (how === "crash" && faultAt === 0);
      expect([how, faultAt, objects.length === 450 || isTold]).toEqual([how, faultAt, true]);
    }
});

test("lines wait for a full disk, and those that do not fit are counted, also after a restart", async () => {
  const members = new Members(["a"], { bytesMax: 64 * MIB, reads: false });
  const folder = members.folders.get("a");
  folder.isRoomy = false;
  members.add("a", { kind: "delete", object: "kept" });
  for (let at = 0; at < 4_000; at++)
    members.add("a", { kind: "refusal", reason: "r".repeat(900), rule: "r".repeat(900) });
  const full = await members.search();
  const [{ waitingCount, gaps }] = full.nodes.map(({ coverage }) => coverage);
  expect([full.lines, [...folder.files.keys()]]).toEqual([[], ["state.json"]]);
  expect(gaps).toMatchObject([{ cause: "disk", count: 4_001 - waitingCount }]);
  expect(missingTexts(full.nodes, String)).toEqual([
    `a holds ${waitingCount} lines for a full or slow disk.`,
    expect.stringContaining(`a lost ${gaps[0].count} lines between`),
  ]);
  expect(members.of("a").metrics()[1].samples[0].value).toBe(gaps[0].count);
  folder.isRoomy = true;
  await members.of("a").close();
  members.start("a");
  const later = await members.search({ kind: "delete" });
  expect([later.lines.map(({ object }) => object), gapsOf(later)]).toEqual([["kept"], gaps]);
});

test("a stalled disk holds up neither a search nor a stop", async () => {
  const members = new Members(["a"]);
  members.add("a", { object: "written" });
  await members.search();
  members.folders.get("a").fault = () => new Promise(() => {});
  members.add("a", { object: "stuck" });
  await turn();
  await turn();
  members.add("a", { object: "waiting" });
  const searching = members.search();
  await turn();
  const { lines, nodes } = await members.timingOut(searching, "first");
  expect(lines.map(({ object }) => object)).toEqual(["written"]);
  expect(nodes[0].coverage.waitingCount).toBe(2);
  await members.timingOut(members.of("a").close(), "last");
});

test("a member that is down, a damaged segment and a record that is off are named", async () => {
  const members = new Members(["a", "b"]);
  for (let at = 0; at < 300; at++) members.add("a", { kind: "admin", object: `k${at}` });
  await members.search();
  const { files } = members.folders.get("a");
  const name = [...files.keys()].find((each) => each.endsWith(".zst"));
  files.set(name, files.get(name).subarray(0, 40));
  members.down.add("b");
  const { lines, nodes } = await members.search();
  expect(lines.length).toBeWithin(1, 300);
  expect(missingTexts(nodes, String)).toEqual([
    expect.stringMatching(/^a cannot read some lines between/),
    "b was not searched: it is down, or cannot be reached.",
  ]);
  const off = new Members(["a"], { bytesMax: 0, reads: true });
  off.add("a", {});
  expect(missingTexts((await off.search()).nodes, String)).toEqual([
    "a keeps no record, since its requests.bytesMax is 0.",
  ]);
  expect([off.folders.get("a").bytes, off.of("a").wantsReads]).toEqual([0, false]);
});

test("a removed member is named once, and a new one does not hide how far the others go back", async () => {
  const members = new Members(["a", "b"]);
  const beganMs = members.timeMs;
  members.timeMs += 3_600_000;
  for (const name of members.names) members.of(name).noteRemoval("c");
  await members.search();
  members.names.push("d");
  members.start("d");
  const { nodes } = await members.search();
  expect(missingTexts(nodes, String)).toEqual([
    `c was removed before ${members.timeMs}, and has taken its lines with it.`,
  ]);
  expect(reachText(nodes, String)).toContain(
    `since ${members.timeMs} on d, and on others back to ${beganMs}.`,
  );
  expect(gapsOf(await members.search({ sinceMs: members.timeMs + 1 }))).toEqual([]);
});

test("a very long text is cut, and an object's key never is", async () => {
  const members = new Members(["a"]);
  members.add("a", { bucket: "b".repeat(30_000), object: "k".repeat(1_024) });
  const [{ bucket, object }] = (await members.search()).lines;
  expect([bucket.length, object.length]).toEqual([1_024, 1_024]);
});

test("a record of format 1 is read whole", async () => {
  const members = new Members(["a"]);
  await members.of("a").close();
  const [folder, { files }] = [
    join(import.meta.dir, "../../../fixtures/formats/requests-v1"),
    members.folders.get("a"),
  ];
  for (const name of readdirSync(folder)) files.set(name, readFileSync(join(folder, name)));
  members.start("a");
  const found = await members.search();
  expect(found.lines.map(({ object }) => object)).toEqual([
    "report.pdf",
    ...Array.from({ length: 160 }, (_, at) => `k${159 - at}`),
  ]);
  expect(found.lines[0]).toMatchObject({ kind: "delete", credential: "ada", client: "192.0.2.7" });
  expect(gapsOf(found)).toMatchObject([{ cause: "crash" }]);
});

test("by default the record leaves a small disk to the data, and a setting is taken as it is", () => {
  const sizeOf = (bytesMax, diskBytes) =>
    recordSettingsOf({ bytesMax, reads: false, webhook: null }, diskBytes).bytesMax / MIB;
  expect([50, 1_000, 1e6].map((mib) => sizeOf(null, mib * MIB))).toEqual([1, 10, 128]);
  expect([0, 500].map((mib) => sizeOf(mib * MIB, 1_000 * MIB))).toEqual([0, 500]);
});
