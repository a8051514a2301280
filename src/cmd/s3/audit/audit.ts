/**
 * `cairn s3 audit`: checks a bucket against the log, with no trust in the cluster.
 */

import { EngineError } from "../../../engine/base/errors.ts";
import { counted } from "../../../engine/base/text.ts";
import { givenId, idOption } from "../../../engine/client/audit/records.ts";
import { type AuditReport, auditBucket } from "../../../engine/client/audit/run.ts";
import { readState, writeState } from "../../../engine/client/audit/state-file.ts";
import { ageText } from "../../../engine/client/audit/trust.ts";
import type { KeyChange } from "../../../engine/s3/audit/auditor.ts";
import { command } from "../../cli/spec.ts";
import { bucketPath, clientOf, endpointOption, nodeOption, S3_ERRORS, shown } from "../address.ts";
import { historyLine } from "./history.ts";
import { LIVE_LOG_ERRORS, liveLogOptions, logOf, trustOf } from "./trust-options.ts";

function evidenceLines({ head, saved }: AuditReport, hasState: boolean): string[] {
  const { cosignedMs, cosigned } = head;
  if (cosignedMs !== null)
    return [`cosigned ${ageText(cosignedMs, Date.now())} by ${shown(cosigned.join(", "))}`];
  return [
    `the newest record was written ${ageText(saved.timeMs, Date.now())}, by the cluster's own clock`,
    `no witnesses: this audit cannot see whether changes ${hasState ? "since the last one " : ""}were rolled back, or whether others are shown another log`,
  ];
}

/** A first audit only counts them, since they may be as many as the bucket's whole history. */
function changeLines(changes: readonly KeyChange[], hasState: boolean): string[] {
  const removed = changes.filter(({ change }) => change === "deleted" || change === "hidden");
  const sums = `${counted(changes.length - removed.length, "replacement")} and ${counted(removed.length, "deletion")}`;
  if (!hasState)
    return [`${sums} so far${changes.length > 0 ? "; see `cairn s3 history BUCKET`" : ""}`];
  return [
    `${sums} since the last audit`,
    ...changes.map((each) => historyLine({ ...each, op: each.change, version: each.versionId })),
  ];
}

export const s3Audit = command({
  name: "s3 audit",
  finishesUnread: true,
  summary: "Check that a bucket is exactly what its records in the log say",
  details:
    "It lists what was replaced or deleted since the audit that wrote --state. With --endpoint and --log-url it needs no cluster, only a CAIRN_S3_KEY that may list the bucket, and read it for --deep. Without the witnesses of a --policy, it cannot notice that the whole cluster was put back to a copy from after the last audit.",
  args: [{ name: "bucket", means: "an audited bucket" }],
  options: [
    ...liveLogOptions,
    {
      name: "state",
      form: "string",
      value: "FILE",
      means: "go on from the last audit, and save this one if it passes",
    },
    { name: "deep", form: "flag", means: "also read and hash every object" },
    {
      name: "allow-bypass",
      form: "flag",
      means: "accept a governance retention that was ended before its date",
    },
    idOption,
    endpointOption,
    nodeOption,
  ],
  errors: [...S3_ERRORS, ...LIVE_LOG_ERRORS],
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
      allowsBypass: ctx.options["allow-bypass"],
      waitMs: ctx.timeoutMs,
    });
    if (file !== undefined) await writeState(file, report.saved);
    const { id, first, count } = report.saved;
    const { head, changes, hashed, skipped } = report;
    const [records, newRecords] = [count - first, count - (saved?.count ?? first)];
    const versions = report.saved.versions.length;
    const read = `${hashed} hashed${skipped === 0 ? "" : `, ${skipped} under a customer key or replaced meanwhile`}`;
    const hasState = saved !== null;
    const lines = [
      `${bucket} matches the log: ${counted(records, "record")}${hasState ? ` (${newRecords} new)` : ""}, ` +
        `${counted(versions, "version")}, ${isDeep ? read : "bytes not read"}`,
      `audit ${id}`,
      ...evidenceLines(report, hasState),
      ...changeLines(changes, hasState),
    ];
    await ctx.answer(
      {
        ok: true,
        bucket,
        auditId: id,
        records,
        newRecords,
        versions,
        hashed,
        skipped,
        logSize: head.size,
        cosigned: head.cosigned,
        cosignedMs: head.cosignedMs,
        newestRecordMs: report.saved.timeMs,
        changeCount: changes.length,
        changes: hasState ? changes : null,
      },
      lines.join("\n  "),
    );
  },
});
