/**
 * What the run of one seed is given, and what it reports.
 */

import type { AnyWorld, Violation } from "../world/any-world.ts";
import type { ActionRecording } from "../world/tape.ts";

export type SeedReport = {
  readonly seed: number;
  readonly events: number;
  readonly traceHash: string;
  readonly violation: Violation | null;
  readonly marks: ReadonlyMap<string, number>;
  /** The lines that repeat the run in the REPL, if it consists of lines. */
  readonly lines?: readonly string[];
};

/** The parameters of a seed that the user may fix. The rest are random. */
export type SeedBounds = {
  /** The number of simulator events after which the run stops injecting faults. */
  readonly eventsMax?: number | undefined;
  readonly nodeCount?: number | undefined;
};

export type SeedOptions = SeedBounds & {
  /** Called with each world that the seed creates, before anything happens in it. */
  readonly onWorld?: ((world: AnyWorld) => void) | undefined;
  /** Records the run's random actions, or replays a subset of them for shrinking. */
  readonly tape?: ActionRecording | undefined;
};
