/** The seed that catches each deliberate bug, as `npm run mutants` has recorded it. */
import recorded from "../../fixtures/mutants.txt" with { type: "text" };

export type Catch = { readonly seed: number; readonly invariant: string };

export function recordedSeeds(): Map<string, Catch> {
  const lines = recorded.matchAll(/^([^#\s]+) (\d+) (\S+)$/gm);
  return new Map(
    [...lines].map(([, name = "", seed, invariant = ""]) => [
      name,
      { seed: Number(seed), invariant },
    ]),
  );
}
