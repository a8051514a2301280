/**
 * An entry point is one of the protocols that the gateway speaks. It recognises its requests, and has
 * its own routes and its own format of errors.
 */
import type { Task } from "../../../host/task.ts";
import type { S3Error } from "../../protocol/errors.ts";
import type { RequestTarget, S3Request, S3Response } from "../../protocol/request.ts";
import type { S3Call, S3Services } from "../call.ts";
import type { SignIn } from "../sign-in/sign-in.ts";

/** What an entry point can ask of the gateway. */
export type Gate = {
  readonly signIn: SignIn;
  readonly minio: S3Services["minio"];
  /** Returns the services once the node is ready. Throws 503 if it does not get so in time. */
  open(): Task<S3Services>;
  isWell(check: "live" | "ready"): boolean;
  /** Whether this node's replica has the bucket. It does not wait for the node to be ready. */
  hasBucket(name: string): boolean;
};

/** A request on its way through the gateway. Its entry point fills in what it finds out. */
export type Visit = {
  readonly request: S3Request;
  readonly id: string;
  /** The name under which the request is counted. */
  operation: string;
  /** The call whose refusal is logged, and whose headers the response gets. */
  call: S3Call | null;
  /** The call of a request to STS, which logs its own refusals. */
  signInCall: S3Call | null;
  /** The request's bucket and key, once its path is parsed. */
  target: RequestTarget | null;
  /** Further headers for the response, even if it is an error. */
  headers: Record<string, string> | null;
};

export type EntryPoint = {
  takes(request: S3Request, target: RequestTarget, gate: Gate): boolean;
  answer(visit: Visit, target: RequestTarget, gate: Gate): Task<S3Response>;
  refusal(error: S3Error, id: string, call: S3Call | null): S3Response;
};

/** Adds the headers that every response to this request has. */
export function completed(response: S3Response, { call, headers, id }: Visit): S3Response {
  Object.assign(response.headers, headers, call?.responseHeaders)["x-amz-request-id"] = id;
  return response;
}
