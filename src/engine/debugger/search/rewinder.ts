/**
 * A second world that can be put back to a session's present state, any number of times.
 */

import { Checkpoint } from "../../sim/world/checkpoint.ts";
import type { VerbCall } from "../grammar/grammar.ts";
import { type ShouldStop, VerbRunner } from "../stage/stage.ts";
import type { Area } from "../verbs/area.ts";

export class Rewinder {
  private readonly area: Area;
  private readonly done: readonly VerbCall[];
  /** How many commands lead to the last state of which a checkpoint can be taken. The first replay finds out. */
  private plainCount = 0;
  private kept: { readonly stage: VerbRunner; readonly checkpoint: Checkpoint } | null = null;

  /** `done` are the session's commands, from its `world` line on. */
  constructor(area: Area, done: readonly VerbCall[]) {
    this.area = area;
    this.done = done;
  }

  /** Returns the world in the session's state, or null if that was interrupted. */
  rewind(shouldStop: ShouldStop): VerbRunner | null {
    const { done, kept, plainCount } = this;
    kept?.checkpoint.restore();
    const stage = kept?.stage ?? new VerbRunner(this.area, done[0]?.slice(2) ?? []);
    for (let count = kept === null ? 1 : plainCount; ; count++) {
      if (plainCount === 0 && stage.isPlain) this.plainCount = count;
      if (kept === null && count === plainCount)
        this.kept = { stage, checkpoint: new Checkpoint(stage.sim) };
      const call = done[count];
      if (call === undefined) return stage;
      if (stage.perform(call, shouldStop).isInterrupted) return null;
    }
  }
}
