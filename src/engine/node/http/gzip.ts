/**
 * Compresses a response for a client that accepts gzip (RFC 9110 section 12.5.3). The work runs on
 * the thread pool, because 16 MiB would block the event loop for longer than Paxos can wait.
 */
import { once } from "node:events";
import { createGzip } from "node:zlib";
import { bodyBytesOf, bodyOf, type HttpAnswer, type HttpRequest } from "../../http/types.ts";

/** The limit on bytes waiting to be compressed. Above it, responses are sent uncompressed. */
const WAITING_BYTES_MAX = 32 * 1_024 * 1_024;
const FASTEST = { level: 1, chunkSize: 256 * 1_024 };

let waitingBytes = 0;

export async function gzipped(
  request: Pick<HttpRequest, "header">,
  answer: HttpAnswer,
): Promise<HttpAnswer> {
  const { status, headers, body, more = [] } = answer;
  const varied = { ...headers, vary: "accept-encoding" };
  if (!acceptsGzip(request.header("accept-encoding") ?? "") || waitingBytes >= WAITING_BYTES_MAX)
    return { ...answer, headers: varied };
  const bytes = bodyBytesOf(answer);
  waitingBytes += bytes;
  try {
    const gzip = createGzip(FASTEST);
    const packed: Uint8Array[] = [];
    gzip.on("data", (part: Uint8Array) => packed.push(part));
    for (const part of [body, ...more]) gzip.write(part);
    await once(gzip.end(), "end");
    return { status, headers: { ...varied, "content-encoding": "gzip" }, ...bodyOf(packed) };
  } finally {
    waitingBytes -= bytes;
  }
}

function acceptsGzip(header: string): boolean {
  const weights = new Map<string, number>();
  for (const item of header.toLowerCase().split(",")) {
    const [coding = "", weight = "q=1"] = item.split(";").map((part) => part.trim());
    weights.set(coding, Number(weight.slice("q=".length)));
  }
  return (weights.get("gzip") ?? weights.get("x-gzip") ?? weights.get("*") ?? 0) > 0;
}
