/**
 * Volumes that have fewer mirrors than a new one would get (docs/reference/health.md). Pure.
 */
import { DEFAULT_MIRRORS } from "../volume/map.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";

export const hasFewMirrors = (mirrorCount: number, memberCount: number): boolean =>
  mirrorCount < DEFAULT_MIRRORS && memberCount >= DEFAULT_MIRRORS;

/** A volume that is newer than the cluster map got its few mirrors on request. An older one may have had no choice. */
export const outgrownAmong = (
  maps: readonly VolumeMap[],
  cluster: { readonly version: number; readonly memberCount: number },
): string[] =>
  maps
    .filter(({ created }) => created < cluster.version)
    .filter(({ mirrors }) => hasFewMirrors(mirrors.length, cluster.memberCount))
    .map(({ name }) => name);
