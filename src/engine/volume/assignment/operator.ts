/**
 * What a CSI driver or an operator can ask any node about a volume's assignment. The owner decides,
 * since it checks the writes.
 */
import type { Task } from "../../host/task.ts";
import type { VolumeNode } from "../node.ts";
import { commandOwner } from "../operator/owner-calls.ts";
import { requireRestored } from "../operator/restoring.ts";
import type { VolumeStatus } from "../status.ts";
import type { AssignmentCommand } from "./commit.ts";
import { checkAssignRequest } from "./rules.ts";

/** A volume's status just after Paxos has committed its map. Only that can permit formatting. */
export type CommittedStatus = VolumeStatus & { readonly isCommitted: true };

/** Throws BAD_OPTION, NOT_FOUND, UNAVAILABLE, VOLUME_ASSIGNED, VOLUME_CONFLICT, VOLUME_SUSPENDED. */
export function* changeAssignment(
  node: VolumeNode,
  name: string,
  command: AssignmentCommand,
  timeoutMs: number,
): Task<CommittedStatus> {
  if (command.kind === "assign") checkAssignRequest(command);
  // An assignment would shut the restore out. Clearing one is always allowed.
  if (command.kind === "assign" && command.attachment !== null)
    yield* requireRestored({ node, name, timeoutMs });
  const status = (yield* commandOwner(node, name, command, timeoutMs)) as VolumeStatus; // trusted: a member sent it
  return { ...status, isCommitted: true };
}
