/**
 * Records a seed's actions and the random state that each used
 * (docs/design/simulator.md). A replay can omit some actions without changing the others, which
 * shrinks a failure of hundreds of actions to the few that matter. If a seed makes several runs,
 * their actions are numbered consecutively. The randomness of links and disks is not recorded.
 */
import type { Prng } from "../../base/prng.ts";

type Action = { readonly before: Prng; readonly after: Prng };
type Run = { readonly actions: Action[]; end: Prng };

/** The fault phase of a seed run, in which random actions alternate with passing time. */
export type FaultPhase = {
  readonly rng: Prng;
  /** Whether there is time for another action. A broken invariant ends any run. */
  readonly isOpen: () => boolean;
  readonly isBroken: () => boolean;
  act(): void;
  /** Lets time pass. */
  drift(): void;
};

/** Performs a seed run's random actions. With `tape`, it records or replays them. */
export function runFaultPhase(actions: FaultPhase, tape: ActionRecording | undefined): void {
  if (tape !== undefined) {
    tape.run(actions);
    return;
  }
  while (actions.isOpen() && !actions.isBroken()) {
    actions.act();
    actions.drift();
  }
}

export class ActionRecording {
  private readonly runs: Run[] = [];
  /** The actions to replay, or null while recording. */
  private kept: ReadonlySet<number> | null = null;
  private runNumber = 0;
  private actionNumber = 0;

  get actionCount(): number {
    return this.runs.reduce((sum, { actions }) => sum + actions.length, 0);
  }

  /** Switches to replay, with only these actions. */
  rewind(kept: Iterable<number>): this {
    this.kept = new Set(kept);
    this.runNumber = 0;
    this.actionNumber = 0;
    return this;
  }

  run(actions: FaultPhase): void {
    if (this.kept === null) this.record(actions);
    else this.play(actions, this.kept, this.runs[this.runNumber++]);
  }

  private record({ rng, isOpen, isBroken, act, drift }: FaultPhase): void {
    const run: Run = { actions: [], end: rng };
    this.runs.push(run);
    while (isOpen() && !isBroken()) {
      const before = { ...rng };
      act();
      run.actions.push({ before, after: { ...rng } });
      drift();
    }
    run.end = { ...rng };
  }

  /** Replays the kept actions of one run. A run that the recording never reached has none. */
  private play(
    { rng, isBroken, act, drift }: FaultPhase,
    kept: ReadonlySet<number>,
    run: Run | undefined,
  ): void {
    if (run === undefined) return;
    for (const { before, after } of run.actions) {
      const number = this.actionNumber++;
      if (isBroken()) continue;
      Object.assign(rng, before);
      if (kept.has(number)) act();
      Object.assign(rng, after);
      drift();
    }
    Object.assign(rng, run.end);
  }
}
