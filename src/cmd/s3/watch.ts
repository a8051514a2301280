/**
 * `cairn s3 sync --watch` and `cairn s3 unwatch`.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "../../engine/base/errors.ts";
import { pluralized } from "../../engine/base/text.ts";
import { BucketSide } from "../../engine/client/copier/bucket.ts";
import type { CopyEvent } from "../../engine/client/copier/copier.ts";
import { OtherStore } from "../../engine/client/other-store.ts";
import { isTransient, REAL_CLOCK } from "../../engine/client/retry.ts";
import type { S3Client } from "../../engine/client/s3.ts";
import type { PairPlan, WatchedPlace } from "../../engine/client/watch/pair.ts";
import { hasS3Code, Subscription } from "../../engine/client/watch/subscription.ts";
import { Watch, type WatchNews, type WatchPlan } from "../../engine/client/watch/watch.ts";
import { BUCKET_HEADER, PEER_HEADER } from "../../engine/s3/feed/copies.ts";
import { retryPolicyOf, slowWorkReporter } from "../cli/long-work.ts";
import { type AnyContext, command } from "../cli/spec.ts";
import {
  escapeLine,
  findS3Access,
  nodeOption,
  openS3Client,
  parseBucketArg,
  quoteIfUnsafe,
  S3_ERRORS,
} from "./address.ts";
import { resultOf } from "./copy-output.ts";
import { type BucketPlace, folderOf, inOtherStore } from "./places.ts";

/** A stop waits this long to store the cursor. Without that, the next start repeats a second's changes. */
const LAST_ACK_MS = 2_000;
/** The most failing names whose last message is remembered, so that it is not printed again. */
const REMEMBERED_COUNT_MAX = 10_000;
/** The options that do not change what the target holds. */
const NEUTRAL_OPTIONS = [
  "watch",
  "quiet",
  "no-progress",
  "node",
  "json",
  "cluster",
  "timeout",
  "yes",
  "overwrite",
];

export type WatchRequest = Pick<WatchPlan, "filter" | "keeps" | "deletesExtra" | "headers"> & {
  readonly from: BucketPlace;
  readonly to: BucketPlace;
  clientOf(place: BucketPlace): S3Client;
};

/** Names the subscription after its target, which `cairn status` then shows. */
export function subscriptionName({ from, to }: Pick<WatchRequest, "from" | "to">): string {
  const places = JSON.stringify([folderOf(from).prefix, to.store ?? null, folderOf(to)]);
  const host = to.store?.replace(/^\w+:\/\//, "").concat("-") ?? "";
  const shown = `${host}${to.bucket}`.replace(/[^\w.-]+/g, "-").slice(0, 48);
  return `sync-${shown}-${Bun.SHA256.hash(places, "hex").slice(0, 8)}`;
}

async function openPlace(client: S3Client, place: BucketPlace): Promise<WatchedPlace> {
  const head = await client.headersOf({
    method: "HEAD",
    path: place.bucket,
    headers: { [PEER_HEADER]: "" },
  });
  const identity = head[BUCKET_HEADER];
  return { ...folderOf(place), client, identity: typeof identity === "string" ? identity : null };
}

export async function watchPlaces(ctx: AnyContext, request: WatchRequest): Promise<void> {
  const { from, to, clientOf } = request;
  const { cluster, timeoutMs, signal, logLine } = ctx;
  const source = await openPlace(clientOf(from), from);
  const target = await openPlace(clientOf(to), to);
  if (source.identity === null)
    throw new EngineError(
      "USAGE",
      "--watch needs a source in Cairn 0.7.0 or later; `cairn s3 import URL` catches up with any other store",
    );
  // A read behind a load balancer must not be older than the change that caused it.
  for (const { client } of [source, target])
    client.commonHeaders = {
      [PEER_HEADER]: source.identity,
      "x-cairn-consistency": "linearizable",
    };
  const node = ctx.options["node"];
  const options = { node: typeof node === "string" ? node : undefined };
  const own = from.store === undefined ? source : target;
  own.client.relocate = () => findS3Access({ cluster, timeoutMs, options });
  const subscription = new Subscription(source.client, from.bucket, subscriptionName(request));
  const terms = JSON.stringify(ctx.given.filter(({ name }) => !NEUTRAL_OPTIONS.includes(name)));
  const watch = new Watch({
    ...{ ...request, source, target, subscription, terms, signal, clock: REAL_CLOCK },
    ...{ retry: retryPolicyOf(ctx), report: reporter(ctx, source, target), tell: teller(ctx) },
  });
  await watch.subscribe().catch((error: unknown) => {
    if (!(error instanceof EngineError) || error.code !== "S3_DENIED") throw error;
    throw new EngineError(
      "S3_DENIED",
      `${error.message} --watch needs the right a on the source, and l on the target`,
    );
  });
  const bucket = from.store === undefined ? from.bucket : `${from.store}/${from.bucket}`;
  const isQuiet = ctx.options["quiet"] === true;
  if (!isQuiet)
    logLine(`watching ${quoteIfUnsafe(bucket)} with the subscription ${subscription.name}`);
  await watch.run().catch((error: unknown) => {
    if (!hasS3Code(error, "NoSuchSubscription", "SubscriptionTakenOver")) throw error;
    const why = hasS3Code(error, "NoSuchSubscription")
      ? "was deleted"
      : "was taken over by a later `s3 sync` of the same places";
    throw new EngineError("S3_CONFLICT", `the subscription ${subscription.name} ${why}`);
  });
  await Promise.race([
    watch.acknowledge().catch(() => {}),
    sleep(LAST_ACK_MS, null, { ref: false }),
  ]);
  if (!isQuiet)
    logLine(
      `stopped; the same command goes on from here, and \`cairn s3 unwatch ${quoteIfUnsafe(bucket)} ${subscription.name}\` ends the copy for good`,
    );
}

function reporter(ctx: AnyContext, from: WatchedPlace, to: WatchedPlace): PairPlan["report"] {
  const sideOf = (place: WatchedPlace): BucketSide =>
    new BucketSide(place.client, place, { signal: ctx.signal });
  const plan = { source: sideOf(from), target: sideOf(to), moves: false, isDryRun: false };
  return async (event: CopyEvent) => {
    if (ctx.options["quiet"] === true || event.kind === "failed" || event.kind === "skipped")
      return;
    const result = resultOf(event, plan);
    if (result !== null) await ctx.answer(result.row, result.text);
  };
}

/** Prints each refusal of a name once. An outage fails every name, so it gets only occasional lines. */
function teller({ logLine, options }: AnyContext): WatchPlan["tell"] {
  const sometimes = slowWorkReporter(logLine);
  const told = new Map<string, string>();
  return (news: WatchNews) => {
    if (news.kind === "failing") {
      const { name, error } = news;
      const line = `failed, and will be tried again: ${escapeLine(error.message)}`;
      if (name === null || isTransient(error)) return sometimes(() => line);
      if (told.get(name) !== line) logLine(line);
      if (told.size >= REMEMBERED_COUNT_MAX) told.clear();
      return void told.set(name, line);
    }
    if (news.kind === "compared" && news.spared > 0)
      logLine(
        `the source is empty, so the ${pluralized(news.spared, "object")} of the target stay`,
      );
    if (options["quiet"] === true) return;
    if (news.kind === "comparing") return logLine("comparing every object");
    const failing = news.failing > 0 ? `, of which ${news.failing} are still to be copied` : "";
    logLine(`compared ${pluralized(news.found, "object")}${failing}; following the changes`);
  };
}

export const s3Unwatch = command({
  name: "s3 unwatch",
  summary: "End a watched copy, and drop the changes that wait for it",
  details: "The target keeps its objects. `cairn s3 status` lists the subscriptions.",
  args: [
    { name: "bucket", description: "the source bucket" },
    { name: "name", description: "the subscription's name" },
  ],
  options: [nodeOption],
  errors: S3_ERRORS,
  hints: { NOT_FOUND: "`cairn s3 status` lists the subscriptions" },
  examples: ["cairn s3 unwatch docs sync-s3.example.com-docs-1f2e3d4c"],
  async run(ctx) {
    const { name, bucket: given } = ctx.args;
    const { store, bucket } = /^https?:\/\//.test(given)
      ? inOtherStore(given)
      : { store: undefined, bucket: parseBucketArg(given) };
    const client =
      store === undefined ? await openS3Client(ctx) : new OtherStore(store, bucket, ctx.timeoutMs);
    // Another store would ignore the parameter, and take the request for a DeleteBucket.
    if ((await openPlace(client, { bucket, key: "" })).identity === null)
      throw new EngineError("NOT_FOUND", `${quoteIfUnsafe(given)} has no subscriptions`);
    await new Subscription(client, bucket, name).delete();
    await ctx.answer(
      { bucket, name, deleted: true },
      `deleted the subscription ${name} of ${bucket}`,
    );
  },
});
