/**
 * The verbs of which a row of `whatif` is made. They are ordinary verbs, so a row can be typed, opened,
 * undone and saved.
 */
import type { Verb } from "../verbs/area.ts";
import type { ScenarioSim } from "../verbs/verbs.ts";

export const trialVerbs: readonly Verb<ScenarioSim>[] = [
  {
    name: "steps",
    usages: [""],
    example: "steps",
    summary:
      "list the steps of this world's designs, with * for those of the latest round; `run until=step(8)`, `break step 8`, `when` and `whatif` take a number, a name, or both design and step, as in sync,8",
    isReading: true,
    run: ({ steps }) => steps.lines(),
  },
  {
    name: "when",
    usages: ["step STEP FAULT", "message NUMBER FAULT"],
    example: "when step 1 crash a",
    summary:
      "run the verb FAULT, or several in quotes, right after a step, or before the NUMBERth message from now that is not routine; that may be in the middle of another verb; probes then write until `outcome`",
    // The session gives the call to `Trial.arm` itself, since the fault's words must keep their order.
    run: () => null,
  },
  {
    name: "outcome",
    usages: [""],
    example: "outcome",
    summary:
      "let probes write until the cluster has dealt with a fault, and say how its work ended, how long each service paused, which answered writes are lost, who is behind, and what garbage is left",
    run({ trial }, words) {
      words.done();
      return trial.outcome();
    },
  },
];
