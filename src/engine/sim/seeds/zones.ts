/**
 * Zones in simulated clusters. Every twelfth seed of S3 and of volumes names them as its run begins.
 */
import type { NodeId } from "../../base/ids.ts";
import type { WireRequest } from "../../wire/messages.ts";

/** Builds the request that assigns zones. Each item or letter of `zones` is the zone of one node. */
export const assignZonesRequest = (
  ids: readonly NodeId[],
  zones: ArrayLike<string>,
): WireRequest => ({
  kind: "cluster.place",
  readers: ids,
  changes: ids.map((id, at) => ({
    id,
    zone: zones[at] ?? "",
    configured: null,
    capacityBytes: null,
  })),
});

/** A seed's zones, one letter for each node, or null if it has none. */
export const zonesOfSeed = (seed: number): string | null =>
  seed % 12 !== 9 ? null : seed % 24 === 9 ? "xxyzy" : "xxyyx";
