/** Pages of a listing that a lane makes or ends, against short pages of the main thread. */

import { expect, test } from "bun:test";
import { fromUtf8 } from "../../src/engine/base/bytes.ts";
import { taskOf, toPromise } from "../../src/engine/host/task.ts";
import {
  collectRead,
  frozenState,
  unappliedIn,
} from "../../src/engine/paxos/services/large-read.ts";
import {
  listBucket,
  listBucketUploads,
  listBucketVersions,
} from "../../src/engine/s3/api/buckets/list.ts";
import { ListBudget } from "../../src/engine/s3/api/buckets/list-budget.ts";
import type { S3Call } from "../../src/engine/s3/api/call.ts";
import type { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import { treeSnapshot } from "../../src/engine/store/memory.ts";
import { emptyTree } from "../../src/engine/store/tree.ts";
import { readsOn } from "../paxos/large-reads.ts";
import { inBucket, Master, PLAIN } from "./master.ts";

const master = new Master();
master.setVersioning("Enabled");
// The keys are long, and each has three versions and uploads, so that the main thread stops inside one.
for (let at = 0; at < 3 * 420; at++) {
  const key = `${1_000 + (at % 420)}${"-".repeat(600)}${at % 420 < 300 ? "" : "/in"}`;
  master.put(key);
  master.run({ kind: "begin", ...PLAIN, key });
}

const ENTRIES = /<(Contents|Version|Upload)>.*?<\/\1>/g;
const PREFIXES = /<CommonPrefixes>.*?<\/CommonPrefixes>/g;
/** The parameter that asks for the next page, by the element that gives its value. */
const MARKERS = {
  NextMarker: "marker",
  NextKeyMarker: "key-marker",
  NextVersionIdMarker: "version-id-marker",
  NextUploadIdMarker: "upload-id-marker",
};

/** Without `turns`, all pages are asked for in one turn of the main thread. */
async function listAll(list: typeof listBucket, count: number, turns = true) {
  const timers: (() => void)[] = [];
  const listBudget = new ListBudget({
    timer(_ms, _name, work) {
      timers.push(work);
      return () => {};
    },
  });
  const found = { entries: [] as string[], prefixes: [] as string[], largeCount: 0 };
  const { rows, layer } = master;
  const reads = readsOn(
    (spans) => frozenState(treeSnapshot(emptyTree, "empty"), unappliedIn([layer], spans, 0)),
    () => void found.largeCount++,
  );
  const large = (read, ask) => taskOf(collectRead(reads(read, ask)).then(({ result }) => result));
  const fixed = { delimiter: "/", "max-keys": `${count}`, "max-uploads": `${count}` };
  for (let markers = {}; ;) {
    if (turns) for (const work of timers.splice(0)) work();
    const { body = "" } = await toPromise(
      list({
        query: new Map(Object.entries({ ...fixed, ...markers })),
        bucket: { id: inBucket.bucketId },
        read: (work: (rows: S3Rows) => unknown) => work(rows),
        services: { large, listBudget },
      } as unknown as S3Call),
    );
    const xml = typeof body === "string" ? body : fromUtf8(body);
    const [entries, prefixes] = [xml.match(ENTRIES) ?? [], xml.match(PREFIXES) ?? []];
    found.entries.push(...entries);
    found.prefixes.push(...prefixes);
    if (xml.includes("<IsTruncated>false")) return found;
    expect(entries.length + prefixes.length).toBe(count);
    markers = Object.fromEntries(
      Object.entries(MARKERS).map(([name, parameter]) => [
        parameter,
        xml.split(new RegExp(`</?${name}>`))[1] ?? "",
      ]),
    );
  }
}

test.each([
  ["objects", listBucket, 300],
  ["versions", listBucketVersions, 900],
  ["uploads", listBucketUploads, 900],
] as const)("long pages of %s have the entries of short ones", async (_, list, entryCount) => {
  const short = await listAll(list, 50);
  expect([short.entries.length, short.prefixes.length, short.largeCount]).toEqual([
    entryCount,
    120,
    0,
  ]);
  for (const [count, turns] of [
    [333, true],
    [1_000, true],
    [50, false],
  ] as const) {
    const { largeCount, ...long } = await listAll(list, count, turns);
    expect({ ...long, largeCount: 0 }).toEqual(short);
    expect(largeCount).toBeGreaterThan(0);
  }
});
