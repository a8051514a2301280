/**
 * How a simulated client signs a request, sends it to a node's gateway, and reads an error from the response.
 */
import { lenientText, utf8 } from "../../base/bytes.ts";
import type { Task } from "../../host/task.ts";
import { parseXml } from "../../s3/api/body/xml.ts";
import { REGION, rootCredentials, type S3Credentials } from "../../s3/policy/keys.ts";
import {
  type RequestHead,
  scopeOf,
  signInHeaders,
  signInUrl,
  targetOf,
  type UnsignedRequest,
} from "../../s3/protocol/signing.ts";
import { amzTime } from "../../s3/protocol/sigv4.ts";
import { type ReceivedResponse, type SentRequest, SIMULATED_SECRET } from "./gateway.ts";
import type { SimS3Host } from "./node.ts";

const HOST = "s3.example";
const ERROR_DOCUMENT = /^(?:<\?xml[^>]*>)?\s*<Error>/;

export type SimCredentials = S3Credentials & { readonly token?: string };
export const ROOT_KEY: SimCredentials = rootCredentials(SIMULATED_SECRET);

export type ClientRequest = UnsignedRequest &
  Pick<SentRequest, "cut" | "bodyDelayMs" | "stayMs" | "port"> & {
    /** The key that signs: by default the root key, and null for a stranger. */
    readonly by?: SimCredentials | null | undefined;
    /** The time of a presigned URL's signature, and how long it lasts. */
    readonly presigned?: { readonly atMs: number; readonly seconds: number };
    readonly service?: "sts";
    readonly isLengthKnown?: boolean | undefined;
  };

export type ClientResponse = ReceivedResponse & {
  /** S3's error code, or null for a success. A response without a document has a stand-in. */
  readonly error: string | null;
};

/** Sends a request. It is signed by the node's clock, as an SDK does once it has seen the difference. */
export function* exchange(host: SimS3Host, request: ClientRequest): Task<ClientResponse> {
  const { method, cut, bodyDelayMs, stayMs, port, body: given = "" } = request;
  const body = typeof given === "string" ? utf8(given) : given;
  const { target, headers } = headOf(host, request);
  if (request.isLengthKnown === false) headers["transfer-encoding"] = "chunked";
  else headers["content-length"] = String(body.length);
  const sent = { method, target, headers, body, cut, bodyDelayMs, stayMs, port };
  const response = yield* host.gateway.answer(sent);
  return { ...response, error: errorIn(method, response) };
}

function headOf(host: SimS3Host, request: ClientRequest): RequestHead {
  const { by = ROOT_KEY, presigned } = request;
  const unsigned = { host: HOST, ...request.headers };
  if (by === null) return { target: targetOf(request), headers: unsigned };
  const time = amzTime(presigned?.atMs ?? host.timeMs());
  const scope = scopeOf(time, REGION, request.service);
  const signer = { key: host.gateway.keyring.signingKeyOf(by, scope), time, scope };
  const signatory = { accessKey: by.accessKey, signer, host: HOST, collapsesSpaces: false };
  if (presigned === undefined) {
    const token = by.token === undefined ? {} : { "x-amz-security-token": by.token };
    return signInHeaders(signatory, { ...request, headers: { ...request.headers, ...token } });
  }
  const token = by.token === undefined ? {} : { "X-Amz-Security-Token": by.token };
  const withToken = { ...request, query: { ...request.query, ...token } };
  return { target: signInUrl(signatory, withToken, presigned.seconds), headers: unsigned };
}

/** A slow copy or completion has the status 200 even if it fails, so its body decides. */
function errorIn(method: string, { status, body }: ReceivedResponse): string | null {
  if (method === "GET" && status < 400) return null;
  if (ERROR_DOCUMENT.test(lenientText(body))) return parseXml(body, "Error").required("Code");
  if (status < 400) return null;
  if (status === 404) return "NoSuchKey";
  // STS and MinIO's admin API have documents of their own.
  return /Code(?:>|":")(\w+)/.exec(lenientText(body))?.[1] ?? "Refused";
}
