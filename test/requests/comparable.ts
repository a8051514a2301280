/**
 * Masks what differs between the answers of two right clusters: times, IDs, versions, signatures and
 * the wording for people. The names of those headers, elements and keys stay.
 */
import type { Answer } from "./http-client.ts";
import { digestOf } from "./target.ts";

const MASK = "…";
const OWN_HEADERS =
  /^(date|last-modified|location|x-amz-request-id|.*version(-id)?|x-cairn-audit.*)$/;
/** Whether a connection ends after a refusal depends on how much of the body had arrived. */
const CONNECTION_HEADERS = /^(connection|keep-alive)$/;
const OWN_ELEMENTS =
  /<(LastModified|Location|Message|RequestId|HostId|UploadId|\w*VersionId|ID|DisplayName)>[^<]*/g;
const OWN_KEYS =
  /^(message|hint|proof|cluster_id|member_id|raft_term|version|\w*revision|log|timeMs|note)$/;

export const comparableJson = (value: unknown): string =>
  JSON.stringify(value, (key, each) => {
    if (OWN_KEYS.test(key)) return MASK;
    return typeof each === "string" && each.length > 200 ? digestOf(Buffer.from(each)) : each;
  });

export function comparable(answer: Answer | null, { hasOwnEtags = false } = {}): unknown {
  if (answer === null) return "cut off";
  const { status, body } = answer;
  const type = answer.headers["content-type"] ?? "";
  const isDocument = /xml|json/.test(type);
  const isOwn = (name: string): boolean =>
    OWN_HEADERS.test(name) ||
    (hasOwnEtags && name === "etag") ||
    (isDocument && name === "content-length");
  const headers = Object.fromEntries(
    Object.entries(answer.headers)
      .filter(([name]) => !CONNECTION_HEADERS.test(name))
      .map(([name, value]) => [name, isOwn(name) ? MASK : value]),
  );
  if (!isDocument) return { status, headers, body: digestOf(body) };
  if (type.includes("json"))
    return { status, headers, body: comparableJson(Bun.JSONL.parse(body)) };
  const xml = String(body).replace(OWN_ELEMENTS, `<$1>${MASK}`);
  return {
    status,
    headers,
    body: hasOwnEtags ? xml.replace(/<ETag>[^<]*/g, `<ETag>${MASK}`) : xml,
  };
}
