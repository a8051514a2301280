/**
 * `cairn s3 du` and `cairn s3 bucket quota`. They use the admin port, where a node counts its own
 * metadata, a second's worth for each request.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { parseSize } from "../../engine/base/units.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { type ClientCluster, resolveCluster } from "../../engine/client/cluster.ts";
import { slowWorkReporter } from "../cli/long-work.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { parseBucketArg, quoteIfUnsafe, splitObjectPath } from "./address.ts";

const BUSY = ["NOT_READY", "UNAVAILABLE", "TIMEOUT", "PAXOS_NO_QUORUM"] as const;

async function bucketsOf(cluster: ClientCluster, timeoutMs: number): Promise<string[]> {
  for (const names: string[] = []; ;) {
    const query = { after: names.at(-1) ?? "" };
    const { buckets } = await requestCluster(cluster, "GET /s3/buckets", timeoutMs, { query });
    if (buckets.length === 0) return names;
    names.push(...buckets);
  }
}

async function usageOf(
  { timeoutMs, logLine }: Pick<Context, "timeoutMs" | "logLine">,
  cluster: ClientCluster,
  { bucket, key: prefix }: ReturnType<typeof splitObjectPath>,
) {
  const showProgress = slowWorkReporter(logLine);
  const sum = {
    objects: 0,
    objectBytes: 0,
    oldVersions: 0,
    oldVersionBytes: 0,
    parts: 0,
    partBytes: 0,
  };
  for (let from = ""; ;) {
    const page = await requestCluster(cluster, "GET /s3/usage", timeoutMs, {
      query: { bucket, prefix, from },
    });
    const { current, older, parts, quotaBytes, next } = page;
    sum.objects += current.count;
    sum.objectBytes += current.bytes;
    sum.oldVersions += older.count;
    sum.oldVersionBytes += older.bytes;
    sum.parts += parts.count;
    sum.partBytes += parts.bytes;
    const bytes = sum.objectBytes + sum.oldVersionBytes + sum.partBytes;
    if (next === null) return { bucket, prefix, ...sum, bytes, quotaBytes };
    from = next;
    showProgress(() => `${bucket}: ${sizeText(bytes)} so far`);
  }
}

const tallyText = (count: number, bytes: number): string =>
  count === 0 ? "0" : `${count} (${sizeText(bytes)})`;

export const s3Du = command({
  name: "s3 du",
  summary: "Show how much each bucket holds, or one bucket or prefix",
  details:
    "PARTS belong to unfinished uploads. Sizes are those that clients see: a copy counts in full although it shares its data, and the copies on other nodes do not count. The quota is always that of the whole bucket.",
  args: [
    {
      name: "path",
      description: "BUCKET or BUCKET/PREFIX (default: every bucket)",
      optional: true,
    },
  ],
  options: [],
  errors: [...BUSY, "NOT_FOUND"],
  examples: ["cairn s3 du", "cairn s3 du docs/drafts/"],
  async run(ctx) {
    const cluster = await resolveCluster(ctx.cluster);
    const named =
      ctx.args.path === undefined ? await bucketsOf(cluster, ctx.timeoutMs) : [ctx.args.path];
    const found: Awaited<ReturnType<typeof usageOf>>[] = [];
    for (const path of named) found.push(await usageOf(ctx, cluster, splitObjectPath(path)));
    const rows = found.map((each) => [
      quoteIfUnsafe(each.prefix === "" ? each.bucket : `${each.bucket}/${each.prefix}`),
      tallyText(each.objects, each.objectBytes),
      tallyText(each.oldVersions, each.oldVersionBytes),
      tallyText(each.parts, each.partBytes),
      sizeText(each.bytes),
      each.quotaBytes === null ? "none" : sizeText(each.quotaBytes),
    ]);
    await ctx.answer(
      found,
      formatTable([["BUCKET", "OBJECTS", "OLD VERSIONS", "PARTS", "TOTAL", "QUOTA"], ...rows]),
    );
  },
});

export const bucketQuota = command({
  name: "s3 bucket quota",
  summary: "Limit the size of a bucket",
  details:
    "The quota limits the TOTAL of `cairn s3 du`. A write that would exceed it gets 403 QuotaExceeded. Reads and deletes always work, and nothing is deleted if the bucket already holds more.",
  args: [
    { name: "bucket", description: "the bucket's name" },
    { name: "size", description: "such as 500M or 2T, or none to remove the quota" },
  ],
  options: [],
  errors: [...BUSY, "NOT_FOUND", "PAXOS_OUTCOME_UNKNOWN"],
  examples: ["cairn s3 bucket quota docs 10G", "cairn s3 bucket quota docs none"],
  async run(ctx) {
    const { size } = ctx.args;
    const bucket = parseBucketArg(ctx.args.bucket);
    const quotaBytes = parseSize(size);
    if (quotaBytes === null && size !== "none")
      throw new EngineError(
        "USAGE",
        `${quoteIfUnsafe(size)}: expected a size such as 500M or 2T, or none`,
      );
    const cluster = await resolveCluster(ctx.cluster);
    const showProgress = slowWorkReporter(ctx.logLine);
    for (;;) {
      const body = { bucket, quotaBytes };
      const { isSet, usedBytes } = await requestCluster(cluster, "POST /s3/quota", ctx.timeoutMs, {
        body,
      });
      if (!isSet) {
        showProgress(() => `${bucket}: ${sizeText(usedBytes)} counted so far`);
        continue;
      }
      const text =
        quotaBytes === null ? "no quota" : `${sizeText(usedBytes)} used of ${sizeText(quotaBytes)}`;
      return ctx.answer({ bucket, quotaBytes }, `${bucket}: ${text}`);
    }
  },
});
