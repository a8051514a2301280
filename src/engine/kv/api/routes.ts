/**
 * The KV endpoints of the admin port (docs/http-api.md). Each HTTP request becomes one request to
 * the node's replica, and the reply becomes status, headers and body. The key is the bytes after
 * `/kv/`, percent-decoded and otherwise unchanged. The ETag holds the version. Of Paxos, this file
 * knows only the client messages.
 */

import { concatBytes, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import {
  bodyOf,
  errorAnswer,
  type HttpAnswer,
  type HttpRequest,
  NO_STORE,
  splitTarget,
} from "../../http/types.ts";
import type { CollectedRead } from "../../paxos/services/large-read.ts";
import { versionsIn } from "../../store/versions.ts";
import {
  type Answer,
  type RequestOf,
  refusalError,
  type WireRequest,
} from "../../wire/messages.ts";
import {
  KV_KEY_BYTES_MAX,
  KV_ROWS_MAX,
  KV_VALUE_BYTES_MAX,
  TTL_SECONDS_MAX,
  TTL_SECONDS_MIN,
} from "../../wire/paxos-messages.ts";
import { keySpan, prefixSpan } from "../spans.ts";
import { type KvCaller, mayAccess } from "../tokens.ts";
import { keyText } from "./line.ts";
import { COUNTED_MAX, type KvListRequest, type ListPage } from "./list.ts";
import { type AppliedStore, nextWatchPage, watchLines } from "./watch.ts";

export const KV_PATH = "/kv/";
const VERSION_TAG = /^"[1-9][0-9]{0,14}"$/;
const NO_SUCH_VERSION = Number.MAX_SAFE_INTEGER;
const NO_KEY = new Uint8Array(0);
const TAG = '(?:W/)?"[^"]*"';
const TAGS = new RegExp(`^\\s*${TAG}(?:\\s*,\\s*${TAG})*\\s*$`);

/** Sends a request to the node's replica. */
export type CallReplica = (body: WireRequest, timeoutMs?: number) => Promise<Answer>;
/** The caller of a KV route, and the dependencies for lists, tokens and expiring keys. */
export type KvRouteContext = {
  readonly caller: KvCaller;
  revisions(): {
    readonly deps: { turn(): Promise<void> };
    list(
      request: KvListRequest,
      client: Pick<HttpRequest, "signal">,
    ): Promise<CollectedRead<ListPage>>;
    open(): Promise<void>;
    isCurrent(caller: KvCaller): boolean;
    putWithTtl(put: RequestOf<"kv.put">, ttlSeconds: number, caller: string): Promise<Answer>;
  };
};
type Freshness = Pick<RequestOf<"kv.read">, "local" | "minVersion">;

export function handleKvRequest(
  request: HttpRequest,
  ask: CallReplica,
  store: AppliedStore,
  access: KvRouteContext,
): HttpAnswer | Promise<HttpAnswer> {
  const { path, query } = splitTarget(request.target);
  const key = decodedKey(path.slice(KV_PATH.length));
  if (access.caller.grants !== null) mustBeGranted(request, key, access.caller);
  if (key.length === 0)
    return query.has("watch")
      ? watch(query, request, { ask, store, access })
      : scan(query, request, ask, access);
  if (request.method === "PUT")
    return put(request, key, query.has("ttl") ? expiring(query, access) : ask);
  if (request.method === "DELETE") return remove(request, key, ask);
  return read(request, { kind: "kv.read", key, ...freshnessOf(query, request) }, ask);
}

function mustBeGranted({ method, target }: HttpRequest, key: Uint8Array, caller: KvCaller): void {
  const span = key.length > 0 ? keySpan(key) : prefixSpan(keyIn(target, "prefix") ?? NO_KEY);
  const use = method === "GET" || method === "HEAD" ? "read" : "write";
  if (mayAccess(caller, span, use)) return;
  const what = `${key.length > 0 ? "the key" : "the prefix"} ${keyText(span.key)}`;
  throw new EngineError("NOT_ALLOWED", `the token ${caller.name} may not ${use} ${what}`, {
    hint: "use a key or a prefix that its grants cover, or another token; with the admin token, `cairn token list` shows the grants",
  });
}

type Put = (body: RequestOf<"kv.put">) => Promise<Answer>;

function expiring(query: URLSearchParams, { caller, revisions }: KvRouteContext): Put {
  const ttl = countOf(query.get("ttl"), "ttl") ?? 0;
  if (ttl < TTL_SECONDS_MIN || ttl > TTL_SECONDS_MAX)
    throw new EngineError(
      "USAGE",
      `ttl is ${ttl}: expected ${TTL_SECONDS_MIN} to ${TTL_SECONDS_MAX} seconds`,
    );
  return (body) => revisions().putWithTtl(body, ttl, caller.name);
}

async function read(
  request: HttpRequest,
  body: RequestOf<"kv.read">,
  ask: CallReplica,
): Promise<HttpAnswer> {
  const wanted = tagsIn(request.header("if-match"), "If-Match");
  const known = tagsIn(request.header("if-none-match"), "If-None-Match");
  const answer = expectKind(await ask(body), "kv.value");
  const { value, version, readVersion } = answer;
  const etag = `"${version}"`;
  const isAmong = (tags: readonly string[]): boolean =>
    value !== null && (tags.includes("*") || tags.includes(etag));
  if (wanted !== null && !isAmong(wanted))
    return conflict(request, body.key, { version: value === null ? 0 : version, readVersion });
  if (value !== null) {
    if (known !== null && isAmong(known.map((tag) => tag.replace(/^W\//, ""))))
      return {
        status: 304,
        headers: { ...versionHeaders(version, readVersion), etag },
        body: new Uint8Array(0),
      };
    return {
      status: 200,
      headers: tagged("application/octet-stream", version, readVersion),
      body: value,
    };
  }
  const missing = errorAnswer("NOT_FOUND", `no key ${keyText(body.key)} at version ${readVersion}`);
  return { ...missing, headers: { ...missing.headers, ...versionHeaders(readVersion) } };
}

async function put(request: HttpRequest, key: Uint8Array, params: Put): Promise<HttpAnswer> {
  const versions = matchOf(request.header("if-match"));
  const ifNoneMatch = isNoneMatch(request.header("if-none-match"));
  if (versions !== null && ifNoneMatch)
    throw new EngineError("USAGE", "If-Match and If-None-Match are mutually exclusive");
  const value = await request.body(KV_VALUE_BYTES_MAX, "HTTP_BODY_TOO_LARGE");
  const answer = await writeIfAmong(versions, (ifMatch) =>
    params({ kind: "kv.put", key, value, ifMatch, ifNoneMatch }),
  );
  if (answer.kind === "kv.conflict") return conflict(request, key, answer);
  const { version } = expectKind(answer, "kv.written");
  return {
    status: 200,
    headers: tagged("application/json", version, version),
    body: utf8(`{"version":${version}}\n`),
  };
}

async function remove(
  request: HttpRequest,
  key: Uint8Array,
  ask: CallReplica,
): Promise<HttpAnswer> {
  if (request.header("if-none-match") !== undefined)
    throw new EngineError("USAGE", "a deletion takes If-Match, not If-None-Match");
  const answer = await writeIfAmong(matchOf(request.header("if-match")), (ifMatch) =>
    ask({ kind: "kv.delete", key, ifMatch }),
  );
  if (answer.kind === "kv.conflict") return conflict(request, key, answer);
  return {
    status: 204,
    headers: versionHeaders(expectKind(answer, "kv.written").version),
    body: new Uint8Array(0),
  };
}

/**
 * Returns rows in key order from one state, as JSON lines. `x-cairn-more` says that more rows
 * follow.
 */
async function scan(
  query: URLSearchParams,
  request: HttpRequest,
  ask: CallReplica,
  { revisions }: KvRouteContext,
): Promise<HttpAnswer> {
  const after = keyIn(request.target, "after");
  const only = query.get("only") ?? undefined;
  if (only !== undefined && only !== "keys" && only !== "count")
    throw new EngineError("USAGE", `only=${JSON.stringify(only)}: expected keys or count`);
  const limit =
    countOf(query.get("limit"), "limit") ?? (only === "count" ? COUNTED_MAX : KV_ROWS_MAX);
  if (limit === 0) throw new EngineError("USAGE", "limit is 0: expected at least 1");
  const prefix = keyIn(request.target, "prefix") ?? NO_KEY;
  const asked = countOf(query.get("revision"), "revision");
  // A store that cannot begin its revisions now, as on a full disk, must still be listed.
  if (asked === 0) await revisions().open().catch(ignoreEngineError);
  const revision = asked || undefined;
  expectKind(await ask({ kind: "table.read", ...freshnessOf(query, request) }), "table.version");
  const { parts, result } = await revisions().list(
    { prefix, after, limit, only, revision },
    request,
  );
  const { readVersion, more } = result;
  if (result.isCompacted)
    throw new EngineError(
      "SYNC_TRIMMED",
      `the store's history does not have revision ${revision}`,
      {
        hint: "the history was compacted while the list was read, so list again",
      },
    );
  const headers = {
    ...NO_STORE,
    "content-type": "application/jsonl",
    "x-cairn-read-version": String(readVersion),
    "x-cairn-revision": String(result.revision),
    "x-cairn-more": String(more),
  };
  return { status: 200, headers, ...bodyOf(parts) };
}

/**
 * Streams every change to matching keys after a version, plus progress lines, until the client
 * disconnects.
 */
async function watch(
  query: URLSearchParams,
  request: HttpRequest,
  {
    ask,
    store,
    access,
  }: { readonly ask: CallReplica; readonly store: AppliedStore; readonly access: KvRouteContext },
): Promise<HttpAnswer> {
  for (const other of ["after", "limit", "only", "revision"])
    if (query.has(other))
      throw new EngineError("USAGE", `watch and ${other} are mutually exclusive`);
  const wanted = {
    prefix: keyIn(request.target, "prefix") ?? NO_KEY,
    after: countOf(query.get("watch"), "watch") ?? 0,
  };
  const { first: oldest, last } = store.read(versionsIn);
  if (wanted.after > last) await mustExist(wanted.after, ask);
  const first = nextWatchPage(store, wanted, oldest);
  const headers = {
    ...NO_STORE,
    "content-type": "application/jsonl",
    "x-cairn-read-version": String(first.upTo),
  };
  return {
    status: 200,
    headers,
    body: new Uint8Array(0),
    stream: watchLines(store, first, request.signal, () => {
      if (access.caller.grants !== null && !access.revisions().isCurrent(access.caller))
        throw new EngineError("NOT_ALLOWED", "the token is revoked");
    }),
  };
}

/**
 * Throws NOT_FOUND if the cluster has not reached `version`, since a watch would never report the
 * writes up to it. The read is linearizable, because this node may lag.
 */
async function mustExist(version: number, ask: CallReplica): Promise<void> {
  const { readVersion } = expectKind(
    await ask({ kind: "kv.read", key: utf8("-"), local: false, minVersion: 0 }),
    "kv.value",
  );
  if (version > readVersion)
    throw new EngineError(
      "NOT_FOUND",
      `changes after version ${version} were requested, but the newest version is ${readVersion}`,
    );
}

/** A 412 response with the key's version at `readVersion`; 0 if the key did not exist. */
function conflict(
  request: HttpRequest,
  key: Uint8Array,
  { version, readVersion }: { readonly version: number; readonly readVersion: number },
): HttpAnswer {
  const wanted = request.header("if-match");
  const has =
    version === 0
      ? `there is no key ${keyText(key)}`
      : `key ${keyText(key)} has version ${version}`;
  const answer = errorAnswer(
    "KV_CONDITION",
    `${has}, ${wanted === undefined ? "expected it not to exist" : `expected ${wanted.replaceAll('"', "")}`}`,
  );
  return { ...answer, headers: { ...answer.headers, ...versionHeaders(version, readVersion) } };
}

/** Returns the answer if it has this kind. Throws if it is a refusal. */
export function expectKind<Kind extends Answer["kind"]>(
  answer: Answer,
  kind: Kind,
): Extract<Answer, { kind: Kind }> {
  if (answer.kind === kind) return answer as Extract<Answer, { kind: Kind }>;
  if (answer.kind === "refused") throw refusalError(answer);
  throw new EngineError("FAILED", `the replica answered ${answer.kind} instead of ${kind}`);
}

/**
 * Headers of every response about one key: the key's version, and the store version at which it was
 * read or written.
 */
const versionHeaders = (version: number, readVersion = version): Record<string, string> => ({
  // A spread here would cost more than the rest of the function, on every read.
  "cache-control": NO_STORE["cache-control"],
  "x-cairn-version": String(version),
  "x-cairn-read-version": String(readVersion),
});

/** Builds the headers of a response with a body: versions, content type, and an ETag for conditional requests. */
function tagged(type: string, version: number, readVersion: number): Record<string, string> {
  const headers = versionHeaders(version, readVersion);
  headers["etag"] = `"${version}"`;
  headers["content-type"] = type;
  return headers;
}

function ignoreEngineError(error: unknown): void {
  if (!(error instanceof EngineError)) throw error;
}

function freshnessOf(query: URLSearchParams, request: HttpRequest): Freshness {
  const consistency = query.get("consistency") ?? "linearizable";
  if (consistency !== "linearizable" && consistency !== "local")
    throw new EngineError(
      "USAGE",
      `consistency=${JSON.stringify(consistency)}: expected linearizable or local`,
    );
  const minVersion =
    countOf(request.header("x-cairn-min-version") ?? null, "x-cairn-min-version") ?? 0;
  return { local: consistency === "local", minVersion };
}

function countOf(text: string | null, what: string): number | null {
  if (text === null) return null;
  const count = /^[0-9]{1,15}$/.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(count))
    throw new EngineError("USAGE", `${what} is ${JSON.stringify(text)}: expected a whole number`);
  return count;
}

/**
 * The entity tags of a conditional request (RFC 9110 section 13.1), or `*`. A tag in a form that we
 * never issue matches nothing. Null if the header is absent.
 */
function tagsIn(header: string | undefined, name: string): readonly string[] | null {
  if (header === undefined) return null;
  if (header.trim() === "*") return ["*"];
  if (!TAGS.test(header))
    throw new EngineError(
      "USAGE",
      `${name} is ${JSON.stringify(header)}: expected a comma-separated list of quoted versions, or *`,
    );
  return header.match(new RegExp(TAG, "g")) ?? [];
}

/**
 * The versions that a write's `If-Match` lists, with 0 for `*`. Weak tags and tags that are not
 * versions match nothing. Null if the header is absent.
 */
function matchOf(header: string | undefined): readonly number[] | null {
  if (header === '"0"')
    throw new EngineError(
      "USAGE",
      'If-Match is "0", which is not a version: to create a key, send If-None-Match: *',
    );
  const tags = tagsIn(header, "If-Match");
  if (tags === null) return null;
  if (tags[0] === "*") return [0];
  return tags.filter((tag) => VERSION_TAG.test(tag)).map((tag) => Number(tag.slice(1, -1)));
}

/**
 * Writes if the key has any of `versions`. A write can name only one, so after a conflict it is retried
 * with the key's actual version, if that is listed. Versions only rise, so the retries end.
 */
async function writeIfAmong(
  versions: readonly number[] | null,
  write: (ifMatch: number | null) => Promise<Answer>,
): Promise<Answer> {
  if (versions === null) return write(null);
  let answer = await write(versions[0] ?? NO_SUCH_VERSION);
  for (let left = versions.length - 1; left > 0; left--) {
    if (answer.kind !== "kv.conflict" || !versions.includes(answer.version)) break;
    answer = await write(answer.version);
  }
  return answer;
}

function isNoneMatch(header: string | undefined): boolean {
  if (header === undefined) return false;
  if (header.trim() === "*") return true;
  throw new EngineError("USAGE", `If-None-Match is ${JSON.stringify(header)}: only * is supported`);
}

/** Decodes a raw path to bytes. Every percent sign must be followed by two hex digits. */
function decodedKey(path: string): Uint8Array {
  if (path.includes("%") && /%(?![0-9a-fA-F]{2})/.test(path))
    throw new EngineError(
      "USAGE",
      `key ${JSON.stringify(path)}: a percent sign must be followed by two hex digits`,
    );
  return checkedKey(percentDecoded(path));
}

/**
 * A key from the query, as bytes. URLSearchParams would decode it as text and replace invalid
 * UTF-8.
 */
function keyIn(target: string, name: "prefix" | "after"): Uint8Array | null {
  const query = target.slice(target.indexOf("?") + 1); // a second question mark is part of a value
  const [, raw] = new RegExp(`(?:^|&)${name}=([^&]*)`).exec(query) ?? [];
  return raw === undefined ? null : checkedKey(percentDecoded(raw.replaceAll("+", " ")));
}

/** Percent-decodes text to bytes. A percent sign without two hex digits is taken literally. */
function percentDecoded(text: string): Uint8Array {
  // Fast path: every request has a key, and few have escapes.
  if (!text.includes("%")) return utf8(text);
  const parts = text.split(/%([0-9a-fA-F]{2})/); // odd parts are the digits of an escape
  return concatBytes(
    ...parts.map((part, at) => (at % 2 === 1 ? Uint8Array.fromHex(part) : utf8(part))),
  );
}

function checkedKey(key: Uint8Array): Uint8Array {
  if (key.length > KV_KEY_BYTES_MAX)
    throw new EngineError("USAGE", `a key of ${key.length} bytes: at most ${KV_KEY_BYTES_MAX}`);
  return key;
}
