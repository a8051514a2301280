/** The leader's commands and the listings, against a list in memory: any keys, any paging, with versions. */

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { compareBytes, utf8 } from "../../src/engine/base/bytes.ts";
import { Future, spawn, until } from "../../src/engine/host/task.ts";
import { AgreedClock } from "../../src/engine/s3/chunks/clock.ts";
import type { S3Deps } from "../../src/engine/s3/chunks/deps.ts";
import { commit } from "../../src/engine/s3/chunks/deps.ts";
import { runExpiry } from "../../src/engine/s3/chunks/garbage/expiry.ts";
import { deletionOf } from "../../src/engine/s3/metadata/commands.ts";
import {
  DAY_MS,
  expiringPrefixes,
  type LifecycleRule,
} from "../../src/engine/s3/metadata/lifecycle.ts";
import {
  type ListingPage,
  type ListQuery,
  listObjects,
  listVersions,
} from "../../src/engine/s3/metadata/listing.ts";
import { versionIdOf } from "../../src/engine/s3/metadata/schema.ts";
import type { CommitResult } from "../../src/engine/s3/metadata/service.ts";
import type { Answer } from "../../src/engine/wire/messages.ts";
import { DELETE, inBucket, Master } from "./master.ts";

const WHOLE: ListQuery = {
  bucket: inBucket.bucketId,
  prefix: "",
  delimiter: "",
  marker: "",
  stampMarker: null,
  countMax: 1_000,
};
const byBytes = (a: string, b: string): number => compareBytes(utf8(a), utf8(b));
/** The long starts make row keys that end just before, at and after the length where they are split. */
const starts = fc.constantFrom("", "", "x".repeat(934), "x".repeat(942), "x".repeat(1_010));
const textOf = (minLength: number) =>
  fc
    .array(fc.constantFrom("a", "/", "\x01", "🪨"), { minLength, maxLength: 3 })
    .map((chars) => chars.join(""));
const keys = fc.tuple(starts, textOf(1)).map((parts) => parts.join(""));
const steps = fc.array(
  fc.record({
    kind: fc.constantFrom("put", "put", "put", "delete", "erase", "Enabled", "Suspended"),
    key: fc.nat(7),
    version: fc.nat(),
  }),
  { maxLength: 40, size: "max" },
);

type Modelled = { readonly id: string; readonly isMarker: boolean };

test("paged listings agree with a model of S3's versioning", async () => {
  const queries = fc.record({
    prefix: fc.tuple(starts, fc.constantFrom("", "", "a")).map((parts) => parts.join("")),
    delimiter: fc.constantFrom("", "/", "a/"),
    countMax: fc.integer({ min: 1, max: 4 }),
    search: fc.constantFrom("A", "🪨/"),
  });
  const names = fc.array(keys, { minLength: 8, maxLength: 8 });
  await fc.assert(
    fc.property(names, steps, queries, (names, steps, { search, ...asked }) => {
      const master = new Master();
      const model = new Map<string, Modelled[]>();
      let versioning = "";
      for (const { kind, ...step } of steps) {
        const key = names[step.key] ?? "";
        const versions = model.get(key) ?? [];
        const without = (id: string): Modelled[] => versions.filter((each) => each.id !== id);
        if (kind === "Enabled" || kind === "Suspended") {
          versioning = kind;
          master.setVersioning(kind);
        } else if (kind === "erase") {
          const id = versions[step.version % versions.length]?.id ?? "null";
          master.delete(key, id);
          model.set(key, without(id));
        } else {
          const { versionId } =
            kind === "put" ? master.put(key) : (master.delete(key).items[0] as CommitResult);
          const id = versioning === "Enabled" ? versionId : "null";
          const added =
            kind === "delete" && versioning === "" ? [] : [{ id, isMarker: kind === "delete" }];
          model.set(key, [...added, ...without(id)]);
        }
      }
      const { prefix, delimiter } = asked;
      const wanted = (linesOf: (key: string) => string[]): string[] => {
        const inside = [...model.keys()].filter((key) => key.startsWith(prefix)).sort(byBytes);
        const lines = inside.flatMap((key) => {
          const at = delimiter === "" ? -1 : key.indexOf(delimiter, prefix.length);
          return linesOf(key).map((line) =>
            at < 0 ? line : `prefix ${key.slice(0, at + delimiter.length)}`,
          );
        });
        const isPrefix = (line: string): number => Number(line.startsWith("prefix "));
        return [...new Set(lines)].sort((a, b) => isPrefix(a) - isPrefix(b));
      };
      function paged<Entry>(
        list: (query: ListQuery) => ListingPage<Entry>,
        lineOf: (entry: Entry) => string,
        stampOf: (entry: Entry) => number | null,
      ): string[] {
        const [entries, prefixes] = [[] as string[], [] as string[]];
        for (let query = { ...WHOLE, ...asked }; ;) {
          const page = list(query);
          entries.push(...page.entries.map(lineOf));
          prefixes.push(...page.prefixes.map((each) => `prefix ${each}`));
          if (page.next === null) return [...entries, ...prefixes];
          expect(page.entries.length + page.prefixes.length).toBe(asked.countMax);
          query = {
            ...query,
            marker: page.next.marker,
            stampMarker: page.next.entry && stampOf(page.next.entry),
          };
        }
      }
      expect(
        paged(
          (query) => listObjects(master.rows, query),
          ({ key }) => key,
          () => null,
        ),
      ).toEqual(wanted((key) => (model.get(key)?.[0]?.isMarker === false ? [key] : [])));
      const found: string[] = [];
      for (let marker: string | undefined = ""; marker !== undefined;) {
        const query = { ...WHOLE, ...asked, delimiter: "", search, marker, costMax: 2 };
        const page = listObjects(master.rows, query);
        expect(page.entries.length + page.passedCount).toBeLessThanOrEqual(2);
        found.push(...page.entries.map(({ key }) => key));
        marker = page.next?.marker;
      }
      const isFound = (key: string): boolean =>
        key.startsWith(prefix) &&
        key.includes(search.toLowerCase()) &&
        model.get(key)?.[0]?.isMarker === false;
      expect(found).toEqual([...model.keys()].filter(isFound).sort(byBytes));
      expect(
        paged(
          (query) => listVersions(master.rows, query),
          ({ key, head, isLatest }) => `${key} ${versionIdOf(head)} ${head.isMarker} ${isLatest}`,
          ({ head }) => head.stamp,
        ),
      ).toEqual(
        wanted((key) =>
          (model.get(key) ?? []).map(
            ({ id, isMarker }, at) => `${key} ${id} ${isMarker} ${at === 0}`,
          ),
        ),
      );
    }),
    { numRuns: 200 },
  );
});

test("lifecycle rules expire a current version, then the noncurrent ones, then the lone marker", () => {
  const master = new Master();
  master.setVersioning("Enabled");
  for (const key of ["logs/a", "logs/a", "kept"]) master.put(key);
  const unset = {
    sizeAbove: null,
    sizeBelow: null,
    dateMs: null,
    expiresMarkers: null,
    noncurrentKept: null,
    abortDays: null,
  };
  const rule: LifecycleRule = {
    ...unset,
    id: "r",
    isEnabled: true,
    isLegacy: false,
    tags: [],
    prefix: "logs/",
    days: 2,
    noncurrentDays: 3,
  };
  master.run({ kind: "configure", ...inBucket, name: "lifecycle", json: JSON.stringify([rule]) });
  const deps: Pick<S3Deps, "ask" | "read" | "timeMs"> = {
    ask: (body) => new Future<Answer>().resolve(master.ask(body)),
    read: (work) => work(master.rows),
    timeMs: () => master.timeMs,
  };
  const onDay = (day: number): string => {
    master.timeMs = day * DAY_MS;
    // How the nodes agree on the time is tested in `expiry.test.ts`.
    const clock = new AgreedClock(deps as S3Deps);
    clock.passedMs = () => until((done) => done(master.timeMs));
    clock.commit = (command) => commit(deps as S3Deps, command);
    spawn(runExpiry(deps as S3Deps, clock, () => false, { versions: 0, uploads: 0 })).result();
    return listVersions(master.rows, WHOLE)
      .entries.map(({ key, head }) => (head.isMarker ? "marker" : key))
      .join(" ");
  };
  expect([1, 2, 3, 4, 5, 6].map(onDay)).toEqual([
    "kept logs/a logs/a",
    "kept marker logs/a logs/a",
    "kept marker logs/a",
    "kept marker logs/a",
    "kept marker",
    "kept",
  ]);
});

test("expiry reads below each outermost prefix of the rules that can expire a version", () => {
  const none = { days: null, dateMs: null, noncurrentDays: null, noncurrentKept: null };
  const rules = [
    { prefix: "logs/old/", days: 1 },
    { prefix: "tmp/", noncurrentKept: 0 },
    { prefix: "logs/", expiresMarkers: true },
    { prefix: "logs0", dateMs: 0 },
    { prefix: "", abortDays: 1 },
  ].map((rule) => ({ ...none, ...rule }));
  expect(expiringPrefixes(rules)).toEqual(["logs/", "logs0", "tmp/"]);
});

test("the expiry of a noncurrent version spares it if it has become current again", () => {
  const master = new Master();
  master.setVersioning("Enabled");
  const [older, newer] = [master.put("k"), master.put("k")];
  master.delete("k", newer.versionId);
  const expiry = { ...deletionOf("k", older.versionId), ifStamp: older.stamp };
  master.run({ ...DELETE, items: [expiry] });
  expect(listObjects(master.rows, WHOLE).entries).toHaveLength(1);
});
