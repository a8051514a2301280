/**
 * What `whatif` and `search` need to know of each service of a world: its design, who has which role, the clients
 * that measure a pause, and the facts of its state.
 */
import type { OwedWork } from "../../base/backlog.ts";
import type { NodeId } from "../../base/ids.ts";
import type { ServiceProbe } from "../../sim/probes/client.ts";
import type { Design } from "../steps/designs.ts";
import type { DesignProgress } from "../steps/progress.ts";
import type { Fact } from "./facts.ts";

/** Work that real nodes do by themselves, and that this world does only on request. */
export type ManualWork = {
  readonly service: string;
  /** The verb that does the work once. */
  readonly verb: string;
  /** Called before the verb. The returned test says whether the service has worked since. */
  watch(): (hasFailed: boolean) => boolean;
};

export type NodeWork = { readonly node: NodeId; readonly work: OwedWork };

export type Subject = {
  readonly design: Design;
  /** The nodes that have the service's roles now. The design's steps cast further roles. */
  roles(): Readonly<Record<string, NodeId | null | undefined>>;
  probes(): readonly ServiceProbe[];
  /** Whether the cluster has nothing left that it goes on with by itself. */
  isSettled(progress: DesignProgress): boolean;
  /** Reads the service's state. It may let time pass. */
  facts(progress: DesignProgress): Fact[];
  /** Whether a fact is one of the few that sum up the design's work. */
  sumsUp(fact: Fact, progress: DesignProgress): boolean;
  /** The requests and steps that `search` tries, as lines. `up` are the running nodes, and `turn` makes each write differ. */
  work(up: readonly NodeId[], turn: number): readonly string[];
  manualWork?(): ManualWork | null;
  /** The background work that the running nodes owe. */
  backlog?(): NodeWork[];
  /** The lines that end the faults of the service's own verbs. */
  repairs?(): string[];
};
