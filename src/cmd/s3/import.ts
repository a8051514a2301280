/**
 * `cairn s3 import`: moves the buckets and identities of another S3 store into the cluster
 * (docs/s3-from-minio.md).
 */

import { EngineError } from "../../engine/base/errors.ts";
import { pluralized, sizeText } from "../../engine/base/text.ts";
import { Trust } from "../../engine/calls/client-trust.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { OtherStore } from "../../engine/client/other-store.ts";
import { withRetries } from "../../engine/client/retry.ts";
import { attempt, type ImportJob } from "../../engine/client/s3-import/job.ts";
import { recordsIn, withoutWrites } from "../../engine/client/s3-import/record.ts";
import { originsOf } from "../../engine/client/s3-import/source.ts";
import { S3Error } from "../../engine/s3/protocol/errors.ts";
import { LiveBlock } from "../cli/live-block.ts";
import { retryPolicyOf, slowWorkReporter } from "../cli/long-work.ts";
import { command } from "../cli/spec.ts";
import {
  escapeLine,
  nodeOption,
  openS3Client,
  parseBucketArg,
  quoteIfUnsafe,
  S3_ERRORS,
} from "./address.ts";
import { dryRunOption, noProgressOption } from "./copy-options.ts";
import { barOf, REDRAW_MS } from "./copy-output.ts";
import { splitStoreUrl } from "./places.ts";

export const s3Import = command({
  name: "s3 import",
  finishesUnread: true,
  summary: "Copy the buckets and users of a running MinIO or another S3 store",
  details:
    "It copies objects with their versions, tags, locks and encryption, then each bucket's settings, and last MinIO's users, groups, policies and service accounts. The source's key is AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and its region AWS_REGION. The source is only read. Run the command again to go on or to catch up. It ends by comparing both sides.",
  args: [
    { name: "url", description: "the source's S3 address" },
    { name: "bucket", many: true, optional: true, description: "only these buckets, and no users" },
  ],
  options: [
    {
      name: "adopt",
      type: "flag",
      description: "also replace and delete what was imported from a former or another source",
    },
    {
      name: "overwrite",
      type: "flag",
      description:
        "also undo what was changed in Cairn of users, groups, policies and buckets' rules",
    },
    dryRunOption,
    noProgressOption,
    nodeOption,
  ],
  errors: [...S3_ERRORS, "BAD_OPTION", "DIFFERENCES"],
  hints: {
    S3_DENIED: "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to the source's root key",
    NOT_FOUND: "check the names of the buckets, and that the URL is the source's S3 port",
    UNAVAILABLE: "check that the source runs, and see `cairn status`",
    DIFFERENCES: "if the source still takes writes, stop them and run this again",
  },
  examples: [
    "cairn s3 import http://minio.example.com:9000 --dry-run",
    "cairn s3 import http://minio.example.com:9000 docs site",
  ],
  async run(ctx) {
    const { timeoutMs, options } = ctx;
    const { store, path } = splitStoreUrl(ctx.args.url);
    if (path !== "") throw new EngineError("USAGE", "the URL has a path; name buckets after it");
    const named = ctx.args.bucket.map(parseBucketArg);
    const bar = new LiveBlock(process.stderr);
    const logLine = (line: string): void => {
      bar.clear();
      ctx.logLine(line);
    };
    const retry = retryPolicyOf({ timeoutMs, logLine });
    const trust = new Trust();
    const source = new OtherStore(store, named[0] ?? "", timeoutMs, trust);
    const { isMinio, origins } = await withRetries(retry, () =>
      originsOf(source, source.url, named),
    );
    const counts = { change: 0, difference: 0, note: 0 };
    const isDryRun = options["dry-run"];
    const [target, cluster] = [await openS3Client(ctx), await resolveCluster(ctx.cluster, trust)];
    const records = recordsIn(cluster, timeoutMs);
    const job: ImportJob = {
      source,
      target,
      isMinio,
      isDryRun,
      retry,
      cluster,
      timeoutMs,
      adopts: options.adopt,
      overwrites: options.overwrite,
      records: isDryRun ? withoutWrites(records) : records,
      tally: {
        keys: 0,
        found: 0,
        foundBytes: 0,
        copied: 0,
        doneBytes: 0,
        removed: 0,
        updated: 0,
        equal: 0,
      },
      report(kind, subject, text) {
        counts[kind]++;
        bar.clear();
        const label = kind === "change" ? (isDryRun ? "would " : "") : `${kind}: `;
        const line = `${quoteIfUnsafe(subject)}: ${label}${escapeLine(text)}`;
        return ctx.answer({ kind, subject, text }, line);
      },
    };
    const notify = slowWorkReporter(logLine);
    const timer = setInterval(() => {
      if (options["no-progress"]) return;
      if (bar.isTerminal) bar.show([`${barOf(job.tally)} ${progressText(job)}`]);
      else notify(() => progressText(job));
    }, REDRAW_MS);
    try {
      const [buckets, hasIdentities] = [[...origins.keys()], isMinio && named.length === 0];
      const { noteEarlierImport } = await import("../../engine/client/s3-import/earlier.ts");
      await noteEarlierImport(job, buckets, hasIdentities);
      const { BucketImporter } = await import("../../engine/client/s3-import/bucket.ts");
      const imported = new Set<string>();
      for (const [bucket, origin] of origins) {
        const ofBucket = { ...job, source: new OtherStore(store, bucket, timeoutMs, trust) };
        const importer = new BucketImporter(ofBucket, bucket, origin);
        await attempt(job, bucket, "the bucket was not imported", () => importer.run());
        if (importer.isImported) imported.add(bucket);
      }
      const { importIdentities } = await import("../../engine/client/s3-import/identities.ts");
      if (hasIdentities)
        await attempt(job, store, "the users were not imported", () =>
          importIdentities(job, source.accessKey, buckets, imported),
        );
    } catch (error) {
      logLine("the import is unfinished: run the same command again to go on");
      if (!(error instanceof S3Error)) throw error;
      throw new EngineError("FAILED", `the source's answer is not valid: ${error.message}`);
    } finally {
      clearInterval(timer);
      bar.clear();
    }
    if (!isMinio) await job.report("note", store, "access keys and objects' ACLs are not read");
    const { found, foundBytes, doneBytes, removed, updated, equal } = job.tally;
    const [copied, bytes] = isDryRun ? [found, foundBytes] : [job.tally.copied, doneBytes];
    const differences = counts.difference;
    const summary = `${pluralized(copied, "version")} copied (${sizeText(bytes)}), ${removed} removed, ${pluralized(updated, "change")} of tags or locks`;
    await ctx.answer(
      { kind: "summary", dryRun: isDryRun, copied, bytes, removed, updated, equal, differences },
      isDryRun
        ? `dry run, so nothing was changed; it would end with ${summary}`
        : `${summary}; both sides have ${pluralized(equal, "version")} in ${pluralized(origins.size, "bucket")}`,
    );
    if (differences > 0)
      throw new EngineError(
        "DIFFERENCES",
        `the sides have ${pluralized(differences, "difference")}`,
      );
  },
});

const progressText = ({ tally }: ImportJob): string =>
  `${tally.copied} of ${tally.found} versions copied, ${sizeText(tally.doneBytes)} of ${sizeText(tally.foundBytes)}, ${tally.keys} keys checked`;
