/**
 * The volumes that `cairn up` creates: those of `--volume NAME=SIZE`, or else `vol0` in a cluster
 * that has never had a volume.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { parseSize } from "../../engine/base/units.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import { checkNameAndSize, type VolumeDraft } from "../../engine/volume/map.ts";
import { inWholeBlocks } from "./arguments.ts";

const DEFAULT_VOLUME = { name: "vol0", sizeBytes: 1_024 ** 3, ifUnused: true };
const CREATE_MS = 20_000;

/** Parses the values of `--volume`. Throws BAD_OPTION. */
export function parseVolumes(texts: readonly string[]): VolumeDraft[] {
  return texts.map((text) => {
    const [, name, size = ""] = /^([^=]*)=(.*)$/s.exec(text) ?? [];
    const typedBytes = parseSize(size);
    if (name === undefined || typedBytes === null)
      throw new EngineError(
        "BAD_OPTION",
        `invalid --volume ${JSON.stringify(text)}: expected NAME=SIZE, as in data=10G`,
      );
    const sizeBytes = inWholeBlocks(typedBytes);
    checkNameAndSize({ name, sizeBytes });
    return { name, sizeBytes };
  });
}

/** Creates the volumes that do not exist yet. The cluster still runs if that fails. */
export async function createFirstVolumes(
  dir: string,
  drafts: readonly VolumeDraft[],
  logLine: (text: string) => void,
): Promise<void> {
  const client = new VolumeClient(await resolveCluster(dir), CREATE_MS);
  for (const draft of drafts.length > 0 ? drafts : [DEFAULT_VOLUME]) {
    try {
      await client.request("POST /volumes", { body: draft });
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      if (error.code !== "VOLUME_EXISTS")
        logLine(`cannot create the volume ${draft.name}: ${error.message}`);
      else if (
        (await client.list()).some(
          ({ name, sizeBytes }) => name === draft.name && sizeBytes !== draft.sizeBytes,
        )
      )
        logLine(`the volume ${draft.name} exists with another size, and keeps it`);
    }
  }
}
