/**
 * Commits a change of the volume map. An unknown outcome is retried until Paxos gives a definite
 * answer: the owner must know which map holds before it goes on.
 */

import { backedOffMs } from "../../base/progress.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { storedForm } from "../layers/tree.ts";
import type { OwnerState } from "./state.ts";

export const SWAP_MS = 1_000;

const IDLE_POLL_MS = 2;

/** Waits until no change of the map is in flight. */
export function* idleMap(owner: OwnerState): Task {
  for (let waitMs = IDLE_POLL_MS; owner.proposed !== null; waitMs *= 2)
    yield* sleep(owner.host, Math.min(waitMs, owner.host.limits.tickMs), "map");
}

/** Returns false if another owner changed the map first, or the volume was deleted. */
export function* swapMap(owner: OwnerState, change: Partial<VolumeMap>): Task<boolean> {
  const { host } = owner;
  const map = { ...owner.map, ...change, version: owner.map.version + 1 };
  owner.proposed = map;
  owner.proposedMs = host.upMs();
  owner.renewLease();
  const stored = map.tree === undefined ? map : { ...map, tree: storedForm(map.tree) };
  for (let failureCount = 0; ; failureCount++) {
    const answer = yield* host.ask(
      { kind: "volume.swap", map: stored },
      backedOffMs(SWAP_MS, failureCount),
    );
    if (answer.kind === "volume.map") {
      const isOurs = answer.map?.session === map.session && answer.map.version === map.version;
      if (isOurs) owner.adopt(map);
      owner.node.learn(map.id, answer.map?.id === map.id ? answer.map : null);
      if (!isOurs) owner.node.restart(map.id, 0);
      return isOurs;
    }
    yield* sleep(host, host.limits.tickMs, "map");
  }
}
