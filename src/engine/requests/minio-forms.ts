/**
 * A line of the record in the two forms that MinIO's tools read: an audit entry and a trace entry.
 */
import { escapeLine } from "../base/text.ts";
import type { RequestLine } from "./line.ts";

/** MinIO's trace type for a request of S3. */
export const MINIO_S3_TRACE = 4;

/** Whether a line is about a call of S3 or a lifecycle rule, and not about the admin port. */
export const isOfS3Api = ({ service, port, bucket }: RequestLine): boolean =>
  service === "s3" && (port === undefined ? bucket !== undefined : port !== "admin");

const nanosecondsOf = ({ durationMs = 0 }: RequestLine): number => Math.round(durationMs * 1e6);
const beginningOf = ({ timeMs, durationMs = 0 }: RequestLine): string =>
  new Date(Math.max(0, timeMs - durationMs)).toISOString();
const pathOf = ({ bucket = "", object }: RequestLine): string =>
  object === undefined ? `/${bucket}` : `/${bucket}/${object}`;
const errorOf = ({ code, reason, rule }: RequestLine): string | undefined =>
  code && [code, reason, rule].filter(Boolean).join(": ");

export const minioAuditEntry = (line: RequestLine): object => ({
  version: "1",
  time: beginningOf(line),
  trigger: line.port === undefined ? "internal" : "incoming",
  api: {
    name: line.operation,
    bucket: line.bucket,
    object: line.object,
    statusCode: line.status,
    rx: line.bytesIn ?? 0,
    tx: line.bytesOut ?? 0,
    timeToResponse: `${nanosecondsOf(line)}ns`,
    timeToResponseInNS: String(nanosecondsOf(line)),
  },
  remotehost: line.client,
  requestID: line.id,
  userAgent: line.agent,
  requestPath: pathOf(line),
  accessKey: line.credential,
  parentUser: line.owner,
  tags: { node: line.node, versionId: line.version, detail: line.detail },
  error: errorOf(line),
});

/** Its texts are escaped, since `mc` prints them as they are. */
export function minioTraceEntry(line: RequestLine): object {
  const [time, path, dur] = [beginningOf(line), escapeLine(pathOf(line)), nanosecondsOf(line)];
  const { bytesIn = 0, bytesOut = 0, method = "", client = "", agent } = line;
  const headers = agent === undefined ? {} : { "User-Agent": [escapeLine(agent)] };
  return {
    type: MINIO_S3_TRACE,
    nodename: line.node,
    funcname: `s3.${escapeLine(line.operation)}`,
    time,
    path,
    dur,
    bytes: bytesIn + bytesOut,
    error: escapeLine(errorOf(line) ?? ""),
    http: {
      request: { time, proto: "HTTP/1.1", method, path, client, headers },
      response: {
        time: new Date(line.timeMs).toISOString(),
        statuscode: line.status,
        headers: { "X-Amz-Request-Id": [line.id] },
      },
      stats: { inputbytes: bytesIn, outputbytes: bytesOut, latency: dur, timetofirstbyte: dur },
    },
  };
}
