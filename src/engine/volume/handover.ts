/**
 * A planned change of owner. The owner pauses its clients, brings every clean mirror up to date and
 * gives up its leases, so the next owner waits for nothing and no mirror needs a resync.
 */
import type { NodeId } from "../base/ids.ts";
import { sleep } from "../host/host.ts";
import { allOf, type Task, until } from "../host/task.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import type { VolumeCalls } from "./calls.ts";
import type { VolumeHost } from "./host.ts";
import type { Owner } from "./owner/owner.ts";
import { rankForOwner } from "./placement.ts";
import type { PeerPresence } from "./presence.ts";

export type HandoverNode = {
  readonly host: VolumeHost;
  readonly calls: VolumeCalls;
  readonly presence: PeerPresence;
  readonly owners: ReadonlyMap<number, Owner>;
  maps(): VolumeMap[];
  mapOf(volume: number): VolumeMap | undefined;
  /** Closes the owner. This node does not claim the volume again for a while. */
  resign(id: number): void;
  refresh(done: () => void): void;
};

const POLL_MS = 2;
const ACTIVE_POLL_MS = 20;

/** Passes each volume to a node with an up-to-date mirror, and waits up to a lease for the new owners to start. */
export function* handOver(
  node: HandoverNode,
  owners: readonly Owner[],
  drainMs: number = 2 * node.host.limits.lagMs,
): Task {
  if (owners.length === 0) return;
  const { host } = node;
  const clean = (owner: Owner): NodeId[] =>
    owner.state.peers.flatMap((peer) =>
      peer.isReadable && peer.node !== host.self ? peer.node : [],
    );
  const presences = yield* node.presence.survey([...new Set(owners.flatMap(clean))]);
  let maps = node.maps();
  const steps: Task[] = [];
  for (const owner of owners) {
    const ranked = rankForOwner(clean(owner), maps, presences);
    const successor = ranked.find((each) => presences.get(each) === "up") ?? ranked[0];
    if (successor === undefined) continue;
    maps = maps.map((map) => (map.id === owner.state.map.id ? { ...map, owner: successor } : map));
    steps.push(passTo(node, owner, successor, drainMs));
  }
  yield* allOf(steps);
}

/** Pauses the clients for good, and waits until the mirrors have what they wrote. */
export function* drain(owner: Owner, untilMs: number): Task {
  const { state } = owner;
  const { host, window } = state;
  let isFlushing = window.newest > state.flushed;
  owner.gateways.pauseCount++;
  if (isFlushing)
    owner.flush(() => {
      isFlushing = false;
    });
  // When the whole cluster stops, the other mirrors may be gone: this node's own must suffice.
  const isDraining = (): boolean =>
    (isFlushing && state.isServing()) ||
    state.peers.some((peer) => peer.isStreaming && peer.applied < window.newest);
  while (state.phase === "active" && isDraining() && host.monotonicMs() < untilMs)
    yield* sleep(host, POLL_MS, "handover");
}

function* passTo(node: HandoverNode, owner: Owner, successor: NodeId, drainMs: number): Task {
  const { host } = node;
  const { map, epoch } = owner.state;
  yield* drain(owner, host.monotonicMs() + drainMs);
  if (node.owners.get(map.id) !== owner) return;
  host.mark("volume.handover", {
    volume: map.name,
    detail: `hands the volume over to ${successor}`,
  });
  node.resign(map.id);
  const untilMs = host.monotonicMs() + host.limits.leaseMs;
  const call = { kind: "volume.handover", volume: map.id } as const;
  const reply = yield* node.calls.reply(successor, call, host.limits.leaseMs);
  if (reply.kind !== "volume.done") return;
  // This node's mirror, and its vote in Paxos, may be needed until the new epoch is active.
  const isActive = (): boolean => (node.mapOf(map.id)?.history.at(-1)?.epoch ?? epoch + 1) > epoch;
  while (!isActive() && host.monotonicMs() < untilMs) {
    yield* sleep(host, ACTIVE_POLL_MS, "handover");
    yield* until((done) => node.refresh(done));
  }
}
