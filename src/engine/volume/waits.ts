/**
 * Lists a node's requests to volumes that wait, and finds what a gateway's request waits for at the owner.
 */

import type { NodeId } from "../base/ids.ts";
import { LISTED_WAITS_MAX, type ListedWait, type Wait } from "../base/waits.ts";
import { Connection } from "./attach/connection.ts";
import type { TrackedRequest } from "./attach/requests.ts";
import type { VolumeNode } from "./node.ts";
import type { Owner } from "./owner/owner.ts";
import { mirrorsObstacle, sessionWaits } from "./owner/waits.ts";

/** The wait of a request, or of a connection that is joining. Null if the owner does not have it. */
export function ownerWaitOf(
  owner: Owner,
  gateway: NodeId,
  asked: TrackedRequest | Connection,
): Wait | null {
  if (owner.state.phase === "attaching") return { ...mirrorsObstacle(owner), leftMs: null };
  const connection = asked instanceof Connection ? asked : asked.connection;
  for (const session of owner.gateways.sessions.all) {
    if (session.node !== gateway || session.number !== connection?.number) continue;
    for (const { message, wait } of sessionWaits(owner, session)) {
      const isMeant =
        message.kind === "volume.client-join" ? asked === connection : message.request === asked.id;
      if (isMeant) return wait;
    }
    // The request has timed out at the owner, and its gateway sends it again once the volume serves.
    if (session.isStalled) return { ...mirrorsObstacle(owner), leftMs: null };
  }
  return null;
}

export const listVolumeWaits = (node: VolumeNode): ListedWait[] =>
  Array.from(volumeWaits(node).take(LISTED_WAITS_MAX + 1));

/** The requests of this node's clients, and then those that other nodes have passed on to its owners. */
function* volumeWaits(node: VolumeNode): Generator<ListedWait> {
  const { host, gateways, owners } = node;
  for (const [id, gateway] of gateways) {
    const owner = owners.get(id);
    for (const each of gateway.requests.open.values())
      yield {
        request: `${each.operation.kind} of volume ${node.mapOf(id)?.name ?? id}`,
        waitedMs: gateway.clockMs - each.sinceMs,
        wait: (owner && ownerWaitOf(owner, host.self, each)) ?? gateway.waitOf(each),
      };
  }
  for (const owner of owners.values())
    for (const session of owner.gateways.sessions.all) {
      if (session.node === host.self) continue;
      for (const { message, sinceMs, wait } of sessionWaits(owner, session))
        yield {
          request: `${message.kind} of volume ${owner.state.map.name} from ${session.node}`,
          waitedMs: sinceMs === null ? null : host.monotonicMs() - sinceMs,
          wait,
        };
    }
}
