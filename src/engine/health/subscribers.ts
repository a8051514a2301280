/**
 * Judges the webhooks and subscriptions of S3's feed of changes. A short wait is normal. A long one,
 * a gap or a stopped copy is a problem that names the subscriber.
 */
import { escapeLine, pluralized, shellQuote } from "../base/text.ts";
import { isStopped } from "../s3/metadata/feed/failure.ts";
import type { Problem, SubscriberOverview } from "./overview.ts";

const WAIT_MS_MAX = 60_000;
const NAMED_COUNT_MAX = 10;
const FIX = 'see "When a subscriber is behind" in docs/reference/events.md';

export function subscriberProblems(subscribers: readonly SubscriberOverview[]): Problem[] {
  const behind = subscribers.filter(
    ({ waitMs, missed, failure }) => waitMs > WAIT_MS_MAX || missed > 0 || isStopped(failure),
  );
  return behind
    .slice(0, NAMED_COUNT_MAX)
    .map(({ type, name, bucket, backlog, waitMs, missed, failure, key }) => {
      const lag =
        missed > 0
          ? `has missed ${pluralized(missed, "change")}, and ${backlog} more wait`
          : backlog === 0
            ? "would get no change"
            : `is ${pluralized(backlog, "change")} behind, the oldest by ${pluralized(Math.floor(waitMs / 60_000), "minute")}`;
      const where = key ? `, at the key ${escapeLine(JSON.stringify(key))}` : "";
      const text = `the ${type} ${name} of ${bucket} ${lag}${where}${failure === null ? "" : `: ${failure}`}`;
      const skip = `\`cairn s3 skip ${bucket} ${shellQuote(name)}\``;
      return {
        check: "s3",
        node: null,
        text,
        gist: "a subscriber of S3 is behind",
        fix:
          type === "webhook"
            ? `${key ? `mend the receiver, or give up that change with ${skip}; ` : ""}${FIX}`
            : `start its \`s3 sync --watch\` and mend what that reports, ${key ? `give up that key with ${skip}, ` : ""}or give it up with \`cairn s3 unwatch ${bucket} ${name}\``,
      };
    });
}
