/**
 * How a volume's owner commits a change of its assignment, or the end of its being new. Even a repeat
 * that changes nothing goes through Paxos, so that no answer comes from an outdated map.
 */
import type { Task } from "../../host/task.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { flushAll, type OwnerParts, suspendedError } from "../layers/changing.ts";
import { awaitIdleMap, swapMap } from "../owner/swap.ts";
import {
  type AssignRequest,
  asFormatted,
  assignmentState,
  checkAssigned,
  withAssignment,
} from "./rules.ts";

export type AssignmentCommand =
  | ({ readonly kind: "assign" } & AssignRequest)
  | { readonly kind: "formatted"; readonly attachment: string };

/** Runs the command. Throws VOLUME_ASSIGNED, VOLUME_CONFLICT, or the retryable VOLUME_SUSPENDED. */
export function* commitAssignment(owner: OwnerParts, command: AssignmentCommand): Task {
  const { state, gateways } = owner;
  if (state.phase !== "active" || !state.isServing()) throw suspendedError("it is not serving");
  // The file system must be durable before the map says that there is one.
  if (command.kind === "formatted") yield* flushAll(owner);
  yield* awaitIdleMap(state);
  if (!gateways.sessions.isOpen) throw suspendedError("it is not serving");
  const before = state.map;
  const next = changed(owner, command);
  const isReassigned = next.claim?.assignment !== before.claim?.assignment;
  // Closing the connections drops their writes that wait for admission.
  if (isReassigned) gateways.displace();
  if (!(yield* swapMap(state, { ...next, flushed: state.stampOf(state.flushed) })))
    throw suspendedError("its owner has changed");
  if (next !== before) {
    const detail = isReassigned ? assignmentState(next) : "is no longer new";
    state.host.mark("volume.assigned", { volume: next.name, detail });
  }
  owner.changed();
  // The next attachment must not read a write that a failover could still take back.
  yield* flushAll(owner);
  // An attachment that was displaced meanwhile would take the answer about its successor for its own.
  if (command.attachment !== null) checkAssigned(state.map, command.attachment);
}

function changed({ state }: OwnerParts, command: AssignmentCommand): VolumeMap {
  return command.kind === "assign"
    ? withAssignment(state.map, command, { epoch: state.epoch, seq: state.window.newest })
    : asFormatted(state.map, command.attachment);
}
