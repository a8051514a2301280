/**
 * Decides whether the cluster that a backup was made of still answers, and so whether a restore makes a
 * trial or a successor (docs/design/backup.md).
 */
import type { OldCluster } from "../../paxos/services/restored.ts";

/** What was found at one of the old cluster's addresses. */
export type Sighting = {
  readonly address: string;
  /** The ID of the cluster whose node has answered, if it is one that was looked for. */
  readonly clusterId: string | null;
  readonly takesRootKey?: boolean;
  readonly hasLogKey?: boolean;
  /** A node is there, but tells its cluster only to a client with a certificate. */
  readonly wantsCertificate?: boolean;
};

/**
 * Says where the old cluster answers, or returns null. A restored cluster passes `ownId`, since it accepts
 * the old root key too, and may have been given the old addresses.
 */
export function oldClusterSign(
  { ids }: Pick<OldCluster, "ids">,
  sightings: readonly Sighting[],
  ownId?: string,
): string | null {
  for (const { address, clusterId, takesRootKey, hasLogKey, wantsCertificate } of sightings) {
    if (clusterId === ownId) continue;
    if (clusterId !== null && ids.includes(clusterId))
      return `the old cluster ${clusterId.slice(0, 8)} answers at ${address}`;
    if (takesRootKey) return `a cluster at ${address} accepts the old root key`;
    if (hasLogKey) return `a cluster at the old address ${address} has the old log`;
    if (wantsCertificate)
      return `a node at the old address ${address} asks for a client certificate, and may be of the old cluster`;
  }
  return null;
}

export type RestoreRequest = {
  readonly asksForTrial: boolean;
  /** Whether the operator has named the machines of the restored nodes. */
  readonly hasMachines: boolean;
};

/** Says why a restore is a trial wherever the old cluster is, or returns null if that depends on it. */
export function trialReason({ asksForTrial, hasMachines }: RestoreRequest): string | null {
  if (asksForTrial) return "--trial was given";
  return hasMachines ? null : "it has neither --peers nor --hosts";
}
