/**
 * The S3 features that Cairn does not have. A request that asks for one gets 501, because ignoring
 * it would, for example, store an object unencrypted or unlocked while the client believes otherwise.
 */
import { notImplemented } from "./errors.ts";
import type { S3Request } from "./request.ts";

const HEADERS =
  /^x-amz-(object-lock-|grant-|website-redirect-location|write-offset-bytes|mfa$|security-token|rename-source|if-match-initiated-time)/;

/** Headers that are accepted only with the value that describes what Cairn does anyway. */
const ONLY_VALUES: ReadonlyMap<string, string> = new Map([
  ["x-amz-bucket-object-lock-enabled", "false"],
  ["x-amz-object-ownership", "bucketownerenforced"],
]);

/** The sub-resources of an object that have no route. Other unknown parameters of a GET are ignored. */
export const OBJECT_SUBRESOURCES = ["legal-hold", "restore", "retention", "select", "torrent"];

/** A write that ignored one of these would replace the whole object, or do so unconditionally. */
const READ_ONLY_HEADERS = ["content-range", "range", "if-unmodified-since"];

export function refuseUnsupported({
  method,
  headers,
}: Pick<S3Request, "method" | "headers">): void {
  if (method === "PUT" || method === "POST" || method === "DELETE") {
    for (const name of READ_ONLY_HEADERS)
      if (headers.has(name)) throw notImplemented(`The header ${name} in a write`);
    if (!/^(?:chunked|identity)$/i.test(headers.get("transfer-encoding") ?? "identity"))
      throw notImplemented("A Transfer-Encoding other than chunked");
  }
  for (const [name, value] of headers) {
    if (!name.startsWith("x-amz-")) continue;
    const only = ONLY_VALUES.get(name);
    if (only === undefined ? HEADERS.test(name) : value.toLowerCase() !== only)
      throw notImplemented(`The header ${name}`);
  }
}
