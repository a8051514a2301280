/**
 * The keys of one prefix as a backup or a snapshot has them, and how they differ from the cluster's.
 */
import { compareBytes, concatBytes, equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { keyText } from "../../kv/api/line.ts";
import type { KvEntry, SavedLease } from "../../kv/commands.ts";
import { FORMER_RECORDS } from "../../kv/records.ts";
import { startsWith } from "../../kv/staged.ts";
import { ETCD_VALUE_BYTES_MAX, KV_KEY_BYTES_MAX } from "../../wire/paxos-messages.ts";
import type { ReportBytes } from "../progress.ts";
import { rowBytesOf } from "./room.ts";

export type SavedKeys = {
  /** The newest revision of the store that was saved. */
  readonly revision: number;
  readonly prefix: Uint8Array;
  /** Yields each key with that prefix once, in key order. */
  entries(): Iterable<KvEntry>;
  /** Returns a lease. One that had ended has no time to live, so its keys expire at once. */
  leaseOf(id: bigint): SavedLease;
  /** Yields the IDs of all leases, also of those without such a key. */
  leaseIds(): Iterable<bigint>;
};

/** Saved keys, and the prefix that takes the place of theirs. */
export type KeysRestore = { readonly saved: SavedKeys; readonly target: Uint8Array };

/** Yields the keys under the names that they get. Throws if the store cannot hold one. */
export function* restoredEntries({ saved, target }: KeysRestore): Generator<KvEntry, undefined> {
  const isSame = equalBytes(saved.prefix, target);
  for (const entry of saved.entries()) {
    const key = isSame ? entry.key : concatBytes(target, entry.key.subarray(saved.prefix.length));
    if (key.length === 0)
      throw new EngineError("BAD_OPTION", `the key ${keyText(entry.key)} would get an empty name`);
    if (key.length > KV_KEY_BYTES_MAX || entry.value.length > ETCD_VALUE_BYTES_MAX)
      throw new EngineError(
        "INPUT_TOO_LARGE",
        `the key ${keyText(key.subarray(0, 100))} has ${key.length} bytes, and its value ${entry.value.length}; a key may have ${KV_KEY_BYTES_MAX}, and a value ${ETCD_VALUE_BYTES_MAX}`,
      );
    yield isSame ? entry : { ...entry, key };
  }
}

export type LiveKey = Pick<KvEntry, "key" | "value"> & { readonly isLeased: boolean };
/** Some of the cluster's keys, in key order. All pages of one list are of the same revision. */
export type LivePage = { readonly keys: readonly LiveKey[]; readonly revision: number };

/** A key that is `leased` has a lease now, and stays. */
type Fate = "added" | "changed" | "deleted" | "unchanged" | "leased";
/** What becomes of a key. `value` is the saved one, or null if the source lacks the key. */
export type ComparedKey = {
  readonly fate: Fate;
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
};

/** Whether the cluster must be sent a key. A lease may end before the switch, and the saved value then counts. */
export const isSent = ({ fate, value }: ComparedKey): boolean =>
  fate === "leased" ? value !== null : fate !== "unchanged";

function fateOf(live: LiveKey, value: Uint8Array | null): Fate {
  if (live.isLeased) return "leased";
  if (value === null) return "deleted";
  return equalBytes(live.value, value) ? "unchanged" : "changed";
}

/** Compares the saved keys with the cluster's, page by page. A saved key with a lease counts as absent. */
export class KeyComparison {
  private readonly entries: Iterator<KvEntry, undefined>;
  private next: KvEntry | undefined;

  constructor(restore: KeysRestore) {
    this.entries = restoredEntries(restore).filter(
      ({ key, lease }) => lease === 0n && !startsWith(key, FORMER_RECORDS),
    );
    this.next = this.entries.next().value;
  }

  /** Yields the keys up to the last one of the page. */
  *with(page: readonly LiveKey[]): Generator<ComparedKey> {
    for (const live of page) {
      const { key } = live;
      if (startsWith(key, FORMER_RECORDS)) continue;
      yield* this.added(key);
      const value =
        this.next !== undefined && equalBytes(this.next.key, key) ? this.next.value : null;
      yield { fate: fateOf(live, value), key, value };
      if (value !== null) this.next = this.entries.next().value;
    }
  }

  /** Yields the saved keys below `end`, or all that are left. */
  *added(end?: Uint8Array): Generator<ComparedKey> {
    for (; this.next !== undefined; this.next = this.entries.next().value) {
      const { key, value } = this.next;
      if (end !== undefined && compareBytes(key, end) >= 0) return;
      yield { fate: "added", key, value };
    }
  }
}

/**
 * Whether the keys keep their revisions and leases. They do in a store without keys, unless that has
 * passed the source's revision, since its clients may then have seen higher numbers for the same keys.
 */
export const isImport = (saved: SavedKeys, keyCount: number, revision: number): boolean =>
  keyCount === 0 && revision <= saved.revision;

const EXAMPLES_MAX = 5;

/** The number of keys that meet one fate, and the first few of them. */
export class KeyTally {
  count = 0;
  readonly examples: Uint8Array[] = [];

  add(key: Uint8Array): void {
    if (++this.count <= EXAMPLES_MAX) this.examples.push(new Uint8Array(key));
  }
}

export class KeysPlan {
  readonly added = new KeyTally();
  readonly changed = new KeyTally();
  readonly deleted = new KeyTally();
  readonly unchanged = new KeyTally();
  readonly leased = new KeyTally();
  /** The size of the rows that the keys to be sent take. */
  rowBytes = 0;

  add(keys: Iterable<ComparedKey>, advance: ReportBytes): void {
    for (const compared of keys) {
      const { fate, key, value } = compared;
      this[fate].add(key);
      if (isSent(compared)) this.rowBytes += rowBytesOf(key, value);
      advance(key.length + (value?.length ?? 0));
    }
  }
}

export function planImport(restore: KeysRestore, advance: ReportBytes): KeysPlan {
  const plan = new KeysPlan();
  plan.add(
    restoredEntries(restore).map(({ key, value }) => ({ fate: "added", key, value })),
    advance,
  );
  return plan;
}

export async function planRollback(
  restore: KeysRestore,
  live: AsyncIterable<LivePage>,
  advance: ReportBytes,
): Promise<KeysPlan> {
  const [plan, comparison] = [new KeysPlan(), new KeyComparison(restore)];
  for await (const { keys } of live) plan.add(comparison.with(keys), advance);
  plan.add(comparison.added(), advance);
  return plan;
}
