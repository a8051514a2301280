/**
 * What the `cairn volume` commands share: the argument that names a volume, and their client.
 */

import { resolveCluster } from "../../engine/client/cluster.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import { BLOCK_BYTES } from "../../engine/wire/volume-messages.ts";
import type { Context } from "../cli/spec.ts";

export const volumeNameArg = { name: "name", description: "the volume" } as const;

export const openVolumeClient = async ({
  cluster,
  timeoutMs,
}: Pick<Context, "cluster" | "timeoutMs">): Promise<VolumeClient> =>
  new VolumeClient(await resolveCluster(cluster), timeoutMs);

/** Below this, a size that is no multiple of a block has probably lost its unit, and stays an error. */
const ROUNDED_BYTES_MIN = 1_000_000;

/** Rounds a size such as 10GB or 1.2 GiB up to whole blocks. */
export const inWholeBlocks = (bytes: number): number =>
  bytes < ROUNDED_BYTES_MIN ? bytes : Math.ceil(bytes / BLOCK_BYTES) * BLOCK_BYTES;
