/**
 * Caches the small rows that the replica looked up since its last commit, and the missing ones. Every
 * S3 request asks for the same bucket, key and settings, and proving that a row is missing walks the
 * tree. Only the replica writes the store, and its snapshots last for one step.
 */
import { compareSlices, toHex } from "../../base/bytes.ts";
import type { Db, Snapshot, VersionedRow } from "../../base/effects.ts";
import type { Disk } from "../store/disk.ts";

const ROWS_MAX = 2_048;
const VALUE_BYTES_MAX = 1_024;

export type StepDisk = Pick<Disk, "snapshot" | "write">;
type LookUp = (snap: Snapshot, key: Uint8Array) => VersionedRow | undefined;

const copyOf = (row: VersionedRow | undefined): VersionedRow | undefined =>
  row && { value: row.value.slice(), wroteAt: row.wroteAt };

/** Adds a row cache to a disk, for the keys of `replicated` that have this prefix. */
export function withRowCache(disk: StepDisk, prefix: Uint8Array): StepDisk {
  const rows = new Map<string, VersionedRow | undefined>();
  let commitCount = 0;
  const committed = (): void => void commitCount--;
  const hasPrefix = (key: Uint8Array): boolean =>
    key.length >= prefix.length && compareSlices(key, 0, prefix.length, prefix) === 0;
  const lookUp: LookUp = (snap, key) => {
    if (commitCount > 0 || !hasPrefix(key)) return snap.row("replicated", key);
    const name = toHex(key);
    if (rows.has(name)) return copyOf(rows.get(name));
    const row = snap.row("replicated", key);
    if (rows.size >= ROWS_MAX) rows.clear();
    if ((row?.value.length ?? 0) <= VALUE_BYTES_MAX) rows.set(name, copyOf(row));
    return row;
  };
  return {
    write(write) {
      const done = disk.write(write);
      if (write.db === "replicated") {
        rows.clear();
        commitCount++;
        done.then(committed, committed);
      }
      return done;
    },
    snapshot: () => new RecentSnapshot(disk.snapshot(), lookUp),
  };
}

/** A snapshot that reads through the row cache. It is a class, because one is allocated for every step. */
class RecentSnapshot implements Snapshot, Disposable {
  private readonly snap: Snapshot & Disposable;
  private readonly lookUp: LookUp;

  constructor(snap: Snapshot & Disposable, lookUp: LookUp) {
    this.snap = snap;
    this.lookUp = lookUp;
  }

  row(db: Db, key: Uint8Array): VersionedRow | undefined {
    return db === "replicated" ? this.lookUp(this.snap, key) : this.snap.row(db, key);
  }

  get(db: Db, key: Uint8Array): Uint8Array | undefined {
    return this.snap.get(db, key);
  }

  peek(db: Db, key: Uint8Array): Uint8Array | undefined {
    return this.snap.peek(db, key);
  }

  wroteAt(db: Db, key: Uint8Array): number | undefined {
    return this.snap.wroteAt(db, key);
  }

  range(...request: Parameters<Snapshot["range"]>): ReturnType<Snapshot["range"]> {
    return this.snap.range(...request);
  }

  fileSize(file: string): number | null {
    return this.snap.fileSize(file);
  }

  fileRead(file: string, from: number, to: number): Uint8Array | null {
    return this.snap.fileRead(file, from, to);
  }

  [Symbol.dispose](): void {
    this.snap[Symbol.dispose]();
  }
}
