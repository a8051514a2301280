/**
 * The verbs of which a run of `rehearse` is made. They are ordinary verbs, so a run can be opened,
 * undone and saved like any session.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { pickRandom, prng } from "../../base/prng.ts";
import { FAULT_INJECTORS, FAULT_KINDS } from "../../sim/probes/fault.ts";
import { runFor } from "../../sim/world/steer.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import { type Assumption, type RunVerdict, verdictLines } from "../subjects/verdict.ts";
import type { Simulation, Verb } from "../verbs/area.ts";
import { OUTAGE_WAIT_MS, Workload, type WorkloadServices } from "./workload.ts";

/** The state of a rehearsal's run within a world. */
export class RehearsalState {
  workload: Workload | null = null;
  /** The result of the last `verdict`. */
  verdict: RunVerdict | null = null;
  /** The number of faults that have not ended yet. */
  faultCount = 0;
  hasSlowPart = false;
  /** What the simulation leaves unchecked: missing parts of the real cluster, and steps left to the operator. */
  readonly gaps: string[] = [];
  /** The unknown facts about the real cluster on which this run has depended. */
  readonly assumptions: Assumption[] = [];
  /** The nodes and disks that may still be catching up in reality, each with its node. */
  readonly filling = new Map<string, NodeId>();
  /** The unlisted disks that may still have data in reality. */
  readonly emptying = new Set<string>();

  /** Records an assumption. `text` completes the sentence "the plan depends on". */
  assume(text: string, { isOptimistic } = { isOptimistic: true }): void {
    if (!this.assumptions.some((each) => each.text === text))
      this.assumptions.push({ text, isOptimistic });
  }

  get isAtRest(): boolean {
    return this.workload === null && this.faultCount === 0;
  }
}

type TrialSim = Simulation & WorkloadServices & { readonly trial: RehearsalState };

/** The choices for a link's longest delay, from one rack to a busy network. */
const DELAYS_MS = [1, 2, 3, 8];
const FAULT_MS = 5_000;

function fault({ store, operations, trial }: TrialSim, words: VerbArgs): string[] {
  const name = words.text("kind");
  const kind = FAULT_KINDS.find((each) => each === name);
  if (kind === undefined) throw words.refuse(`${name}: expected ${FAULT_KINDS.join(", ")}`);
  const id = nodeAmong(store.world.nodeIds(), words.text("node"));
  const [afterMs, forMs] = [words.ms("after", 0), words.ms("for", FAULT_MS)];
  words.done();
  const { operator } = operations;
  trial.faultCount++;
  operator.after(afterMs, `fault: the ${kind} of ${id} begins`, () => {
    const end = FAULT_INJECTORS[kind](store.scenario, id);
    operator.after(forMs, `fault: the ${kind} of ${id} ends`, () => {
      trial.faultCount--;
      end();
    });
  });
  return [`${id}: a ${kind} begins in ${afterMs} ms, and lasts ${forMs} ms`];
}

export const rehearsalVerbs: readonly Verb<TrialSim>[] = [
  {
    name: "schedule",
    usages: ["NUMBER"],
    example: "schedule 7",
    summary: "go on with other random choices, and with delays that vary from message to message",
    run({ store: { scenario } }, words) {
      const number = words.count("number", undefined, 2 ** 32 - 1);
      words.done();
      const { rng, network } = scenario.world;
      Object.assign(rng, prng(number));
      const delayMs = pickRandom(rng, DELAYS_MS);
      network.faults = { ...network.faults, delayMs: [1, delayMs] };
      return [`schedule ${number}: a message takes up to ${delayMs} ms`];
    },
  },
  {
    name: "workload",
    usages: ["on|off"],
    example: "workload on",
    summary: "start or stop clients that write to every service while time passes",
    run(sim, words) {
      const isOn = words.either("on", "off");
      words.done();
      const { trial } = sim;
      trial.workload?.stop();
      trial.workload = isOn ? new Workload(sim) : null;
      const services = trial.workload?.begin();
      return [
        services === undefined ? "no client writes" : `clients write to ${services.join(", ")}`,
      ];
    },
  },
  {
    name: "fault",
    usages: ["crash|cut|stall NODE [after=0ms] [for=5s]"],
    example: "fault cut c after=1s",
    summary:
      "crash a node, cut its links or stall its disk for a while; the fault begins and ends as time passes",
    run: fault,
  },
  {
    name: "verdict",
    usages: [""],
    example: "workload on; verdict",
    summary:
      "end the workload, show each service's longest outage, and look for every acknowledged write; it starts all nodes if a volume cannot be read otherwise",
    run({ world, trial }, words) {
      words.done();
      const { workload } = trial;
      if (workload === null)
        throw new EngineError("NOT_READY", "verdict: no client writes; begin with `workload on`");
      runFor(world, OUTAGE_WAIT_MS, () => trial.faultCount === 0);
      const verdict = workload.end(trial.assumptions);
      trial.verdict = {
        ...verdict,
        hasSlowPart: trial.hasSlowPart,
        unchecked: [...new Set(trial.gaps), ...verdict.unchecked],
      };
      trial.workload = null;
      return verdictLines(trial.verdict);
    },
  },
];
