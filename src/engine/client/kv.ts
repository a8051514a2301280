/**
 * The client of the KV endpoints. It tries the nodes in turn until one answers or the timeout
 * passes. A read can be retried anywhere. A write moves to the next node only if it certainly did
 * not happen; one interrupted midway is PAXOS_OUTCOME_UNKNOWN, never a silent retry.
 */

import { fromBase64 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { connectionError, fetchAdmin, replyError } from "../calls/admin-client.ts";
import { NO_EFFECT_CODES } from "../operations/round-robin.ts";
import { tryEachNode } from "./ask-in-turn.ts";
import type { ClientCluster, ClientNode } from "./cluster.ts";

export type KvReply = {
  readonly status: number;
  readonly body: Uint8Array;
  /** For a scan: more rows follow. */
  readonly hasMore: boolean;
  header(name: string): number | null;
};
export type KvHttpRequest = {
  readonly method: "GET" | "PUT" | "DELETE";
  /** The encoded path after `/kv/`. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array<ArrayBuffer>;
};

/** The size limit of a response. A scan's page has up to 4 MiB, and JSON may escape each byte as six characters. */
const ANSWER_BYTES_MAX = 32 * 1_024 * 1_024;

/** Percent-encodes a key for a path or query. */
export const encodeKey = (key: Uint8Array): string => key.toHex().replace(/../g, "%$&");

const NAMED_ESCAPES: Readonly<Record<string, string>> = {
  "\\": "\\\\",
  "\n": "\\n",
  "\r": "\\r",
  "\t": "\\t",
};

const ESCAPED_CHARS = new Map(
  Object.entries(NAMED_ESCAPES).map(([char, escaped]) => [escaped, char]),
);

/**
 * Escapes a key or value for a text row. The data is untrusted, so it must not end the row, control
 * the terminal or imitate the base64 form.
 */
export const escapeCell = (text: unknown, base64: unknown): string =>
  text === undefined
    ? `base64:${base64}`
    : String(text).replace(
        /(?<=^base64):|[\\\p{Cc}\p{Zl}\p{Zp}\ufffd]/gu,
        (char) => NAMED_ESCAPES[char] ?? `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`,
      );

/** Parses a key in the escaped form that `kv list` prints. Throws USAGE if it is malformed. */
export function parseEscapedKey(cell: string): Uint8Array<ArrayBuffer> {
  const [, base64] = /^base64:(.*)$/s.exec(cell) ?? [];
  if (base64 !== undefined) {
    const bytes = fromBase64(base64);
    if (bytes === null) throw new EngineError("USAGE", `${JSON.stringify(cell)}: invalid base64`);
    return new Uint8Array(bytes);
  }
  mustBeText("the key", cell);
  return new TextEncoder().encode(
    cell.replace(/\\(u[0-9a-f]{4}|.?)/gs, (escaped, code: string) => {
      const char =
        code.length === 5
          ? String.fromCharCode(Number.parseInt(code.slice(1), 16))
          : ESCAPED_CHARS.get(escaped);
      if (char === undefined)
        throw new EngineError(
          "USAGE",
          `${JSON.stringify(cell)}: invalid escape ${escaped}; write a backslash as \\\\`,
        );
      return char;
    }),
  );
}

/** Explains the escaping, in the help of commands that print keys and values. */
export const ESCAPING_HELP =
  "Keys and values are escaped as in JSON (\\n, \\t, \\\\, \\u001b). Bytes that are not text are printed as base64:….";

/**
 * Invalid UTF-8 on the command line arrives as this character, which would silently merge keys or
 * change values.
 */
const NO_TEXT = "\ufffd";

/** The bytes of a command-line word. Throws USAGE if invalid UTF-8 has lost them. */
export function argumentBytes(what: string, text: string): Uint8Array<ArrayBuffer> {
  mustBeText(what, text);
  return new TextEncoder().encode(text);
}

function mustBeText(what: string, text: string): void {
  if (!text.includes(NO_TEXT)) return;
  throw new EngineError(
    "USAGE",
    `${what} ${JSON.stringify(text)} is not UTF-8: pass a binary value on stdin, and use HTTP for a binary key`,
  );
}

/** Sends a KV request, and returns a 200, 204 or 404. Throws the node's error, UNAVAILABLE or TIMEOUT. */
export const requestKv = (
  cluster: ClientCluster,
  request: KvHttpRequest,
  timeoutMs: number,
): Promise<KvReply> =>
  tryEachNode(cluster, {
    timeoutMs,
    tryNext: NO_EFFECT_CODES,
    ...(request.method === "GET" && { ifCutOff: "PAXOS_NO_QUORUM" }),
    ask: (node, leftMs) => askOne(node, request, leftMs),
  });

async function askOne(
  node: ClientNode,
  { method, path, headers = {}, body }: KvHttpRequest,
  timeoutMs: number,
): Promise<KvReply> {
  const request = { rest: path, headers, body, bytesMax: ANSWER_BYTES_MAX };
  const answer = await fetchAdmin(node, `${method} /kv/*`, timeoutMs, request);
  const isFromStore = answer.headers.has("x-cairn-read-version");
  if (answer.status >= 300 && !(answer.status === 404 && isFromStore))
    throw replyError(node, method !== "GET", answer);
  if (!isFromStore)
    throw connectionError(node, method !== "GET", "the response is not from a Cairn store");
  const header = (name: string): number | null => {
    const text = answer.headers.get(name);
    return text === null || !/^[0-9]+$/.test(text) ? null : Number(text);
  };
  return {
    status: answer.status,
    body: answer.body,
    hasMore: answer.headers.get("x-cairn-more") === "true",
    header,
  };
}
