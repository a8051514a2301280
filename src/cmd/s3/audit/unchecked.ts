/**
 * The warnings of `s3 audit` and `s3 history` about witnesses that could not be compared with the log.
 */
import type { WitnessReport } from "../../../engine/client/audit/witnesses.ts";
import { quoteIfUnsafe } from "../address.ts";

export const uncheckedWitnessLines = (witnesses: readonly WitnessReport[]): string[] =>
  witnesses.flatMap(({ name, size, problem }) => {
    if (problem === null) return [];
    const lack =
      size === null
        ? "did not say how far the log has come, so a recent rollback"
        : `did not show its checkpoint of ${size} entries, so a rollback`;
    return `the witness ${quoteIfUnsafe(name)} ${lack} may be unseen: ${quoteIfUnsafe(problem)}`;
  });
