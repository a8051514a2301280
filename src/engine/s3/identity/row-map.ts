/**
 * Rows of one kind, read into memory by name. It remembers what was read, and gives the changes as
 * the writes of an `identities` command. The rows are either all loaded first, or read on demand.
 */
import { equalBytes, fromUtf8 } from "../../base/bytes.ts";
import { sha256 } from "../../base/sha256.ts";
import type { RecordCodec } from "../../wire/record.ts";
import type { IdentityWrite } from "../metadata/identities.ts";
import type { S3Row } from "../metadata/rows.ts";

export class RowMap<T> {
  readonly prefix: Uint8Array;
  /** Reads a row on demand, or is null if all rows were loaded. */
  readOnDemand: ((name: string) => Uint8Array | null) | null = null;
  /** Whether all rows were needed while they were read on demand. What was decided on them is then void. */
  lacksRows = false;
  private readonly keyOf: (name: string) => Uint8Array;
  private readonly codec: RecordCodec<T>;
  private readonly values = new Map<string, T>();
  private readonly stored = new Map<string, Uint8Array>();
  private readonly changed = new Set<string>();
  private readonly demanded = new Set<string>();

  constructor(keyOf: (name: string) => Uint8Array, codec: RecordCodec<T>) {
    this.prefix = keyOf("");
    this.keyOf = keyOf;
    this.codec = codec;
  }

  /** The number of rows in memory. */
  get size(): number {
    return this.values.size;
  }

  load({ key, value }: S3Row): void {
    const name = fromUtf8(key.slice(this.prefix.length));
    this.stored.set(name, value.slice());
    this.values.set(name, this.codec.decode(value));
  }

  get(name: string): T | null {
    this.demand(name);
    return this.values.get(name) ?? null;
  }

  /** The bytes of a row as it was read, or null if there was none. */
  storedBytes(name: string): Uint8Array | null {
    this.demand(name);
    return this.stored.get(name) ?? null;
  }

  needAll(): void {
    this.lacksRows = this.readOnDemand !== null;
  }

  entries(): [string, T][] {
    this.needAll();
    return [...this.values];
  }

  /** Sets a row, or deletes it if `value` is null. */
  set(name: string, value: T | null): void {
    this.demand(name);
    if (value === null) this.values.delete(name);
    else this.values.set(name, value);
    this.changed.add(name);
  }

  /** The rows that were set, each as it was read and as it is now. */
  changes(): [name: string, was: T | null, now: T | null][] {
    return [...this.changed].map((name) => {
      const was = this.stored.get(name);
      return [name, was === undefined ? null : this.codec.decode(was), this.get(name)];
    });
  }

  writes(): IdentityWrite[] {
    return [...this.changed].flatMap((name) => {
      const value = this.get(name);
      const [was = null, now] = [this.stored.get(name), value && this.codec.encode(value)];
      const isSame = was === null || now === null ? was === now : equalBytes(was, now);
      return isSame ? [] : { key: this.keyOf(name), was: was && sha256(was), now };
    });
  }

  private demand(name: string): void {
    if (this.readOnDemand === null || this.demanded.has(name)) return;
    this.demanded.add(name);
    const value = this.readOnDemand(name);
    if (value !== null) this.load({ key: this.keyOf(name), value });
  }
}
