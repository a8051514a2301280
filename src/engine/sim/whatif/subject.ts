/**
 * What `whatif` needs to know of each service of a world: its design, who has which role, the clients
 * that measure a pause, and how its work has ended.
 */
import type { NodeId } from "../../base/ids.ts";
import type { ServiceProbe } from "../rehearse/client.ts";
import type { Design } from "../steps/designs.ts";
import type { DesignProgress } from "../steps/progress.ts";

/** The state of a design's work. It is final unless the cluster goes on with it by itself. */
export type Ending = { readonly text: string; readonly isFinal: boolean };

export type Subject = {
  readonly design: Design;
  /** The nodes that have the service's roles now. The design's steps cast further roles. */
  roles(): Readonly<Record<string, NodeId | null | undefined>>;
  probes(): readonly ServiceProbe[];
  /** Returns null if the service was given no work. */
  ending(progress: DesignProgress): Ending | null;
};
