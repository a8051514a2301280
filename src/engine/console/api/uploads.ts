/**
 * The queue of uploads. The browser reads each slice of a file while it sends it, so the script holds
 * no data. An upload replaces an object only after the user has agreed.
 */
import { Semaphore } from "../../base/semaphore.ts";
import { element, leaf } from "../../s3/api/body/xml.ts";
import { KEEP_HEADER } from "../../s3/protocol/request.ts";
import { messageOf, refresh, SharedState } from "../parts/state.ts";
import { RequestFailure } from "./send.ts";
import { type ConsoleCall, callS3, fetchXml, requireSession, session } from "./session.ts";

const PART_BYTES = 16 * 1_024 * 1_024;
const PARTS_MAX = 10_000;
/** Concurrent upload requests. A browser opens six connections to a host, and navigation needs some. */
const REQUESTS_MAX = 4;
/** Uploads are retried for long enough that a node can restart. */
const TIMEOUT_MS = 120_000;
const REDRAW_MS = 200;

export type Upload = {
  readonly file: File;
  readonly bucket: string;
  readonly key: string;
  state: "queued" | "sending" | "retrying" | "exists" | "failed" | "cancelled" | "done";
  mayReplace: boolean;
  sentBytes: number;
  reason: string;
  stop?: AbortController;
};

export const uploads = new SharedState<readonly Upload[]>([]);
const [files, requests] = [new Semaphore(REQUESTS_MAX), new Semaphore(REQUESTS_MAX)];
let isRedrawDue = false;

export const isUploadPending = ({ state }: Upload): boolean =>
  state === "queued" || state === "sending" || state === "retrying";

function change(upload: Upload, changes: Partial<Upload>): void {
  Object.assign(upload, changes);
  if (isRedrawDue) return;
  isRedrawDue = true;
  setTimeout(() => {
    isRedrawDue = false;
    uploads.set([...uploads.value]);
    if (!uploads.value.some(isUploadPending)) refresh();
  }, REDRAW_MS);
}

export function enqueueUploads(bucket: string, folder: string, named: [string, File][]): void {
  const fresh = { state: "queued", mayReplace: false, sentBytes: 0, reason: "" } as const;
  const added = named.map(
    ([name, file]): Upload => ({ ...fresh, file, bucket, key: folder + name }),
  );
  uploads.set([...uploads.value.filter(({ state }) => state !== "cancelled"), ...added]);
  for (const upload of added) void startUpload(upload, false);
}

export function cancelUpload(upload: Upload): void {
  upload.stop?.abort();
  if (upload.state === "queued" || upload.state === "exists")
    change(upload, { state: "cancelled" });
}

export async function startUpload(upload: Upload, mayReplace: boolean): Promise<void> {
  const stop = new AbortController();
  change(upload, { state: "queued", mayReplace, stop, sentBytes: 0, reason: "" });
  await files.take();
  try {
    stop.signal.throwIfAborted();
    change(upload, { state: "sending" });
    await store(upload, stop.signal);
    change(upload, { state: "done", sentBytes: upload.file.size });
  } catch (error) {
    const isTaken = error instanceof RequestFailure && error.status === 412;
    // A folder that exists has nothing to replace.
    const ifTaken = upload.key.endsWith("/") ? "done" : "exists";
    const state = stop.signal.aborted ? "cancelled" : isTaken ? ifTaken : "failed";
    change(upload, { state, reason: `${messageOf(error)} ${upload.reason}` });
  } finally {
    files.release();
  }
}

async function store(upload: Upload, signal: AbortSignal): Promise<void> {
  const { file } = upload;
  const owner = requireSession();
  const condition = upload.mayReplace ? {} : { "if-none-match": "*" };
  const base = { path: `${upload.bucket}/${upload.key}`, timeoutMs: TIMEOUT_MS };
  const kept = upload.mayReplace && { [KEEP_HEADER]: "true" };
  // A replaced object keeps its type if the browser knows none.
  const type = file.type || (kept ? "" : "application/octet-stream");
  const headers = { ...condition, ...kept, ...(type && { "content-type": type }) };
  const inDoubt = (error: unknown): never => {
    if (error instanceof RequestFailure && error.isPassing)
      upload.reason = "If the node got all of it, the object may be stored.";
    throw error;
  };
  if (file.size <= PART_BYTES)
    return void (await put(upload, { ...base, headers }, file, signal).catch(inDoubt));
  const post = { ...base, method: "POST" };
  const created = await fetchXml({ ...post, query: { uploads: "" }, headers });
  const query = { uploadId: created.required("UploadId") };
  try {
    const body = element(
      "CompleteMultipartUpload",
      ...(await putParts(upload, { ...base, query }, signal)),
    );
    signal.throwIfAborted();
    await fetchXml({ ...post, query, headers: condition, body }).catch(inDoubt);
  } catch (error) {
    // The owner's key also removes the parts after a sign-out.
    const keys = session.value?.accessKey === owner.accessKey ? undefined : owner;
    callS3({ ...base, method: "DELETE", query }, keys).catch(() => {
      change(upload, { reason: `${upload.reason} Its parts could not be removed.` });
    });
    throw error;
  }
}

async function putParts(upload: Upload, call: ConsoleCall, stop: AbortSignal): Promise<string[]> {
  const { file } = upload;
  const partBytes = Math.max(PART_BYTES, Math.ceil(file.size / PARTS_MAX));
  const failed = new AbortController();
  const signal = AbortSignal.any([stop, failed.signal]);
  const parts: string[] = [];
  const work = async (): Promise<void> => {
    while (parts.length * partBytes < file.size) {
      const number = parts.push("");
      const query = { ...call.query, partNumber: String(number) };
      const slice = file.slice((number - 1) * partBytes, number * partBytes);
      const etag = (await put(upload, { ...call, query }, slice, signal)).getResponseHeader("etag");
      parts[number - 1] = element("Part", leaf("PartNumber", number), leaf("ETag", etag));
    }
  };
  await Promise.all(
    Array.from({ length: REQUESTS_MAX }, () => work().catch((error) => failed.abort(error))),
  );
  failed.signal.throwIfAborted();
  return parts;
}

async function put(
  upload: Upload,
  call: ConsoleCall,
  body: Blob,
  signal: AbortSignal,
): Promise<XMLHttpRequest> {
  let countedBytes = 0;
  const count = (bytes: number, state: Upload["state"]): void => {
    change(upload, { state, sentBytes: upload.sentBytes + bytes - countedBytes });
    countedBytes = bytes;
  };
  await requests.take();
  return callS3({
    ...call,
    method: "PUT",
    body,
    signal,
    onProgress: (bytes) => count(bytes, "sending"),
    async onRetry() {
      count(0, "retrying");
      // Check that the file is still readable, since a changed or removed one looks like a network
      // failure.
      await body.slice(0, 1).arrayBuffer();
    },
  }).finally(() => requests.release());
}

/** Lists the dropped files with their paths, including those in folders. An empty folder becomes an empty object. */
export async function listDroppedFiles(
  entries: readonly FileSystemEntry[],
): Promise<[string, File][]> {
  const found: [string, File][][] = [];
  for (const entry of entries) {
    if (entry.isFile) {
      const file = await new Promise<File>((...both) =>
        (entry as FileSystemFileEntry).file(...both),
      );
      found.push([[entry.fullPath.slice(1), file]]);
      continue;
    }
    const reader = (entry as FileSystemDirectoryEntry).createReader();
    const read = (): Promise<FileSystemEntry[]> =>
      new Promise((...both) => reader.readEntries(...both));
    let some = await read();
    if (some.length === 0) found.push([[`${entry.fullPath.slice(1)}/`, new File([], entry.name)]]);
    for (; some.length > 0; some = await read()) found.push(await listDroppedFiles(some));
  }
  return found.flat();
}
