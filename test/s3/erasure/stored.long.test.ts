/** The shards that 0.9.0 wrote, of every code, are read and rebuilt by this build. */
import { expect, test } from "bun:test";
import { readFileSync, rmSync } from "node:fs";
import { s3Json, sdkAt } from "../cluster.ts";
import { fileCountsOf, filesOf, openStoredShards, wrongKeysAt } from "./stored-shards.ts";

test("format 8 of S3: shards of each code are read, decoded, and rebuilt to the same bytes", async () => {
  await using cluster = await openStoredShards();
  expect(fileCountsOf(cluster)).toEqual({ "4+2": 6, "3+2": 5, "2+1": 3, copies: 3 });
  expect(await wrongKeysAt(sdkAt(cluster, 0))).toEqual([]);
  const stored = filesOf(cluster).map((file) => ({ ...file, bytes: readFileSync(file.path) }));
  // Each code loses as many data shards as it has parity, so the reads need all of its stored parity.
  for (const { path, place } of stored)
    if (place !== null && place.position < (place.dataCount === 2 ? 1 : 2)) rmSync(path);
  expect(await wrongKeysAt(sdkAt(cluster, 1))).toEqual([]);
  await s3Json(cluster, "scrub");
  expect(stored.filter(({ path, bytes }) => !readFileSync(path).equals(bytes))).toEqual([]);
}, 120_000);
