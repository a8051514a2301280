/**
 * What `--recursive` needs: the keys below a prefix, the files below a directory, the path of a key
 * inside a directory, and a loop that works on several of them at once and goes on after a failure.
 */
import { lstat, mkdir, readdir } from "node:fs/promises";
import { join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import type { S3Client } from "../../engine/client/s3.ts";
import { fileError } from "../../engine/node/os/write-file.ts";
import type { Context } from "../cli/spec.ts";
import { quoteIfUnsafe, splitObjectPath } from "./address.ts";

/** The number of concurrent transfers. Each upload holds up to two parts in memory. */
const PARALLEL_COUNT = 4;
/** After these errors, the remaining objects would fail too. */
const FATAL_CODES = ["UNAVAILABLE", "S3_QUOTA", "CHUNK_FULL", "STORE_FULL", "TLS_UNTRUSTED"];

export const recursiveOption = (description: string) =>
  ({ name: "recursive", short: "r", type: "flag", description }) as const;

export type BucketPrefix = { readonly bucket: string; readonly prefix: string };

/** Parses `BUCKET/PREFIX`. `docs/2026` means the keys that begin with `2026/`, and so not `2026-old`. */
export function parseBucketPrefix(text: string): BucketPrefix {
  const { bucket, key } = splitObjectPath(text);
  return { bucket, prefix: key === "" || key.endsWith("/") ? key : `${key}/` };
}

export const joinS3Path = ({ bucket, prefix }: BucketPrefix, name = ""): string =>
  `${bucket}/${prefix}${name}`;

export function rejectVersionId(versionId: string | undefined): void {
  if (versionId !== undefined)
    throw new EngineError("USAGE", "--version-id cannot be used with --recursive");
}

/** Yields pages of the keys of current objects, with the prefix removed. */
export async function* listKeyPages(
  client: S3Client,
  { bucket, prefix }: BucketPrefix,
): AsyncGenerator<string[]> {
  for (let next = {}; ; ) {
    const query = { ...next, "list-type": "2", prefix, "encoding-type": "url" };
    const page = await client.xml({ method: "GET", path: bucket, query }, "ListBucketResult");
    const keys = page.all("Contents").map((each) => decodeURIComponent(each.required("Key")));
    if (keys.length > 0) yield keys.map((key) => key.slice(prefix.length));
    if (page.text("IsTruncated") !== "true") return;
    next = { "continuation-token": page.required("NextContinuationToken") };
  }
}

/** Yields the keys below a prefix, relative to it. Throws NOT_FOUND if a non-empty prefix has none. */
export async function* listKeysBelow(
  client: S3Client,
  folder: BucketPrefix,
): AsyncGenerator<string> {
  let isEmpty = true;
  for await (const page of listKeyPages(client, folder)) {
    isEmpty = false;
    yield* page;
  }
  if (isEmpty && folder.prefix !== "")
    throw new EngineError("NOT_FOUND", `no key begins with ${quoteIfUnsafe(joinS3Path(folder))}`);
}

/** Yields the paths of all regular files below `dir`, relative to it. Symbolic links are not followed. */
export async function* walkLocalFiles(
  dir: string,
  logLine: Context["logLine"],
  inner = "",
): AsyncGenerator<string> {
  const path = join(dir, inner);
  const entries = await readdir(path, { withFileTypes: true }).catch((cause) =>
    Promise.reject(fileError(path, cause)),
  );
  for (const entry of entries.sort((a, b) => (a.name < b.name ? -1 : 1))) {
    const name = inner + entry.name;
    if (entry.isDirectory()) yield* walkLocalFiles(dir, logLine, `${name}/`);
    else if (entry.isFile()) yield name;
    else logLine(`skipped ${quoteIfUnsafe(join(dir, name))}: not a regular file`);
  }
}

/**
 * Creates the parent directories for the object `name` below `dir`, and returns its local path. A name
 * that ends in a slash is a directory. Refuses a name or a symbolic link that could lead out of `dir`.
 */
export async function prepareLocalPath(dir: string, name: string): Promise<string> {
  const steps = name.split("/");
  const file = steps.pop() ?? "";
  if (steps.includes("") || [...steps, file].some((step) => step === "." || step === ".."))
    throw new EngineError(
      "NOT_ALLOWED",
      `${quoteIfUnsafe(name)} is not a plain path inside ${quoteIfUnsafe(dir)}`,
    );
  let path = dir;
  for (const step of steps) {
    path = join(path, step);
    const failure = await mkdir(path).catch((cause: unknown) => cause);
    const found = await lstat(path).catch(() =>
      Promise.reject(fileError(quoteIfUnsafe(path), failure)),
    );
    if (!found.isDirectory())
      throw new EngineError(
        "NOT_ALLOWED",
        `${quoteIfUnsafe(path)} is a link or a file, not a directory`,
      );
  }
  if (file === "") return path;
  path = join(path, file);
  if ((await lstat(path).catch(() => null))?.isFile() === false)
    throw new EngineError("NOT_ALLOWED", `${quoteIfUnsafe(path)} exists and is not a regular file`);
  return path;
}

/** Runs `work` for each name. It reports each failure at once, and throws FAILED at the end if any failed. */
export async function transferEach(
  { logLine, signal }: Pick<Context, "logLine" | "signal">,
  names: AsyncGenerator<string>,
  work: (name: string) => Promise<void>,
): Promise<void> {
  let [count, failedCount] = [0, 0];
  const worker = async (): Promise<void> => {
    // Leaving this loop ends the generator, and so the other workers.
    for await (const name of names) {
      if (signal.aborted) return;
      count++;
      try {
        await work(name);
      } catch (error) {
        if (signal.aborted) return;
        if (!(error instanceof EngineError) || FATAL_CODES.includes(error.code)) throw error;
        failedCount++;
        logLine(`failed: ${error.message.replace(/[\p{Cc}\p{Bidi_Control}]/gu, "?")}`);
      }
    }
  };
  const outcomes = await Promise.allSettled(Array.from({ length: PARALLEL_COUNT }, worker));
  for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
  if (failedCount > 0) throw new EngineError("FAILED", `${failedCount} of ${count} objects failed`);
}
