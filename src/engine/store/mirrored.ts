/**
 * The mirrored store (`--paranoid`): each database also has an in-memory copy. Commits go to both,
 * and every read and iterator step is compared. After a commit its keys are read back, and every
 * 1,000 commits the incrementally maintained digest is compared with one computed from disk. The
 * first difference fails an invariant, which names the operation, key and both values and stops the
 * node. Other processes' writes are not mirrored.
 */
import { compareBytes, equalBytes, toHex } from "../base/bytes.ts";
import type { CopiedRows, VersionedRow as StoredRow, WriteBatch } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { BrokenInvariant } from "../base/invariant.ts";
import { copiedOps } from "./batch.ts";
import { DigestTree, digestTreeOf } from "./digest.ts";
import type { Environment, EnvironmentSnapshot } from "./lmdb/store.ts";
import { applyBatch, treeSnapshot } from "./memory.ts";
import type { BlockLimits, OnRow, RowBlock } from "./row-block.ts";
import { type ByteTree, emptyTree, treeGet, treeIterate, treePut } from "./tree.ts";
import type { FoundRow, RangeOptions, Store, StoreSnapshot } from "./types.ts";
import { keyText, payloadOf, wroteAtOf } from "./value.ts";

const COMMITS_PER_DIGEST = 1_000;
const VALUE_SHOWN_BYTES = 32;
const DIGEST_SEED = 0;

type Row = readonly [key: Uint8Array, stored: Uint8Array];
type Mirror = {
  /** The state after the last resolved commit. */
  root: ByteTree;
  /** Unresolved commits, oldest first. Each may be on disk shortly before it resolves. */
  readonly pending: { readonly batch: WriteBatch; readonly wroteAt: number }[];
  readonly digests: DigestTree;
  commitCount: number;
};

/**
 * Loads in-memory copies of the named databases. This process must be their only writer, and each
 * may have at most `bytesMax` live bytes. A copy takes about twice that much memory.
 */
export function mirrorEnvironment<Name extends string>(
  real: Environment<Name>,
  names: readonly NoInfer<Name>[],
  bytesMax: number,
): Environment<Name> {
  const mirrors = new Map(names.map((name) => [name, loadMirror(real.stores[name], bytesMax)]));
  const commit = async (
    batches: Readonly<Partial<Record<Name, WriteBatch>>>,
    wroteAt = 0,
    copied?: Readonly<Partial<Record<Name, CopiedRows>>>,
  ): Promise<void> => {
    const mine = [...mirrors].flatMap(([name, mirror]) =>
      batches[name] === undefined
        ? []
        : [
            {
              name,
              mirror,
              ask: {
                batch: [...copiedOps(copied?.[name] ?? []), ...ownBytes(batches[name])],
                wroteAt,
              },
            },
          ],
    );
    for (const { mirror, ask: request } of mine) mirror.pending.push(request);
    try {
      await real.commit(batches, wroteAt, copied);
    } catch (error) {
      for (const { mirror, ask: request } of mine)
        mirror.pending.splice(mirror.pending.indexOf(request), 1);
      throw error;
    }
    for (const { name, mirror, ask: request } of mine) settle(real.stores[name], mirror, request);
  };
  const snapshotOf = (name: Name, snapshot: StoreSnapshot): StoreSnapshot => {
    const mirror = mirrors.get(name);
    return mirror === undefined
      ? snapshot
      : new MirroredSnapshot(real.stores[name].name, snapshot, candidates(mirror));
  };
  const store = (name: Name): Store => ({
    ...real.stores[name],
    commit: (batch, wroteAt, copied = []) =>
      commit({ [name]: batch } as Partial<Record<Name, WriteBatch>>, wroteAt, {
        [name]: copied,
      } as Partial<Record<Name, CopiedRows>>),
    snapshot: () => snapshotOf(name, real.stores[name].snapshot()),
  });
  return {
    ...real,
    stores: Object.fromEntries(
      (Object.keys(real.stores) as Name[]).map((name) => [name, store(name)]),
    ) as Record<Name, Store>,
    commit,
    snapshot(): EnvironmentSnapshot<Name> {
      const snapshot = real.snapshot();
      const stores = Object.fromEntries(
        Object.entries<StoreSnapshot>(snapshot.stores).map(([name, each]) => [
          name,
          snapshotOf(name as Name, each),
        ]),
      );
      return {
        stores: stores as Record<Name, StoreSnapshot>,
        [Symbol.dispose]: () => snapshot[Symbol.dispose](),
      };
    },
  };
}

function loadMirror(store: Store, bytesMax: number): Mirror {
  const { liveBytes } = store.stat();
  if (liveBytes > bytesMax)
    throw new EngineError(
      "BAD_CONFIG",
      `${store.name} has ${liveBytes} live bytes, but at most ${bytesMax} can be mirrored in memory: raise --paranoid-max, or omit --paranoid`,
    );
  using snapshot = store.snapshot();
  let root: ByteTree = emptyTree;
  for (const [key, stored] of snapshot.stored()) root = treePut(root, key, stored);
  return { root, pending: [], digests: new DigestTree(DIGEST_SEED), commitCount: 0 };
}

/** A commit is durable: applies it to the mirror, then reads its keys back from both. */
function settle(store: Store, mirror: Mirror, request: Mirror["pending"][number]): void {
  mirror.root = applyBatch(mirror.root, request.batch, request.wroteAt);
  mirror.pending.splice(mirror.pending.indexOf(request), 1);
  mirror.digests.touch(request.batch);
  mirror.commitCount++;
  const real = store.snapshot();
  try {
    const both = new MirroredSnapshot(store.name, real, candidates(mirror));
    for (const op of request.batch) {
      if (op.op !== "delRange") both.wroteAt(op.key);
      else for (const _ of both.stored(op.key, op.end));
    }
    if (mirror.commitCount >= COMMITS_PER_DIGEST && mirror.pending.length === 0)
      compareDigests(store, mirror, real);
  } finally {
    real[Symbol.dispose]();
  }
}

function compareDigests(store: Store, mirror: Mirror, real: StoreSnapshot): void {
  mirror.commitCount = 0;
  using twin = treeSnapshot(mirror.root, `${store.name} (twin)`);
  const [kept, read] = [mirror.digests.tree(twin).digest, digestTreeOf(real, DIGEST_SEED).digest];
  if (!equalBytes(kept, read))
    throw new BrokenInvariant(
      `broken invariant: ${store.name}: digest ${toHex(read)} on disk, ${toHex(kept)} kept up beside it`,
    );
}

/** States that a snapshot taken now may show, oldest first. */
function candidates(mirror: Mirror): ByteTree[] {
  const roots = [mirror.root];
  for (const { batch, wroteAt } of mirror.pending)
    roots.push(applyBatch(roots.at(-1) ?? emptyTree, batch, wroteAt));
  return roots;
}

/**
 * Compares each read from disk with the mirror. If the mirror could be in several states, those
 * that match are kept.
 */
class MirroredSnapshot implements StoreSnapshot {
  readonly name: string;
  private readonly real: StoreSnapshot;
  private twins: readonly ByteTree[];
  constructor(name: string, real: StoreSnapshot, twins: readonly ByteTree[]) {
    this.name = name;
    this.real = real;
    this.twins = twins;
  }
  get(key: Uint8Array): Uint8Array | undefined {
    const value = this.real.get(key);
    this.keepThose("get", key, value, (twin) => payloadIn(twin, key));
    return value;
  }
  peek(key: Uint8Array): Uint8Array | undefined {
    return this.get(key);
  }
  row(key: Uint8Array): StoredRow | undefined {
    const value = this.get(key);
    const wroteAt = this.wroteAt(key);
    return value === undefined || wroteAt === undefined ? undefined : { value, wroteAt };
  }
  wroteAt(key: Uint8Array): number | undefined {
    const version = this.real.wroteAt(key);
    const text = (n: number | undefined): Uint8Array | undefined =>
      n === undefined ? undefined : Uint8Array.from(String(n), (c) => c.charCodeAt(0));
    this.keepThose("wroteAt", key, text(version), (twin) => {
      const stored = treeGet(twin, key);
      return stored === undefined ? undefined : text(wroteAtOf(stored));
    });
    this.get(key);
    return version;
  }
  *iterate(from?: Uint8Array, to?: Uint8Array, options?: RangeOptions): Generator<Row> {
    for (const [key, stored] of this.rows("iterate", from, to, options))
      yield [key, payloadOf(stored)];
  }
  *found(from: Uint8Array, to: Uint8Array): Generator<FoundRow> {
    for (const [key, stored] of this.rows("found", from, to, undefined))
      yield { key, value: payloadOf(stored), version: wroteAtOf(stored) };
  }
  stored(from?: Uint8Array, to?: Uint8Array, options?: RangeOptions): Generator<Row> {
    return this.rows("stored", from, to, options);
  }
  peekStored(from?: Uint8Array, to?: Uint8Array, options?: RangeOptions): Generator<Row> {
    return this.rows("stored", from, to, options);
  }
  fill(block: RowBlock, from: Uint8Array, limits: BlockLimits, onRow: OnRow): Uint8Array | null {
    block.clear(limits);
    block.addRows(this.rows("fill", from));
    block.check(this.name, onRow);
    return block.refused;
  }
  rowCount(): number {
    return this.real.rowCount();
  }
  keys(from?: Uint8Array, to?: Uint8Array): Iterable<Uint8Array> {
    return this.real.keys(from, to);
  }

  /** Reads only the disk: the mirror has no pages. */
  checkedKeys(): Iterable<Uint8Array> {
    return this.real.checkedKeys();
  }
  [Symbol.dispose](): void {
    this.real[Symbol.dispose]();
  }

  private *rows(
    operation: string,
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Generator<Row> {
    const sides = new Map(this.twins.map((twin) => [twin, treeIterate(twin, from, to, options)]));
    const real = this.real.stored(from, to, options)[Symbol.iterator]();
    try {
      for (;;) {
        const row = nextOf(real);
        const found = new Map<ByteTree, Row | null>();
        for (const [twin, rows] of sides)
          if (this.twins.includes(twin)) found.set(twin, nextOf(rows));
        const least = [row, ...found.values()].reduce(
          (low, each) =>
            low === null || (each !== null && compareBytes(each[0], low[0]) < 0) ? each : low,
          row,
        );
        this.keepThose(
          operation,
          least?.[0] ?? from ?? new Uint8Array(0),
          row === null ? undefined : flat(row),
          (twin) => {
            const other = found.get(twin) ?? null;
            return other === null ? undefined : flat(other);
          },
        );
        if (row === null) return;
        yield row;
      }
    } finally {
      real.return?.();
    }
  }

  private keepThose(
    operation: string,
    key: Uint8Array,
    value: Uint8Array | undefined,
    valueIn: (twin: ByteTree) => Uint8Array | undefined,
  ): void {
    const fitting = this.twins.filter((twin) => isSame(value, valueIn(twin)));
    if (fitting.length === 0) {
      const kept = this.twins[0] === undefined ? undefined : valueIn(this.twins[0]);
      throw new BrokenInvariant(
        `broken invariant: ${this.name}: ${operation} ${keyText(key)}: ${shown(value)} on disk, ${shown(kept)} in memory`,
      );
    }
    this.twins = fitting;
  }
}

const nextOf = (rows: Iterator<Row>): Row | null => {
  const next = rows.next();
  return next.done === true ? null : next.value;
};

function payloadIn(twin: ByteTree, key: Uint8Array): Uint8Array | undefined {
  const stored = treeGet(twin, key);
  return stored === undefined ? undefined : payloadOf(stored);
}

/** A key and its stored value as one byte string, prefixed by the key's length. */
function flat([key, stored]: Row): Uint8Array {
  const joined = new Uint8Array(2 + key.length + stored.length);
  joined[0] = key.length >> 8;
  joined[1] = key.length & 0xff;
  joined.set(key, 2);
  joined.set(stored, 2 + key.length);
  return joined;
}

const isSame = (a: Uint8Array | undefined, b: Uint8Array | undefined): boolean =>
  a === undefined || b === undefined ? a === b : equalBytes(a, b);
const shown = (value: Uint8Array | undefined): string =>
  value === undefined
    ? "nothing"
    : `${toHex(value.subarray(0, VALUE_SHOWN_BYTES))}${value.length > VALUE_SHOWN_BYTES ? "…" : ""} (${value.length} bytes)`;
/** Clones a batch, since the in-memory mirror keeps its bytes and the caller may reuse them. */
const ownBytes = (batch: WriteBatch): WriteBatch => structuredClone(batch);
