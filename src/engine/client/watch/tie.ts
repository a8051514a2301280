/**
 * Ties a watched copy to the two buckets that are at its addresses now, and takes their subscription.
 */
import { randomBytes } from "node:crypto";
import { EngineError } from "../../base/errors.ts";
import {
  HISTORY_HEADER,
  isReaderOfOther,
  OTHER_STORE,
  PEER_HEADER,
  REPORTING_READER,
  readerOf,
} from "../../s3/metadata/feed/copies.ts";
import type { Reason } from "./evidence.ts";
import { placeId } from "./marks.ts";
import { firstKeyOf, openPlace, type PlaceAddress, type WatchedPlace } from "./place.ts";
import { type ChangePage, Subscription } from "./subscription.ts";
import { watchersOf } from "./watchers.ts";

/** The reasons that a reader's ID begins with, so that they outlast a restart in the middle of their comparison. */
const STORED_REASONS = ["first", "refill"] as const;
const NAME_HASH_LENGTH = 8;
const PROCESS_ID_BYTES = 8;

export type TiePlan = {
  readonly source: PlaceAddress;
  readonly target: PlaceAddress;
  /** The subscription's name. */
  readonly name: string;
  /** The target is the cluster that runs the copy, so other clusters may run the same line. */
  readonly isPulled: boolean;
  /** Stands for the options that decide what the target holds. With other ones, everything is compared again. */
  readonly terms: string;
};

export type Tie = {
  readonly source: WatchedPlace;
  readonly target: WatchedPlace;
  readonly subscription: Subscription;
  /** The hash of the target and the options, as the subscription has it. */
  readonly terms: string;
  /** The reason for a comparison that is due now. */
  readonly reason: Reason;
  /** The usual name, if it belongs to a copy to another bucket and this one has just got a name of its own. */
  readonly takenName: string | null;
};

/** A subscription, and the page at its cursor if it exists. */
type Found = readonly [Subscription, ChangePage | null];

/** Creates the subscription, or takes it over. `before` is the tie that this process had until now. */
export async function tieUp(plan: TiePlan, before: Tie | null): Promise<Tie> {
  const [source, target] = [await openPlace(plan.source), await openPlace(plan.target)];
  if (source.identity === null)
    throw new EngineError(
      "USAGE",
      "--watch needs a source in Cairn; `cairn s3 import URL` catches up with any other store",
    );
  // A trial's buckets pass for the real ones, so its copy would take their subscription.
  if (source.isTrial || target.isTrial)
    throw new EngineError(
      "NOT_ALLOWED",
      `the ${source.isTrial ? "source" : "target"} is in a trial restore, which takes part in no watched copy`,
      { hint: "if it replaces the old cluster, run `cairn backup take-over` there first" },
    );
  // A read behind a load balancer must not be older than the change that caused it.
  for (const { client } of [source, target])
    client.commonHeaders = {
      [PEER_HEADER]: source.identity,
      ...(source.history !== null && { [HISTORY_HEADER]: source.history }),
      "x-cairn-consistency": "linearizable",
    };
  const identity = target.identity ?? OTHER_STORE;
  const usual = new Subscription(source.client, source.bucket, plan.name);
  const ofUsual = await usual.peek();
  const usualTarget = ofUsual?.copy?.target ?? identity;
  const isOthers = ![identity, before?.target.identity].includes(usualTarget);
  const own = new Subscription(source.client, source.bucket, ownName(plan.name, identity));
  const ofOwn = plan.isPulled ? await own.peek() : null;
  const isNameTaken = plan.isPulled && isOthers && ofOwn === null;
  const named: Found = isNameTaken || ofOwn !== null ? [own, ofOwn] : [usual, ofUsual];
  const moved = named[1]?.copy?.target === identity ? null : await findMoved(source, target);
  const [former, stored] = moved ?? named;
  const { target: storedTarget = identity, reader = "" } = stored?.copy ?? {};
  const isNewTarget = storedTarget !== identity || isReaderOfOther(reader, target.history);
  const unfinished = STORED_REASONS.find((each) => stored?.hasGap && reader.includes(each));
  const reason = stored === null ? "first" : isNewTarget ? "refill" : (unfinished ?? "gap");
  // A restored target is compared anyway, so its subscription can take the name of its new address.
  const subscription = isNewTarget ? named[0] : former;
  const processId = placeId(target) + randomBytes(PROCESS_ID_BYTES).toHex();
  const purpose = {
    prefix: source.prefix,
    target: identity,
    reader: readerOf(target.history, reason + processId + REPORTING_READER, reader),
    terms: Bun.SHA256.hash(JSON.stringify([identity, plan.terms]), "hex"),
  };
  // An empty target may have replaced the one that the cursor describes. Other terms reset the cursor.
  if (isNewTarget || (before === null && (await firstKeyOf(target)) === null))
    await subscription.take({ ...purpose, terms: "reset" });
  await subscription.take(purpose);
  if (former !== subscription) await former.delete();
  return {
    source,
    target,
    subscription,
    terms: purpose.terms,
    reason,
    takenName: isNameTaken ? plan.name : null,
  };
}

/** The subscription by which the source has copied to this very target, at whatever address. Its reader names the target. */
async function findMoved(source: WatchedPlace, target: WatchedPlace): Promise<Found | null> {
  if (target.identity === null) return null;
  for (const name of (await watchersOf(source)).names) {
    const subscription = new Subscription(source.client, source.bucket, name);
    const page = await subscription.peek();
    if (page?.copy?.prefix === source.prefix && page.copy.reader.includes(placeId(target)))
      return [subscription, page];
  }
  return null;
}

const ownName = (name: string, identity: string): string =>
  name.slice(0, -NAME_HASH_LENGTH) +
  Bun.SHA256.hash(`${name} ${identity}`, "hex").slice(0, NAME_HASH_LENGTH);
