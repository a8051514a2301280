/** The decisions of `s3 import` for one key and for settings, over seeded histories with kills. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import {
  type Original,
  type Present,
  planHistory,
} from "../../../src/engine/client/s3-import/history.ts";
import { adaptSettings, changedSettings } from "../../../src/engine/client/s3-import/settings.ts";

const KINDS = ["put", "put", "put", "mark", "remove", "import", "import", "repeat"] as const;
const stepsOf = (...more: string[]) =>
  fc.array(fc.tuple(fc.constantFrom(...KINDS, ...more), fc.nat(5)), { maxLength: 40, size: "max" });
const RUNS = { numRuns: 1_000 };

/** One key in both stores. Few contents exist, so many versions have equal ETags. */
class Stores {
  source: Original[] = [];
  target: Present[] = [];
  readonly foreign: Present[] = [];
  writeCount = 0;
  private idCount = 0;

  version(isMarker: boolean, content: number): Original {
    const id = String(this.idCount++);
    return {
      key: "k",
      id,
      isMarker,
      size: 1,
      etag: isMarker ? "" : `e${content % 2}`,
      modifiedMs: 0,
      mark: `m${id}`,
    };
  }

  /** Carries out a plan, and is killed after `stepCount` requests. */
  import(stepCount = Number.POSITIVE_INFINITY): void {
    const { writes, removals } = planHistory(this.source, this.target);
    for (const each of writes.slice(0, stepCount)) {
      this.target.push({
        ...each,
        id: String(this.idCount++),
        mark: each.isMarker ? null : each.mark,
      });
      if (!each.isMarker) this.writeCount++;
    }
    const removed = removals.slice(0, Math.max(0, stepCount - writes.length));
    this.target = this.target.filter((each) => !removed.includes(each));
  }

  take(kind: string, count: number): void {
    const newest = this.target.at(-1);
    if (kind === "put" || kind === "mark") this.source.push(this.version(kind === "mark", count));
    if (kind === "remove") this.source.splice(count % (this.source.length || 1), 1);
    if (kind === "import") this.import(count);
    // A write whose answer was lost takes effect after it was sent again.
    if (kind === "repeat" && newest !== undefined && !this.foreign.includes(newest))
      this.target.push({ ...newest, id: String(this.idCount++) });
    if (kind !== "foreign") return;
    const written = { ...this.version(false, count), etag: `e${count % 3}`, mark: null };
    this.foreign.push(written);
    this.target.push(written);
  }
}

const shapeOf = (versions: readonly Present[]): unknown[] =>
  versions.map(({ isMarker, mark }) => (isMarker ? "marker" : mark));

test("after any changes and kills, one run makes the histories equal, and copies no version twice", async () => {
  await fc.assert(
    fc.property(stepsOf(), (steps) => {
      const stores = new Stores();
      for (const [kind, count] of steps) stores.take(kind, count);
      stores.import();
      expect(shapeOf(stores.target)).toEqual(shapeOf(stores.source));
      expect(stores.writeCount).toBeLessThanOrEqual(
        steps.filter(([kind]) => kind === "put").length,
      );
      const { pairs, ...work } = planHistory(stores.source, stores.target);
      expect(work).toEqual({ writes: [], removals: [], holes: [], foreign: [] });
    }),
    RUNS,
  );
});

test("what no import wrote is never removed, and no write hides it unless the source has it too", async () => {
  await fc.assert(
    fc.property(stepsOf("foreign"), (steps) => {
      const stores = new Stores();
      for (const [kind, count] of steps) {
        stores.take(kind, count);
        const { pairs, writes, holes, removals, foreign } = planHistory(
          stores.source,
          stores.target,
        );
        const paired = pairs.map(([, present]) => present);
        expect(stores.foreign.every((each) => stores.target.includes(each))).toBe(true);
        if (stores.foreign.some((each) => !paired.includes(each)))
          expect([writes, removals, foreign.length > 0]).toEqual([[], [], true]);
        else expect(pairs.length + writes.length + holes.length).toBe(stores.source.length);
      }
    }),
    { ...RUNS, numRuns: 300 },
  );
});

test("a version that could not be copied is listed, and the later ones stay", () => {
  const stores = new Stores();
  const [first, refused, marker, last] = [false, false, true, false].map((each) =>
    stores.version(each, 0),
  );
  stores.source = [first!, marker!, last!];
  stores.import();
  const plan = planHistory([first!, refused!, marker!, last!], stores.target);
  expect(plan).toMatchObject({ holes: [refused], writes: [], removals: [] });
});

test("a policy of MinIO grants a named key nothing, since MinIO ignores that statement", () => {
  const allow = (...AWS: string[]) => ({ Effect: "Allow", Principal: { AWS }, Action: "s3:*" });
  const adapted = (...Statement: object[]) =>
    JSON.parse(
      adaptSettings({ policy: JSON.stringify({ Statement }) }, true).wanted.policy ?? "null",
    );
  expect(adapted(allow("app"), allow("*", "other"))).toEqual({ Statement: [allow("*")] });
  expect(adapted(allow("app"))).toBeNull();
});

test("settings are compared by their meaning, and the operator's own additions stay", () => {
  const rules = (...all: string[]) => ({
    lifecycle: `<LifecycleConfiguration>${all.map((each) => `<Rule>${each}</Rule>`).join("")}</LifecycleConfiguration>`,
  });
  const [a, b] = ["<Prefix>a</Prefix><Days>1</Days>", "<Days>2</Days><Prefix>b</Prefix>"];
  expect(changedSettings(rules(a, b), rules(`${b}<ID>x</ID>`, `<Filter/>${a}`))).toEqual([]);
  expect(changedSettings(rules(a, b), rules(a.replace("1", "2"), b.replace("2", "1")))).toEqual([
    "lifecycle",
  ]);
  expect(changedSettings({}, { ...rules(a), cors: "<C><Origin>*</Origin></C>" })).toEqual([
    "lifecycle",
  ]);
});
