/**
 * Every mark in the sources of the merge is met by a scenario, a seed run or, where no cluster brings
 * it about, one core alone: from a guard one finds the scenario that shows why it exists. The lists
 * are exact: a mark that a scenario meets may not stay on them.
 */
import { describe, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { areas } from "../src/engine/debugger/areas.ts";
import { parseScenario } from "../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../src/engine/debugger/scenario/script.ts";
import { EMPTY_ROOT } from "../src/engine/log/format/merkle.ts";
import { NO_UNSERVED, putCursor } from "../src/engine/log/merge/cursor.ts";
import { initialFetch, stepFetch } from "../src/engine/log/merge/queue/fetch.ts";
import {
  encodeQueueLines,
  QUEUE_ROTATE_BYTES,
  queueHeader,
} from "../src/engine/log/merge/queue/file.ts";
import { initialQueue, stepQueue } from "../src/engine/log/merge/queue/queue.ts";
import { mergeRows } from "../src/engine/log/merge/records.ts";
import { runMergeSeed } from "../src/engine/sim/log/seed.ts";
import { applyFlush, setFile } from "../src/engine/sim/world/disk.ts";
import { CoreBench, newDisk } from "./log/merge/core-bench.ts";
import { A, configOf, hashesOf, P } from "./log/merge/fixture.ts";
import { QueueCluster } from "./log/merge/queue-cluster.ts";
import { onlyComputes } from "./only-computes.ts";

onlyComputes();

const root = join(import.meta.dir, "..");
const config = configOf(P);
const read = (path: string): string => readFileSync(join(root, path), "utf8");

/** Met by these seeds only: chance finds the order of events, and a scenario would have to spell it out. None now. */
const BY_SEED: Readonly<Record<string, number>> = {};

/** What one core has to be brought to by hand: nobody in a cluster does such a thing, or not at the size of a scenario. */
const BY_CORE: Readonly<Record<string, () => readonly string[]>> = {
  "fetch.nonsense"() {
    const bench = new CoreBench(stepFetch, initialFetch(config, A)).start();
    const items = {
      hashes: hashesOf(1),
      bytes: [7, 7],
      born: "a.1",
      nextSeq: 1,
      lastSeq: 1,
      oldestPendingSeq: 0,
    };
    bench.message(A, bench.sent[0]?.requestId ?? 0, { kind: "storage.listed", ...items });
    return bench.marks;
  },
  "fetch.rotated"() {
    const header = queueHeader(config, { storage: A, born: "a.1", generation: 1, firstSeq: 0 });
    const line = encodeQueueLines(A, { firstSeq: 0, hashes: hashesOf(1), bytes: [7] });
    const bytes = new Uint8Array(
      header.length + line.length * Math.ceil(QUEUE_ROTATE_BYTES / line.length),
    );
    bytes.set(header);
    for (let at = header.length; at < bytes.length; at += line.length) bytes.set(line, at);
    const passed = putCursor(config.log, A, {
      born: "a.1",
      generation: 1,
      offset: bytes.length,
      seq: 1,
      held: NO_UNSERVED,
    });
    const image = applyFlush(setFile(newDisk().image, "merge/queue.a", bytes), {
      change: "commit",
      db: "log",
      batch: [passed],
    });
    return new CoreBench(stepFetch, initialFetch(config, A), { image }).start().marks;
  },
  "queue.late"() {
    const bench = new CoreBench(stepQueue, initialQueue(config)).start();
    bench.storeAll();
    return stepQueue(
      bench.state,
      { kind: "lost", peer: A, timeMs: 1, monotonicMs: 1 },
      bench.snap,
    ).flatMap((effect) => (effect.kind === "mark" ? [effect.name] : []));
  },
  "queue.tail-cut"() {
    const cluster = new QueueCluster("a");
    const copied = mergeRows.putCopy(cluster.config.log, {
      orderSize: 3,
      storedSize: 3,
      verifiedSize: 0,
      verifiedRoot: EMPTY_ROOT,
    });
    cluster.primary.image = applyFlush(cluster.primary.image, {
      change: "commit",
      db: "log",
      batch: [copied],
    });
    return cluster.queue().marks;
  },
};

/** `"area.name"` in the sources of the merge, less names of messages and of planted mistakes. */
function marksInSources(): string[] {
  const messages = new Set(
    [...read("src/engine/wire/messages.ts").matchAll(/"([a-z]+\.[a-z]+)": \[/g)].map(
      ([, kind]) => kind,
    ),
  );
  const marks = new Set<string>();
  for (const file of [
    ...new Bun.Glob("src/engine/log/merge/**/*.ts").scanSync(root),
    "src/engine/sim/log/register.ts",
  ]) {
    const text = read(file);
    for (const [, name = ""] of text.matchAll(/"([a-z]+\.[a-z][a-z-]*)"/g))
      if (!messages.has(name) && !/^(merge|promotion)\./.test(name)) marks.add(name);
    for (const [, name = ""] of text.matchAll(/kind: "mark",\s+name: "([a-z.-]+)"/g))
      marks.add(name); // one may be called like a message
    if (/`storage\.\$\{next\}`/.test(text))
      for (const phase of ["open", "full"]) marks.add(`storage.${phase}`);
  }
  return [...marks].sort();
}

/** Marks of every scenario, by the first one that meets it. */
function marksOfStories(): ReadonlyMap<string, string> {
  const met = new Map<string, string>();
  for (const file of [
    ...new Bun.Glob("fixtures/scenarios/{merge,log,promotion,witness}/*.txt").scanSync(root),
  ].sort()) {
    const scenario = new Scenario(areas);
    for (const stanza of parseScenario(read(file))) scenario.answerStanza(stanza);
    for (const name of scenario.open?.world.trace.marks.keys() ?? [])
      if (!met.has(name)) met.set(name, file);
  }
  return met;
}

describe("marks", () => {
  const inSources = marksInSources();
  const inStories = marksOfStories();

  test("every mark is reached by a scenario, or is on one of the lists", () => {
    expect(inSources.length).toBeGreaterThan(40);
    expect(inSources.filter((name) => !inStories.has(name))).toEqual(
      [...Object.keys(BY_SEED), ...Object.keys(BY_CORE)].sort(),
    );
  });

  test("scenarios reach no mark that the source lacks", () => {
    expect([...inStories.keys()].filter((name) => !inSources.includes(name))).toEqual([]);
  });

  for (const [name, seed] of Object.entries(BY_SEED))
    test(`${name} is reached by seed ${seed}`, () => {
      expect(runMergeSeed(seed).marks.get(name) ?? 0).toBeGreaterThan(0);
    });

  for (const [name, bring] of Object.entries(BY_CORE))
    test(`${name} is reached by a core alone`, () => {
      expect(bring()).toContain(name);
    });
});
