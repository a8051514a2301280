/**
 * `cairn s3 sync --watch` and `cairn s3 unwatch`.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "../../engine/base/errors.ts";
import { OtherStore } from "../../engine/client/other-store.ts";
import { REAL_CLOCK } from "../../engine/client/retry.ts";
import type { S3Client } from "../../engine/client/s3.ts";
import { BACKLOG_COUNT_MAX } from "../../engine/client/watch/backlog.ts";
import { openPlace } from "../../engine/client/watch/place.ts";
import { hasS3Code, Subscription } from "../../engine/client/watch/subscription.ts";
import { Watch, type WatchPlan } from "../../engine/client/watch/watch.ts";
import { retryPolicyOf } from "../cli/long-work.ts";
import { type AnyContext, command } from "../cli/spec.ts";
import {
  findS3Access,
  nodeOption,
  openS3Client,
  parseBucketArg,
  quoteIfUnsafe,
  S3_ERRORS,
  s3ContextOf,
} from "./address.ts";
import { type BucketPlace, folderOf, inOtherStore } from "./places.ts";
import { reporter, teller, unwatchLine } from "./watch-output.ts";

/** A stop waits this long to store the cursor. Without that, the next start repeats a second's changes. */
const LAST_ACK_MS = 2_000;
/** The options that do not change what the target holds. */
const NEUTRAL_OPTIONS = [
  "watch",
  "quiet",
  "no-progress",
  "node",
  "endpoint",
  "json",
  "cluster",
  "timeout",
  "yes",
  "overwrite",
  "new-source",
];

export type WatchRequest = Pick<WatchPlan, "filter" | "keeps" | "deletesExtra" | "headers"> & {
  readonly from: BucketPlace;
  readonly to: BucketPlace;
  clientOf(place: BucketPlace): S3Client;
};

/** Names the subscription after its target, which `cairn status` then shows. */
export function subscriptionName({ from, to }: Pick<WatchRequest, "from" | "to">): string {
  // Another store is known only by its first address, so that a line can be given more of them.
  const [store] = to.store?.split(",") ?? [];
  const places = JSON.stringify([folderOf(from).prefix, store ?? null, folderOf(to)]);
  const host = store?.replace(/^\w+:\/\//, "").concat("-") ?? "";
  const shown = `${host}${to.bucket}`.replace(/[^\w.-]+/g, "-").slice(0, 48);
  return `sync-${shown}-${Bun.SHA256.hash(places, "hex").slice(0, 8)}`;
}

export async function watchPlaces(ctx: AnyContext, request: WatchRequest): Promise<void> {
  const { from, to, clientOf } = request;
  const { signal, logLine } = ctx;
  const source = { ...folderOf(from), client: clientOf(from) };
  const target = { ...folderOf(to), client: clientOf(to) };
  const own = from.store === undefined ? source : target;
  own.client.relocate = () => findS3Access(s3ContextOf(ctx));
  const terms = JSON.stringify(ctx.given.filter(({ name }) => !NEUTRAL_OPTIONS.includes(name)));
  const accepted = ctx.options["new-source"];
  const watch = new Watch({
    ...request,
    source,
    target,
    terms,
    signal,
    clock: REAL_CLOCK,
    name: subscriptionName(request),
    isPulled: from.store !== undefined && !to.store,
    acceptedSource: typeof accepted === "string" ? accepted : null,
    backlogCountMax: BACKLOG_COUNT_MAX,
    retry: retryPolicyOf(ctx),
    report: reporter(ctx, source, target),
    tell: teller(ctx, request),
  });
  await watch.subscribe().catch((error: unknown) => {
    if (!(error instanceof EngineError) || error.code !== "S3_DENIED") throw error;
    throw new EngineError(
      "S3_DENIED",
      `${error.message} --watch needs the right a on the source, and l on the target`,
    );
  });
  await watch.run().catch((error: unknown) => {
    if (!hasS3Code(error, "NoSuchSubscription", "SubscriptionTakenOver")) throw error;
    const why = hasS3Code(error, "NoSuchSubscription")
      ? "was deleted"
      : "was taken over by a later `s3 sync` with other options";
    throw new EngineError("S3_CONFLICT", `the subscription ${watch.tie.subscription.name} ${why}`);
  });
  await Promise.race([
    watch.acknowledge().catch(() => {}),
    sleep(LAST_ACK_MS, null, { ref: false }),
  ]);
  if (ctx.options["quiet"] !== true)
    logLine(
      `stopped; the same command goes on from here, and \`${unwatchLine(from, watch.tie.subscription.name)}\` ends the copy for good`,
    );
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
    if ((await openPlace({ client, bucket, prefix: "" })).identity === null)
      throw new EngineError("NOT_FOUND", `${quoteIfUnsafe(given)} has no subscriptions`);
    await new Subscription(client, bucket, name).delete();
    await ctx.answer(
      { bucket, name, deleted: true },
      `deleted the subscription ${name} of ${bucket}`,
    );
  },
});
