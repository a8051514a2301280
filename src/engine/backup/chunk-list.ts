/**
 * The chunks that a backup's rows refer to, each with a content fingerprint, its `evidence`
 * (docs/design/backup.md). A chunk's ID proves nothing, because a cluster that is rolled back reuses
 * it.
 */
import { dataViewOf, readU64be, u64be, writeU32be, writeU64be } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import { manifestRow } from "../s3/metadata/manifest.ts";
import {
  type ChunkId,
  chunkRow,
  type Encryption,
  keyParts,
  objectRow,
  partRow,
  prefixes,
  uploadRow,
} from "../s3/metadata/schema.ts";
import { ScratchArray, ScratchHashTable, ScratchSpace } from "./repository/scratch.ts";

/** An entry is an ID, a size and a content fingerprint. This layout is part of the backup format. */
const ID_BYTES = 16;
const SIZE_AT = 16;
const EVIDENCE_AT = 24;
const ENTRY_BYTES = 32;
const PAGE_ENTRIES = 4_096;
/** The size of a key in `ChunkList.origins`, the table of multipart uploads. An 8-byte hash follows each key. */
const UPLOAD_KEY_BYTES = 12;

/** The fingerprint of a chunk whose content no row describes. Every backup reads such a chunk again. */
export const NO_FINGERPRINT = 0n;

export type SizedChunk = { readonly id: ChunkId; readonly size: number };
export type ListedChunk = SizedChunk & { readonly evidence: bigint };

export const hasPrefix = (key: Uint8Array, prefix: Uint8Array): boolean =>
  prefix.every((byte, at) => key[at] === byte);

export function* decodeChunkPage(page: Uint8Array): Generator<ListedChunk> {
  const view = dataViewOf(page);
  for (let at = 0; at + ENTRY_BYTES <= page.length; at += ENTRY_BYTES)
    yield {
      id: page.subarray(at, at + ID_BYTES).toHex(),
      size: readU64be(page, at + SIZE_AT) ?? 0,
      evidence: view.getBigUint64(at + EVIDENCE_AT),
    };
}

/** Identifies one write of an object or upload, by its time and its random encryption key. */
const originOf = (timeMs: number, encryption: Encryption | null): string =>
  `${timeMs} ${encryption?.sealedKey.toHex() ?? ""}`;

/** An upload's key: a hash of its number, which spreads the keys evenly, and then the number. */
function uploadKey(upload: number): Uint8Array {
  const key = new Uint8Array(UPLOAD_KEY_BYTES);
  writeU32be(key, 0, Bun.hash.xxHash32(u64be(upload)));
  writeU64be(key, 4, upload);
  return key;
}

/** Holds any number of chunks in scratch space, in the order of their IDs. */
export class ChunkList implements Iterable<ListedChunk> {
  /** The total size of the chunks. */
  bytes = 0;
  private readonly entries: ScratchArray;
  /** For each multipart upload, open or completed, a hash of its time and encryption key. */
  private readonly origins: ScratchHashTable;

  constructor(scratch = new ScratchSpace()) {
    this.entries = new ScratchArray(ENTRY_BYTES, scratch);
    this.origins = new ScratchHashTable(UPLOAD_KEY_BYTES + 8, scratch);
  }

  /** Records a store row. Rows must come in key order: chunks, then their objects, then those objects' parts. */
  addRow(key: Uint8Array, value: Uint8Array): void {
    // An empty value is the stub of a very long key. The real row is under a hash, and gives no
    // fingerprint.
    if (value.length === 0) return;
    if (hasPrefix(key, prefixes.chunk)) this.add(keyParts.chunk(key), chunkRow.decode(value).size);
    else if (hasPrefix(key, prefixes.current) || hasPrefix(key, prefixes.older)) {
      const { chunk, manifest, etag, modifiedMs, encryption } = objectRow.decode(value);
      if (chunk === null && manifest === null) return;
      const origin = Bun.hash.xxHash3(originOf(modifiedMs, encryption));
      if (manifest === null) this.setFingerprint({ chunk, etag }, origin);
      else if (this.originAt(manifest) === undefined) this.setOrigin(manifest, origin);
    } else if (hasPrefix(key, prefixes.upload)) {
      const { begunMs, encryption } = uploadRow.decode(value);
      this.setOrigin(keyParts.upload(key), Bun.hash.xxHash3(originOf(begunMs, encryption)));
    } else if (hasPrefix(key, prefixes.part))
      this.setFingerprint(partRow.decode(value), this.originAt(keyParts.number(key)));
    else if (hasPrefix(key, prefixes.manifest))
      for (const part of manifestRow.decode(value).parts)
        this.setFingerprint(part, this.originAt(keyParts.number(key)));
  }

  /** Yields the list in pages, in the backup's format. `decodeChunkPage` parses a page. */
  *pages(): Generator<Uint8Array> {
    const { entries } = this;
    for (let at = 0; at < entries.count; at += PAGE_ENTRIES)
      yield entries.at(at, Math.min(PAGE_ENTRIES, entries.count - at));
  }

  *[Symbol.iterator](): Generator<ListedChunk> {
    for (const page of this.pages()) yield* decodeChunkPage(page);
  }

  private add(id: ChunkId, size: number): void {
    const raw = Uint8Array.fromHex(id);
    const { count } = this.entries;
    invariant(count === 0 || this.entries.compare(count - 1, raw) < 0, "chunks come in order");
    const entry = this.entries.add();
    entry.set(raw);
    writeU64be(entry, SIZE_AT, size);
    this.bytes += size;
  }

  /** Derives a chunk's fingerprint from the ETag, a hash of its data. If copies share a chunk, the first counts. */
  private setFingerprint(
    { chunk, etag }: { readonly chunk: ChunkId | null; readonly etag: string },
    origin: bigint | undefined,
  ): void {
    if (chunk === null || origin === undefined) return;
    const raw = Uint8Array.fromHex(chunk);
    const { entries } = this;
    let from = 0;
    for (let to = entries.count; from < to;) {
      const middle = (from + to) >>> 1;
      if (entries.compare(middle, raw) < 0) from = middle + 1;
      else to = middle;
    }
    if (from === entries.count || entries.compare(from, raw) !== 0) return;
    const view = dataViewOf(entries.at(from));
    if (view.getBigUint64(EVIDENCE_AT) === NO_FINGERPRINT)
      view.setBigUint64(EVIDENCE_AT, Bun.hash.xxHash3(`${etag} ${origin}`));
  }

  private setOrigin(upload: number, origin: bigint): void {
    dataViewOf(this.origins.add(uploadKey(upload))).setBigUint64(UPLOAD_KEY_BYTES, origin);
  }

  private originAt(upload: number): bigint | undefined {
    const found = this.origins.find(uploadKey(upload));
    if (found < 0) return undefined;
    return dataViewOf(this.origins.entries.at(found)).getBigUint64(UPLOAD_KEY_BYTES);
  }
}
