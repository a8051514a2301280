/**
 * Local files as a side of a copy. A name from the other side never leads out of the directory, and a
 * file gets its name only when it is complete.
 */

import * as fs from "node:fs";
import { open } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { syncFolder } from "../../store/os/file-system.ts";
import { md5Of, multipartEtagOf } from "./digests.ts";
import type { NameFilter } from "./filter.ts";
import type { KnownEtags } from "./known-etags.ts";
import type { Content, Entry, Gap, PartSizes, Removal, Side, Written } from "./side.ts";
import { rangesOf } from "./source-object.ts";
import { localError, newDraftName, stampOf, statOrNull, type WalkOptions, walk } from "./walk.ts";

const PIECE_BYTES = 1_024 * 1_024;
const SIGNAL_WAIT_MS = 10;
const MAKE_ROOM = "remove or rename that, and run this again";

export type DirectoryOptions = WalkOptions & {
  readonly signal: AbortSignal;
  /** A directory that does not exist is listed as empty. */
  readonly mayBeMissing?: boolean;
  /** A write fails if its name exists. */
  readonly ifAbsent?: boolean;
  /** A write is on the disk when it returns, so its source may be deleted. */
  readonly isDurable?: boolean;
  readonly known?: KnownEtags | undefined;
};

export class DirectorySide implements Side {
  /** The directory with a final slash, or nothing if names are paths that the user gave. */
  private readonly root: string;
  private readonly options: DirectoryOptions;

  /** Without `dir`, a name is any path: it may be a link, a device or a pipe, and `-` reads stdin. */
  constructor(dir: string | null, options: DirectoryOptions) {
    invariant(dir !== "", "a directory has a name");
    this.root = dir === null ? "" : dir.replace(/\/*$/, "/");
    this.options = options;
  }

  placeOf(name: string): string {
    return this.root + name;
  }

  async *list(filter: NameFilter): AsyncGenerator<Entry | Gap> {
    if (this.options.mayBeMissing && !fs.existsSync(this.root)) return;
    try {
      yield* walk(this.root, { ...this.options, filter });
    } catch (cause) {
      throw localError(this.root, cause);
    }
  }

  async find(name: string): Promise<Entry | null> {
    if (this.placeOf(name) === "-") return { name, size: 0, stamp: "" };
    const found = statOrNull(this.placeOf(name));
    return found && { name, size: found.size, stamp: stampOf(found) };
  }

  async open(name: string): Promise<Content> {
    const path = this.placeOf(name);
    if (path === "-") return this.streamed(path, process.stdin);
    try {
      const found = fs.statSync(path);
      // The files of /proc claim to be empty.
      if (!found.isFile() || (found.size === 0 && this.root === ""))
        return { ...this.streamed(path, fs.createReadStream(path)), stamp: stampOf(found) };
      const fd = fs.openSync(path, "r");
      const { signal, known } = this.options;
      return {
        size: found.size,
        stamp: stampOf(found),
        pieces: unchangedPiecesOf(path, fd, found, 0, found.size),
        range: (from, to) => inTurns(unchangedPiecesOf(path, fd, found, from, to), signal),
        noteEtag: await known?.beforeReading(fd, found.size),
        close: () => fs.closeSync(fd),
      };
    } catch (cause) {
      throw localError(path, cause);
    }
  }

  private streamed(path: string, stream: NodeJS.ReadStream | fs.ReadStream): Content {
    const { signal } = this.options;
    const close = (): void => void stream.destroy();
    signal.addEventListener("abort", close, { once: true });
    async function* pieces(): AsyncGenerator<Uint8Array> {
      try {
        yield* stream;
      } catch (cause) {
        throw localError(path, cause);
      }
      // Ctrl-C also ends the writer of a pipe, and the end of its output may be seen before the signal.
      await Bun.sleep(SIGNAL_WAIT_MS);
      signal.throwIfAborted();
    }
    return { size: null, stamp: "", pieces: pieces(), close };
  }

  async write(name: string, content: Content, onBytes: (count: number) => void): Promise<Written> {
    const path = this.placeOf(name);
    const { ifAbsent = false, isDurable = false, signal } = this.options;
    let [draft, size] = ["", 0];
    try {
      const found = this.prepare(name);
      if (name.endsWith("/") || name === "") {
        if (content.size === 0) return { size };
        throw new EngineError("FAILED", `${path}: the object has data, but a directory's name`);
      }
      if (ifAbsent && found !== null) throw new EngineError("S3_CONFLICT", `${path} exists`);
      const target = found?.isFile() ? fs.realpathSync(path) : path;
      const mode = found === null ? 0o666 : found.mode & 0o777;
      // A device or a pipe is written in place.
      if (found?.isFile() !== false) draft = join(dirname(target), newDraftName());
      {
        await using out = await open(draft || path, draft ? "wx" : "w", mode);
        for await (const piece of content.pieces) {
          signal.throwIfAborted();
          if (draft === "") await out.writeFile(piece);
          else fs.writeFileSync(out.fd, piece);
          size += piece.length;
          onBytes(piece.length);
        }
        if (isDurable) await out.sync();
      }
      if (draft !== "") fs.renameSync(draft, target);
      if (isDurable) await syncAncestors(target);
      return { size };
    } catch (cause) {
      if (draft !== "") fs.rmSync(draft, { force: true });
      throw localError(path, cause);
    }
  }

  /** Creates the directories above a name, and returns the file that has this name now. */
  private prepare(name: string): fs.Stats | null {
    const { root } = this;
    const steps = name.split("/");
    const file = steps.pop() ?? "";
    const refuse = (why: string): EngineError =>
      new EngineError("FAILED", `${root}${name} is not written: ${why}`);
    if (root !== "" && (steps.includes("") || /(^|\/)\.\.?(\/|$)|\0/.test(name)))
      throw refuse(`the key is not a plain path inside ${root}`);
    if (!fs.existsSync(root || dirname(name)))
      fs.mkdirSync(root || dirname(name), { recursive: true });
    if (root === "") return statOrNull(name);
    let path = root;
    for (const step of steps) {
      const found = fs.lstatSync(path + step, { throwIfNoEntry: false });
      if (found === undefined) fs.mkdirSync(path + step, { recursive: true });
      else if (!found.isDirectory())
        throw refuse(`${path}${step} is a link or a file; ${MAKE_ROOM}`);
      path += `${step}/`;
    }
    const found = file === "" ? undefined : fs.lstatSync(path + file, { throwIfNoEntry: false });
    if (found?.isFile() === false)
      throw refuse(`a link, a directory or a device has that name; ${MAKE_ROOM}`);
    return found ?? null;
  }

  async remove(entries: readonly Pick<Entry, "name" | "stamp">[]): Promise<Removal[]> {
    return entries.map(({ name, stamp }) => {
      const path = this.placeOf(name);
      try {
        if (stampOf(fs.statSync(path)) !== stamp)
          throw new EngineError("FAILED", `${path} has changed meanwhile`);
        fs.unlinkSync(path);
        return { name, error: null };
      } catch (cause) {
        return { name, error: localError(path, cause) };
      }
    });
  }

  async etagOf({ name, size }: Entry, partSizes: PartSizes, likely: string): Promise<string> {
    const path = this.placeOf(name);
    const { known, signal } = this.options;
    if (known?.has(path, likely)) return likely;
    const sizes = await partSizes();
    let fd = -1;
    try {
      fd = fs.openSync(path, "r");
      const noteEtag = await known?.beforeReading(fd, size);
      const digests: string[] = [];
      for (const { from, to } of rangesOf(sizes ?? [size]))
        digests.push(await md5Of(inTurns(piecesOf(path, fd, from, to), signal)));
      const etag = sizes === null ? `"${digests[0]}"` : multipartEtagOf(digests);
      noteEtag?.(etag);
      return etag;
    } catch (cause) {
      throw localError(path, cause);
    } finally {
      if (fd >= 0) fs.closeSync(fd);
    }
  }

  async partSizesOf(): Promise<null> {
    return null;
  }
}

/** Gives other transfers, signals and the progress bar their turn between the pieces of a large file. */
async function* inTurns(
  pieces: Iterable<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  for (const piece of pieces) {
    yield piece;
    if (piece.length === PIECE_BYTES) await new Promise(setImmediate);
    signal.throwIfAborted();
  }
}

/** Reads a range of a file, and throws as soon as the file is no longer the one that was `found`. */
function* unchangedPiecesOf(
  path: string,
  fd: number,
  found: fs.Stats,
  from: number,
  to: number,
): Generator<Uint8Array> {
  const mustBeUnchanged = (): void => {
    if (stampOf(fs.fstatSync(fd)) !== stampOf(found))
      throw new EngineError("FAILED", `${path} has changed while it was read`);
  };
  let size = 0;
  for (const piece of piecesOf(path, fd, from, to)) {
    mustBeUnchanged();
    size += piece.length;
    yield piece;
  }
  // The file was truncated, unless it is one of /sys, which claim more bytes than they have.
  if (size < to - from) mustBeUnchanged();
}

/** Reads the bytes `[from, to)` of a file, or fewer if it ends before. */
function* piecesOf(path: string, fd: number, from: number, to: number): Generator<Uint8Array> {
  try {
    for (let at = from; at < to;) {
      const piece = Bun.allocUnsafe(Math.min(to - at, PIECE_BYTES));
      const length = fs.readSync(fd, piece, 0, piece.length, at);
      if (length === 0) return;
      at += length;
      yield piece.subarray(0, length);
    }
  } catch (cause) {
    throw localError(path, cause);
  }
}

/** Makes a file's name durable. Any directory above it may be new, unless this process cannot write there. */
async function syncAncestors(file: string): Promise<void> {
  for (let path = resolve(file); path !== dirname(path); path = dirname(path)) {
    const isWritable = await fs.promises.access(dirname(path), fs.constants.W_OK).then(
      () => true,
      () => false,
    );
    if (!isWritable) return;
    await syncFolder(dirname(path));
  }
}
