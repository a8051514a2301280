/**
 * One life of a cluster: a world of whole nodes, the lines that were typed in it, and notes of what its
 * clients were told. Only lines change the world, so the same lines repeat the life in the REPL.
 */
import type { NodeId } from "../../base/ids.ts";
import { BrokenInvariant, invariant } from "../../base/invariant.ts";
import { nextBelow, type Prng, pickRandom } from "../../base/prng.ts";
import type { Assessment } from "../../health/assess.ts";
import { assessWorld } from "../../sim/operations/assessment.ts";
import { parseCalls, type VerbCall } from "../grammar/grammar.ts";
import { type NodeSim, nodeArea } from "../node/area.ts";
import { toVerbFailure, type VerbOutcome, VerbRunner } from "../stage/stage.ts";

/** The words that a read must show, or null if it must find nothing. */
export type Content = string | null;

/** What the life knows of one object, key, block or entry. */
export type Note = {
  /** Returns the line that reads it through a node. */
  readonly read: (via: NodeId) => string;
  /** The last acknowledged content. */
  content: Content;
  /** The contents of writes that were not acknowledged, which may take effect at any time. */
  readonly doubts: Set<Content>;
  /** Whether the content comes only in time, as the signature of an entry or the end of a lease does. */
  readonly isEventual?: boolean;
};

export type LineResult = {
  readonly output: string;
  /** The code of the line's error. A request that still waits has TIMEOUT. */
  readonly code: string | null;
};

export class Life {
  readonly rng: Prng;
  readonly sim: NodeSim;
  readonly lines: string[];
  readonly notes = new Map<string, Note>();
  /** The state of each access key, and of the bucket's policy. */
  readonly access = new Map<string, Pick<Note, "content" | "doubts">>();
  /** For each accident that lasts, the line that ends it. */
  readonly repairs = new Set<string>();
  /** The lines that give small and full disks their room. */
  readonly cleanups = new Set<string>();
  /** Whether a disk has damage that no scrub has looked for, so that health cannot know of it. */
  hasHiddenDamage = false;
  /** Whether roles or a list of disks were changed so lately that the nodes may not have read that yet. */
  isChangeUnseen = false;
  private readonly runner: VerbRunner;
  private lastNumber = 0;

  constructor(rng: Prng, worldLine: string) {
    this.rng = rng;
    this.lines = [worldLine];
    this.runner = new VerbRunner(nodeArea, callOf(worldLine).slice(2));
    this.sim = this.runner.open.memory as NodeSim;
  }

  get members(): readonly NodeId[] {
    return this.sim.store.scenario.nodeIds;
  }

  get running(): NodeId[] {
    return this.members.filter((id) => this.sim.store.scenario.isUp(id));
  }

  /** What `cairn status` and `cairn doctor` say now. */
  get health(): Assessment {
    return assessWorld(this.sim.operations);
  }

  /** Whether a command that begins with these words still runs. */
  isRunning(words: string): boolean {
    return this.runner.open.requests().some(({ text }) => text.startsWith(words));
  }

  /** Runs a line. Throws BrokenInvariant if it breaks an invariant. */
  type(line: string): LineResult {
    const { runner, sim } = this;
    const before = new Set(runner.open.requests());
    this.lines.push(line);
    const { answer, failure } = this.perform(line);
    const [violation] = sim.world.violations;
    if (violation !== undefined) throw new BrokenInvariant(violation.invariant);
    if (failure?.code === "VIOLATION") throw new BrokenInvariant(failure.message);
    invariant(answer !== null && failure?.code !== "PARSE", `Life-line no verb takes \`${line}\``);
    const isWaiting = runner.open.requests().some((request) => !before.has(request));
    return { output: answer.join("\n"), code: failure?.code ?? (isWaiting ? "TIMEOUT" : null) };
  }

  /** A verb that only reads throws its error, and any other returns it. */
  private perform(line: string): Pick<VerbOutcome, "answer" | "failure"> {
    try {
      return this.runner.perform(callOf(line), () => false);
    } catch (error) {
      const failure = toVerbFailure(error);
      return { answer: [failure.message], failure };
    }
  }

  /** Runs a line that gives these contents to these notes. Returns whether it was acknowledged. */
  write(
    line: string,
    changes: readonly (readonly [Pick<Note, "content" | "doubts">, Content])[],
  ): boolean {
    const isAcknowledged = this.type(line).code === null;
    for (const [note, content] of changes)
      if (isAcknowledged) note.content = content;
      else note.doubts.add(content);
    return isAcknowledged;
  }

  /** Finds the note of this name, or begins one. */
  note(name: string, read: Note["read"], content: Content = null, isEventual = false): Note {
    return this.notes.getOrInsert(name, { read, content, doubts: new Set(), isEventual });
  }

  /** Returns a number that no other name or value of this life has. */
  fresh(): number {
    return ++this.lastNumber;
  }

  pick<T>(...options: readonly T[]): T {
    return pickRandom(this.rng, options);
  }

  below(count: number): number {
    return nextBelow(this.rng, count);
  }

  anyMember(): NodeId {
    return this.pick(...this.members);
  }

  /** A running node, if there is one. */
  via(): NodeId {
    return this.running.length > 0 ? this.pick(...this.running) : this.anyMember();
  }
}

const callOf = (line: string): VerbCall => parseCalls(line)[0] ?? [];
