/**
 * `cairn s3 history`: shows the records of an audited bucket, and checks them against the log.
 */
import type { TrustedLog } from "../../../engine/client/audit/follow.ts";
import { readHistory } from "../../../engine/client/audit/history.ts";
import { auditIdOption, parseAuditIdOption } from "../../../engine/client/audit/records.ts";
import { createLogTrust } from "../../../engine/client/audit/trust.ts";
import { freshestLogSource } from "../../../engine/client/log/head.ts";
import type { AuditRecord } from "../../../engine/s3/metadata/audit/record.ts";
import { retryPolicyOf } from "../../cli/long-work.ts";
import { command } from "../../cli/spec.ts";
import {
  endpointOption,
  nodeOption,
  openS3Client,
  quoteIfUnsafe,
  S3_ERRORS,
  splitObjectPath,
} from "../address.ts";
import {
  LIVE_LOG_ERRORS,
  liveLogOptions,
  openAuditedLog,
  openClusterLog,
  readTrustOptions,
} from "./trust-options.ts";
import { uncheckedWitnessLines } from "./unchecked.ts";

type Shown = Omit<AuditRecord, "bucket" | "prev" | "salt">;

export function historyLine({ seq, timeMs, by, op, key, version, size, detail }: Shown): string {
  const time = new Date(timeMs).toISOString().slice(0, 19).replace("T", " ");
  const about = [
    key,
    version === "null" ? undefined : version,
    size === undefined ? size : `${size} bytes`,
    detail,
  ];
  const cells = about.flatMap((cell) => (cell === undefined ? [] : quoteIfUnsafe(cell)));
  return [
    String(seq).padStart(6),
    time,
    quoteIfUnsafe(by).padEnd(20),
    quoteIfUnsafe(op).padEnd(9),
    ...cells,
  ]
    .join("  ")
    .trimEnd();
}

export const s3History = command({
  name: "s3 history",
  summary: "Show who changed what in an audited bucket, and when",
  details:
    "It checks that the records form one chain, and then that the log has exactly these. Rely on the output only if the exit status is 0. Without --vkey or --policy it takes the log's key from the cluster, and with only --endpoint it checks the chain alone.",
  args: [
    { name: "target", description: "BUCKET, BUCKET/KEY, or BUCKET/PREFIX/ with a final slash" },
  ],
  options: [...liveLogOptions, auditIdOption, endpointOption, nodeOption],
  errors: [...S3_ERRORS, ...LIVE_LOG_ERRORS],
  hints: {
    S3_AUDIT: "keep this output as evidence; `cairn s3 audit BUCKET` checks the whole bucket",
  },
  examples: ["cairn s3 history docs", "cairn s3 history docs/readme --json"],
  async run(ctx) {
    const { bucket, key: wanted } = splitObjectPath(ctx.args.target);
    const { vkey, policy, endpoint, "max-age": maxAge, "log-url": url } = ctx.options;
    const wantedId = parseAuditIdOption(ctx.options.id);
    const trust =
      (vkey ?? policy ?? maxAge ?? url) === undefined ? null : await readTrustOptions(ctx);
    const retryPolicy = retryPolicyOf(ctx);
    const isWanted = ({ key }: AuditRecord): boolean =>
      wanted === "" || key === wanted || (wanted.endsWith("/") && key?.startsWith(wanted) === true);
    const client = await openS3Client(ctx);
    const openLog = async (): Promise<TrustedLog | null> => {
      if (trust !== null)
        return { log: await openAuditedLog(ctx, url, client), trust, ...retryPolicy };
      if (endpoint !== undefined && ctx.cluster === undefined) {
        ctx.logLine("not checked against the log: pass --log-url, and --vkey or --policy");
        return null;
      }
      const access = await openClusterLog(ctx);
      return { log: freshestLogSource(access), trust: createLogTrust(access.vkey), ...retryPolicy };
    };
    const { first } = await readHistory({
      ...retryPolicy,
      bucket,
      client,
      wantedId,
      openLog,
      onWitnesses(reports) {
        for (const line of uncheckedWitnessLines(reports)) ctx.logLine(line);
      },
      async onRecord(record) {
        if (isWanted(record)) await ctx.answer(record, historyLine(record));
      },
    });
    if (first > 0)
      ctx.logLine(
        `the audit began again at record ${first}; earlier ones are not checked against the log`,
      );
  },
});
