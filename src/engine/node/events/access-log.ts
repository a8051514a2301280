/**
 * Limits the lines about access (docs/reference/access.md). Strangers can cause refusals at will, so
 * each message has a budget of its own, of which one client gets only a part.
 */
import type { AccessMessage, LogAccess } from "../../http/access.ts";
import type { EventFields } from "../../operations/deps.ts";

export const ACCESS_WINDOW_MS = 60_000;

type Level = "info" | "warn";
type Rule = {
  readonly level: Level;
  readonly linesMax: number;
  readonly perClientMax: number;
  /** Whether a repeat of a line is only counted, so that a client's retries hide no other line. */
  readonly skipsRepeats?: boolean;
};

const RULES: Readonly<Record<AccessMessage, Rule>> = {
  "signed in": { level: "info", linesMax: 600, perClientMax: 300 },
  "sign-in refused": { level: "warn", linesMax: 60, perClientMax: 20, skipsRepeats: true },
  // Every open port is scanned, which is no fault of the node.
  "access refused": { level: "info", linesMax: 60, perClientMax: 20, skipsRepeats: true },
  "rights changed": { level: "info", linesMax: 2_000, perClientMax: 2_000 },
};

type WriteLine = (level: Level, message: string, fields: EventFields) => void;
type Budget = {
  written: number;
  leftOut: number;
  readonly byClient: Map<unknown, number>;
  readonly seen: Set<string>;
};

export class AccessLog {
  /** Gets every line, whatever the budgets. */
  onLine: LogAccess = () => {};
  private readonly write: WriteLine;
  private readonly budgets = new Map<AccessMessage, Budget>();
  private timer: Timer | undefined;

  constructor(write: WriteLine) {
    this.write = write;
  }

  readonly log: LogAccess = (message, fields) => {
    this.onLine(message, fields);
    this.timer ??= setTimeout(() => this.endWindow(), ACCESS_WINDOW_MS).unref();
    const { level, linesMax, perClientMax, skipsRepeats } = RULES[message];
    const budget = this.budgets.getOrInsertComputed(message, () => ({
      written: 0,
      leftOut: 0,
      byClient: new Map(),
      seen: new Set(),
    }));
    const ofClient = budget.byClient.get(fields["client"]) ?? 0;
    const line = JSON.stringify({ ...fields, request: undefined });
    if (budget.written >= linesMax || ofClient >= perClientMax || budget.seen.has(line)) {
      budget.leftOut++;
      return;
    }
    budget.written++;
    if (skipsRepeats) budget.seen.add(line);
    budget.byClient.set(fields["client"], ofClient + 1);
    this.write(level, message, fields);
  };

  /** Says how many lines were left out, and renews the budgets. */
  endWindow(): void {
    clearTimeout(this.timer);
    this.timer = undefined;
    for (const [of, { leftOut }] of this.budgets)
      if (leftOut > 0) this.write(RULES[of].level, "lines left out", { of, count: leftOut });
    this.budgets.clear();
  }
}
