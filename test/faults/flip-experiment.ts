/** The experiment of bit flips (`flip-run.ts`): several clusters at once, and a tally of the outcomes. */

import { type FlipResult, planFlips, runFlips } from "./flip-run.ts";
import { runMirrorFlips } from "./mirror-flips.ts";

/** Most of a flip is spent waiting for an election. Only clusters with log flips run the merge. */
const LANES = { store: 2, log: 2, journal: 1 };

/** Further flips, in the files of a mirror. */
const MIRROR_SHARE = 0.25;
const LANE_PORTS = 100;

/** A cluster must not take the ports of another's stopped node. */
function withOwnPorts(binary: string, lane: number): string[] {
  const first = Number.parseInt(process.env["CAIRN_PORTS"] || "20000", 10) + lane * LANE_PORTS;
  return ["env", `CAIRN_PORTS=${first}-${first + LANE_PORTS - 1}`, binary];
}

export async function flipExperiment(
  binary: string,
  { count, seed, part }: { count: number; seed: number; part: string | undefined },
): Promise<{ isOk: boolean; says: string[] }> {
  const results: FlipResult[] = [];
  const tell = (result: FlipResult): void => {
    results.push(result);
    process.stdout.write(`${JSON.stringify(result)}\n`);
  };
  const lanes = Object.entries(LANES).flatMap(([name, laneCount]) => {
    const flips = planFlips(count, seed).filter(
      (flip) => flip.part === name && name === (part ?? name),
    );
    return Map.groupBy(flips, (_, at) => at % laneCount)
      .values()
      .toArray();
  });
  await Promise.all(lanes.map((flips, at) => runFlips(withOwnPorts(binary, at), flips, tell)));
  const ofMirrors = { count: part === "mirror" ? count : Math.ceil(count * MIRROR_SHARE), seed };
  if ((part ?? "mirror") === "mirror") await runMirrorFlips([binary], ofMirrors, tell);
  const tally = Map.groupBy(results, (each) => `${each.part}, ${each.role}: ${each.outcome}`);
  return {
    isOk: results.length > 0 && results.every(({ outcome }) => outcome !== "FAILED"),
    says: [...tally].map(([what, all]) => `${what} ${all.length}`).sort(),
  };
}
