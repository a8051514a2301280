/**
 * What a reading verb may use of its session, beside the world: files, the terminal's width, and a
 * replay of the commands so far.
 */
import { EngineError } from "../../base/errors.ts";
import type { ReplayWatcher } from "../../sim/world/trace.ts";
import type { VerbCall } from "../grammar/grammar.ts";
import type { ScenarioSim } from "./verbs.ts";

/**
 * Runs the session's commands again in another world, from the one that has the event `first`, until
 * the watcher is done or the present is reached. Returns false if that was interrupted.
 */
export type Replay = (
  first: number,
  attach: (sim: ScenarioSim) => ReplayWatcher & { readonly isDone: boolean },
) => boolean;

type ShouldStop = (progress: () => string) => boolean;

/** What a replay needs of the runner of another world's verbs (`stage.ts`). */
export type OtherWorld = {
  readonly sim: ScenarioSim;
  perform(
    call: VerbCall,
    shouldStop: ShouldStop,
    options: { isFarEnough(): boolean },
  ): { readonly answer: readonly string[] | null; readonly isInterrupted: boolean };
  look(call: VerbCall): { readonly lines: readonly string[]; readonly code: string | null };
};

export type History = {
  /** The first event of a command. Earlier ones created the world, and cannot be watched. */
  readonly first: number;
  readonly worldLine: string;
  readonly replay: Replay;
  /** The commands that lead to the present state, from the `world` line on, and the requests that were refused. */
  commands(): readonly VerbCall[];
  /** Creates another world of the session's area. */
  open(worldLine: VerbCall): OtherWorld;
  readonly shouldStop: ShouldStop;
  /** The event that `events`, `why` or `show` named last, or NO_CAUSE if the world has moved since. */
  readonly lookedAt: { number: number };
};

export type SessionAccess = {
  /** File access, or null if the session may not touch files. */
  readonly files: { write(path: string, text: string): void } | null;
  /** The script and styles of the page of a run, or null if the session has none. */
  readonly page: { readonly script: string; readonly styles: string } | null;
  readonly columns: number;
  /** The session's past, or null if the verb is part of a fault or a plan. */
  readonly history: History | null;
};

export type SessionSim = ScenarioSim & { readonly session: SessionAccess };

export const COLUMNS_MIN = 80;
export const NO_SESSION: SessionAccess = {
  files: null,
  page: null,
  columns: COLUMNS_MIN,
  history: null,
};

export function historyOf({ history }: SessionAccess, verb: string): History {
  if (history !== null) return history;
  throw new EngineError("NOT_ALLOWED", `${verb}: a fault or a plan cannot replay the session`);
}
