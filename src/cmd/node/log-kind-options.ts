/**
 * The options that choose the log's origin and kind (docs/sigstore.md), for `cairn node run` and `cairn up`.
 */
import { EngineError } from "../../engine/base/errors.ts";

export const logOriginOption = {
  name: "log-origin",
  type: "string",
  value: "NAME",
  description: "the log's name in a new cluster; for a Rekor log, the host of its URL",
} as const;

export const logKindOption = {
  name: "log-kind",
  type: "string",
  value: "KIND",
  description: "plain, or rekor for a log that only ever takes Sigstore's entries",
} as const;

/** Reads `--log-kind`. Throws BAD_OPTION. */
export function isRekorKind(kind: string): boolean {
  if (kind !== "plain" && kind !== "rekor")
    throw new EngineError("BAD_OPTION", `--log-kind is "${kind}", expected plain or rekor`);
  return kind === "rekor";
}
