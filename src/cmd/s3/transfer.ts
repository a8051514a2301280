/**
 * `cairn s3 put` and `cairn s3 get`. Both stream, and report progress on stderr when they take
 * long. A large or piped upload becomes a multipart upload. A download replaces its file only when
 * it is complete.
 */
import { createReadStream } from "node:fs";
import { open, realpath, rename, rm, stat } from "node:fs/promises";
import { joinBytes } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { headerValue } from "../../engine/gateway/s3/request.ts";
import { element, leaf } from "../../engine/gateway/s3/xml.ts";
import { longWork } from "../cli/long-work.ts";
import { type Context, command } from "../cli/spec.ts";
import { fileError } from "../cli/write-file.ts";
import type { S3Client } from "../client/s3.ts";
import {
  clientOf,
  nodeOption,
  objectArg,
  objectPath,
  S3_ERRORS,
  shown,
  sizeText,
} from "./address.ts";

const PART_BYTES_MIN = 16 * 1_024 * 1_024;
const PART_COUNT_MAX = 10_000;
const SIGNAL_WAIT_MS = 10;

export const versionOption = {
  name: "version-id",
  form: "string",
  value: "ID",
  means: "this version instead of the newest",
} as const;

export const versionQuery = (id: string | undefined): Record<string, string> =>
  id === undefined ? {} : { versionId: id };

function progressOf({ note }: Pick<Context, "note">, total: number | null): (done: number) => void {
  const [tell, startMs] = [longWork(note), performance.now()];
  return (done) =>
    tell(() => {
      const rate = sizeText(Math.round((done * 1_000) / (performance.now() - startMs)));
      const share = total ? ` of ${sizeText(total)} (${Math.floor((100 * done) / total)} %)` : "";
      return `${sizeText(done)}${share}, ${rate}/s`;
    });
}

/** Yields at least one part. Throws instead of yielding the last one if `signal` is aborted. */
async function* partsOf(
  file: string,
  partBytes: number,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  let [held, length] = [[] as Uint8Array[], 0];
  try {
    const source =
      file === "-" ? process.stdin : createReadStream(file, { highWaterMark: 1 << 20 });
    for await (const piece of source as AsyncIterable<Uint8Array>) {
      if (length >= partBytes) {
        yield joinBytes(held);
        [held, length] = [[], 0];
      }
      held.push(piece);
      length += piece.length;
    }
  } catch (cause) {
    throw fileError(file, cause);
  }
  // Ctrl-C also ends the writer of a pipe, and the end of its output may be seen before the signal.
  if (file === "-") await Bun.sleep(SIGNAL_WAIT_MS);
  signal.throwIfAborted();
  yield joinBytes(held);
}

type Upload = {
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly conditions: Readonly<Record<string, string>>;
  readonly signal: AbortSignal;
  readonly progress: (done: number) => void;
};

async function upload(
  client: S3Client,
  parts: AsyncGenerator<Uint8Array>,
  { path, headers, conditions, signal, progress }: Upload,
): Promise<{ readonly etag: string; readonly size: number }> {
  const first: Uint8Array = (await parts.next()).value;
  const second = await parts.next();
  if (second.done === true) {
    const ask = { method: "PUT", path, headers: { ...headers, ...conditions }, body: first };
    return { etag: (await client.headersOf(ask)).etag ?? "", size: first.length };
  }
  const begin = { method: "POST", path, query: { uploads: "" }, headers };
  const uploadId = (await client.xml(begin, "InitiateMultipartUploadResult")).required("UploadId");
  let [size, count, listed] = [0, 0, ""];
  const send = async (body: Uint8Array): Promise<void> => {
    signal.throwIfAborted();
    const query = { uploadId, partNumber: String(++count) };
    const { etag } = await client.headersOf({ method: "PUT", path, query, body });
    listed += element("Part", leaf("PartNumber", count), leaf("ETag", etag));
    size += body.length;
    progress(size);
  };
  try {
    await send(first);
    await send(second.value);
    for await (const part of parts) await send(part);
    const body = element("CompleteMultipartUpload", listed);
    const end = { method: "POST", path, query: { uploadId }, headers: conditions, body };
    return {
      etag: (await client.xml(end, "CompleteMultipartUploadResult")).required("ETag"),
      size,
    };
  } catch (error) {
    // If this fails too, the upload expires on its own.
    await client.headersOf({ method: "DELETE", path, query: { uploadId } }).catch(() => {});
    throw error;
  }
}

export const s3Put = command({
  name: "s3 put",
  summary: "Upload a file or stdin as an object",
  args: [{ name: "file", means: "the file to upload, or - for stdin" }, objectArg],
  options: [
    { name: "if-none-match", form: "flag", means: "fail if the key already exists" },
    { name: "content-type", form: "string", value: "TYPE", means: "the object's Content-Type" },
    nodeOption,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT", "CHUNK_FULL"],
  examples: ["cairn s3 put README.md docs/readme", "tar c src | cairn s3 put - docs/src.tar"],
  async run(ctx) {
    const { file, object } = ctx.args;
    const path = objectPath(object);
    const type = ctx.options["content-type"];
    const found =
      file === "-"
        ? null
        : await stat(file).catch((cause) => Promise.reject(fileError(file, cause)));
    const total = found?.isFile() ? found.size : null;
    const { signal } = ctx;
    const partBytes = Math.max(PART_BYTES_MIN, Math.ceil((total ?? 0) / PART_COUNT_MAX));
    const parts = partsOf(file, partBytes, signal);
    const stop = (): void => void process.stdin.destroy();
    if (file === "-") signal.addEventListener("abort", stop, { once: true });
    try {
      const { etag, size } = await upload(await clientOf(ctx), parts, {
        path,
        headers: type === undefined ? {} : { "content-type": headerValue("--content-type", type) },
        conditions: ctx.options["if-none-match"] ? { "if-none-match": "*" } : {},
        signal,
        progress: progressOf(ctx, total),
      });
      await ctx.answer(
        { object: path, size, etag },
        `${shown(path)}: ${sizeText(size)}, ETag ${etag}`,
      );
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  },
});

/** Writes to a draft beside a regular file and renames it. A device or pipe is written in place. */
async function download(file: string, pieces: AsyncIterable<Uint8Array>): Promise<void> {
  const found = await stat(file).catch(() => null);
  const target = found === null ? file : await realpath(file);
  const draft = found?.isFile() === false ? file : `${target}.${process.pid}.part`;
  try {
    {
      await using out = await open(draft, "w", found === null ? 0o666 : found.mode & 0o777);
      for await (const piece of pieces) await out.writeFile(piece);
    }
    if (draft !== file) await rename(draft, target);
  } catch (cause) {
    if (draft !== file) await rm(draft, { force: true });
    throw cause instanceof EngineError ? cause : fileError(file, cause);
  }
}

export const s3Get = command({
  name: "s3 get",
  summary: "Download an object to a file or stdout",
  args: [objectArg, { name: "file", optional: true, means: "where to write (default: stdout)" }],
  options: [versionOption, nodeOption],
  errors: S3_ERRORS,
  examples: ["cairn s3 get docs/readme", "cairn s3 get docs/src.tar src.tar"],
  async run(ctx) {
    const { object, file = "-" } = ctx.args;
    const path = objectPath(object);
    const client = await clientOf(ctx);
    const query = versionQuery(ctx.options["version-id"]);
    const response = await client.send({ method: "GET", path, query });
    const size = Number(response.headers["content-length"]);
    const progress = progressOf(ctx, size);
    const { signal } = ctx;
    signal.addEventListener("abort", () => response.destroy(new Error("interrupted")));
    async function* pieces(): AsyncGenerator<Uint8Array> {
      let done = 0;
      for await (const piece of client.pieces(response)) {
        yield piece;
        done += piece.length;
        progress(done);
      }
    }
    response.setTimeout(0); // the reader of stdout may be slow
    try {
      if (file === "-") for await (const piece of pieces()) await ctx.answerBytes(piece);
      else {
        await download(file, pieces());
        await ctx.answer({ object: path, file, size }, `${shown(file)}: ${sizeText(size)}`);
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  },
});
