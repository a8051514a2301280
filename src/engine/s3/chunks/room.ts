/**
 * How much room a member has for chunks. Only conversions, and nodes that see a member low on space, ask for it.
 */
import type { NodeId } from "../../base/ids.ts";
import type { Task } from "../../host/task.ts";
import type { S3Deps } from "./deps.ts";

export type Room = { readonly bytes: number; readonly isShort: boolean };

/** Returns null if the node does not answer, and "untold" if it runs 0.9.0. */
export function* askRoom(deps: S3Deps, node: NodeId): Task<Room | "untold" | null> {
  const answer = yield* deps.call(node, { kind: "chunk.room" });
  if (answer.kind === "chunk.room-is") return { bytes: answer.bytes, isShort: answer.isShort };
  return answer.kind === "refused" && answer.code === "UNKNOWN_REQUEST" ? "untold" : null;
}
