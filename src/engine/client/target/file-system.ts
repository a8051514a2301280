/**
 * The part of `node:fs/promises` that a directory target uses. Tests replace it to simulate a power cut.
 */
import type { Dirent, Stats } from "node:fs";

export type OpenFile = AsyncDisposable & {
  stat(): Promise<Pick<Stats, "size">>;
  read(into: Uint8Array, at: number, length: number, from: number): Promise<{ bytesRead: number }>;
  /** Appends to what this handle has written. */
  writeFile(bytes: Uint8Array): Promise<void>;
  /** Makes the content of a file durable, or the names in a folder. */
  sync(): Promise<void>;
};

export type FileSystem = {
  readdir(
    path: string,
    options: { withFileTypes: true },
  ): Promise<Pick<Dirent, "name" | "isFile">[]>;
  lstat(path: string): Promise<Pick<Stats, "size" | "mtimeMs" | "isFile" | "isDirectory">>;
  /** Creates a folder and its parents. Returns the topmost one that it created, if any. */
  mkdir(path: string, options: { recursive: true; mode: number }): Promise<string | undefined>;
  open(path: string, flags: "r" | "wx", mode?: number): Promise<OpenFile>;
  rename(from: string, to: string): Promise<void>;
  rm(path: string, options: { force: true; recursive?: true }): Promise<void>;
};
