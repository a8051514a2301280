/**
 * Who may do what on the admin port (docs/security.md). With an admin token, a request is judged by
 * the token that it carries. Without one the port is on loopback, which does not keep web pages out
 * (DNS rebinding), so the request must name this machine and have no Origin. Nor does it keep out
 * the other users of the machine, who get only what anyone gets.
 */

import { createHash, timingSafeEqual } from "node:crypto";
import { EngineError } from "../base/errors.ts";
import { mustBeKnown } from "./local-users.ts";
import type { HttpRequest } from "./types.ts";

export type AdminAccess = {
  readonly token: string | null;
  readonly readToken?: string | null;
  readonly logToken?: string | null;
  /** The tokens' former values, while they are being changed. */
  readonly old?: Pick<AdminAccess, "token" | "readToken" | "logToken">;
  /** Whether a verified client certificate grants full access on the etcd port. */
  readonly trustsCertificates?: boolean;
  /** Host names accepted by a port without a token, besides the loopback ones. */
  readonly hosts: readonly string[];
};

export type AccessMessage = "signed in" | "sign-in refused" | "access refused" | "rights changed";
export type AccessFields = Readonly<Record<string, string | number | boolean | null | undefined>>;
/** Writes a line about access to the node's log, which bounds their rate. No field may hold a secret. */
export type LogAccess = (message: AccessMessage, fields: AccessFields) => void;

/**
 * Masks the signature and the token of a presigned URL. A client that encodes the URL's `?` makes them part
 * of an object's name, from which anybody could rebuild the URL. The text may be JSON.
 */
export const withoutSignatures = (text: string): string =>
  text.replace(/((?:Signature|Security-Token)(?:=|%(?:25)*3D))[^&"\\]+/gi, "$1[secret]");

/** Who may call a route besides the administrator. A `submitter` route also admits readers. */
export type Audience = "anyone" | "submitter" | "reader" | "application";
type Caller = "admin" | "reader" | "submitter" | "anonymous";
type WithHeaders = Pick<HttpRequest, "header">;

const LOOPBACK_HOSTS = ["localhost", "127.0.0.1", "[::1]"];

/** Authenticates the caller. Throws NOT_ALLOWED unless the caller is in the route's audience. */
export function admitCaller(
  request: Pick<HttpRequest, "header" | "stranger">,
  who: Audience | undefined,
  access: AdminAccess,
): Caller {
  if (access.token === null) {
    mustBeLocal(request, access.hosts);
    if (request.stranger !== null && who === "anyone") return "anonymous";
    mustBeKnown(request);
    return "admin";
  }
  const given = bearerOf(request);
  if (isValidToken(given, access.token, access.old?.token)) return "admin";
  if (given === null) {
    if (who === "anyone") return "anonymous";
    throw refusal("the admin port requires `Authorization: Bearer` with the node's token");
  }
  if (isValidToken(given, access.readToken, access.old?.readToken)) {
    if (who === "anyone" || who === "submitter" || who === "reader") return "reader";
    throw refusal("this token allows only status and metrics: use the admin token");
  }
  if (isValidToken(given, access.logToken, access.old?.logToken)) {
    if (who === "anyone" || who === "submitter") return "submitter";
    throw refusal("this token allows only adding log entries: use the admin token");
  }
  throw refusal("the token is wrong");
}

/** The token in the Authorization header. Scheme names are case-insensitive (RFC 9110 section 11.1). */
export const bearerOf = (request: Pick<HttpRequest, "header">): string | null =>
  /^bearer +(.+)$/i.exec(request.header("authorization") ?? "")?.[1] ?? null;

/** Compares digests, so that timing reveals neither the token's length nor its prefix. */
export function isValidToken(
  given: string | null,
  ...wanted: (string | null | undefined)[]
): boolean {
  if (given === null) return false;
  const digest = (text: string): Uint8Array => createHash("sha256").update(text).digest();
  return wanted.some((each) => each != null && timingSafeEqual(digest(given), digest(each)));
}

export function mustBeLocal(request: WithHeaders, hosts: readonly string[]): void {
  // browsers send this header with cross-site posts, which need no consent from the user
  if (request.header("origin") !== undefined)
    throw refusal("requests from web pages require the node's token");
  const host = hostIn(request.header("host") ?? "");
  if (!LOOPBACK_HOSTS.includes(host) && !hosts.includes(host))
    throw refusal(`the Host header is ${JSON.stringify(host)}, which is not this machine`);
}

/** The parsed Host header is cached, since nearly every request has the same Host header as the previous one. */
let lastHost = { header: "", name: "" };
function hostIn(header: string): string {
  if (header !== lastHost.header)
    lastHost = { header, name: header.toLowerCase().replace(/:[0-9]{1,5}$/, "") };
  return lastHost.name;
}

const refusal = (why: string): EngineError => new EngineError("NOT_ALLOWED", why);
