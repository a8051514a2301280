/**
 * One line of the record of requests (docs/reference/requests.md), and what the services need to add one.
 */
import { number, oneOf, optional, type ReceivedJson, text, uint } from "../base/shape.ts";

/** Each kind has its own room in the record and in every queue, so a flood of one pushes out no other. */
export const LINE_KINDS = ["admin", "delete", "write", "refusal", "read"] as const;
export type LineKind = (typeof LINE_KINDS)[number];

export const SERVICES = ["s3", "kv", "volume", "log", "cluster"] as const;
export type ServiceName = (typeof SERVICES)[number];

const someText = optional(text);

/** No field may hold a secret, a signature or a token. */
export const requestLineSchema = {
  /** When the answer began, by the node's clock. */
  timeMs: uint,
  node: text,
  id: text,
  kind: oneOf(...LINE_KINDS),
  service: oneOf(...SERVICES),
  /** The port and the client's address are absent for a node's own work. */
  port: someText,
  client: someText,
  /** The access key, or the name of a token. */
  credential: someText,
  /** Whose credential it is. It is absent unless the credential was verified. */
  owner: someText,
  method: someText,
  operation: text,
  bucket: someText,
  /** An object's key, a key of the store, or the name of a volume or a member. */
  object: someText,
  version: someText,
  status: uint,
  code: someText,
  reason: someText,
  /** The policy, grant, ACL or lifecycle rule that decided. */
  rule: someText,
  detail: someText,
  agent: someText,
  bytesIn: optional(uint),
  bytesOut: optional(uint),
  durationMs: optional(number),
};
export type RequestLine = ReceivedJson<typeof requestLineSchema>;
/** A line as a service gives it. It gets an ID if it has none. */
export type NewLine = Omit<RequestLine, "timeMs" | "node" | "id"> & { readonly id?: string };

export type RequestSink = {
  /** Whether anything takes the lines of reads now. If not, they need not be made. */
  readonly wantsReads: boolean;
  /** The clock by which a request's duration is measured. */
  monotonicMs(): number;
  /** Adds a line. It never waits and never throws. */
  add(line: NewLine): void;
};

/** The credential of a line whose caller has the admin token, or needs none. */
export const ADMIN_CREDENTIAL = "admin";

/** Rounds a duration to what a line keeps of it. */
export const lineDuration = (ms: number): number => Math.round(ms * 10) / 10;

/** Writes named values as a line's `detail`, or returns undefined if there are none. */
export const detailOf = (fields: Iterable<readonly [string, unknown]>): string | undefined =>
  Array.from(fields)
    .flatMap(([name, value]) => (value == null ? [] : `${name}=${String(value)}`))
    .join(" ") || undefined;
