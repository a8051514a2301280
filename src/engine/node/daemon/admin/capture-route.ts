/**
 * `POST /capture` on the admin port (docs/design/capture.md). A child process reads and masks the node's
 * directory, and the node only passes its output on. So the route needs neither a quorum nor an open
 * store, and a damaged file cannot end the node.
 */
import type { BodyOf } from "../../../admin/table.ts";
import { EngineError } from "../../../base/errors.ts";
import { bytesAnswer, type HttpAnswer } from "../../../http/types.ts";
import { IdleTimeout } from "../../../os/idle-timeout.ts";
import { helperEnvironment, selfCommand } from "../../../os/self.ts";

type CaptureRequest = BodyOf<"POST /capture">;
export type CapturePart = CaptureRequest["part"];

const CHILDREN_MAX = 2;
const SILENCE_MS = 600_000;

/** Streams one part of a debug capture from a child process. Ends early if the child fails or stalls. */
export async function* readCapturePart(
  dir: string,
  { key, part }: CaptureRequest,
  signal: AbortSignal,
  silenceMs = SILENCE_MS,
): AsyncGenerator<Uint8Array> {
  // Other users can see arguments, so the key goes through stdin.
  const child = Bun.spawn(selfCommand("capture-part", dir, part), {
    stdin: Uint8Array.fromHex(key),
    stdout: "pipe",
    stderr: "ignore",
    env: { ...helperEnvironment(), BUN_FEATURE_FLAG_NO_ORPHANS: "1" },
    signal,
    killSignal: "SIGKILL",
  });
  const reader = child.stdout.getReader();
  // A child that waits for a stalled disk outlives even SIGKILL, so its output would never end.
  const stopReading = (): void => void reader.cancel();
  const silence = new IdleTimeout(silenceMs, stopReading);
  signal.addEventListener("abort", stopReading);
  try {
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      silence.pause();
      yield read.value;
      silence.heard();
    }
  } finally {
    signal.removeEventListener("abort", stopReading);
    silence.end();
    stopReading();
    child.kill("SIGKILL");
  }
}

export function captureRoute(
  dir: string,
): (request: CaptureRequest, signal: AbortSignal) => HttpAnswer {
  let childCount = 0;
  async function* counted(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    childCount++;
    try {
      yield* pieces;
    } finally {
      childCount--;
    }
  }
  return (request, signal) => {
    if (!/^[0-9a-f]{64}$/.test(request.key))
      throw new EngineError("USAGE", '"key" must be 64 hex digits');
    if (childCount >= CHILDREN_MAX)
      throw new EngineError("NOT_READY", "other captures of this node are being made");
    return {
      ...bytesAnswer(new Uint8Array(0)),
      stream: counted(readCapturePart(dir, request, signal)),
    };
  };
}
