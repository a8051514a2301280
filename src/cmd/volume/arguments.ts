/**
 * What the `cairn volume` commands share: the argument that names a volume, and their client.
 */

import { resolveCluster } from "../../engine/client/cluster.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import type { Context } from "../cli/spec.ts";

export const volumeNameArg = { name: "name", description: "the volume" } as const;

export const openVolumeClient = async ({
  cluster,
  timeoutMs,
}: Pick<Context, "cluster" | "timeoutMs">): Promise<VolumeClient> =>
  new VolumeClient(await resolveCluster(cluster), timeoutMs);
