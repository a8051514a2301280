/**
 * Remembers the small rows that the replica looked up since its last commit, and the missing ones.
 * Every S3 request asks for the same bucket, key and settings, and proving that a row is missing
 * walks the tree. Only the replica writes the store, and its snapshots last for one step.
 */
import { comparePieces, toHex } from "../../base/bytes.ts";
import type { Row } from "../../base/effects.ts";
import type { Disk } from "../disk/disk.ts";

const ROWS_MAX = 2_048;
const VALUE_BYTES_MAX = 1_024;

export type StepDisk = Pick<Disk, "snapshot" | "write">;

const copyOf = (row: Row | undefined): Row | undefined =>
  row && { value: row.value.slice(), wroteAt: row.wroteAt };

/** Only rows of `replicated` whose keys have this prefix are remembered. */
export function withRecentRows(disk: StepDisk, prefix: Uint8Array): StepDisk {
  const rows = new Map<string, Row | undefined>();
  let commitCount = 0;
  const committed = (): void => void commitCount--;
  const hasPrefix = (key: Uint8Array): boolean =>
    key.length >= prefix.length && comparePieces(key, 0, prefix.length, prefix) === 0;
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
    snapshot() {
      const snap = disk.snapshot();
      return {
        row(db, key) {
          const isKept = db === "replicated" && hasPrefix(key);
          if (!isKept || commitCount > 0) return snap.row(db, key);
          const name = toHex(key);
          if (rows.has(name)) return copyOf(rows.get(name));
          const row = snap.row(db, key);
          if (rows.size >= ROWS_MAX) rows.clear();
          if ((row?.value.length ?? 0) <= VALUE_BYTES_MAX) rows.set(name, copyOf(row));
          return row;
        },
        get: (db, key) => snap.get(db, key),
        peek: (db, key) => snap.peek(db, key),
        wroteAt: (db, key) => snap.wroteAt(db, key),
        range: (db, from, to, options) => snap.range(db, from, to, options),
        fileSize: (file) => snap.fileSize(file),
        fileRead: (file, from, to) => snap.fileRead(file, from, to),
        fileList: (folder) => snap.fileList(folder),
        [Symbol.dispose]: () => snap[Symbol.dispose](),
      };
    },
  };
}
