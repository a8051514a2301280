/**
 * The JSON form of the etcd API (docs/store.md): `POST /v3/kv/range` and so on, with bytes in base64
 * and numbers of 64 bits as text. A stream is one JSON object on each line.
 */
import { fromUtf8, joinBytes, utf8 } from "../../base/bytes.ts";
import { admitCaller, bearerOf, mustBeLocal } from "../../http/access.ts";
import { metricsAnswer } from "../../http/metrics.ts";
import {
  bodyOf,
  type HttpAnswer,
  type HttpRequest,
  jsonAnswer,
  NO_STORE,
  textAnswer,
} from "../../http/types.ts";
import { RENEWALS_MAX } from "../commands.ts";
import type { KvCredentials } from "./access.ts";
import { type EtcdApi, isStream } from "./api.ts";
import { EtcdError, noLeader, toEtcdError, tooLarge } from "./errors.ts";
import { ETCD_VERSIONS } from "./maintenance.ts";
import { etcdMetrics } from "./metrics.ts";
import { EncodedResponse } from "./pieces.ts";
import { BY_JSON_PATH, ETCD_METHODS, type EtcdMessage } from "./proto.ts";
import type { WaitingClient } from "./store.ts";

/** The size limit of a range response to Cairn's CLI, which buffers it and retries with a smaller page. */
const OWN_RANGE_BYTES_MAX = 64 * 1_024 * 1_024;
/** Parsing a body above this size gets an event-loop iteration of its own. */
const LONG_BODY_BYTES = 256 * 1_024;
const UNSENT_BYTES_MAX = 64 * 1_024;
/** A watch response above this size is sent in several HTTP chunks. */
const CHUNK_BYTES_MAX = 16 * 1_024 * 1_024;
/** The heartbeat interval of an idle stream, without which the HTTP server would time it out. */
const ALIVE_MS = 10_000;
const HEADERS = { ...NO_STORE, "content-type": "application/json" };
const NOTHING = new Uint8Array(0);

/** Resolves after `ms`, or on abort. */
export type AbortableSleep = (ms: number, signal: AbortSignal) => Promise<void>;

const errorJson = ({ grpc, message }: EtcdError): object => ({
  code: grpc,
  message,
  error: message,
});

/** Answers a request to the etcd port. */
export async function handleEtcdHttp(
  request: HttpRequest,
  api: EtcdApi,
  pause: AbortableSleep,
): Promise<HttpAnswer> {
  try {
    const { access } = api.deps;
    if (access.token === null) mustBeLocal(request, access.hosts);
    const path = request.target.split("?", 1)[0] ?? "";
    if (path === "/version") return jsonAnswer(200, ETCD_VERSIONS);
    if (path === "/livez") return textAnswer(200, "text/plain; charset=utf-8", "ok\n");
    if (path === "/metrics") {
      if (request.certificateName?.() == null) admitCaller(request, "reader", access);
      return metricsAnswer(etcdMetrics(api.deps, api.calls));
    }
    if (!["/health", "/readyz"].includes(path))
      return await runEtcdJsonCall(request, path, api, pause);
    // Liveness probes older than `/livez` use this URL, and must not restart a node that lacks a
    // leader.
    const isLiveness = path === "/health" && /[?&]serializable=true/.test(request.target);
    const isReady = isLiveness || api.deps.isReady();
    return jsonAnswer(isReady ? 200 : 503, { health: String(isReady), reason: "" });
  } catch (thrown) {
    const error = toEtcdError(thrown);
    const answer = jsonAnswer(error.http, errorJson(error));
    return error.isRefusal ? { ...answer, refusal: error.detail } : answer;
  }
}

/** Runs a JSON call, and throws its error. `isStrict` rejects unknown fields, which etcd ignores. */
export async function runEtcdJsonCall(
  request: HttpRequest,
  path: string,
  api: EtcdApi,
  pause: AbortableSleep,
  isStrict = false,
): Promise<HttpAnswer> {
  const name = BY_JSON_PATH.get(path.replace(/^\/v3beta\//, "/v3/"));
  if (name === undefined || request.method !== "POST")
    throw new EtcdError("unimplemented", `Cairn does not serve ${request.method} ${path}`);
  const method = ETCD_METHODS[name];
  // Base64 makes a request a third longer.
  const bytesMax = Math.ceil((api.deps.limits.requestBytesMax * 4) / 3);
  const body = fromUtf8(await request.body(bytesMax, "HTTP_BODY_TOO_LARGE"));
  const texts = isStream(name) ? objectsIn(body) : [body];
  const messages = texts.map((text) => method.fromJson(text, !isStrict));
  if (request.header("grpc-metadata-hasleader") === "true" && api.lacksLeader()) throw noLeader();
  if (["lock", "campaign", "hashKv", "defragment", "snapshot"].includes(name))
    request.keepWaiting?.();
  const { turn } = api.deps.store.deps;
  if (body.length > LONG_BODY_BYTES) await turn();
  const credentials = {
    secret: bearerOf(request) ?? (request.header("authorization") || null),
    certificateName: request.certificateName?.() ?? null,
    stranger: request.stranger,
    origin: { port: isStrict ? "admin" : "etcd", client: () => request.address } as const,
  };
  if (name === "watch" || name === "observe") {
    const stream = streamLines(api, name, messages, credentials, request, pause);
    return { status: 200, headers: HEADERS, body: NOTHING, stream };
  }
  if (name === "keepAlive") {
    const lines: string[] = [];
    for (const message of messages) {
      const result = method.toJson(await api.call(name, message, credentials, request, "json"));
      lines.push(`${JSON.stringify({ result })}\n`);
    }
    return { status: 200, headers: HEADERS, body: utf8(lines.join("")) };
  }
  const headers: Record<string, string> = { ...HEADERS };
  const onPerformed = (revision: number): void => {
    const version = api.deps.store.versionOf(revision);
    if (version !== null) headers["x-cairn-version"] = String(version);
  };
  const client = isStrict ? ownClientOf(request, onPerformed) : request;
  const answer = await api.call(name, messages[0] ?? {}, credentials, client, "json");
  const { parts, rest } = method.encoded(answer, "json");
  if (rest === null) return { status: 200, headers, ...bodyOf(parts) };
  return {
    status: 200,
    headers,
    body: NOTHING,
    stream: piecesOf(joinBytes(parts), rest, request.signal),
    isFinite: true,
  };
}

function ownClientOf(request: HttpRequest, onPerformed: (revision: number) => void): WaitingClient {
  const { signal, memory } = request;
  const isHalfClosed = (): boolean => request.isHalfClosed?.() === true;
  return { signal, memory, isHalfClosed, rangeBytesMax: OWN_RANGE_BYTES_MAX, onPerformed };
}

async function* piecesOf(
  first: Uint8Array,
  rest: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  yield first;
  try {
    yield* rest;
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}

/** Splits a stream's body into its concatenated JSON objects. Malformed ones are left to the parser. */
function objectsIn(body: string): string[] {
  const texts: string[] = [];
  let from = 0;
  let depth = 0;
  let isQuoted = false;
  for (let at = 0; at < body.length; at++) {
    const char = body[at];
    if (char === '"') isQuoted = !isQuoted;
    else if (char === "\\") at++;
    else if (!isQuoted && char === "{") depth++;
    else if (!isQuoted && char === "}" && --depth === 0) {
      if (texts.push(body.slice(from, at + 1)) > RENEWALS_MAX) throw tooLarge();
      from = at + 1;
    }
  }
  const rest = body.slice(from).trim();
  return rest === "" && texts.length > 0 ? texts : [...texts, rest];
}

/** Yields a stream as JSON lines. A watch always ends if the leader is lost, since few JSON clients request that. */
async function* streamLines(
  api: EtcdApi,
  name: "watch" | "observe",
  requests: readonly EtcdMessage[],
  credentials: KvCredentials,
  { signal, memory }: HttpRequest,
  pause: AbortableSleep,
): AsyncGenerator<Uint8Array> {
  const unsent: Uint8Array[] = [];
  let bytes = 0;
  let isOver = false;
  let woken = new AbortController();
  const addPieces = (pieces: readonly Uint8Array[]): void => {
    if (isOver) return;
    for (const piece of pieces) {
      unsent.push(piece);
      bytes += piece.length;
    }
    woken.abort();
  };
  const add = (line: object): void => addPieces([utf8(`${JSON.stringify(line)}\n`)]);
  const fail = (error: EtcdError): void => {
    add({ error: { ...errorJson(error), grpc_code: error.grpc, http_code: error.http } });
    isOver = true;
  };
  const send = (response: object): void => {
    if (!(response instanceof EncodedResponse))
      return void add({ result: ETCD_METHODS[name].toJson(response) });
    const pieces = [utf8('{"result":'), ...response.parts.slice(0, -1), utf8("}\n")];
    const isShort = pieces.reduce((sum, { length }) => sum + length, 0) <= CHUNK_BYTES_MAX;
    addPieces(isShort ? [joinBytes(pieces)] : pieces);
  };
  // The next lines are made only once the client has read these, so that the server counts them all.
  let isWriting = false;
  const resume = (): void => stream.resume();
  const isFull = (): boolean =>
    isOver || isWriting || bytes > UNSENT_BYTES_MAX || memory?.mustPause(resume) === true;
  const stream = api.stream(name, credentials, { encoding: "json", send, fail, isFull }, true);
  signal.addEventListener("abort", () => woken.abort());
  try {
    await stream.receive(requests).catch((error: unknown) => fail(toEtcdError(error)));
    while (!signal.aborted && (unsent.length > 0 || !isOver)) {
      woken = new AbortController();
      if (unsent.length === 0) await pause(ALIVE_MS, woken.signal);
      const lines = unsent.splice(0);
      isWriting = bytes > UNSENT_BYTES_MAX;
      bytes = 0;
      // Some clients assume that each HTTP chunk holds exactly one object.
      yield* lines.length === 0 ? [NOTHING] : lines;
      if (!isWriting) continue;
      isWriting = false;
      resume();
    }
  } finally {
    stream.close();
  }
}
