/**
 * Whether a cluster has finalized its upgrade, which rules out a rollback (docs/design/paxos.md). Until
 * it has, no service raises its rows to a format that the previous release cannot read, unless a
 * request needs that format.
 */
import type { Op } from "../../base/effects.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { View } from "../services/view.ts";

/**
 * The format of the `cluster` service. It stands for the formats of all services in this release, and
 * tells releases apart on the wire, so every release raises it.
 */
export const RELEASE_FORMAT = 10;
/** That format in the previous release, the oldest that may share a cluster with this one (operations/floor.ts). */
export const FLOOR_FORMAT = 9;
/** The first format of the `cluster` service that has the cluster's settings. */
export const SHARED_SETTINGS_FORMAT = 10;
/** The first format of the `cluster` service that allows the lease clock of the keys. */
export const LEASE_CLOCK_FORMAT = 8;
/** The first format of the `cluster` service that allows format 2 of the `log` database. */
export const BUNDLES_FORMAT = 5;
/** The first format of the `cluster` service whose map has zones and capacities. */
export const ZONES_FORMAT = 3;

/** Marks the cluster as finalized. */
export const PUT_FINALIZED: Op = {
  op: "put",
  key: replicatedKeys.finalized(),
  value: Uint8Array.of(RELEASE_FORMAT),
};

/** The writes that give a new or recovered cluster this release's formats. They lock out the previous release. */
export const FINALIZE_OPS: readonly Op[] = [
  PUT_FINALIZED,
  { ...PUT_FINALIZED, key: replicatedKeys.serviceFormat("cluster") },
];

/** The format of the release under which the cluster was last finalized, or 0. */
export const finalizedFormatOf = (view: Pick<View, "get">): number =>
  view.get(replicatedKeys.finalized())?.value[0] ?? 0;

export const isFinalized = (view: Pick<View, "get">): boolean =>
  finalizedFormatOf(view) >= RELEASE_FORMAT;

export const clusterFormatOf = (view: Pick<View, "get">): number =>
  view.get(replicatedKeys.serviceFormat("cluster"))?.value[0] ?? 0;
