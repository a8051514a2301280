/**
 * The checks of an audit (docs/design/audit.md), without any I/O. It replays a bucket's records,
 * matches them with the leaves in the log, and compares the result with a listing. Each check throws
 * S3_AUDIT at the first thing that is wrong.
 */
import { EngineError } from "../../base/errors.ts";
import { type AuditRecord, hashOf, type Leaf, parseRecord, VERSION_OPS } from "./record.ts";

/** What the records say of a version that exists. */
export type Recorded = Pick<AuditRecord, "seq" | "size" | "etag" | "sha256" | "parts"> & {
  readonly key: string;
  readonly version: string;
  readonly stamp: number;
};

/** All that one audit passes on to the next, besides the log's checkpoint. */
export type AuditMemory = {
  readonly bucket: string;
  readonly id: string;
  readonly first: number;
  readonly count: number;
  readonly head: string;
  readonly isReady: boolean;
  /** The hashes of the records whose leaves it has not met yet, by number. */
  readonly awaited: readonly (readonly [number, string])[];
  readonly versions: readonly Recorded[];
};

/** A delete marker has neither size nor ETag. */
export type Listed = Pick<Recorded, "key" | "version" | "size" | "etag"> & {
  readonly isLatest: boolean;
};

export const finding = (detail: string): EngineError => new EngineError("S3_AUDIT", detail);

export const versionName = ({ key, version }: Pick<Recorded, "key" | "version">): string =>
  JSON.stringify(key) + (version === "null" ? "" : ` version ${JSON.stringify(version)}`);

export const noMemory = (bucket: string, id: string, first: number): AuditMemory => ({
  bucket,
  id,
  first,
  count: first,
  head: id,
  isReady: false,
  awaited: [],
  versions: [],
});

export class Auditor {
  readonly id: string;
  count: number;
  isReady: boolean;
  readonly awaited: Map<number, string>;
  private readonly bucket: string;
  private readonly first: number;
  private head: string;
  /** By key, then by version ID. */
  private readonly keys = new Map<string, Map<string, Recorded>>();
  /** What has changed since `watch`, in the same form. */
  private changed: Map<string, Set<string>> | null = null;

  constructor(memory: AuditMemory) {
    ({ bucket: this.bucket, id: this.id, first: this.first } = memory);
    ({ count: this.count, head: this.head, isReady: this.isReady } = memory);
    this.awaited = new Map(memory.awaited);
    for (const each of memory.versions) this.keep(each);
  }

  memory(): AuditMemory {
    const { bucket, id, first, count, head, isReady } = this;
    return {
      bucket,
      id,
      first,
      count,
      head,
      isReady,
      awaited: [...this.awaited],
      versions: this.versions(),
    };
  }

  versions(): Recorded[] {
    const all: Recorded[] = [];
    for (const versions of this.keys.values()) for (const each of versions.values()) all.push(each);
    return all;
  }

  /** The newest version of each key, of those that have not changed since `watch`. */
  latest(): Set<Recorded> {
    const all = new Set<Recorded>();
    for (const versions of this.keys.values()) {
      let newest: Recorded | null = null;
      for (const each of versions.values())
        if ((newest === null || each.stamp > newest.stamp) && !this.hasChanged(each)) newest = each;
      if (newest !== null) all.add(newest);
    }
    return all;
  }

  /** The bucket's next record. */
  addRecord(text: string): void {
    const record = parseRecord(text);
    const { count: seq } = this;
    if (record === null) throw finding(`record ${seq} is not a valid record`);
    if (record.seq !== seq)
      throw finding(`record ${seq} is missing: record ${record.seq} is in its place`);
    if (record.prev !== this.head || record.bucket !== this.bucket)
      throw finding(`record ${seq} does not follow from the records before it`);
    this.replay(record);
    this.head = hashOf(text);
    this.awaited.set(this.count++, this.head);
  }

  /** An entry of the log, as `openLeaf` gives it. The records must have been read after its checkpoint. */
  addLeaf(leaf: Leaf | null, index: number): void {
    if (leaf === null) return;
    const { seq, hash } = leaf;
    if (seq >= this.count)
      throw finding(
        `record ${seq} is entry ${index} of the log, but the bucket has only ${this.count} records`,
      );
    if (this.awaited.get(seq) !== hash)
      throw finding(
        `record ${seq} is not the one that entry ${index} of the log commits to: the bucket has two histories`,
      );
    this.awaited.delete(seq);
  }

  /** From now on, notes what the records change. A listing or a read is no snapshot. */
  watch(): void {
    this.changed = new Map();
  }

  hasChanged({ key, version }: Pick<Recorded, "key" | "version">): boolean {
    return this.changed?.get(key)?.has(version) === true;
  }

  hasKeyChanged(key: string): boolean {
    return this.changed?.has(key) === true;
  }

  /** A listing that began after `watch`, and ended before the last records were read. */
  compare(listing: Iterable<Listed>): void {
    const [seen, latest] = [new Set<Recorded>(), this.latest()];
    for (const listed of listing) {
      const { key, version } = listed;
      if (this.hasChanged(listed)) continue;
      const recorded = this.keys.get(key)?.get(version);
      if (recorded === undefined)
        throw finding(`${versionName(listed)} is in the bucket, but no record put it there`);
      if (listed.size !== recorded.size || listed.etag !== recorded.etag)
        throw finding(
          `${versionName(listed)} is not what record ${recorded.seq} stored: its size or ETag differs`,
        );
      // A version that came or went meanwhile may have hidden this one.
      const mayBeHidden = !listed.isLatest && this.hasKeyChanged(key);
      if (listed.isLatest !== latest.has(recorded) && !mayBeHidden)
        throw finding(`${JSON.stringify(key)} has another newest version than its records say`);
      seen.add(recorded);
    }
    const lost = this.versions().find((each) => !seen.has(each) && !this.hasChanged(each));
    if (lost !== undefined)
      throw finding(
        `${versionName(lost)} is gone: record ${lost.seq} stored it, and no record deleted it`,
      );
  }

  private replay({
    seq,
    op,
    key = "",
    version = "",
    stamp = 0,
    size,
    etag,
    sha256,
    parts,
  }: AuditRecord): void {
    const isKnown = this.keys.get(key)?.has(version) === true;
    // Until all are adopted, a version can be deleted that no record has named.
    const isPossible =
      (op === "start") === (seq === this.first) &&
      !(this.isReady && (op === "adopt" || (op === "delete" && !isKnown)));
    if (!isPossible) throw finding(`record ${seq} is not possible after the records before it`);
    this.isReady ||= op === "ready";
    if (!VERSION_OPS.includes(op)) return;
    this.changed?.set(key, (this.changed.get(key) ?? new Set<string>()).add(version));
    if (op !== "delete") this.keep({ key, version, stamp, seq, size, etag, sha256, parts });
    else if (this.keys.get(key)?.delete(version) && this.keys.get(key)?.size === 0)
      this.keys.delete(key);
  }

  private keep(recorded: Recorded): void {
    const versions = this.keys.get(recorded.key) ?? new Map<string, Recorded>();
    this.keys.set(recorded.key, versions.set(recorded.version, recorded));
  }
}
