/** Runs seeds against deliberate bugs. `fixtures/mutants.txt` records one that catches each. */
import { join } from "node:path";
import type { Area } from "../../src/engine/debugger/verbs/area.ts";
import { ROOT } from "./files.ts";
import type { Mutant } from "./mutant.ts";
import type { Catch } from "./recorded.ts";
import { importSwitched, switchOn } from "./switched.ts";

export const SEEDS_FILE = join(ROOT, "fixtures", "mutants.txt");
/** An edit that names something that is gone fails too, but proves nothing. */
export const STALE_EDIT = /ReferenceError|is not defined|is not a function/;

/** The rarest bugs show in about one seed of 600. */
const SEEDS_MAX = 3_000;

type SeededBug = Pick<Mutant, "name" | "area">;

export const switchedAreas = async (names?: readonly string[]): Promise<readonly Area[]> =>
  (await importSwitched<{ areas: readonly Area[] }>("src/engine/debugger/areas.ts", names)).areas;

/**
 * Finds a seed that catches the bug. It tries the recorded seed first, and then each from 1, because a
 * change of the traces moves a bug to other seeds. Throws if none does, or if one fails without the bug.
 */
export function findCatch(
  areas: readonly Area[],
  mutant: SeededBug,
  recorded?: Partial<Catch>,
): Catch {
  const all = Array.from({ length: SEEDS_MAX }, (_, at) => at + 1);
  for (const seed of new Set([recorded?.seed ?? 1, ...all])) {
    const invariant = brokenBy(areas, mutant, seed);
    if (invariant === null) continue;
    if (seed === recorded?.seed && invariant === recorded.invariant) return { seed, invariant };
    if (brokenBy(areas, { ...mutant, name: "none" }, seed) === null) return { seed, invariant };
    throw new Error(`seed ${seed} of ${mutant.area} FAILS WITHOUT ANY BUG`);
  }
  throw new Error(`${mutant.name}: NOT CAUGHT by ${SEEDS_MAX} seeds`);
}

/** The name of the invariant that this seed breaks with the bug, or null. */
export function brokenBy(areas: readonly Area[], mutant: SeededBug, seed: number): string | null {
  using _ = switchOn(mutant.name);
  const report = areas.find(({ name }) => name === mutant.area)?.runSeed?.(seed);
  if (report === undefined) throw new Error(`${mutant.name}: area ${mutant.area} has no seeds`);
  const text = report.violation?.invariant;
  if (text !== undefined && STALE_EDIT.test(text)) throw new Error(`${mutant.name}: ${text}`);
  return text?.split(" ", 1)[0] ?? null;
}
