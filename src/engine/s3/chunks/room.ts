/**
 * How much room a member has for chunks. Only conversions, and nodes that see a member low on space, ask for it.
 */
import type { NodeId } from "../../base/ids.ts";
import type { Task } from "../../host/task.ts";
import type { S3Deps } from "./deps.ts";

export type Room = { readonly bytes: number; readonly isShort: boolean };

/** Returns null if the node does not answer. */
export function* askRoom(deps: S3Deps, node: NodeId): Task<Room | null> {
  const answer = yield* deps.call(node, { kind: "chunk.room" });
  return answer.kind === "chunk.room-is" ? { bytes: answer.bytes, isShort: answer.isShort } : null;
}
