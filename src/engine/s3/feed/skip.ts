/**
 * Decides what `cairn s3 skip` gives up: the one change at the cursor of a subscriber that fails on it.
 * A cursor cannot pass a later change without passing that one too.
 */
import type { S3Rows } from "../metadata/rows.ts";
import { changeAt, GAP_EVENT, type NumberedChange, START_EVENT, subscribersIn } from "./read.ts";
import type { Subscriber } from "./schema.ts";

export type Skip =
  | { readonly kind: "skip"; readonly skipped: NumberedChange; readonly next: Subscriber }
  | { readonly kind: "unknown" }
  | { readonly kind: "refused"; readonly reason: string };

/** `key` is the key that the operator means, or null for whichever is stuck. */
export function planSkip(rows: S3Rows, feed: number, name: string, key: string | null): Skip {
  const all = subscribersIn(rows, feed, ["webhook", "subscription"]);
  const named = all.filter((each) => each.name === name);
  if (named.length === 0) return { kind: "unknown" };
  const stuck = named.find(({ failure }) => failure !== "");
  const skipped = stuck && changeAt(rows, feed, stuck.cursor);
  if (!stuck || !skipped) return { kind: "refused", reason: "It is not failing on any change." };
  const isGap = [GAP_EVENT, START_EVENT].includes(skipped.event);
  if (isGap && stuck.type === "subscription") {
    const reason =
      "Its comparison of all objects is unfinished, and cannot be skipped. Mend what the copy reports, or start it with --exclude.";
    return { kind: "refused", reason };
  }
  if (key !== null && (isGap || key !== skipped.key)) {
    const oldest = isGap ? "a gap" : `of the key ${JSON.stringify(skipped.key)}`;
    const reason = `Only its oldest waiting change can be skipped, which is ${oldest}.`;
    return { kind: "refused", reason };
  }
  return { kind: "skip", skipped, next: { ...stuck, cursor: skipped.seq + 1, failure: "" } };
}
