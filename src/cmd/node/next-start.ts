/**
 * Reads a running node's settings again as its next start would, and changes nothing.
 */
import type { StartInputs } from "../../engine/node/daemon/next-start.ts";
import type { StartSettings } from "../../engine/node/join/settings.ts";
import { singleSettings } from "../../engine/node/join/single.ts";
import { CONFIG_LIMIT, readTextSync } from "../../engine/os/read-whole.ts";
import type { Presets } from "../../engine/s3/admin/presets.ts";
import { readS3Presets, startSettingsOf } from "./start-options.ts";

/** Whether a file can be read again. A pipe cannot, and a process that has dropped root may have lost access. */
function canReadAgain(path: string | undefined): boolean {
  try {
    return !path || readTextSync(path, CONFIG_LIMIT) !== null;
  } catch {
    return false;
  }
}

export async function previewNextStart(
  options: Parameters<typeof readS3Presets>[0],
  settings: StartSettings,
  readOthers?: () => Promise<{ readonly presets: Presets }>,
): Promise<StartInputs> {
  const files = [
    options.config,
    options["peers-file"],
    options["s3-access-key-file"],
    options["s3-secret-key-file"],
    options["s3-identities-file"],
    settings.seal?.source?.kind === "file" ? settings.seal.source.name : undefined,
  ];
  const readAgain = async (): Promise<StartSettings> => {
    const given = await startSettingsOf(options);
    await readS3Presets(options, (await readOthers?.())?.presets);
    return given.isSingle ? singleSettings(given, null) : given;
  };
  const isReadable = (await readOthers?.().catch(() => null)) !== null;
  return { settings, readAgain: isReadable && files.every(canReadAgain) ? readAgain : null };
}
