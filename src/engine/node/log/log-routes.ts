/**
 * Routes of the log port (docs/http-api.md). Reads go to log/api/reads.ts; `add` and `add-many`
 * go to this node's storage role. `?wait=` holds the request until the entries are sequenced or
 * signed here. If the wait times out, the response is 202 with the receipts, never an error for
 * stored entries. `add-many?receipts=batch` returns one line per signed batch, from which each
 * entry's receipt can be derived. Hot path: a bundle is passed to the core unchanged.
 */

import type { DaemonAnswer } from "../../assembly/assemble.ts";
import { FREED_BYTES_MIN, freeBuffer, fromUtf8, joinBytes, toHex, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES } from "../../base/ids.ts";
import { Semaphore } from "../../base/semaphore.ts";
import { mustBeKnown } from "../../http/local-users.ts";
import { inClientTurn } from "../../http/turns.ts";
import {
  bodyOf,
  failureAnswer,
  type HttpAnswer,
  type HttpHandler,
  type HttpRequest,
  methodRefused,
  NO_STORE,
  splitTarget,
} from "../../http/types.ts";
import type { WriteRoute } from "../../http/writes.ts";
import { handleLogRead, proofText } from "../../log/api/reads.ts";
import { ENTRY_BYTES_MAX, encodeBundle, entryCountOf } from "../../log/format/entry.ts";
import { leafHashesInSteps } from "../../log/format/merkle.ts";
import { LogReader } from "../../log/format/reader.ts";
import type { AddAnswer, MergeConfig, ReceiptFormat } from "../../log/merge/config.ts";
import { printReceipts, storedBatchAt } from "../../log/merge/storage/print.ts";
import { ADD_COUNT_MAX } from "../../log/merge/storage/storage.ts";
import { refusalError } from "../../wire/messages.ts";
import { gzipped } from "../http/gzip.ts";
import type { Disk } from "../store/disk.ts";
import { awaitEntries, type Found, type Wait } from "./await-entries.ts";
import { guarded, type LogPort, mustAdmitAdd, turn } from "./log-port.ts";
import { answerRekor, REKOR_PATH } from "./rekor-route.ts";

/** Maximum body size of one `add-many`. */
const BUNDLE_BODY_BYTES_MAX = 8 * 1_024 * 1_024;
const WAIT_MS_MAX = 30_000;
/** Maximum entries in a request that waits for proofs. Each adds about 3 KB to the response. */
const PROVED_COUNT_MAX = 4_096;
/** The batch sizes between yields to the event loop. A proof takes a quarter of a millisecond, unless it follows its neighbour's. */
const PROOFS_AT_ONCE = 32;
const LINES_AT_ONCE = 256;
/** The entries processed between yields. Hashing one, or formatting its receipt, takes about a microsecond. */
const ENTRIES_AT_ONCE = 2_048;
const BYTES_AT_ONCE = 1_024 * 1_024;
const RETRY_AFTER_S = 1;
const LF = 0x0a;
const LINE_END = utf8("}\n");
const LOG_PATH = "/log";
const ADD: WriteRoute = { query: ["wait", "timeoutMs", "receipts"] };
const PREFLIGHT: HttpAnswer = {
  status: 204,
  headers: {
    "access-control-allow-methods": "GET, HEAD",
    "access-control-allow-headers": "*",
    "access-control-max-age": "86400",
  },
  body: new Uint8Array(0),
};

export function answerLog(port: LogPort): HttpHandler {
  return (request) => {
    const { path } = splitTarget(request.target);
    if (path !== LOG_PATH && !path.startsWith(`${LOG_PATH}/`))
      throw new EngineError("NOT_FOUND", `${path}: the log is below ${LOG_PATH}/`);
    const rest = path.slice(LOG_PATH.length + 1);
    if (rest === "add" || rest === "add-many") return add(port, request, rest);
    if (rest === REKOR_PATH) return answerRekor(port, request);
    // A node without any token has been opened to nobody, so its log is not public.
    if ((port.node.adminToken ?? port.node.logToken) === null) mustBeKnown(request);
    return publicRead(port, request, rest);
  };
}

/** The limit on entry bundles that are read at once. Each takes up to 16 MiB before it can be counted. */
const bundleReads = new Semaphore(2, "both ends");

/** Serves a log read with CORS open to any origin. Errors get the header too, since a missing tile is normal. */
async function publicRead(port: LogPort, request: HttpRequest, path: string): Promise<HttpAnswer> {
  let answer: HttpAnswer;
  try {
    answer = request.method === "OPTIONS" ? PREFLIGHT : await read(port, request, path);
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    answer = failureAnswer(error);
  }
  // Only entry bundles are compressed, since hash tiles would not shrink.
  if (answer.status === 200 && path.startsWith("tile/entries/"))
    answer = await gzipped(request, answer);
  return { ...answer, headers: { ...answer.headers, "access-control-allow-origin": "*" } };
}

async function read(port: LogPort, request: HttpRequest, path: string): Promise<HttpAnswer> {
  if (!port.node.self.roles.includes("frontend"))
    throw new EngineError(
      "NOT_FOUND",
      `${port.node.self.name} is not a frontend; ask ${port.node.merge.frontends.join(", ")}`,
    );
  const answer = guarded(port, () =>
    handleLogRead(request, path, () => port.disk.snapshot(), port.node.merge),
  );
  if ("status" in answer) return answer;
  const run = (): Promise<HttpAnswer> =>
    runYielding({ next: () => guarded(port, () => answer.next()) });
  return path.startsWith("tile/entries/") ? inClientTurn(bundleReads, request, run) : run();
}

/** Runs `steps` and yields to the event loop between batches. Each step reports its cost in entries. */
async function runYielding<T>(steps: Iterator<number, T>): Promise<T> {
  for (let count = 0; ;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    count += step.value;
    if (count < ENTRIES_AT_ONCE) continue;
    count = 0;
    await turn();
  }
}

/** Adds a bundle. A large one is hashed, and its receipts are formatted, in slices that yield to the event loop. */
async function addYielding(
  port: LogPort,
  bundle: Uint8Array,
  form: ReceiptFormat,
): Promise<DaemonAnswer> {
  const count = bundle.length > 2 * ENTRIES_AT_ONCE ? entryCountOf(bundle) : 1;
  const isSmall = count <= ENTRIES_AT_ONCE && bundle.length <= BYTES_AT_ONCE;
  const isHashedHere = !isSmall && count <= ADD_COUNT_MAX;
  const known = isHashedHere ? { hashes: await runYielding(leafHashesInSteps(bundle)) } : {};
  if (isHashedHere) await turn();
  const answer = await port.ask({ kind: "add", bundle, receipts: form, canPrint: true, ...known });
  if (answer.kind !== "added" || answer.unprinted === undefined) return answer;
  await turn();
  const { merge } = port.node;
  const printing = printReceipts(merge, form, answer.unprinted, (seq) =>
    guarded(port, () => {
      using snap = port.disk.snapshot();
      return storedBatchAt(snap, merge, seq);
    }),
  );
  return { ...answer, lines: await runYielding(printing) };
}

async function add(
  port: LogPort,
  request: HttpRequest,
  path: "add" | "add-many",
): Promise<HttpAnswer> {
  if (request.method !== "POST") return methodRefused(request.method, "POST");
  mustAdmitAdd(port.node, request, ADD);
  const { query } = splitTarget(request.target);
  const wait = readWait(query);
  const receipts = readForm(query, path, wait);
  const bundle =
    path === "add"
      ? encodeBundle([await request.body(ENTRY_BYTES_MAX, "LOG_ENTRY_TOO_LARGE")])
      : await request.body(BUNDLE_BODY_BYTES_MAX, "HTTP_BODY_TOO_LARGE");
  if (bundle.length === 0) throw new EngineError("LOG_ENCODING", "the bundle holds no entry");
  if (wait.until === "signed" && entryCountOf(bundle) > PROVED_COUNT_MAX)
    throw new EngineError(
      "USAGE",
      `wait=signed allows at most ${PROVED_COUNT_MAX} entries per request`,
    );
  const answer = await addYielding(port, bundle, receipts);
  if (answer.kind === "refused") throw refusalError(answer);
  if (answer.kind !== "added")
    throw new EngineError("FAILED", `the storage role answered ${answer.kind}`);
  const type = path === "add" ? "application/json" : "application/jsonl";
  if (wait.until === "kept" && answer.lines.length >= FREED_BYTES_MIN)
    request.signal.addEventListener("abort", () => freeBuffer(answer.lines));
  if (wait.until === "kept")
    return { status: 202, headers: { "content-type": type, ...NO_STORE }, body: answer.lines };
  return waited(port, request, answer, wait, type);
}

function readForm(query: URLSearchParams, path: "add" | "add-many", wait: Wait): ReceiptFormat {
  const form = query.get("receipts") ?? "entry";
  if (form !== "entry" && form !== "batch")
    throw new EngineError("USAGE", `receipts=${JSON.stringify(form)}: expected entry or batch`);
  if (form === "batch" && (path === "add" || wait.until !== "kept"))
    throw new EngineError(
      "USAGE",
      "receipts=batch applies only to add-many without wait: waiting reports each entry separately",
    );
  return form;
}

function readWait(query: URLSearchParams): Wait {
  const wait = query.get("wait");
  if (wait === null) return { until: "kept", timeoutMs: 0 };
  if (wait !== "sequenced" && wait !== "signed")
    throw new EngineError("USAGE", `wait=${JSON.stringify(wait)}: expected sequenced or signed`);
  const text = query.get("timeoutMs") ?? "10000";
  const timeoutMs = /^[1-9][0-9]{0,5}$/.test(text) ? Number(text) : Number.NaN;
  if (!(timeoutMs <= WAIT_MS_MAX))
    throw new EngineError(
      "USAGE",
      `timeoutMs=${JSON.stringify(text)}: expected 1 to ${WAIT_MS_MAX}`,
    );
  return { until: wait, timeoutMs };
}

/**
 * Waits until added entries are sequenced or signed, as `?wait=` specifies. After a timeout, or if this
 * node's copy is corrupt, it responds with 202 and the receipts, since the entries are stored.
 */
async function waited(
  port: LogPort,
  request: HttpRequest,
  added: AddAnswer,
  wait: Wait,
  type: string,
): Promise<HttpAnswer> {
  const headers = { "content-type": type, ...NO_STORE };
  const parts = await soughtLines(port, request, added, wait).catch((error: unknown) => {
    if (error instanceof EngineError && error.code === "STORE_CORRUPT") return null;
    throw error;
  });
  if (parts !== null) return { status: 200, headers, ...bodyOf(parts) };
  return {
    status: 202,
    headers: { ...headers, "retry-after": String(RETRY_AFTER_S) },
    body: added.lines,
  };
}

/** Builds one JSON line per added entry: its index, its receipt and, given a tree head, its inclusion proof. */
async function foundLines(
  disk: Disk,
  merge: MergeConfig,
  added: AddAnswer,
  { indexes, head }: Found,
): Promise<Uint8Array[]> {
  const parts: Uint8Array[] = [];
  const countAtOnce = head === null ? LINES_AT_ONCE : PROOFS_AT_ONCE;
  for (let at = 0, from = 0; at < indexes.length;) {
    if (at > 0) await turn();
    using snap = disk.snapshot();
    const reader = new LogReader(snap, merge.log);
    const pieces: Uint8Array[] = [];
    for (const index of indexes.slice(at, at + countAtOnce)) {
      const end = added.lines.indexOf(LF, from);
      if (end < 0) missingReceipt(added, at);
      const proof =
        head === null ? "" : `,"proof":${JSON.stringify(proofText(reader, index, head))}`;
      pieces.push(
        utf8(`{"index":${index}${proof},"receipt":`),
        added.lines.subarray(from, end),
        LINE_END,
      );
      from = end + 1;
      at++;
    }
    parts.push(joinBytes(pieces));
  }
  return parts;
}

/** Returns the response lines once this node's log has all added entries, or null on timeout. */
async function soughtLines(
  port: LogPort,
  request: HttpRequest,
  added: AddAnswer,
  wait: Wait,
): Promise<Uint8Array[] | null> {
  const found = await awaitEntries(port, request.signal, added.hashes, wait);
  return found && foundLines(port.disk, port.node.merge, added, found);
}

function missingReceipt(added: AddAnswer, at: number): never {
  const hash = toHex(added.hashes.subarray(at * HASH_BYTES, (at + 1) * HASH_BYTES));
  throw new EngineError(
    "FAILED",
    `no receipt for entry ${at}, ${hash}, in ${fromUtf8(added.lines).length} characters of receipts`,
  );
}
