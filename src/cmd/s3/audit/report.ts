/**
 * The report of `cairn s3 audit`, as text and as JSON.
 */

import { pluralized } from "../../../engine/base/text.ts";
import type { AuditPlan, AuditReport } from "../../../engine/client/audit/run.ts";
import { ageText } from "../../../engine/client/audit/trust.ts";
import type { KeyChange } from "../../../engine/s3/audit/auditor.ts";
import type { AuditFinding } from "../../../engine/s3/audit/findings.ts";
import { escapeLine, quoteIfUnsafe } from "../address.ts";
import { historyLine } from "./history.ts";
import { uncheckedWitnessLines } from "./unchecked.ts";

/** The audit's options that affect its report. `file` is the value of --state. */
type ReportOptions = Pick<AuditPlan, "saved" | "isDeep" | "acceptCode"> & {
  readonly file: string | undefined;
};

/** Orders findings by key. Findings about the whole bucket come first. */
const byKey = ({ key: a = "" }: AuditFinding, { key: b = "" }: AuditFinding): number =>
  a < b ? -1 : a > b ? 1 : 0;

const isAdded = ({ change }: KeyChange): boolean => change === "added";

function newCountOf({ saved: { first, count } }: AuditReport, { saved }: ReportOptions): number {
  return Math.max(0, count - Math.max(first, saved?.count ?? 0));
}

export function auditReportJson(report: AuditReport, request: ReportOptions): object {
  const { verdict, saved, log, hashed, skipped, findings, acceptCode, acceptedCount } = report;
  const isFirst = request.saved === null;
  const changes = report.changes.filter((each) => !isAdded(each));
  return {
    ok: verdict === "passed",
    verdict,
    bucket: saved.bucket,
    auditId: saved.id,
    isFirst,
    records: saved.count - saved.first,
    newRecords: newCountOf(report, request),
    versions: saved.versions.length,
    hashed,
    skipped,
    logSize: log?.head.size ?? null,
    cosigned: log?.head.cosigned ?? [],
    cosignedMs: log?.head.cosignedMs ?? null,
    witnesses: log?.witnesses ?? [],
    newestRecordMs: saved.timeMs,
    changeCount: changes.length,
    changes: isFirst ? null : changes,
    added: isFirst ? null : report.changes.filter(isAdded),
    findings,
    acceptCode,
    acceptedCount,
    obstacles: report.obstacles.map(({ code, message }) => ({ code, message })),
  };
}

function verdictLine(report: AuditReport, request: ReportOptions): string {
  const { verdict, saved, findings, hashed, skipped } = report;
  const { bucket } = saved;
  if (verdict === "unfinished") return `the audit of ${bucket} could not finish`;
  const totals = Array.from(
    Map.groupBy(findings, ({ kind }) => kind),
    ([kind, all]) => `${all.length} ${kind}`,
  );
  if (verdict === "tampered")
    return `${bucket} was tampered with or has lost data: ${pluralized(findings.length, "finding")} (${totals.join(", ")})`;
  const isExact = findings.length + report.acceptedCount === 0;
  const fresh = request.saved === null ? "" : ` (${newCountOf(report, request)} new)`;
  const unread = skipped === 0 ? "" : `, ${skipped} under a customer key or replaced meanwhile`;
  return (
    `${bucket} matches the log${isExact ? "" : ", but for what you have accepted"}: ` +
    `${pluralized(saved.count - saved.first, "record")}${fresh}, ${pluralized(saved.versions.length, "version")}, ` +
    (request.isDeep ? `${hashed} hashed${unread}` : "bytes not read")
  );
}

function idLine({ saved: { id, first } }: AuditReport, { saved, file }: ReportOptions): string {
  if (saved !== null) return `audit ${id}`;
  const why =
    file === undefined ? "there is no --state" : `${quoteIfUnsafe(file)} does not exist yet`;
  const since = first === 0 ? "" : `, and the bucket's audit was begun again at record ${first}`;
  return `audit ${id}; this is a first audit, since ${why}${since}`;
}

function evidenceLines({ log, saved }: AuditReport, request: ReportOptions): string[] {
  if (log === null) return [];
  const { cosignedMs, cosigned, doubt } = log.head;
  const unasked = uncheckedWitnessLines(log.witnesses);
  if (cosignedMs !== null)
    return [
      `cosigned ${ageText(cosignedMs, Date.now())} by ${quoteIfUnsafe(cosigned.join(", "))}`,
      ...unasked,
    ];
  if (doubt !== null) return unasked;
  return [
    `the newest record was written ${ageText(saved.timeMs, Date.now())}, by the cluster's own clock`,
    `no witnesses: this audit cannot see whether changes ${request.saved === null ? "" : "since the last one "}were rolled back, or whether others are shown another log`,
    ...unasked,
  ];
}

/** Lists the changes. A first audit only counts them, since they may span the bucket's whole history. */
function changeLines({ changes }: AuditReport, { saved }: ReportOptions): string[] {
  const added = changes.filter(isAdded).length;
  const removed = changes.filter(
    ({ change }) => change === "deleted" || change === "hidden",
  ).length;
  const replaced = changes.length - added - removed;
  const sums = `${pluralized(replaced, "replacement")} and ${pluralized(removed, "deletion")}`;
  if (saved === null)
    return [`${sums} so far${replaced + removed > 0 ? "; see `cairn s3 history BUCKET`" : ""}`];
  return [
    `${added === 0 ? "" : `${pluralized(added, "new object")}, `}${sums} since the last audit`,
    ...changes.map((each) => historyLine({ ...each, op: each.change, version: each.versionId })),
  ];
}

function adviceLines(
  { verdict, findings, acceptCode, saved }: AuditReport,
  request: ReportOptions,
): string[] {
  const { file } = request;
  if (file === undefined) return [];
  if (verdict === "passed")
    return findings.length === 0
      ? []
      : [
          `accepted ${pluralized(findings.length, "finding")}; the next audit needs --id ${saved.id}, or none`,
        ];
  const stays = `${quoteIfUnsafe(file)} is left as it was`;
  if (acceptCode === null) return [stays];
  const changed =
    request.acceptCode === undefined ? "" : "--accept names other findings than these; ";
  return [
    `${changed}${stays}; once all this is explained, run the same command with --accept ${acceptCode}`,
  ];
}

export function auditReportText(report: AuditReport, request: ReportOptions): string {
  const { findings, obstacles, acceptedCount } = report;
  return [
    verdictLine(report, request),
    ...findings
      .toSorted(byKey)
      .map(({ kind, message }) => `${kind.padEnd(9)}  ${escapeLine(message)}`),
    ...obstacles.map(({ message }) => `could not finish: ${escapeLine(message)}`),
    idLine(report, request),
    ...evidenceLines(report, request),
    ...(acceptedCount === 0
      ? []
      : [`still there: ${pluralized(acceptedCount, "accepted finding")}`]),
    ...changeLines(report, request),
    ...adviceLines(report, request),
  ].join("\n  ");
}
