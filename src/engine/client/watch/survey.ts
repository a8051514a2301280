/**
 * Looks at a target before a comparison changes it, to find out what the source is to that target.
 */
import { mapInOrder } from "../../base/in-order.ts";
import { ELSEWHERE_HEADER, UNSENT_PARAMETER } from "../../s3/feed/copies.ts";
import { pairsOf } from "../copier/copier.ts";
import type { Entry, Gap } from "../copier/side.ts";
import { unlessRefused } from "../other-store.ts";
import { type RetryPolicy, withRetries } from "../retry.ts";
import type { Stance } from "./fate.ts";
import { Marks, type Origin } from "./marks.ts";
import { firstKeyOf, headOf, objectIn, type WatchedPlace } from "./place.ts";

const PARALLEL_COUNT = 32;

export type Survey = {
  readonly source: WatchedPlace;
  readonly target: WatchedPlace;
  readonly deletesExtra: boolean;
  readonly retry: RetryPolicy;
  /** The stance if the target shows nothing against it. */
  readonly expected: Stance;
  /** The source that the target's note names. */
  readonly noted: Origin;
  listingOf(place: WatchedPlace): AsyncIterable<Entry | Gap>;
};

export async function stanceToward(survey: Survey): Promise<Stance> {
  const { source, target, deletesExtra, retry, expected, noted, listingOf } = survey;
  const usual = expected === "first" ? "follow" : expected;
  if ((await withRetries(retry, () => firstKeyOf(target))) === null) return usual;
  let obstacleCount = 0;
  async function* obstacles(): AsyncGenerator<Entry | Gap> {
    for await (const [entry, existing] of pairsOf(listingOf(source), listingOf(target))) {
      if (existing === null || (entry === null ? !deletesExtra : isAlike(entry, existing)))
        continue;
      obstacleCount++;
      yield existing;
    }
  }
  if (await hasOrigin(survey, obstacles(), (origin) => origin === "other")) return "hold";
  if (obstacleCount === 0) return usual;
  if (noted === "other") return "hold";
  // A site's own objects have no marks. That it sends them to another bucket shows that this one is not their copy.
  if (await withRetries(retry, () => isSentElsewhere(target))) return "hold";
  if (expected !== "first" || noted !== "none") return usual;
  if (await hasOrigin(survey, listingOf(target), (origin) => origin !== "none")) return usual;
  return "first";
}

const isAlike = (one: Entry | Gap, other: Entry | Gap): boolean =>
  "stamp" in one && "stamp" in other && one.stamp === other.stamp;

async function hasOrigin(
  { source, target, retry }: Survey,
  entries: AsyncIterable<Entry | Gap>,
  isWanted: (origin: Origin) => boolean,
): Promise<boolean> {
  const marks = new Marks(source, target);
  const answers = mapInOrder(entries, PARALLEL_COUNT, async ({ name }) => {
    const has = await withRetries(retry, () => unlessRefused(headOf(objectIn(target, name))));
    return has !== null && isWanted(marks.originOf(name, has));
  });
  for await (const isFound of answers) if (isFound) return true;
  return false;
}

async function isSentElsewhere(target: WatchedPlace): Promise<boolean> {
  const { client, bucket, prefix, identity } = target;
  if (identity === null) return false;
  const query = prefix === "" ? {} : { [UNSENT_PARAMETER]: prefix };
  const head = await client.headersOf({ method: "HEAD", path: bucket, query });
  return head[ELSEWHERE_HEADER] === "true";
}
