/**
 * Where backups are kept: a directory, or a prefix in an S3 bucket. A target holds files that appear
 * whole and never change. It knows nothing of their content.
 */

export type StoredFile = {
  /** Relative to the target, with slashes. */
  readonly path: string;
  readonly size: number;
  /** By the target's own clock. */
  readonly modifiedMs: number;
};

/** Bytes `[from, to)`. */
export type Range = { readonly from: number; readonly to: number };

/** The largest file: a pack that ends with a full bundle of the log, with room to spare. */
export const FILE_BYTES_MAX = 64 * 1_024 * 1_024;

export type Target = {
  readonly name: string;
  /** All files below a folder, which is empty or ends in a slash. */
  list(folder: string): AsyncIterable<StoredFile>;
  /** Null if there is no such file. A file that is too short gives fewer bytes. */
  read(path: string, range?: Range): Promise<Uint8Array | null>;
  /** Returns when the file is durable. Throws BACKUP_FULL. */
  write(path: string, parts: readonly Uint8Array[]): Promise<void>;
  /** Succeeds also if the file is not there. */
  remove(path: string): Promise<void>;
};
