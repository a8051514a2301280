/**
 * The keys of one prefix as a backup or a snapshot has them, and how they differ from the cluster's.
 */
import { compareBytes, concatBytes, equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { KeyValuePair } from "../../client/store-rows.ts";
import { keyText } from "../../kv/api/line.ts";
import type { KvEntry, SavedLease } from "../../kv/commands.ts";
import { ETCD_VALUE_BYTES_MAX, KV_KEY_BYTES_MAX } from "../../wire/paxos-messages.ts";
import type { ReportBytes } from "../progress.ts";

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

const EXAMPLES_MAX = 5;

/** The number of keys that meet one fate, and the first few of them. */
export class KeyTally {
  count = 0;
  readonly examples: Uint8Array[] = [];

  add(key: Uint8Array): void {
    if (++this.count <= EXAMPLES_MAX) this.examples.push(new Uint8Array(key));
  }
}

export type KeysPlan = Readonly<Record<"added" | "changed" | "deleted" | "unchanged", KeyTally>>;

/** Compares the saved keys with those that the cluster has under the target prefix, in key order. */
export async function planKeys(
  restore: KeysRestore,
  live: AsyncIterable<readonly KeyValuePair[]>,
  advance: ReportBytes,
): Promise<KeysPlan> {
  const plan = {
    added: new KeyTally(),
    changed: new KeyTally(),
    deleted: new KeyTally(),
    unchanged: new KeyTally(),
  };
  const entries = restoredEntries(restore);
  let next = entries.next().value;
  const pass = (entry: KvEntry, tally: KeyTally): KvEntry | undefined => {
    tally.add(entry.key);
    advance(entry.key.length + entry.value.length);
    return entries.next().value;
  };
  for await (const pairs of live)
    for (const { key, value } of pairs) {
      while (next !== undefined && compareBytes(next.key, key) < 0) next = pass(next, plan.added);
      if (next === undefined || !equalBytes(next.key, key)) plan.deleted.add(key);
      else next = pass(next, equalBytes(next.value, value) ? plan.unchanged : plan.changed);
      advance(0, key.length + value.length);
    }
  while (next !== undefined) next = pass(next, plan.added);
  return plan;
}
