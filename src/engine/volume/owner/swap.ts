/**
 * Commits a change of the volume map. An unknown outcome is retried until Paxos gives a definite
 * answer: the owner must know which map holds before it goes on.
 */

import { invariant } from "../../base/invariant.ts";
import { backedOffMs } from "../../base/progress.ts";
import { type Host, sleep, waitAtMost } from "../../host/host.ts";
import { Future, type Task } from "../../host/task.ts";
import type { Answer } from "../../wire/messages.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { storableTree } from "../layers/tree.ts";
import type { OwnerState } from "./state.ts";

/** A compare-and-swap of a volume's map is resent after this long, since the leader that got it may hang. */
const SWAP_MS = 1_000;

const IDLE_POLL_MS = 2;

/** Waits until no change of the map is in flight. */
export function* awaitIdleMap(owner: OwnerState): Task {
  for (let waitMs = IDLE_POLL_MS; owner.proposed !== null; waitMs *= 2)
    yield* sleep(owner.host, Math.min(waitMs, owner.host.limits.tickMs), "map");
}

/** Asks Paxos to swap a map. Every attempt stays open, so none loses its place in a slow queue. */
export function* requestSwap(host: Pick<Host, "ask" | "timer">, map: VolumeMap): Task<Answer> {
  const outcome = new Future<Answer>();
  for (let count = 0; !outcome.isDone; count++) {
    const answer = host.ask({ kind: "volume.swap", map });
    answer.onDone(() => outcome.resolve(answer.result()));
    yield* waitAtMost(host, backedOffMs(SWAP_MS, count), outcome);
  }
  return outcome.result();
}

/** Polls the leader during a map change. While it replies, no other owner would commit the change sooner. */
function* watchLeader(owner: OwnerState, map: VolumeMap): Task {
  const { host } = owner;
  while (owner.proposed === map) {
    const answer = yield* host.ask({ kind: "volume.list", local: false, stored: [] });
    if (answer.kind === "volume.maps") {
      owner.leaderHeardMs = host.monotonicMs();
      if (owner.phase === "attaching") owner.progressMs = host.monotonicMs();
    }
    yield* sleep(host, SWAP_MS, "map");
  }
}

/** Commits a change to the volume's map. False if another owner changed it first, or the volume was deleted. */
export function* swapMap(owner: OwnerState, change: Partial<VolumeMap>): Task<boolean> {
  const { host } = owner;
  invariant(owner.proposed === null, "an owner proposes one change of its map at a time");
  const map = { ...owner.map, ...change, version: owner.map.version + 1 };
  owner.proposed = map;
  owner.leaderHeardMs = host.monotonicMs();
  owner.renewLease();
  const stored = map.tree === undefined ? map : { ...map, tree: storableTree(map.tree) };
  const cancel = host.timer(SWAP_MS, "map", () => owner.tasks.run(watchLeader(owner, map)));
  for (;;) {
    const answer = yield* requestSwap(host, stored);
    if (answer.kind === "volume.map") {
      cancel();
      const isOurs = answer.map?.session === map.session && answer.map.version === map.version;
      if (isOurs) owner.adopt(map);
      owner.node.learn(map.id, answer.map?.id === map.id ? answer.map : null);
      if (!isOurs) owner.node.restart(map.id, 0);
      return isOurs;
    }
    yield* sleep(host, host.limits.tickMs, "map");
  }
}
