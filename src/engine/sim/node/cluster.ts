/**
 * What the scenarios and the seeds of the area `node` share: one wire for all services, and the
 * log's roles.
 */
import type { NodeId } from "../../base/ids.ts";
import type { LogTopology } from "../log/world.ts";
import type { PaxosWorldOptions } from "../paxos/world.ts";
import { describeS3 } from "../s3/cluster.ts";
import { describeVolume, volumeWire } from "../volume/cluster.ts";
import { kindOf } from "../world/process.ts";

export const WHOLE_NODE_WIRE: Pick<PaxosWorldOptions, "wire" | "describe"> = {
  wire: volumeWire,
  describe: (body) =>
    (/^(table\.|chunk\.|paxos\.(call|result)$)/.test(kindOf(body)) ? describeS3 : describeVolume)(
      body,
    ),
};

/** The log's roles as `cairn up` assigns them: every node stores and serves, and the first is the primary. */
export function defaultLogRoles(nodeIds: readonly NodeId[]): LogTopology {
  const [primary, ...secondaries] = nodeIds as [NodeId, ...NodeId[]];
  return {
    primary,
    secondaries,
    storages: [...nodeIds], // a copy, since a node that is added gets its roles from the cluster
    frontends: [...nodeIds],
    backupquorum: 1,
    storagequorum: 2,
    cosign: "prefer",
    isPromotable: true,
  };
}
