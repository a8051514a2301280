/**
 * Sorts a listing of any length by its keys, in bounded memory. Sorted runs go to an unlinked temporary
 * file, and are merged from there. Entries with the same key keep their order.
 */
import { randomUUID } from "node:crypto";
import { closeSync, openSync, readSync, unlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { compareNames } from "./side.ts";
import { localError } from "./walk.ts";

const RUN_LENGTH = 100_000;
/** The merge holds this many entries of each run. */
const BLOCK_LENGTH = 250;

type Keyed = { readonly key: string };
type Run<Item> = Iterator<Item, undefined> & Iterable<Item>;

const byKey = (a: Keyed, b: Keyed): number => compareNames(a.key, b.key);

/** The items must survive JSON. */
export async function* sortedByKey<Item extends Keyed>(
  items: AsyncIterable<Item>,
  runLength = RUN_LENGTH,
): AsyncGenerator<Item> {
  using file = new RunFile<Item>();
  const runs: Run<Item>[] = [];
  const held: Item[] = [];
  for await (const item of items)
    if (held.push(item) === runLength) runs.push(file.add(held.splice(0).sort(byKey)));
  yield* merged([...runs, held.sort(byKey).values()]);
}

function* merged<Item extends Keyed>(runs: readonly Run<Item>[]): Generator<Item, undefined> {
  if (runs.length <= 1) return yield* runs[0] ?? [];
  const half = runs.length >> 1;
  const later = merged(runs.slice(half));
  let next = later.next();
  for (const item of merged(runs.slice(0, half))) {
    for (; !next.done && byKey(next.value, item) < 0; next = later.next()) yield next.value;
    yield item;
  }
  for (; !next.done; next = later.next()) yield next.value;
}

class RunFile<Item> implements Disposable {
  private fd: number | null = null;
  private size = 0;

  /** Stores a run, and returns its reader. */
  add(run: readonly Item[]): Run<Item> {
    try {
      if (this.fd === null) {
        const path = join(tmpdir(), `cairn-listing-${randomUUID()}`);
        this.fd = openSync(path, "wx+", 0o600);
        unlinkSync(path);
      }
      const start = this.size;
      const lengths: number[] = [];
      for (let at = 0; at < run.length; at += BLOCK_LENGTH) {
        const block = utf8(JSON.stringify(run.slice(at, at + BLOCK_LENGTH)));
        writeFileSync(this.fd, block);
        lengths.push(block.length);
        this.size += block.length;
      }
      return readBlocks(this.fd, start, lengths);
    } catch (cause) {
      throw localError(`a long listing is sorted in ${tmpdir()} (TMPDIR)`, cause);
    }
  }

  [Symbol.dispose](): void {
    if (this.fd !== null) closeSync(this.fd);
  }
}

function* readBlocks<Item>(
  fd: number,
  start: number,
  lengths: readonly number[],
): Generator<Item, undefined> {
  let position = start;
  for (const length of lengths) {
    const block = new Uint8Array(length);
    position += readSync(fd, block, 0, length, position);
    const items: Item[] = JSON.parse(fromUtf8(block));
    yield* items;
  }
}
