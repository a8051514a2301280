/**
 * An S3 request and its response, without sockets, and the parsing of the request target. The target
 * is percent-decoded exactly once and never normalised: `a/../b` and `x//y` are keys like any other.
 */

import { utf8 } from "../../base/bytes.ts";
import type { Task } from "../../host/task.ts";
import { OBJECT_KEY_BYTES_MAX } from "../metadata/schema.ts";
import { S3Error } from "./errors.ts";
import type { ReadPlan, RequestLane, ResponseHead } from "./plans.ts";

/** With this header, the console's write keeps the encryption, tags and metadata of the object. */
export const KEEP_HEADER = "x-cairn-keep";
/** The value that the node gives that header if the replaced object has a customer's key. */
export const KEEP_CUSTOMER_KEY = "customer-key";

export type GatewayPort = "s3" | "console" | "website";

export type S3Request = {
  readonly method: string;
  /** The path and query, as in the request line. */
  readonly target: string;
  /** The headers by lower-case name. Repeated ones are joined by commas. Each character is one byte. */
  readonly headers: Map<string, string>;
  /** The client's IP address. */
  readonly address: string;
  /** Further addresses that the request names as its client's. A policy judges each, and the strictest result counts. */
  readonly claimedAddresses?: readonly string[];
  /** Whether the connection uses TLS. */
  readonly isSecure: boolean;
  /** The TLS version, such as 1.3, or null without TLS. */
  readonly tlsVersion: number | null;
  /** The port to which the client has connected. */
  readonly port: GatewayPort;
  /** Whether the client has closed the connection. */
  isGone(): boolean;
  /** Sends part of the body early, preceded by `head` the first time. The final response then adds only its body. */
  sendAhead(head: ResponseHead, text: string): void;
  /**
   * Reads the next piece of the request body. `offset` is the number of bytes that the caller has read
   * so far. Returns null if the body ends exactly there. The first call sends `100 Continue`.
   */
  read(offset: number): Task<Uint8Array | null>;
  /** The lane (worker thread) that has the connection, or null if the main thread has it. */
  readonly lane: RequestLane | null;
};

/** Thrown before a request has changed anything, to have a worker thread run it again from the start. */
export class LaneNeeded extends Error {}

export function laneOf({ lane }: S3Request): RequestLane {
  if (lane === null) throw new LaneNeeded();
  return lane;
}

export type S3Response = ResponseHead & {
  readonly body?: string | Uint8Array;
  /** Replaces `body` for a large download: the connection's worker thread reads this data and sends it. */
  readonly download?: ReadPlan;
  /** Why the console's port has turned the caller away, for the node's log. */
  readonly refusal?: string;
};

export type RequestTarget = {
  /** The path, still percent-encoded. */
  readonly path: string;
  readonly query: ReadonlyMap<string, string>;
  /** The bucket's name, or empty in a request to the service itself. */
  readonly bucket: string;
  /** The object's key, or empty in a request to a bucket. */
  readonly key: string;
};

export function uriDecode(text: string): string {
  try {
    if (/[^\x21-\x7e]/.test(text)) throw new URIError();
    return text.includes("%") ? decodeURIComponent(text) : text;
  } catch {
    throw new S3Error("InvalidURI");
  }
}

/** RFC 3986 percent-encoding, as SigV4 defines it. */
export const uriEncode = (text: string): string =>
  encodeURIComponent(text).replace(
    /[!'()*]/g,
    (char) => `%${char.charCodeAt(0).toString(16).toUpperCase()}`,
  );

export const encodePath = (text: string): string => uriEncode(text).replaceAll("%2F", "/");

export const isShortKey = (key: string): boolean =>
  key.length * 3 <= OBJECT_KEY_BYTES_MAX || utf8(key).length <= OBJECT_KEY_BYTES_MAX;

export function checkKey(key: string): string {
  if (!isShortKey(key)) throw new S3Error("KeyTooLongError");
  if (key.includes("\0")) throw new S3Error("InvalidURI", "A key must not contain a NUL byte.");
  return key;
}

export const isBucketName = (name: string): boolean =>
  /^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$/.test(name) && !/\.\.|\.-|-\.|^\d+(\.\d+){3}$/.test(name);

/** The parameters that MinIO's clients repeat. A parsed query joins their values with the separator. */
export const REPEATED_PARAMETERS: readonly string[] = [
  "events",
  "group",
  "policy",
  "user",
  "users",
];
export const REPEAT_SEPARATOR = "\n";

export function parseQuery(text: string): Map<string, string> {
  const query = new Map<string, string>();
  for (const pair of text.split("&")) {
    if (pair === "") continue;
    const [raw = "", ...rest] = pair.replaceAll("+", "%20").split("=");
    const name = uriDecode(raw);
    const [earlier, value] = [query.get(name), uriDecode(rest.join("="))];
    if (earlier !== undefined && !REPEATED_PARAMETERS.includes(name))
      throw new S3Error("InvalidArgument", `${name} is given twice.`);
    query.set(name, earlier === undefined ? value : earlier + REPEAT_SEPARATOR + value);
  }
  return query;
}

export const hostNameOf = ({ headers }: S3Request): string =>
  (headers.get("host") ?? "").toLowerCase().replace(/:\d+$/, "");

/** Parses a request's bucket, key and query. A host name below `domain` names the bucket (virtual-host style). */
export function parseTarget(request: S3Request, domain: string | null): RequestTarget {
  const { target } = request;
  if (!target.startsWith("/")) throw new S3Error("InvalidURI");
  const mark = target.indexOf("?");
  const path = mark < 0 ? target : target.slice(0, mark);
  const query = parseQuery(mark < 0 ? "" : target.slice(mark + 1));
  if (domain !== null) {
    const host = hostNameOf(request);
    if (host.endsWith(`.${domain}`)) {
      const bucket = host.slice(0, -domain.length - 1);
      return { path, query, bucket, key: checkKey(uriDecode(path.slice(1))) };
    }
  }
  const slash = path.indexOf("/", 1);
  const bucket = uriDecode(slash < 0 ? path.slice(1) : path.slice(1, slash));
  const key = slash < 0 ? "" : checkKey(uriDecode(path.slice(slash + 1)));
  // A client whose endpoint ends in a slash lists the buckets at `//`.
  if (bucket === "" && path !== "/" && path !== "//") throw new S3Error("InvalidURI");
  return { path, query, bucket, key };
}

/** Parses the header `x-amz-copy-source` into a bucket, a key and a query. */
export function copySourceOf(header: string): Omit<RequestTarget, "path"> {
  // As in S3, a plus sign is a space. Some clients leave spaces and UTF-8 as they are.
  const [path = "", query = ""] = header
    .replace(/[ +]/g, "%20")
    .replace(/[\x80-\xff]/g, (byte) => `%${byte.charCodeAt(0).toString(16)}`)
    .split("?");
  const [, bucket, key] = /^\/?([^/]+)\/(.+)$/s.exec(uriDecode(path)) ?? [];
  if (bucket === undefined || key === undefined)
    throw new S3Error("InvalidArgument", "x-amz-copy-source must be BUCKET/KEY.");
  return { bucket, key: checkKey(key), query: parseQuery(query) };
}

/** A non-negative integer from a header, parameter or element. Null if it is absent. */
export function parseS3Count(name: string, text: string | null | undefined): number | null {
  if (text === undefined || text === null) return null;
  if (!/^\d{1,15}$/.test(text))
    throw new S3Error("InvalidArgument", `${name} must be a non-negative integer.`);
  return Number(text);
}

/** The UTF-8 bytes of a text, one character each, as a header value. Refuses control characters. */
export function headerValue(name: string, text: string): string {
  if (/^[\x20-\x7e]*$/.test(text)) return text;
  const bytes = utf8(text);
  if (bytes.some((byte) => (byte < 0x20 && byte !== 0x09) || byte === 0x7f))
    throw new S3Error("InvalidArgument", `${name} contains a control character.`);
  return Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
}
