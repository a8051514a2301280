/**
 * Requests to an admin port that carry bulk data.
 */
import { letGo } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { brokenOff, statusError } from "../client/ask-in-turn.ts";
import { type ClientNode, patienceFor } from "../client/cluster.ts";
import { boundedBody, parseObject, toldError } from "../client/http-answer.ts";
import { fetchNode } from "../node/http/fetch-node.ts";

const ERROR_BYTES_MAX = 64 * 1_024;

/** It must be safe to repeat. */
export type AdminRequest = {
  readonly method: "GET" | "POST" | "PUT";
  readonly path: string;
  readonly body?: string | Uint8Array;
};

/** The answer as it arrives. Throws the node's error, UNAVAILABLE, or TIMEOUT if it is silent for so long. */
export async function* streamFrom(
  node: ClientNode,
  { method, path, body }: AdminRequest,
  silentMs: number,
): AsyncGenerator<Uint8Array> {
  const [at, stop] = [`${node.id} at ${node.admin}`, new AbortController()];
  const inTime = async <T>(wait: Promise<T>): Promise<T> => {
    const timer = setTimeout(() => stop.abort(), silentMs);
    try {
      return await wait;
    } catch (cause) {
      if (!stop.signal.aborted) throw brokenOff(at, "GET", cause);
      throw new EngineError("TIMEOUT", `${at} did not answer within ${silentMs} ms`);
    } finally {
      clearTimeout(timer);
    }
  };
  const answer = await inTime(
    fetchNode(`${node.admin}${path}`, {
      method,
      headers: patienceFor(node, silentMs),
      body: (body ?? null) as string | Uint8Array<ArrayBuffer> | null,
      signal: stop.signal,
      redirect: "error",
    }),
  );
  if (!answer.ok) {
    const said = parseObject(await inTime(boundedBody(answer, at, ERROR_BYTES_MAX)));
    throw toldError(said) ?? statusError(at, "GET", answer.status);
  }
  const reader = (answer.body ?? new Blob().stream()).getReader();
  try {
    for (let part = await inTime(reader.read()); !part.done; part = await inTime(reader.read()))
      yield part.value;
  } finally {
    await reader.cancel().catch(() => {});
  }
}

/** An answer of exactly this length. */
export async function bytesFrom(
  node: ClientNode,
  request: AdminRequest,
  { length, silentMs }: { readonly length: number; readonly silentMs: number },
): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  let at = 0;
  for await (const part of streamFrom(node, request, silentMs)) {
    at += part.length;
    if (at > length) break;
    bytes.set(part, at - part.length);
    if (part.length === part.buffer.byteLength) letGo(part);
  }
  if (at === length) return bytes;
  throw new EngineError(
    "UNAVAILABLE",
    `${node.id} at ${node.admin} sent ${at} bytes, not ${length}`,
  );
}
