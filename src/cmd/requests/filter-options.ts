/**
 * The words with which `cairn requests` and `cairn s3 trace` choose lines, and the row that shows one.
 */
import { usualAddress } from "../../engine/base/address-range.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { OUTCOMES, type RequestFilter } from "../../engine/requests/filter.ts";
import { LINE_KINDS, type RequestLine, SERVICES } from "../../engine/requests/line.ts";
import { callerText, dataBytesOf, remarkText, targetText } from "../../engine/requests/words.ts";
import type { Context } from "../cli/spec.ts";
import { splitObjectPath } from "../s3/address.ts";

export const pathArgs = [
  { name: "path", optional: true, description: "only this BUCKET, BUCKET/KEY or BUCKET/FOLDER/" },
] as const;

export const filterOptions = [
  {
    name: "id",
    spellings: ["request-id"],
    type: "string",
    value: "ID",
    description: "only the request with this ID, which its client got as x-amz-request-id",
  },
  {
    name: "credential",
    spellings: ["user", "key", "access-key"],
    type: "string",
    value: "NAME",
    description: "only this access key or token, or any of this user",
  },
  { name: "client", type: "string", value: "ADDRESS", description: "only this client" },
  { name: "outcome", type: OUTCOMES, description: "only a status below 400, of 4xx or of 5xx" },
  {
    name: "status",
    spellings: ["status-code"],
    type: "count",
    value: "STATUS",
    description: "only this HTTP status",
  },
  { name: "kind", type: LINE_KINDS, description: "only this kind of request" },
  {
    name: "operation",
    type: "string",
    value: "NAME",
    description: "only this one, such as PutObject",
  },
  {
    name: "slow",
    spellings: ["response-duration"],
    type: "duration",
    value: "TIME",
    description: "only requests that took at least this long",
  },
  { name: "service", type: SERVICES, description: "only this service" },
  {
    name: "object",
    type: "string",
    value: "NAME",
    description: "only this object in any bucket, or this key of the store, volume or member",
  },
] as const;

export function filterOf({
  args,
  options,
}: Context<typeof filterOptions, typeof pathArgs>): RequestFilter {
  const client = options.client && usualAddress(options.client);
  const { id, credential, outcome, status, kind, operation, slow, service } = options;
  const { bucket, key = "" } =
    args.path === undefined ? { bucket: undefined } : splitObjectPath(args.path);
  if (key !== "" && options.object !== undefined)
    throw new EngineError("USAGE", "name the object in the path or with --object, not in both");
  const object = key || options.object;
  const isPrefix = object?.endsWith("/") || undefined;
  const asked = { id, credential, client, outcome, status, kind, operation, service, bucket };
  return { ...asked, object, isPrefix, slowMs: slow };
}

export const timeText = (timeMs: number): string => new Date(timeMs).toISOString();

export const ROW_HEADER: readonly string[] = [
  "TIME",
  "ID",
  "CLIENT",
  "CREDENTIAL",
  "OPERATION",
  "TARGET",
  "STATUS",
  "BYTES",
  "TOOK",
  "REMARKS",
];

export function rowOf(line: RequestLine): string[] {
  const bytes = dataBytesOf(line);
  return [
    timeText(line.timeMs),
    line.id,
    line.client ?? "-",
    callerText(line),
    line.operation,
    targetText(line) || "-",
    String(line.status),
    bytes === 0 ? "-" : sizeText(bytes),
    line.durationMs === undefined ? "-" : `${line.durationMs} ms`,
    remarkText(line),
  ];
}

export const jsonOf = (line: RequestLine): object => ({ time: timeText(line.timeMs), ...line });
