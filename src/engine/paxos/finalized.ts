/**
 * Whether a cluster has given up its earlier releases (docs/design/paxos.md). Until it has, no
 * service raises its rows to a format that the previous release cannot read, unless a request needs
 * that format.
 */
import type { Op } from "../base/effects.ts";
import { replicatedKeys } from "../store/keys.ts";
import type { View } from "./services/view.ts";

/**
 * The format of the `cluster` service. It stands for the formats of all services in this release, so
 * a release that adds one to any service raises it.
 */
export const RELEASE_FORMAT = 4;
/** That of 0.4.0, which added zones, format 3 of the keys and format 4 of the S3 rows. */
export const ZONES_FORMAT = 3;

/** The first version of a new cluster has this row too. Earlier releases pass over it. */
export const PUT_FINALIZED: Op = {
  op: "put",
  key: replicatedKeys.finalized(),
  value: Uint8Array.of(RELEASE_FORMAT),
};

/** The format of the release under which the cluster was last finalized, or 0. */
export const finalizedFormatOf = (view: Pick<View, "get">): number =>
  view.get(replicatedKeys.finalized())?.value[0] ?? 0;

export const isFinalized = (view: Pick<View, "get">): boolean =>
  finalizedFormatOf(view) >= RELEASE_FORMAT;

export const clusterFormatOf = (view: Pick<View, "get">): number =>
  view.get(replicatedKeys.serviceFormat("cluster"))?.value[0] ?? 0;
