/**
 * Follows a simulated client's request to a volume: from its socket to the gateway, and on to the owner.
 */

import type { Connection } from "../../volume/attach/connection.ts";
import type { VolumeGateway } from "../../volume/attach/gateway.ts";
import type { TrackedRequest } from "../../volume/attach/requests.ts";
import { ownerWaitOf } from "../../volume/waits.ts";
import { replicaWaits } from "../waiting/follow.ts";
import type { NodeWait } from "../world/requests.ts";
import type { VolumeCluster } from "./cluster.ts";
import { BLOCK_SECTORS, type IoRequest } from "./connection.ts";

type Way = {
  readonly cluster: VolumeCluster;
  readonly node: NodeWait["node"];
  readonly volume: number;
  readonly gateway: VolumeGateway;
  readonly connection: Connection;
};

function isSame(request: IoRequest, { operation }: TrackedRequest): boolean {
  if (operation.kind === "flush") return request.kind === "flush";
  if (operation.kind !== "write")
    return request.kind === operation.kind && request.range.first === operation.range.first;
  return (
    request.kind === "write" &&
    Math.floor(request.sectors.from / BLOCK_SECTORS) === operation.write.first
  );
}

/** A request that the gateway has not read yet waits behind the connection's oldest, and a FUA write for its flush. */
export function ioWaits(way: Way, request: IoRequest): NodeWait[] {
  const { cluster, node, volume, gateway, connection } = way;
  const open = [...gateway.requests.open.values()];
  const own = open.filter((each) => each.connection === connection);
  const isFua = request.kind === "write" && request.isFua;
  const tracked =
    own.find((each) => isSame(request, each)) ??
    own.find(({ operation }) => isFua && operation.kind === "flush") ??
    (connection.isWaiting ? (own[0] ?? open[0]) : undefined);
  if (tracked === undefined && connection.state !== "joining") return [];
  const first = { node, wait: gateway.waitOf(tracked ?? null) };
  const owner = cluster.ownerOn(gateway.uplink.owner, volume);
  // Without an owner, this node claims the volume through Paxos.
  if (owner === undefined && gateway.uplink.owner === node)
    return [first, ...replicaWaits(cluster.world, node)];
  const wait = owner && ownerWaitOf(owner, node, tracked ?? connection);
  return wait ? [first, { node: gateway.uplink.owner, wait }] : [first];
}
