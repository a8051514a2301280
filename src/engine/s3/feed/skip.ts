/**
 * Decides what `cairn s3 skip` gives up: the one change at the cursor of a subscriber that fails on it.
 * A cursor cannot pass a later change without passing that one too. Of a copy's comparison, it gives up
 * the keys that are left over.
 */
import { pluralized } from "../../base/text.ts";
import { isFailing, type Leftover, parseFailure } from "../metadata/feed/failure.ts";
import {
  changeAt,
  GAP_EVENT,
  type NumberedChange,
  START_EVENT,
  subscribersIn,
} from "../metadata/feed/read.ts";
import type { Subscriber } from "../metadata/feed/schema.ts";
import type { S3Rows } from "../metadata/rows.ts";

export type Skip =
  | {
      readonly kind: "skip";
      readonly skipped: Pick<NumberedChange, "event" | "key">;
      /** The number of keys that are given up. */
      readonly count: number;
      readonly next: Subscriber;
    }
  | { readonly kind: "unknown" }
  | { readonly kind: "refused"; readonly reason: string };

/** `key` is the key that the operator means, or null for whichever is stuck. */
export function planSkip(rows: S3Rows, feed: number, name: string, key: string | null): Skip {
  const all = subscribersIn(rows, feed, ["webhook", "subscription"]);
  const named = all.filter((each) => each.name === name);
  if (named.length === 0) return { kind: "unknown" };
  const stuck = named.find(({ failure }) => isFailing(failure));
  const skipped = stuck && changeAt(rows, feed, stuck.cursor);
  if (!stuck || !skipped) return { kind: "refused", reason: "It is not failing on any change." };
  const { leftover } = parseFailure(stuck.failure);
  if (leftover !== null) return planLeftoverSkip(stuck, leftover, key);
  const isGap = [GAP_EVENT, START_EVENT].includes(skipped.event);
  if (isGap && stuck.type === "subscription") {
    const reason =
      "Its comparison has yet to try some keys, or they fail for a passing reason. Let the copy run until it only reports refusals.";
    return { kind: "refused", reason };
  }
  if (key !== null && (isGap || key !== skipped.key)) {
    const oldest = isGap ? "a gap" : `of the key ${JSON.stringify(skipped.key)}`;
    const reason = `Only its oldest waiting change can be skipped, which is ${oldest}.`;
    return { kind: "refused", reason };
  }
  const next = { ...stuck, cursor: skipped.seq + 1, failure: "" };
  return { kind: "skip", skipped, count: 1, next };
}

function planLeftoverSkip(stuck: Subscriber, leftover: Leftover, key: string | null): Skip {
  const { count, cursor } = leftover;
  if (key !== null && (count > 1 || key !== leftover.key)) {
    const first = leftover.key === null ? "" : `, beginning with ${JSON.stringify(leftover.key)}`;
    const reason = `Its comparison has left ${pluralized(count, "key")} over${first}. Name no key to skip all that is left.`;
    return { kind: "refused", reason };
  }
  const skipped = { event: GAP_EVENT, key: leftover.key ?? "" };
  return { kind: "skip", skipped, count, next: { ...stuck, cursor, failure: "" } };
}
