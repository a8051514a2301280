/**
 * `cairn s3 audit`: checks a bucket against the log, with no trust in the cluster.
 */

import { EngineError } from "../../../engine/base/errors.ts";
import { counted } from "../../../engine/base/text.ts";
import { givenId, idOption } from "../../../engine/client/audit/records.ts";
import { auditBucket } from "../../../engine/client/audit/run.ts";
import { readState, writeState } from "../../../engine/client/audit/state-file.ts";
import { openLogAccess, urlSource } from "../../../engine/client/log.ts";
import { newestSource } from "../../../engine/client/log-head.ts";
import type { LogSource } from "../../../engine/log/format/verify.ts";
import { type Context, command } from "../../cli/spec.ts";
import {
  bucketPath,
  clientOf,
  endpointOption,
  httpUrl,
  nodeOption,
  S3_ERRORS,
} from "../address.ts";
import { trustOf, trustOptions } from "./trust-options.ts";

async function logOf(
  { cluster, timeoutMs }: Pick<Context, "cluster" | "timeoutMs">,
  url: string | undefined,
): Promise<LogSource> {
  if (url !== undefined) return urlSource(httpUrl("--log-url", url).href, timeoutMs);
  return newestSource(await openLogAccess({ cluster, timeoutMs, options: { log: "main" } }));
}

export const s3Audit = command({
  name: "s3 audit",
  finishesUnread: true,
  summary: "Check that a bucket is exactly what its records in the log say",
  details:
    "With --endpoint and --log-url it needs no cluster, only a CAIRN_S3_KEY that may list the bucket, and read it for --deep. Without --state, it cannot notice that the whole cluster was put back to an earlier day.",
  args: [{ name: "bucket", means: "an audited bucket" }],
  options: [
    ...trustOptions,
    {
      name: "state",
      form: "string",
      value: "FILE",
      means: "go on from the last audit, and save this one if it passes",
    },
    { name: "deep", form: "flag", means: "also read and hash every object" },
    idOption,
    endpointOption,
    {
      name: "log-url",
      form: "string",
      value: "URL",
      means: "where the log is published (default: the cluster's frontends)",
    },
    nodeOption,
  ],
  errors: [
    ...S3_ERRORS,
    "S3_AUDIT",
    "LOG_SIGNATURE",
    "LOG_HEAD_FORK",
    "LOG_HEAD_ROLLBACK",
    "NOT_READY",
    "TIMEOUT",
  ],
  examples: ["cairn s3 audit docs --vkey 'example.org/log+…' --state docs.audit --deep"],
  async run(ctx) {
    const { state: file, deep: isDeep } = ctx.options;
    const [bucket, wantedId, trust] = [
      bucketPath(ctx.args.bucket),
      givenId(ctx.options.id),
      await trustOf(ctx),
    ];
    const saved = file === undefined ? null : await readState(file);
    if (saved !== null && (saved.bucket !== bucket || saved.id !== (wantedId ?? saved.id)))
      throw new EngineError(
        "BAD_OPTION",
        `--state ${file}: it is of ${saved.bucket}, with the ID ${saved.id}`,
      );
    const [client, log] = await Promise.all([clientOf(ctx), logOf(ctx, ctx.options["log-url"])]);
    const report = await auditBucket({
      bucket,
      client,
      log,
      trust,
      saved,
      wantedId,
      isDeep,
      waitMs: ctx.timeoutMs,
    });
    if (file !== undefined) await writeState(file, report.saved);
    const { id, first, count } = report.saved;
    const { logSize, hashed, skipped } = report;
    const [records, newRecords] = [count - first, count - (saved?.count ?? first)];
    const versions = report.saved.versions.length;
    const read = `${hashed} hashed${skipped === 0 ? "" : `, ${skipped} under a customer key or replaced meanwhile`}`;
    await ctx.answer(
      { ok: true, bucket, auditId: id, records, newRecords, versions, hashed, skipped, logSize },
      `${bucket} matches the log: ${counted(records, "record")}${saved === null ? "" : ` (${newRecords} new)`}, ` +
        `${counted(versions, "version")}, ${isDeep ? read : "bytes not read"}\n  audit ${id}`,
    );
  },
});
