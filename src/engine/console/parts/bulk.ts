/**
 * An action on a selection that takes many requests. It goes on past a refusal, and stops if the node
 * does not answer. What it has not done stays selected, so that it can be repeated.
 */
import { useEffect, useState } from "preact/hooks";
import type { ObjectEntry, Refusal } from "../api/objects.ts";
import { RequestFailure } from "../api/send.ts";
import { messageOf } from "./state.ts";

const NAMED_MAX = 3;

export type BulkProps = {
  readonly bucket: string;
  readonly chosen: readonly ObjectEntry[];
  /** Called after each run, with the entries that still need the action. */
  after?(rest: readonly ObjectEntry[]): void;
};
type BulkWork = {
  /** How many objects the dialog has counted. */
  readonly count: number;
  readonly batches: AsyncIterable<readonly ObjectEntry[]>;
  act(batch: readonly ObjectEntry[]): Promise<readonly Refusal[]>;
};
type Bulk = {
  readonly chosen: readonly ObjectEntry[];
  /** Aborted once the dialog is closed. */
  readonly closed: AbortSignal;
  readonly progress: string | null;
  /** Throws a report unless everything was done. */
  run(work: BulkWork): Promise<void>;
};

/** A `catch` handler that turns the node's refusal of a request into one for each of its entries. */
export const refusalsFor =
  (entries: readonly ObjectEntry[]) =>
  (error: unknown): Refusal[] => {
    // A 500 may be about one object, which must not hold up the others.
    if (!(error instanceof RequestFailure) || (error.isPassing && error.status !== 500))
      throw error;
    return entries.map(({ key }) => ({ key, reason: error.message }));
  };

function refusalsText(refusals: readonly Refusal[], done: string): string[] {
  const groups = [...Map.groupBy(refusals, ({ reason }) => reason)].slice(0, NAMED_MAX);
  return groups.map(([reason, all]) => {
    const names = all.slice(0, NAMED_MAX).map(({ key }) => key);
    const more = all.length > NAMED_MAX ? ` and ${all.length - NAMED_MAX} more` : "";
    return `${names.join(", ")}${more} could not be ${done}. ${reason}`;
  });
}

export function useBulk(props: BulkProps, done: "deleted" | "restored"): Bulk {
  const [chosen, setChosen] = useState(props.chosen);
  const [progress, setProgress] = useState<string | null>(null);
  const [closing] = useState(new AbortController());
  useEffect(() => () => closing.abort(), []);
  const run = async ({ count, batches, act }: BulkWork): Promise<void> => {
    const refusals: Refusal[] = [];
    const tried = new Set<string>();
    let doneCount = 0;
    let stop: string | null = null;
    try {
      for await (const batch of batches) {
        closing.signal.throwIfAborted();
        const refused = await act(batch).catch(refusalsFor(batch));
        refusals.push(...refused);
        doneCount += batch.length - refused.length;
        // One version of a key says nothing about its others.
        for (const { key, versionId } of batch) if (versionId === null) tried.add(key);
        setProgress(`${doneCount.toLocaleString()} ${done} so far.`);
      }
    } catch (error) {
      stop = messageOf(error);
    }
    const refusedKeys = new Set(refusals.map(({ key }) => key));
    const rest = chosen.filter(({ key, kind }) =>
      kind === "folder"
        ? stop !== null || refusals.some((each) => each.key.startsWith(key))
        : refusedKeys.has(key) || (stop !== null && !tried.has(key)),
    );
    props.after?.(rest);
    if (stop === null && refusals.length === 0) return;
    setChosen(rest);
    setProgress(null);
    const leftCount = stop === null ? 0 : Math.max(0, count - doneCount - refusals.length);
    const counts = Object.entries({ [done]: doneCount, refused: refusals.length, left: leftCount });
    const summary = counts.map(([word, each]) => `${each.toLocaleString()} ${word}`).join(", ");
    throw new Error([`${summary}.`, stop ?? [], refusalsText(refusals, done)].flat().join(" "));
  };
  return { chosen, closed: closing.signal, progress, run };
}
