/**
 * Decides the exit status of a command with several parts, such as `cairn scrub`. The simulator shares it.
 */
import { errorTable } from "../base/errors.ts";

/** Exit statuses by priority: lost data, then a difference, then a part that could not be checked. */
const BY_WEIGHT = [errorTable.STORE_CORRUPT.exit, errorTable.DIFFERENCES.exit];

/** The status of the whole, given those of the parts that failed. */
export const worstStatus = (failures: readonly number[]): number =>
  BY_WEIGHT.find((each) => failures.includes(each)) ?? failures[0] ?? 0;
