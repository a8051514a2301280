/**
 * An input that can be read more than once. A pipe is copied to a temporary file without a name, only as far
 * as it has been read, so that a reader that refuses it early leaves the disk alone.
 */
import { randomUUID } from "node:crypto";
import { createReadStream } from "node:fs";
import { type FileHandle, open, stat, unlink } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

const PIECE_BYTES = 256 * 1_024;

export type Rereadable = AsyncDisposable & {
  /** The file's name, or `stdin`. */
  readonly name: string;
  /** The first read must reach the end before another begins. */
  read(): AsyncGenerator<Uint8Array>;
};

/** Opens a file, or stdin for `-`. Errors of the file system pass through unchanged. */
export async function openRereadable(path: string): Promise<Rereadable> {
  const isFile = path !== "-" && (await stat(path)).isFile();
  const file = await (isFile ? open(path) : openNameless());
  let unread: AsyncIterable<Uint8Array> | null = null;
  if (!isFile) unread = path === "-" ? Bun.stdin.stream() : createReadStream(path);
  return {
    name: path === "-" ? "stdin" : path,
    read() {
      const pipe = unread;
      unread = null;
      return pipe === null ? piecesOf(file) : copying(pipe, file);
    },
    [Symbol.asyncDispose]: () => file.close(),
  };
}

async function* piecesOf(file: FileHandle): AsyncGenerator<Uint8Array> {
  for (let at = 0; ;) {
    const { buffer, bytesRead } = await file.read(new Uint8Array(PIECE_BYTES), 0, PIECE_BYTES, at);
    if (bytesRead === 0) return;
    at += bytesRead;
    yield buffer.subarray(0, bytesRead);
  }
}

async function* copying(
  pipe: AsyncIterable<Uint8Array>,
  file: FileHandle,
): AsyncGenerator<Uint8Array> {
  for await (const piece of pipe) {
    await file.writeFile(piece);
    yield piece;
  }
}

async function openNameless(): Promise<FileHandle> {
  const path = join(tmpdir(), `cairn-input-${randomUUID()}`);
  const file = await open(path, "wx+", 0o600);
  await unlink(path);
  return file;
}
