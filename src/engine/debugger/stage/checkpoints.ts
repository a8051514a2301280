/**
 * Decides when a session takes a checkpoint, and which ones it keeps. One is taken whenever the
 * work since the last is a sixteenth of all work so far. That bounds the replay of an `undo` at any
 * length, while the number of checkpoints grows only with the logarithm of the work.
 */
import { Checkpoint } from "../../sim/world/checkpoint.ts";
import type { VerbRunner } from "./stage.ts";

const SHARE = 1 / 16;
const KEPT_MAX = 32;

type Kept = {
  readonly stage: VerbRunner;
  /** The number of commands that the world had run when the checkpoint was taken. */
  readonly position: number;
  /** The cost of replaying up to the checkpoint, in events plus commands. */
  readonly work: number;
  readonly checkpoint: Checkpoint;
};

export class Checkpoints {
  /** The checkpoints in the order of their positions. */
  private kept: Kept[] = [];

  /** Takes a checkpoint of the state after `position` commands, if one is due and possible. */
  offer(stage: VerbRunner, position: number): void {
    const before = this.nearest(position);
    const work = stage.sim.world.eventCount + position;
    if (before !== undefined && work - before.work < SHARE * work) return;
    if (!stage.isPlain) return;
    const checkpoint = new Checkpoint(stage.sim, before?.checkpoint);
    const at = this.kept.filter((each) => each.position <= position).length;
    this.kept.splice(at, 0, { stage, position, work, checkpoint });
    if (this.kept.length > KEPT_MAX) this.thin(at);
  }

  /** The latest checkpoint at or before a position. */
  nearest(position: number): Kept | undefined {
    return this.kept.findLast((each) => each.position <= position);
  }

  forgetAfter(position: number): void {
    this.kept = this.kept.filter((each) => each.position <= position);
  }

  /** Evicts the checkpoint that leaves the smallest gap, but not the first, the last or the newest. */
  private thin(newest: number): void {
    const gaps = this.kept.map((_, at) => {
      const [before, after] = [this.kept[at - 1], this.kept[at + 1]];
      const isNeeded = before === undefined || after === undefined || at === newest;
      return isNeeded ? Number.POSITIVE_INFINITY : after.work - before.work;
    });
    this.kept.splice(gaps.indexOf(Math.min(...gaps)), 1);
  }
}
