/**
 * What the commands about nodes need to say about volumes: which mirrors a directory or a member
 * holds, and what becomes of them.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import type { VolumeAnswer } from "../../engine/admin/answers.ts";
import { EngineError } from "../../engine/base/errors.ts";
import type { ClientCluster } from "../../engine/client/cluster.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import { VOLUME_NAME } from "../../engine/volume/map.ts";

const LIST_MS = 3_000;

/** The names of the mirrors in a node's directory, separated by commas; null if it has none. */
export function mirrorsIn(dir: string): string | null {
  try {
    return (
      readdirSync(join(dir, "volumes"))
        .filter((name) => VOLUME_NAME.test(name))
        .sort()
        .join(", ") || null
    );
  } catch {
    return null;
  }
}

/** The volumes with data that have a mirror on this member. Empty if the nodes cannot say, as older releases cannot. */
export async function volumesOn(
  cluster: ClientCluster,
  id: string,
  timeoutMs: number,
): Promise<VolumeAnswer[]> {
  const volumes = await new VolumeClient(cluster, Math.min(timeoutMs, LIST_MS))
    .list()
    .catch((error: unknown) => {
      if (error instanceof EngineError) return [];
      throw error;
    });
  return volumes.filter(
    ({ epoch, mirrors }) => epoch > 0 && mirrors.some(({ node }) => node === id),
  );
}

/** Throws VOLUME_CONFLICT if the member runs, and a volume could not start again without it. */
export function mustBeSpare(id: string, volumes: readonly VolumeAnswer[]): void {
  const needing = volumes.find(({ mirrors, writeQuorum }) => {
    const clean = mirrors.filter(({ state }) => state === "clean");
    const needed = Math.max(writeQuorum, clean.length - writeQuorum + 1);
    return (
      clean.some(({ node, isAttached }) => node === id && isAttached) && clean.length <= needed
    );
  });
  if (needing !== undefined)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `the volume ${needing.name} cannot do without its mirror on ${id}; first run \`cairn volume mirror move ${needing.name} ${id} NODE\`, or \`mirror remove\``,
    );
}

/** Whether a flushed write may be on this member's mirror and on no other. */
export function mayHoldLastCopy(
  { epoch, mirrors, writeQuorum }: VolumeAnswer,
  id: string,
): boolean {
  const clean = mirrors.filter(({ state }) => state === "clean");
  const isAlone = writeQuorum === 1 || clean.length === 1;
  return epoch > 0 && isAlone && clean.some(({ node }) => node === id);
}

/** A sentence for the plan of `node remove` or `node replace`, with a leading space; or nothing. */
export function mirrorsText(id: string, volumes: readonly VolumeAnswer[], fate: string): string {
  if (volumes.length === 0) return "";
  const names = (list: readonly VolumeAnswer[]): string => list.map(({ name }) => name).join(", ");
  const needed = volumes.filter((volume) => mayHoldLastCopy(volume, id));
  const risk =
    needed.length === 0
      ? ""
      : ` WARNING: it may hold the only copy of flushed writes to ${names(needed)}; first use \`cairn volume mirror move VOLUME FROM TO\` if you can.`;
  return ` Its mirrors of ${names(volumes)} ${fate}.${risk}`;
}
