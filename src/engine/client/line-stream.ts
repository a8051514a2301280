/**
 * Reads a streaming response from an admin port, one JSON object per line, until either side stops.
 * The length of a line is limited, and so is the time between lines: the node sends something every
 * few seconds. Only a final line marks a clean end; the caller decides what a broken connection
 * means.
 */

import { concatBytes } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { fetchNode, headersOf } from "../node/http/fetch-node.ts";
import { fetchReason } from "../node/os/endpoint.ts";
import { Silence } from "../node/os/silence.ts";
import { statusError } from "./ask-in-turn.ts";
import type { ClientNode } from "./cluster.ts";
import { boundedBody, type Fields, parseObject, toldError } from "./http-answer.ts";

/** Maximum size of an error response. */
const ERROR_BYTES_MAX = 64 * 1_024;
/** A value of 1 MiB as escaped text, and its key. */
const LINE_BYTES_MAX = 8 * 1_024 * 1_024;
/** Three of the node's keepalive intervals. */
const SILENCE_MS = 15_000;
const LF = 0x0a;

export type LinesOf = {
  readonly path: string;
  /** Timeout until the response starts. */
  readonly timeoutMs: number;
  /** Timeout between two pieces of the response. */
  readonly silenceMs?: number | undefined;
  readonly signal: AbortSignal;
};

/**
 * Throws UNAVAILABLE, TIMEOUT if the stream stalls, or the node's own error from its status or last
 * line.
 */
export async function* streamLines(
  node: ClientNode,
  { path, timeoutMs, silenceMs = SILENCE_MS, signal }: LinesOf,
): AsyncGenerator<Fields> {
  const late = new AbortController();
  const silence = new Silence(timeoutMs, () => late.abort());
  const aborted = AbortSignal.any([signal, late.signal]);
  try {
    const answer = await fetchNode(`${node.admin}${path}`, {
      headers: headersOf(node),
      signal: aborted,
      redirect: "error",
    });
    const at = `${node.id} at ${node.admin}`;
    if (!answer.ok)
      throw (
        toldError(parseObject(await boundedBody(answer, at, ERROR_BYTES_MAX))) ??
        statusError(at, "GET", answer.status)
      );
    for await (const line of linesOf(answer.body ?? new ReadableStream(), () =>
      silence.heard(silenceMs),
    )) {
      const value = parseObject(line);
      if (value === null)
        throw new EngineError("FRAME_CORRUPT", `${at}: a response line is not a JSON object`);
      const told = toldError(value);
      if (told !== null) throw told;
      silence.pause();
      yield value;
      silence.heard(silenceMs);
    }
  } catch (cause) {
    if (signal.aborted) return;
    if (cause instanceof EngineError) throw cause;
    if (late.signal.aborted)
      throw new EngineError(
        "TIMEOUT",
        `${node.id} at ${node.admin} sent nothing for ${silence.waitedMs} ms`,
        { cause },
      );
    throw new EngineError("UNAVAILABLE", `${node.id} at ${node.admin}: ${fetchReason(cause)}`, {
      cause,
    });
  } finally {
    silence.end();
  }
}

async function* linesOf(
  body: ReadableStream<Uint8Array>,
  heard: () => void,
): AsyncGenerator<Uint8Array> {
  let parts: Uint8Array[] = [];
  let waiting = 0;
  for await (const chunk of body) {
    heard();
    let from = 0;
    for (let end = chunk.indexOf(LF); end >= 0; end = chunk.indexOf(LF, from)) {
      yield concatBytes(...parts, chunk.subarray(from, end));
      parts = [];
      waiting = 0;
      from = end + 1;
    }
    waiting += chunk.length - from;
    if (waiting > LINE_BYTES_MAX)
      throw new RangeError(`a line of more than ${LINE_BYTES_MAX} bytes`);
    if (from < chunk.length) parts.push(chunk.slice(from));
  }
}
