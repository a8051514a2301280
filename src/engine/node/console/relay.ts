/**
 * Hands `/s3?path=/BUCKET/KEY&…` to the node's S3 gateway, and makes its response harmless in the
 * console's origin. The path travels in the query, where browsers and proxies leave `..` and `//` alone.
 */
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { parseXml } from "../../s3/api/body/xml.ts";
import type { ResponseHead } from "../../s3/protocol/plans.ts";
import {
  encodePath,
  parseQuery,
  type S3Request,
  type S3Response,
  uriEncode,
} from "../../s3/protocol/request.ts";
import {
  downloadNameOf,
  ENCODING_HEADER,
  SAFE_IMAGE_TYPE,
  SIGNED_HOST,
  TYPE_HEADER,
} from "./about.ts";

const KEPT_HEADER =
  /^(content-(length|range)|accept-ranges|etag|last-modified|retry-after|x-amz-.*)$/;

/** A request of the console's port, as the gateway gets it. */
export function forGateway(request: S3Request): S3Request {
  const headers = new Map(request.headers).set("host", SIGNED_HOST);
  // Without an origin, the bucket's CORS rules do not apply.
  headers.delete("origin");
  // An Authorization header with a non-AWS scheme is meant for a proxy, and is dropped.
  if (headers.get("authorization")?.startsWith("AWS") === false) headers.delete("authorization");
  return { ...request, headers };
}

export async function relayS3(
  request: S3Request,
  gateway: (request: S3Request) => Promise<S3Response | null>,
): Promise<S3Response | null> {
  const { method, target, lane } = request;
  const query = parseQuery(target.slice("/s3?".length));
  const path = query.get("path") ?? "";
  query.delete("path");
  const relayed = forGateway(request);
  const { headers } = relayed;
  const isLink = query.has("X-Amz-Signature") && (method === "GET" || method === "HEAD");
  // Unsigned requests are rejected: another website could send them from an IP address that a bucket
  // policy trusts.
  if (!isLink && !headers.has("authorization"))
    throw new EngineError("NOT_ALLOWED", "the console's port takes only signed requests");
  const name = downloadNameOf(path) + (query.has("cairn-proof") ? ".proof" : "");
  const parameters = [...query].map((pair) => pair.map(uriEncode).join("="));
  const response = await gateway({
    ...relayed,
    target: `${encodePath(path)}?${parameters.join("&")}`,
    sendAhead: (head, text) => request.sendAhead(harmless(head, name), text),
    lane: lane && {
      store: lane.store,
      download: (head, plan, ended) => lane.download(harmless(head, name), plan, ended),
    },
  });
  const shown = response && isLink ? inWords(response) : response;
  return shown && { ...shown, ...harmless(shown, name) };
}

/** Turns a link's error document into sentences, since a person reads it, and no program. */
function inWords(response: S3Response): S3Response {
  const { status, body } = response;
  if (status < 400 || typeof body !== "string" || body === "") return response;
  const advice =
    status >= 500
      ? "The download is not available now. Try again later."
      : "This link has expired, or no longer works. Ask whoever sent it for a new one.";
  const reason = parseXml(utf8(body), "Error").text("Message");
  return { ...response, body: `${advice}\n\nThe reason: ${reason}\n` };
}

/** Hands a step of the sign-in at a provider to STS. It is a POST to `/`, which reaches no bucket. */
export const relaySignIn: typeof relayS3 = async (request, gateway) => {
  const response = await gateway({ ...forGateway(request), method: "POST", target: "/" });
  return response && { ...response, ...harmless(response, "sign-in") };
};

function harmless({ status, headers }: ResponseHead, name: string): ResponseHead {
  const { "content-type": type = "", "content-encoding": encoding } = headers;
  const kept = Object.entries(headers).filter(([header]) => KEPT_HEADER.test(header));
  return {
    status,
    headers: {
      ...Object.fromEntries(kept),
      [TYPE_HEADER]: type,
      // Given Content-Encoding, a browser would decompress the object and save bytes that do not match
      // its proof.
      ...(encoding && { [ENCODING_HEADER]: encoding }),
      "content-type": SAFE_IMAGE_TYPE.test(type) ? type : "application/octet-stream",
      // Errors are sent as plain text, since a browser would hide the reason of a failed download.
      ...(status >= 400
        ? { "content-type": "text/plain; charset=utf-8" }
        : { "content-disposition": `attachment; filename*=UTF-8''${uriEncode(name)}` }),
      "content-security-policy": "sandbox; default-src 'none'; frame-ancestors 'none'",
      "x-content-type-options": "nosniff",
      "cache-control": "no-store",
    },
  };
}
