/**
 * Mutants: deliberate bugs, used to prove that the checkers detect them. When run from source, the
 * simulator can enable one. A release build defines CAIRN_MUTANTS as false, which folds
 * `mutant(name)` to `false`; a test greps the binary to check that.
 */
declare const CAIRN_MUTANTS: boolean;

/** Whether this build supports mutants. */
export const hasMutants: boolean = typeof CAIRN_MUTANTS === "undefined" || CAIRN_MUTANTS;

let active: string | null = null;

/** Enables one mutant, or none with null. Works only when run from source. */
export function setMutant(name: string | null): void {
  active = name;
}

export function mutant(name: string): boolean {
  if (active === null) return false;
  if (typeof CAIRN_MUTANTS !== "undefined" && !CAIRN_MUTANTS) return false;
  return active === name;
}
