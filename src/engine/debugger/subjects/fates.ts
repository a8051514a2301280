/**
 * Decides what became of the writes to one key of the store, or to one object, from what their clients
 * were told and what the store holds now.
 */

import type { Fate, KeyWrite } from "../../sim/world/write-fates.ts";

export type HeldKey = { readonly content: string; readonly version: number };

/**
 * The fate of the last write, unless an acknowledged one is lost. `isDecided` is false while no node
 * leads, since a write without an answer may then still be chosen or dropped.
 */
export function fateOf(
  writes: readonly KeyWrite[],
  held: HeldKey | null,
  isDecided: boolean,
): Fate {
  const answered = writes.filter(({ version }) => version !== null);
  const newest = answered.toSorted((a, b) => (a.version ?? 0) - (b.version ?? 0)).at(-1);
  const mayDelete = (write: KeyWrite): boolean =>
    (write === newest || write.version === null) &&
    (write.content === null || write.mayExpire === true);
  const isKept = held === null ? writes.some(mayDelete) : held.version >= (newest?.version ?? 0);
  if (newest !== undefined && !isKept) return "lost";
  const { content, version, isOpen } = writes.at(-1) as KeyWrite;
  if (version !== null) return content === null ? "deleted" : "stored";
  if (!isDecided) return "unknown";
  if ((held?.content ?? null) === content)
    return held === null ? "deleted-anyway" : "stored-anyway";
  if (isOpen) return "open";
  return held === null ? "absent" : "unchanged";
}
