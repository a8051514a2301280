/**
 * A volume's map as a row of the store, for backups, which read the rows themselves.
 */
import { record } from "../wire/record.ts";
import { type VolumeMap, volumeMapField } from "../wire/volume-messages.ts";
import { wasActivated } from "./map.ts";

export const mapRow = record("volume map", { map: volumeMapField });

/** Whether a volume may have data: it has been used, or is a clone. Otherwise it is all zeros. */
export const mayHoldData = (map: VolumeMap): boolean =>
  wasActivated(map) || map.tree?.origin != null;
