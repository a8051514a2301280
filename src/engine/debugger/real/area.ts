/**
 * The area `real`: whole nodes, as in the area `node`, with the state of a real cluster
 * (docs/repl.md). The simulator reads no files, so the REPL says how a path becomes an image.
 */
import type { ClusterImage } from "../../assembly/image.ts";
import { mergeVerbs } from "../log/verbs.ts";
import { nodeSpec } from "../node/area.ts";
import { type Area, defineArea, type Verb } from "../verbs/area.ts";
import { watchAssumptions } from "./assumptions.ts";
import { withCaveats } from "./caveats.ts";
import { type RealSim, realSimOf, WRITTEN_BYTES_MAX } from "./simulation.ts";
import { realStatus } from "./status.ts";
import { realVerbs } from "./verbs.ts";

/** The verbs that a real cluster's world lacks: `audit` would sign with a real key, and `chunks` read every chunk. */
const LEFT_OUT = /^(audit|chunks)\b/;

/** The area `node` leaves out `log init`, but a real cluster may need it. */
const borrowedVerbs = mergeVerbs
  .filter(({ name }) => name === "log init")
  .map((verb): Verb<RealSim> => ({ ...verb, run: ({ log }, words) => verb.run(log, words) }));

export function realArea(openImage: (paths: readonly string[]) => ClusterImage): Area {
  const { runSeed: _, nodeCounts: __, ...shared } = nodeSpec;
  return defineArea<RealSim>({
    ...shared,
    name: "real",
    summary:
      "a real cluster, from a capture or the directories of its stopped nodes; they are only read",
    example: "world real ./cluster",
    usages: ["PATH… [seed=1] [memory=1G]", "from=PATH [seed=1] [memory=1G]"],
    makeWorld(words) {
      const seed = words.count("seed", 1);
      const bytesMax = words.asSize("memory", words.key("memory") ?? String(WRITTEN_BYTES_MAX));
      const paths = [words.text("from"), ...words.rest()];
      words.done();
      const image = openImage(paths);
      const sim = realSimOf(image, seed, bytesMax);
      watchAssumptions(sim, image);
      return sim;
    },
    verbs: [
      ...realVerbs,
      ...borrowedVerbs,
      ...shared.verbs.filter(({ name }) => !LEFT_OUT.test(name)),
    ].map(withCaveats),
    status: realStatus,
  });
}
