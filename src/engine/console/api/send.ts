/**
 * One HTTP request, with progress for its body, and its failure in words.
 */
import { S3Error } from "../../s3/protocol/errors.ts";
import { readXml } from "./read-xml.ts";
import type { StringMap } from "./sign.ts";

/** A request fails if no byte moves for this long. */
const STALL_MS = 90_000;
const DENIED = "This key is not allowed to do that.";
export const UNKNOWN_KEY = "This access key does not exist, or was deleted or disabled.";
/** Words for the gateway's usual message of a code. Where it sends another one, that says more. */
const USUAL_WORDS = new Map([
  [new S3Error("AccessDenied").message, DENIED],
  [new S3Error("InvalidAccessKeyId").message, UNKNOWN_KEY],
]);
const WORDS: StringMap = {
  SignatureDoesNotMatch: "The secret key is wrong.",
  BucketNotEmpty: "The bucket still has objects or old versions. Delete them first.",
};
/** Messages for responses without an error document, such as those to a HEAD or from a proxy. */
const STATUS_WORDS: Readonly<Record<number, string>> = {
  0: "The node is not answering.",
  403: DENIED,
  404: "It does not exist, or was deleted.",
  413: "A proxy refused the request as too large.",
  502: "The node is not answering.",
  503: "The node is not ready. Try again in a moment.",
  504: "The node is not answering.",
};

export class RequestFailure extends Error {
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number;
  readonly code: string;

  constructor(status: number, code = "", message = "") {
    const words = WORDS[code] ?? USUAL_WORDS.get(message) ?? message;
    super(words || (STATUS_WORDS[status] ?? `The request failed with HTTP status ${status}.`));
    this.status = status;
    this.code = code;
  }

  get isPassing(): boolean {
    return [0, 408, 500, 502, 503, 504].includes(this.status) || this.code === "RequestTimeout";
  }
}

/** A `catch` handler that puts the failure of `If-None-Match: *` into these words. */
export const ifTaken =
  (words: string) =>
  (error: unknown): never => {
    const isTaken = error instanceof RequestFailure && error.code === "PreconditionFailed";
    throw isTaken ? new RequestFailure(error.status, error.code, words) : error;
  };

export type XhrOptions = {
  readonly body?: Blob | string;
  /** Aborts the request, but only until the whole body is sent, since the write may then be stored. */
  readonly signal?: AbortSignal;
  onProgress?(sentBytes: number): void;
};

export function parseRequestFailure(status: number, text: string): RequestFailure {
  if (text.startsWith('{"error"')) {
    const { code, message } = JSON.parse(text).error;
    return new RequestFailure(status, code, message);
  }
  if (text.startsWith('{"Code"')) {
    const { Code, Message } = JSON.parse(text);
    return new RequestFailure(status, Code, Message);
  }
  // STS wraps its error in another element.
  const xml = readXml(text).child("Error") ?? readXml(text);
  return new RequestFailure(status, xml.text("Code") ?? "", xml.text("Message") ?? "");
}

const FORM_HEADERS = { "content-type": "application/x-www-form-urlencoded" };
const formOf = (Action: string, fields: StringMap): string =>
  String(new URLSearchParams({ Action, ...fields }));

/** Asks the node for a step of signing in or out at an identity provider. */
export async function askSignIn<T>(Action: string, fields: StringMap = {}): Promise<T> {
  const body = formOf(Action, fields);
  return JSON.parse((await sendXhr("POST", "sign-in", FORM_HEADERS, { body })).responseText);
}

/** Sends such a step in a request that outlasts the page. Nobody learns whether it has failed. */
export function tellSignIn(Action: string, fields: StringMap): void {
  const request = {
    method: "POST",
    headers: FORM_HEADERS,
    body: formOf(Action, fields),
    keepalive: true,
  };
  fetch("sign-in", request).catch(() => {});
}

export function sendXhr(
  method: string,
  url: string,
  headers: StringMap,
  { body, signal, onProgress }: XhrOptions = {},
): Promise<XMLHttpRequest> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const request = new XMLHttpRequest();
    const abort = (): void => request.abort();
    let timer = setTimeout(abort, STALL_MS);
    const moved = (): void => {
      clearTimeout(timer);
      timer = setTimeout(abort, STALL_MS);
    };
    signal?.addEventListener("abort", abort);
    request.onprogress = moved;
    request.upload.onprogress = ({ loaded }) => {
      moved();
      onProgress?.(loaded);
    };
    request.upload.onload = () => signal?.removeEventListener("abort", abort);
    request.onloadend = () => {
      const { status, responseText } = request;
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
      if (status >= 200 && status < 300) resolve(request);
      else reject(parseRequestFailure(status, responseText));
    };
    request.open(method, url);
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.send(body);
  });
}
