/**
 * `cairn s3 bucket audit` makes a bucket audited, and `cairn s3 history` shows its records.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "../../../engine/base/errors.ts";
import {
  ADOPTION_ADVICE,
  type AuditState,
  askAudit,
  recordPages,
} from "../../../engine/client/audit/records.ts";
import type { S3Client } from "../../../engine/client/s3.ts";
import { type AuditRecord, parseRecord } from "../../../engine/s3/audit/record.ts";
import { type Context, command } from "../../cli/spec.ts";
import {
  bucketPath,
  clientOf,
  endpointOption,
  nodeOption,
  S3_ERRORS,
  shown,
  splitPath,
} from "../address.ts";

const POLL_MS = 100;
const PROGRESS_MS = 2_000;

/** Returns once every object of the bucket has a record. The master goes on if the command ends. */
export async function beginAudit(
  ctx: Pick<Context, "note">,
  client: S3Client,
  bucket: string,
  query: Record<string, string> = {},
): Promise<AuditState> {
  let { state } = await askAudit(client, bucket, query, "PUT");
  let [notedMs, noted, notedCount] = [performance.now(), "", -1];
  while (state.phase === "adopting") {
    await sleep(POLL_MS);
    ({ state } = await askAudit(client, bucket));
    if (performance.now() - notedMs < PROGRESS_MS) continue;
    const text =
      state.count === notedCount
        ? `${bucket}: the next object is large or cannot be read; ${ADOPTION_ADVICE}`
        : `${bucket}: hashing its objects; records so far: ${state.count - state.first}`;
    if (text !== noted) ctx.note(text);
    [notedMs, noted, notedCount] = [performance.now(), text, state.count];
  }
  return state;
}

export const bucketAudit = command({
  name: "s3 bucket audit",
  summary: "Commit every change of a bucket to the log from now on",
  details:
    "The objects that the bucket has are read and recorded first. That goes on if the command is interrupted. It cannot be turned off. On an audited bucket, the command only prints the ID.",
  args: [{ name: "bucket", means: "the bucket's name" }],
  options: [
    {
      name: "restart",
      form: "flag",
      means: "begin again under a new ID, as after a restore that lost changes",
    },
    nodeOption,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT", "NEEDS_ANSWER"],
  examples: ["cairn s3 bucket audit docs"],
  async run(ctx) {
    const bucket = bucketPath(ctx.args.bucket);
    const client = await clientOf(ctx);
    const replaces = ctx.options.restart ? (await askAudit(client, bucket)).state.id : null;
    const warning = `Give the audit of ${bucket} a new ID. Every auditor of the old one will report that.`;
    if (replaces !== null && !(await ctx.confirm(warning))) return;
    const { id } = await beginAudit(ctx, client, bucket, replaces === null ? {} : { replaces });
    await ctx.answer({ bucket, auditId: id }, `${bucket} is audited, with the ID ${id}`);
  },
});

function historyLine({ seq, timeMs, by, op, key, version, size, detail }: AuditRecord): string {
  const time = new Date(timeMs).toISOString().slice(0, 19).replace("T", " ");
  const about = [
    key,
    version === "null" ? undefined : version,
    size === undefined ? size : `${size} bytes`,
    detail,
  ];
  const cells = about.flatMap((cell) => (cell === undefined ? [] : shown(cell)));
  return [String(seq).padStart(6), time, shown(by).padEnd(20), shown(op).padEnd(9), ...cells]
    .join("  ")
    .trimEnd();
}

export const s3History = command({
  name: "s3 history",
  summary: "Show who changed what in an audited bucket, and when",
  details:
    "It shows the records as the cluster gives them. `cairn s3 audit` checks them against the log.",
  args: [{ name: "target", means: "BUCKET, BUCKET/KEY, or BUCKET/PREFIX/ with a final slash" }],
  options: [endpointOption, nodeOption],
  errors: [...S3_ERRORS, "S3_AUDIT"],
  examples: ["cairn s3 history docs", "cairn s3 history docs/readme --json"],
  async run(ctx) {
    const { bucket, key: wanted } = splitPath(ctx.args.target);
    const isWanted = ({ key }: AuditRecord): boolean =>
      wanted === "" || key === wanted || (wanted.endsWith("/") && key?.startsWith(wanted) === true);
    for await (const { records } of recordPages(await clientOf(ctx), bucket, 0))
      for (const text of records) {
        const record = parseRecord(text);
        if (record === null)
          throw new EngineError("S3_AUDIT", `${bucket} has a record that is not valid`);
        if (isWanted(record)) await ctx.answer(record, historyLine(record));
      }
  },
});
