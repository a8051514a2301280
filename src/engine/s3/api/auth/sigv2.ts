/**
 * The computations of AWS Signature Version 2, which boto3 still uses for presigned URLs and forms.
 * It covers the method, the path, the sub-resources, Content-MD5, Content-Type and every `x-amz-*`
 * header. It does not cover the host, other parameters or the body.
 */
import { utf8 } from "../../../base/bytes.ts";
import { S3Error } from "../../protocol/errors.ts";
import { headerValue, type RequestTarget, type S3Request } from "../../protocol/request.ts";
import { SELECTOR_PARAMS, SUBRESOURCES } from "../../protocol/unsupported.ts";

/** Whether SigV2 signs a query parameter. All that select the operation are, so a link cannot be repurposed. */
const isSigned = (name: string): boolean =>
  SUBRESOURCES.has(name) || SELECTOR_PARAMS.includes(name) || name.startsWith("response-");

/** Signs text whose characters are bytes, as in header values. */
export const signatureV2 = (secret: string, text: string): string =>
  new Bun.CryptoHasher("sha1", utf8(secret))
    .update(Uint8Array.from(text, (char) => char.charCodeAt(0)))
    .digest("base64");

function signedQuery(query: RequestTarget["query"]): string {
  const pairs = [...query]
    .filter(([name]) => isSigned(name))
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, value]) => {
      // Values are signed without encoding, so a value such as `x&acl` would read as two parameters.
      if (value.split("&").some((part, at) => at > 0 && isSigned(part.split("=")[0] ?? "")))
        throw new S3Error("InvalidArgument", `The value of ${name} names another parameter.`);
      return headerValue(name, value === "" ? name : `${name}=${value}`);
    });
  return pairs.length === 0 ? "" : `?${pairs.join("&")}`;
}

/** Builds the SigV2 string to sign. `time` is the Date or Expires value, and `path` begins with the bucket. */
export function stringToSignV2(
  { method, headers }: Pick<S3Request, "method" | "headers">,
  { time, path, query }: Pick<RequestTarget, "path" | "query"> & { readonly time: string },
): string {
  const amzLines = [...headers.keys()]
    .filter((name) => name.startsWith("x-amz-"))
    .sort()
    .map((name) => `${name}:${headers.get(name)}`);
  const [md5 = "", type = ""] = [headers.get("content-md5"), headers.get("content-type")];
  return [method, md5, type, time, ...amzLines, path + signedQuery(query)].join("\n");
}
