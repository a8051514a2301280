/**
 * How a link tells its purpose in place of a greeting, if one of its ends runs 0.9.0: by its first request.
 */
import type { LinkUse } from "../../wire/link-messages.ts";
import type { WireRequest } from "../../wire/messages.ts";

/** No chunk has this ID. A link that begins with a read of it is for a lane. */
const CHUNK_ONE = "1".padStart(32, "0");

export function firstRequestOf({ purpose, lane }: LinkUse): WireRequest | null {
  if (purpose === "requests") return null;
  if (purpose === "chunks") return { kind: "chunk.read", id: CHUNK_ONE, index: 1 };
  return lane === 0 ? { kind: "volume.link" } : { kind: "volume.lane-link", lane };
}

/** The use that such a request tells, or null for any other request. */
export function useToldBy(body: WireRequest): LinkUse | null {
  if (body.kind === "chunk.read" && body.id === CHUNK_ONE) return { purpose: "chunks", lane: 0 };
  if (body.kind === "volume.link") return { purpose: "volumes", lane: 0 };
  return body.kind === "volume.lane-link" ? { purpose: "volumes", lane: body.lane } : null;
}
