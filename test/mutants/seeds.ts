/** Runs seeds against deliberate bugs. `fixtures/mutants.txt` records one that catches each. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Area } from "../../src/engine/sim/story/area.ts";
import { type Mutant, ROOT } from "./mutant.ts";
import { importSwitched, switchOn } from "./switched.ts";

export const SEEDS_FILE = join(ROOT, "fixtures", "mutants.txt");
/** An edit that names something that is gone fails too, but proves nothing. */
export const STALE_EDIT = /ReferenceError|is not defined|is not a function/;

export type Catch = { readonly seed: number; readonly invariant: string };

export function recordedSeeds(): Map<string, Catch> {
  const lines = readFileSync(SEEDS_FILE, "utf8").matchAll(/^([^#\s]+) (\d+) (\S+)$/gm);
  return new Map(
    [...lines].map(([, name = "", seed, invariant = ""]) => [
      name,
      { seed: Number(seed), invariant },
    ]),
  );
}

export const switchedAreas = async (names?: readonly string[]): Promise<readonly Area[]> =>
  (await importSwitched<{ areas: readonly Area[] }>("src/engine/sim/areas.ts", names)).areas;

/** The name of the invariant that this seed breaks with the bug, or null. */
export function brokenBy(areas: readonly Area[], mutant: Mutant, seed: number): string | null {
  using _ = switchOn(mutant.name);
  const report = areas.find(({ name }) => name === mutant.area)?.runSeed?.(seed);
  if (report === undefined) throw new Error(`${mutant.name}: area ${mutant.area} has no seeds`);
  const text = report.violation?.invariant;
  if (text !== undefined && STALE_EDIT.test(text)) throw new Error(`${mutant.name}: ${text}`);
  return text?.split(" ", 1)[0] ?? null;
}
