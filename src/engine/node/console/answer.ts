/**
 * Answers the requests of the console's port (docs/reference/console.md): the console's own files,
 * signed S3 requests, and the admin port's routes for keys and quotas. It decides no access itself.
 */
import { EngineError } from "../../base/errors.ts";
import {
  errorAnswer,
  failureAnswer,
  type HttpAnswer,
  type HttpHandler,
  jsonAnswer,
  NO_STORE,
  splitTarget,
} from "../../http/types.ts";
import { UNSIGNED_PAYLOAD } from "../../s3/api/auth/sigv4.ts";
import { Payload } from "../../s3/api/body/payload.ts";
import { S3Error } from "../../s3/api/errors.ts";
import type { S3Request, S3Response } from "../../s3/api/request.ts";
import { answerFile } from "../page/files.ts";
import type { ConsoleInfo } from "./about.ts";
import { relayS3 } from "./relay.ts";

const ADMIN_ROUTES = ["access", "keys", "add-key", "update-key", "revoke", "quota"].map(
  (name) => `/admin/s3/${name}`,
);

const UNSIGNED = { hash: UNSIGNED_PAYLOAD, signing: null, isChecksumOfBody: true };

export type ConsoleParts = {
  about(): ConsoleInfo;
  s3(request: S3Request): Promise<S3Response | null>;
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
    if (path === "/about") return jsonAnswer(200, parts.about());
    if (ADMIN_ROUTES.includes(path)) return await relayAdmin(request, parts);
    return await answerFile("console", request.method, path.slice(1));
  } catch (error) {
    return error instanceof S3Error ? errorAnswer("USAGE", error.message) : failureAnswer(error);
  }
}

async function relayAdmin(request: S3Request, parts: ConsoleParts): Promise<HttpAnswer> {
  // Without a token the admin port trusts all local callers, which would include a reverse proxy.
  if (!parts.about().hasAdminToken)
    throw new EngineError("NOT_ALLOWED", "the console manages keys only with listen.adminToken");
  const answer = await parts.answerAdmin({
    method: request.method,
    target: request.target.slice("/admin".length),
    header: (name) => request.headers.get(name),
    body: (bytesMax) => new Payload(request, { ...UNSIGNED, bytesMax }).bytes(),
    signal: new AbortController().signal,
  });
  return { ...answer, headers: { ...answer.headers, ...NO_STORE } };
}
