/**
 * Describes each backup for the rules of a prune: its time, its volumes and its buckets. A manifest
 * does not name the buckets, so they are looked up in the saved rows.
 */
import { compareBytes } from "../base/bytes.ts";
import type { Put } from "../client/store-rows.ts";
import { keyParts, prefixes } from "../s3/metadata/schema.ts";
import { decodeBatch } from "../store/batch.ts";
import { hasPrefix } from "./chunk-list.ts";
import type { Blobs } from "./repository/blobs.ts";
import { readList } from "./repository/lists.ts";
import type { Manifest } from "./repository/manifest.ts";
import { damageIn, type Repository } from "./repository/repository.ts";
import type { Candidate } from "./repository/retention.ts";

const unlessDamaged = (error: unknown): null => {
  damageIn(error);
  return null;
};

/** Oldest first. What cannot be read from a backup cannot be restored from it, so it is no copy. */
export async function candidatesIn(repository: Repository, blobs: Blobs): Promise<Candidate[]> {
  const candidates: Candidate[] = [];
  for (const number of repository.numbers) {
    const manifest = await repository.manifest(number).catch(unlessDamaged);
    const buckets = manifest && (await bucketsIn(blobs, manifest).catch(unlessDamaged));
    candidates.push({
      number,
      timeMs: manifest && Date.parse(manifest.time),
      holds: [
        ...(manifest?.volumes ?? []).map(({ name }) => `volume:${name}`),
        ...(buckets ?? []).map((name) => `bucket:${name}`),
      ],
      skipped: (manifest?.skipped ?? []).map((name) => `volume:${name}`),
    });
  }
  return candidates;
}

/** The pages are in the order of their keys, so a binary search finds the first that has a bucket. */
async function bucketsIn(blobs: Blobs, { store, objects }: Manifest): Promise<string[]> {
  if (objects.buckets === 0) return [];
  const pages = await Array.fromAsync(readList(blobs, store.list));
  const keysAt = async (at: number): Promise<Uint8Array[]> =>
    (await Array.fromAsync(blobs.read(pages.slice(at, at + 1)))).flatMap((page) =>
      (decodeBatch(page).batch as readonly Put[]).map(({ key }) => key),
    );
  let from = 0;
  for (let to = pages.length; from < to; ) {
    const middle = (from + to) >>> 1;
    if ((await keysAt(middle)).every((key) => compareBytes(key, prefixes.bucket) < 0))
      from = middle + 1;
    else to = middle;
  }
  const names: string[] = [];
  for (let at = from; at < pages.length && names.length < objects.buckets; at++)
    for (const key of await keysAt(at))
      if (hasPrefix(key, prefixes.bucket)) names.push(keyParts.name(key));
  return names;
}
