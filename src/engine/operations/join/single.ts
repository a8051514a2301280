/**
 * Decides whether a directory may run with `--single`, and where it then listens (docs/deployment.md).
 */
import { EngineError } from "../../base/errors.ts";

export function mustBeSingleNode(dir: string, members: readonly unknown[]): void {
  if (members.length > 1)
    throw new EngineError(
      "BAD_OPTION",
      `--single does not fit ${dir}, whose cluster has the members ${members.join(", ")}: start it with --peers`,
    );
}

/** Picks a single node's listen host, or null for the stored one. A first start defaults to all addresses. */
export const singleListenHost = (
  given: string | null,
  isFirst: boolean,
  anyAddress: () => string,
): string | null => given || (isFirst || given === "" ? anyAddress() : null);
