/**
 * `cairn s3 put` and `cairn s3 get`. Both stream, and report progress on stderr when they take
 * long. A large or piped upload becomes a multipart upload. A download replaces its file only when
 * it is complete.
 */

import { createReadStream } from "node:fs";
import { mkdir, open, realpath, rename, rm, stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import { joinBytes } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { PART_COUNT_MAX, type UploadTarget, uploadInParts } from "../../engine/client/multipart.ts";
import type { S3Client, S3ClientRequest } from "../../engine/client/s3.ts";
import { fileError } from "../../engine/node/os/write-file.ts";
import { headerValue } from "../../engine/s3/api/request.ts";
import { slowWorkReporter } from "../cli/long-work.ts";
import { type Context, command } from "../cli/spec.ts";
import {
  nodeOption,
  objectArg,
  openS3Client,
  parseObjectArg,
  quoteIfUnsafe,
  S3_ERRORS,
} from "./address.ts";
import {
  joinS3Path,
  listKeysBelow,
  parseBucketPrefix,
  prepareLocalPath,
  recursiveOption,
  rejectVersionId,
  transferEach,
  walkLocalFiles,
} from "./tree.ts";

const PART_BYTES_MIN = 16 * 1_024 * 1_024;
const SIGNAL_WAIT_MS = 10;

export const versionOption = {
  name: "version-id",
  type: "string",
  value: "ID",
  description: "this version instead of the newest",
} as const;

export const versionQuery = (id: string | undefined): Record<string, string> =>
  id === undefined ? {} : { versionId: id };

function progressOf(
  { logLine }: Pick<Context, "logLine">,
  total: number | null,
): (done: number) => void {
  const notify = slowWorkReporter(logLine);
  const startMs = performance.now();
  return (done) =>
    notify(() => {
      const rate = sizeText(Math.round((done * 1_000) / (performance.now() - startMs)));
      const share = total ? ` of ${sizeText(total)} (${Math.floor((100 * done) / total)} %)` : "";
      return `${sizeText(done)}${share}, ${rate}/s`;
    });
}

/** Splits a file into one or more parts. If `signal` is aborted, it throws instead of yielding the last. */
async function* partsOf(
  file: string,
  partBytes: number,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  let held = [] as Uint8Array[];
  let length = 0;
  try {
    const source =
      file === "-" ? process.stdin : createReadStream(file, { highWaterMark: 1 << 20 });
    for await (const piece of source as AsyncIterable<Uint8Array>) {
      if (length >= partBytes) {
        yield joinBytes(held);
        held = [];
        length = 0;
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

async function upload(
  client: S3Client,
  parts: AsyncGenerator<Uint8Array>,
  target: UploadTarget,
  progress: (done: number) => void,
): Promise<{ readonly etag: string; readonly size: number }> {
  const { path, headers, conditions } = target;
  const first: Uint8Array = (await parts.next()).value;
  const second = await parts.next();
  if (second.done === true) {
    const request = { method: "PUT", path, headers: { ...headers, ...conditions }, body: first };
    return { etag: (await client.headersOf(request)).etag ?? "", size: first.length };
  }
  async function* all(): AsyncGenerator<Uint8Array> {
    yield* [first, second.value];
    yield* parts;
  }
  let size = 0;
  const etag = await uploadInParts(client, target, all(), async (body, query) => {
    const answer = await client.headersOf({ method: "PUT", path, query, body });
    size += body.length;
    progress(size);
    return answer.etag;
  });
  return { etag, size };
}

type Output = Pick<Context, "answer" | "answerBytes" | "logLine" | "signal">;

async function putFile(
  ctx: Output,
  client: S3Client,
  file: string,
  target: Omit<UploadTarget, "signal">,
): Promise<void> {
  const found =
    file === "-" ? null : await stat(file).catch((cause) => Promise.reject(fileError(file, cause)));
  const total = found?.isFile() ? found.size : null;
  const { signal } = ctx;
  const partBytes = Math.max(PART_BYTES_MIN, Math.ceil((total ?? 0) / PART_COUNT_MAX));
  const parts = partsOf(file, partBytes, signal);
  const stop = (): void => void process.stdin.destroy();
  if (file === "-") signal.addEventListener("abort", stop, { once: true });
  try {
    const progress = progressOf(ctx, total);
    const { etag, size } = await upload(client, parts, { ...target, signal }, progress);
    const { path } = target;
    await ctx.answer(
      { object: path, size, etag },
      `${quoteIfUnsafe(path)}: ${sizeText(size)}, ETag ${etag}`,
    );
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    await parts.return(null);
  }
}

export const s3Put = command({
  name: "s3 put",
  summary: "Upload a file or stdin as an object",
  args: [{ name: "file", description: "the file to upload, or - for stdin" }, objectArg],
  options: [
    recursiveOption("upload the regular files of a directory below BUCKET[/PREFIX]"),
    {
      name: "if-absent",
      spellings: ["if-none-match"],
      type: "flag",
      description: "fail if the key already exists",
    },
    {
      name: "content-type",
      type: "string",
      value: "TYPE",
      description: "the object's Content-Type",
    },
    nodeOption,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT", "S3_QUOTA", "CHUNK_FULL"],
  examples: [
    "cairn s3 put README.md docs/readme",
    "tar c src | cairn s3 put - docs/src.tar",
    "cairn s3 put site docs/site --recursive",
  ],
  async run(ctx) {
    const { file, object } = ctx.args;
    const type = ctx.options["content-type"];
    const headers =
      type === undefined ? {} : { "content-type": headerValue("--content-type", type) };
    const conditions = ctx.options["if-absent"] ? { "if-none-match": "*" } : {};
    if (!ctx.options.recursive) {
      const path = parseObjectArg(object);
      if (file !== "-") await stat(file).catch((cause) => Promise.reject(fileError(file, cause)));
      return putFile(ctx, await openS3Client(ctx), file, { path, headers, conditions });
    }
    const folder = parseBucketPrefix(object);
    const client = await openS3Client(ctx);
    await client.headersOf({ method: "HEAD", path: folder.bucket });
    await transferEach(ctx, walkLocalFiles(file, ctx.logLine), (name) =>
      putFile(ctx, client, `${file}/${name}`, {
        path: joinS3Path(folder, name),
        headers,
        conditions,
      }),
    );
  },
});

/** Writes to a temporary file beside a regular file and renames it. A device or pipe is written in place. */
async function download(file: string, pieces: AsyncIterable<Uint8Array>): Promise<void> {
  const found = await stat(file).catch(() => null);
  const target = found === null ? file : await realpath(file);
  const draft =
    found?.isFile() === false ? file : join(dirname(target), `.cairn-${crypto.randomUUID()}.part`);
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

/** Downloads an object to `file`, or to stdout if that is null. */
async function getFile(
  ctx: Output,
  client: S3Client,
  object: Pick<S3ClientRequest, "path" | "query">,
  file: string | null,
): Promise<void> {
  const response = await client.send({ method: "GET", ...object });
  const size = Number(response.headers["content-length"]);
  const progress = progressOf(ctx, size);
  const { signal } = ctx;
  const stop = (): void => void response.destroy(new Error("interrupted"));
  signal.addEventListener("abort", stop);
  async function* pieces(): AsyncGenerator<Uint8Array> {
    let done = 0;
    for await (const piece of client.pieces(response)) {
      signal.throwIfAborted();
      yield piece;
      done += piece.length;
      progress(done);
    }
  }
  response.setTimeout(0); // the reader of stdout may be slow
  try {
    if (file === null) for await (const piece of pieces()) await ctx.answerBytes(piece);
    else {
      await download(file, pieces());
      await ctx.answer(
        { object: object.path, file, size },
        `${quoteIfUnsafe(file)}: ${sizeText(size)}`,
      );
    }
  } catch (error) {
    response.destroy();
    if (!signal.aborted) throw error;
  } finally {
    signal.removeEventListener("abort", stop);
  }
}

export const s3Get = command({
  name: "s3 get",
  summary: "Download an object to a file or stdout",
  details:
    "With --recursive, nothing is written outside the directory. A key that has an empty, `.` or `..` segment, or whose path crosses a symbolic link, fails, and the others are still downloaded.",
  args: [
    objectArg,
    { name: "file", optional: true, description: "where to write (default: stdout)" },
  ],
  options: [
    recursiveOption("download every object below BUCKET[/PREFIX] into a directory"),
    versionOption,
    nodeOption,
  ],
  errors: S3_ERRORS,
  examples: [
    "cairn s3 get docs/readme",
    "cairn s3 get docs/src.tar src.tar",
    "cairn s3 get docs/site site --recursive",
  ],
  async run(ctx) {
    const { object, file = "-" } = ctx.args;
    const versionId = ctx.options["version-id"];
    if (!ctx.options.recursive) {
      const named = { path: parseObjectArg(object), query: versionQuery(versionId) };
      return getFile(ctx, await openS3Client(ctx), named, file === "-" ? null : file);
    }
    rejectVersionId(versionId);
    if (file === "-") throw new EngineError("USAGE", "--recursive needs a directory to write to");
    const folder = parseBucketPrefix(object);
    const client = await openS3Client(ctx);
    await transferEach(ctx, listKeysBelow(client, folder), async (name) => {
      await mkdir(file, { recursive: true }).catch((cause) =>
        Promise.reject(fileError(file, cause)),
      );
      const place = await prepareLocalPath(file, name);
      const path = joinS3Path(folder, name);
      if (!path.endsWith("/")) return getFile(ctx, client, { path }, place);
      if ((await client.headersOf({ method: "HEAD", path }))["content-length"] !== "0")
        throw new EngineError(
          "NOT_ALLOWED",
          `${quoteIfUnsafe(path)} has data, but the name of a directory`,
        );
    });
  },
});
