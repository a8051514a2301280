/**
 * How far each target of `[merge] publish` has got. The publisher writes it to a file on the
 * primary, and `GET /status` reports it.
 */
import type { Snapshot } from "../../base/effects.ts";

export const PUBLISH_FILE = "publish.json";
/** How long a merge loop that is ending may go on publishing. No successor signs meanwhile. */
export const LAST_PUBLISH_MS = 3_000;
const FILE_BYTES_MAX = 256 * 1_024;

export type PublishState = {
  readonly target: string;
  /** The size of the target's checkpoint, or null if it is not known yet. */
  readonly size: number | null;
  /** Why the last attempt to publish to this target failed. */
  readonly error: { readonly code: string; readonly message: string } | null;
};

/** The warning for a target that lacks signed entries when its publisher ends, or null. */
export function shortCopyWarning(
  { target, size, error }: PublishState,
  signedSize: number,
): string | null {
  if ((size ?? 0) >= signedSize) return null;
  const has = size === null ? "is not known to have" : `has only ${size} of`;
  const cause = error === null ? "" : ` (${error.code}: ${error.message})`;
  return `${target} ${has} the ${signedSize} signed entries${cause}; run \`cairn log publish TARGET\` before you restore with --log-from`;
}

/** The state of each publishing target. The list is empty if the file is missing or unreadable. */
export function readPublishStates(snap: Snapshot, folder: string): PublishState[] {
  try {
    const bytes = snap.fileRead(`${folder}/${PUBLISH_FILE}`, 0, FILE_BYTES_MAX);
    return bytes === null ? [] : publishStatesOf(JSON.parse(new TextDecoder().decode(bytes)));
  } catch {
    return [];
  }
}

/** Parses the targets' states, and skips malformed ones. */
function publishStatesOf(value: unknown): PublishState[] {
  return (Array.isArray(value) ? value : []).flatMap((each) => {
    const { target, size, error } = each ?? {};
    if (typeof target !== "string") return [];
    return {
      target,
      size: typeof size === "number" ? size : null,
      error: error == null ? null : { code: String(error.code), message: String(error.message) },
    };
  });
}
