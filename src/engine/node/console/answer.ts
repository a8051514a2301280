/**
 * Answers the requests of the console's port (docs/reference/console.md): the console's own files,
 * signed S3 requests, signing in, and the admin port's routes for keys, quotas and health. It decides
 * no access itself.
 */

import { fromUtf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { toPromise } from "../../host/task.ts";
import {
  errorAnswer,
  failureAnswer,
  type HttpAnswer,
  type HttpHandler,
  jsonAnswer,
  NO_STORE,
  splitTarget,
  textAnswer,
} from "../../http/types.ts";
import { isLoopback } from "../../os/endpoint.ts";
import { Payload } from "../../s3/api/body/payload.ts";
import { S3Error } from "../../s3/protocol/errors.ts";
import type { S3Request, S3Response } from "../../s3/protocol/request.ts";
import { UNSIGNED_PAYLOAD } from "../../s3/protocol/sigv4.ts";
import { answerFile } from "../page/files.ts";
import { ADMIN_API, type ConsoleInfo } from "./about.ts";
import { forGateway, relayS3, relaySignIn } from "./relay.ts";

/** The reports behind the health page, which only read. */
const REPORTS = ["overview", "overview/findings", "status", "s3/status"].map(
  (name) => `/admin/${name}`,
);
const ADMIN_ROUTES = [
  "access",
  "keys",
  "add-key",
  "update-key",
  "revoke",
  "quota",
  "buckets",
  "usage",
]
  .map((name) => `/admin/s3/${name}`)
  .concat(REPORTS, "/admin/requests");

const UNSIGNED = { hash: UNSIGNED_PAYLOAD, signing: null, isChecksumOfBody: true };

export type ConsoleParts = {
  about(): ConsoleInfo;
  s3(request: S3Request): Promise<S3Response | null>;
  adminToken(): string | null;
  readonly answerAdmin: HttpHandler;
};

/** Serves a console request. Returns null if it needs a worker thread and has not been given one. */
export async function answerConsole(
  request: S3Request,
  parts: ConsoleParts,
): Promise<S3Response | null> {
  const { path } = splitTarget(request.target);
  try {
    if (path === "/s3") return await relayS3(request, parts.s3);
    if (path === "/sign-in") return await relaySignIn(request, parts.s3);
    if (path === "/oauth_callback") return await answerFile("console", request.method, "");
    if (path === "/about") return jsonAnswer(200, aboutFor(request, parts.about()));
    if (path === "/ca-cert.pem") return await answerAuthority(parts);
    if (REPORTS.includes(path) && request.headers.get("authorization")?.startsWith("AWS"))
      return await reportToKey(request, path.slice("/admin".length), parts);
    if (ADMIN_ROUTES.includes(path)) return await relayAdmin(request, parts);
    return await answerFile("console", request.method, path.slice(1));
  } catch (error) {
    return error instanceof S3Error ? errorAnswer("USAGE", error.message) : failureAnswer(error);
  }
}

function aboutFor({ address, headers }: S3Request, about: ConsoleInfo): ConsoleInfo {
  const isProxied = [...headers.keys()].some((name) => /forwarded|^x-real-ip$|^via$/.test(name));
  return isLoopback(address) && !isProxied ? about : { ...about, dir: null };
}

/** Reads a route of the admin port as the node itself. Nothing of a client's request gets there. */
async function readAsNode(target: string, parts: ConsoleParts): Promise<HttpAnswer> {
  const headers = new Map([["host", "localhost"]]);
  if (parts.adminToken() !== null) headers.set("authorization", `Bearer ${parts.adminToken()}`);
  const answer = await parts.answerAdmin({
    method: "GET",
    stranger: null,
    target,
    header: (name) => headers.get(name),
    body: () => Promise.resolve(new Uint8Array(0)),
    signal: new AbortController().signal,
  });
  return { ...answer, headers: { ...answer.headers, ...NO_STORE } };
}

async function reportToKey(
  request: S3Request,
  target: string,
  parts: ConsoleParts,
): Promise<S3Response | null> {
  const relayed = forGateway(request);
  // Without this header, a bucket named minio could answer with an object.
  relayed.headers.set("x-cairn-admin", "1");
  const check = await parts.s3({ ...relayed, target: `/${ADMIN_API}/cairn-health` });
  return check?.status === 204 ? readAsNode(target, parts) : check;
}

/** The certificate of the cluster's own authority, which the admin port also gives to anyone. */
async function answerAuthority(parts: ConsoleParts): Promise<HttpAnswer> {
  const { certificate } = JSON.parse(fromUtf8((await readAsNode("/authority", parts)).body));
  const headers = { ...NO_STORE, "content-disposition": 'attachment; filename="ca-cert.pem"' };
  return textAnswer(200, "application/x-pem-file", certificate, headers);
}

async function relayAdmin(request: S3Request, parts: ConsoleParts): Promise<HttpAnswer> {
  // Without a token the admin port trusts all local callers, which would include a reverse proxy.
  if (!parts.about().hasAdminToken)
    throw new EngineError("NOT_ALLOWED", "the console manages keys only with listen.adminToken");
  const answer = await parts.answerAdmin({
    method: request.method,
    stranger: "unknown",
    address: request.address,
    target: request.target.slice("/admin".length),
    header: (name) => request.headers.get(name),
    body: (bytesMax) => toPromise(new Payload(request, { ...UNSIGNED, bytesMax }).bytes()),
    signal: new AbortController().signal,
  });
  return { ...answer, headers: { ...answer.headers, ...NO_STORE } };
}
