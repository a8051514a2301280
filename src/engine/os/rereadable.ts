/**
 * An input that can be read more than once. A pipe is first copied to a temporary file without a name.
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
  read(): AsyncGenerator<Uint8Array>;
};

/** Opens a file, or stdin for `-`. Errors of the file system pass through unchanged. */
export async function openRereadable(path: string): Promise<Rereadable> {
  const isFile = path !== "-" && (await stat(path)).isFile();
  const file = await (isFile
    ? open(path)
    : copied(path === "-" ? Bun.stdin.stream() : createReadStream(path)));
  return {
    name: path === "-" ? "stdin" : path,
    async *read() {
      for (let at = 0; ;) {
        const { buffer, bytesRead } = await file.read(
          new Uint8Array(PIECE_BYTES),
          0,
          PIECE_BYTES,
          at,
        );
        if (bytesRead === 0) return;
        at += bytesRead;
        yield buffer.subarray(0, bytesRead);
      }
    },
    [Symbol.asyncDispose]: () => file.close(),
  };
}

async function copied(pieces: AsyncIterable<Uint8Array>): Promise<FileHandle> {
  const path = join(tmpdir(), `cairn-input-${randomUUID()}`);
  const file = await open(path, "wx+", 0o600);
  await unlink(path);
  for await (const piece of pieces) await file.writeFile(piece);
  return file;
}
