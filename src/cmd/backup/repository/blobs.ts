/**
 * The blobs of a repository (docs/design/backup.md). A blob is sealed on its own and stored in a pack
 * with others. An index file lists packs and their blobs, and is written only once they are durable.
 * A pack that is missing or has the wrong size counts as never written, so the next backup stores
 * its blobs again.
 */
import { crc32 } from "node:zlib";
import { joinBytes, letGo } from "../../../engine/base/bytes.ts";
import { EngineError } from "../../../engine/base/errors.ts";
import { fixed, list, struct, u32 } from "../../../engine/wire/codec.ts";
import { record } from "../../../engine/wire/record.ts";
import { inOrder } from "../in-order.ts";
import { BlobIndex, entriesOf, type Pack } from "./blob-index.ts";
import { type BlobId, ID_BYTES, type Keys, random } from "./keys.ts";
import type { Target } from "./target.ts";

export const PACKS = "packs/";
export const INDEX = "index/";
export const PACK_PATH = /^packs\/[0-9a-f]{2}\/([0-9a-f]{32})$/;
export const INDEX_PATH = /^index\/[0-9a-f]{32}$/;
/** A pack is closed when it reaches either limit. */
const PACK_BYTES = 8 * 1_024 * 1_024;
const PACK_BLOBS = 8_192;
const WRITES_MAX = 2;
/** An interrupted backup loses at most this many packs. */
const UNLISTED_PACKS_MAX = 8;
/** An index file is closed at this many blobs. */
const INDEX_BLOBS = 32_768;
/** Neighbouring blobs are read together, up to this size. */
const READ_BYTES = 1_024 * 1_024;
const READS_MAX = 4;

const indexFile = record("index", {
  packs: list(
    struct({
      name: fixed(16),
      blobs: list(struct({ id: fixed(ID_BYTES), length: u32 }), PACK_BLOBS),
    }),
    INDEX_BLOBS,
  ),
});

export const packPath = (name: string): string => `${PACKS}${name.slice(0, 2)}/${name}`;

/** The last eight digits of a pack's name. */
export const checksumOf = (parts: readonly Uint8Array[]): string =>
  parts
    .reduce((sum, part) => crc32(part, sum), 0)
    .toString(16)
    .padStart(8, "0");

type Sealed = { readonly id: BlobId; readonly sealed: Uint8Array };

export class Blobs {
  readonly index = new BlobIndex();
  /** The sizes of the files below `packs/` and `index/`, when the repository was opened. */
  readonly files = new Map<string, number>();
  /** Index files that cannot be read. */
  readonly damaged: string[] = [];
  /** Packs that an index file lists, and that are missing or have another size. */
  readonly lost = new Set<string>();
  writtenBytes = 0;
  private readonly target: Target;
  private readonly keys: Keys;
  private filling: { readonly pack: Pack; readonly parts: Uint8Array[] } | null = null;
  private readonly writes: Promise<void>[] = [];
  private readonly unlisted: Pack[] = [];

  private constructor(target: Target, keys: Keys) {
    this.target = target;
    this.keys = keys;
  }

  static async open(target: Target, keys: Keys): Promise<Blobs> {
    const blobs = new Blobs(target, keys);
    // In this order, so that a backup which is running lists no pack that seems to be missing.
    for (const folder of [INDEX, PACKS])
      for await (const { path, size } of target.list(folder)) blobs.files.set(path, size);
    const paths = [...blobs.files.keys()].filter((path) => INDEX_PATH.test(path)).sort();
    const known = new Set<string>();
    const read = async (path: string) => ({ path, file: await target.read(path) });
    for await (const { path, file } of inOrder(paths, READS_MAX, read)) {
      const data = file && keys.open(path, file);
      if (data === null) blobs.damaged.push(path);
      else blobs.load(data, known);
    }
    return blobs;
  }

  has(id: BlobId): boolean {
    return this.index.find(id) >= 0;
  }

  /** Stores a blob unless it is there. One call at a time. It is durable after `flush`. */
  async put(id: BlobId, data: Uint8Array): Promise<void> {
    if (!this.has(id)) await this.append({ id, sealed: this.keys.seal(id, data) });
  }

  /** The same for a blob that is named after its content. */
  async putContent(data: Uint8Array): Promise<BlobId> {
    const id = this.keys.idOf(data);
    await this.put(id, data);
    return id;
  }

  /** Stores these entries again, in new packs. */
  async copy(entries: Iterable<number>): Promise<void> {
    for await (const { id, sealed } of this.readSealed(entries, READS_MAX)) {
      this.unsealed({ id, sealed });
      await this.append({ id, sealed: sealed.slice() });
    }
  }

  async flush(): Promise<void> {
    await this.closePack();
    await this.settle(0);
    await this.writeIndex(this.unlisted.splice(0));
  }

  /** After a failure: lists the packs that were written, if it can, for the next run to use. */
  async salvage(): Promise<void> {
    await Promise.allSettled(this.writes.splice(0));
    await this.writeIndex(this.unlisted.splice(0)).catch(() => {});
  }

  /** The blobs in the order asked for, with `width` reads ahead. Throws BACKUP_DAMAGED. */
  async *read(
    ids: Iterable<BlobId> | AsyncIterable<BlobId>,
    width = READS_MAX,
  ): AsyncGenerator<Uint8Array> {
    const entries = async function* (blobs: Blobs): AsyncGenerator<number> {
      for await (const id of ids) yield blobs.entryOf(id);
    };
    for await (const each of this.readSealed(entries(this), width)) yield this.unsealed(each);
  }

  /** Throws BACKUP_DAMAGED. */
  entryOf(id: BlobId): number {
    const entry = this.index.find(id);
    if (entry >= 0) return entry;
    const [cause = "an index file is missing"] = [
      ...this.damaged.map((path) => `${path} is damaged`),
      ...[...this.lost].map((path) => `${path} is ${this.files.has(path) ? "damaged" : "missing"}`),
    ];
    throw new EngineError(
      "BACKUP_DAMAGED",
      `${this.target.name}: no pack has blob ${id}: ${cause}`,
    );
  }

  async writeIndex(packs: readonly Pack[]): Promise<void> {
    const { index } = this;
    const listed = (pack: Pack) => ({
      name: Uint8Array.fromHex(pack.name),
      blobs: entriesOf(pack).map((entry) => {
        const { from, to } = index.placeAt(entry);
        return { id: Uint8Array.fromHex(index.idAt(entry)), length: to - from };
      }),
    });
    for (let [from, to, count] = [0, 0, 0]; to < packs.length; ) {
      count += (packs[to++] as Pack).count;
      if (count < INDEX_BLOBS && to < packs.length) continue;
      const path = INDEX + random(16).toHex();
      const data = indexFile.encode({ packs: packs.slice(from, to).map(listed) });
      await this.write(path, [this.keys.seal(path, data)]);
      [from, count] = [to, 0];
    }
  }

  /** An interrupted prune leaves packs that two files list. */
  private load(data: Uint8Array, known: Set<string>): void {
    for (const { name, blobs } of indexFile.decode(data).packs) {
      const path = packPath(name.toHex());
      if (this.files.get(path) !== blobs.reduce((sum, { length }) => sum + length, 0))
        this.lost.add(path);
      else if (!known.has(path)) {
        known.add(path);
        this.index.beginPack(name.toHex());
        for (const { id, length } of blobs) this.index.add(id.toHex(), length);
      }
    }
  }

  private async append({ id, sealed }: Sealed): Promise<void> {
    this.filling ??= { pack: this.index.beginPack(""), parts: [] };
    const { pack, parts } = this.filling;
    this.index.add(id, sealed.length);
    parts.push(sealed);
    if (pack.size >= PACK_BYTES || pack.count >= PACK_BLOBS) await this.closePack();
  }

  private async closePack(): Promise<void> {
    if (this.filling === null) return;
    const { pack, parts: blobs } = this.filling;
    this.filling = null;
    const parts = blobs.length > 64 ? [joinBytes(blobs)] : blobs;
    pack.name = random(12).toHex() + checksumOf(parts);
    await this.settle(WRITES_MAX - 1);
    const written = this.write(packPath(pack.name), parts).then(() => {
      this.unlisted.push(pack);
      for (const part of parts) letGo(part);
    });
    written.catch(() => {}); // `settle` throws it
    this.writes.push(written);
    if (this.unlisted.length >= UNLISTED_PACKS_MAX) await this.writeIndex(this.unlisted.splice(0));
  }

  private async settle(count: number): Promise<void> {
    while (this.writes.length > count) await this.writes.shift();
  }

  private async write(path: string, parts: readonly Uint8Array[]): Promise<void> {
    await this.target.write(path, parts);
    for (const { length } of parts) this.writtenBytes += length;
  }

  private unsealed({ id, sealed }: Sealed): Uint8Array {
    const data = this.keys.open(id, sealed);
    if (data !== null) return data;
    const path = packPath(this.index.placeAt(this.index.find(id)).pack.name);
    throw new EngineError("BACKUP_DAMAGED", `${this.target.name}: ${path} is damaged`);
  }

  /** Each blob is valid until the next one. */
  private async *readSealed(
    entries: Iterable<number> | AsyncIterable<number>,
    width: number,
  ): AsyncGenerator<Sealed> {
    const { index, target } = this;
    const read = async ({ first, last }: Run) => {
      const [{ pack, from }, { to }] = [index.placeAt(first), index.placeAt(last)];
      const bytes = await target.read(packPath(pack.name), { from, to });
      if (bytes !== null) return { first, last, bytes, start: from };
      throw new EngineError("BACKUP_DAMAGED", `${target.name}: ${packPath(pack.name)} is missing`);
    };
    for await (const { first, last, bytes, start } of inOrder(this.runs(entries), width, read)) {
      for (let entry = first; entry <= last; entry++) {
        const { from, to } = index.placeAt(entry);
        yield { id: index.idAt(entry), sealed: bytes.subarray(from - start, to - start) };
      }
      letGo(bytes);
    }
  }

  private async *runs(entries: Iterable<number> | AsyncIterable<number>): AsyncGenerator<Run> {
    let run: (Run & { readonly start: number }) | null = null;
    for await (const entry of entries) {
      const { from, to } = this.index.placeAt(entry);
      if (run !== null && entry === run.last + 1 && from > 0 && to - run.start <= READ_BYTES)
        run.last = entry;
      else {
        if (run !== null) yield run;
        run = { first: entry, last: entry, start: from };
      }
    }
    if (run !== null) yield run;
  }
}

/** Entries that follow each other in one pack. */
type Run = { readonly first: number; last: number };
