/**
 * The errors of the etcd API. Clients recognise them by their exact text, and act on their gRPC
 * status: `unavailable` lets them try another node.
 */
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { KvFault, type KvFaultCode } from "../commands.ts";

/** For each kind of error: the gRPC status, the JSON API's HTTP status, and the admin port's code. */
const STATUSES = {
  unknown: [2, 500, "KV_CONDITION"],
  invalid: [3, 400, "USAGE"],
  missing: [5, 404, "NOT_FOUND"],
  denied: [7, 403, "NOT_ALLOWED"],
  exhausted: [8, 429, "INPUT_TOO_LARGE"],
  full: [8, 429, "STORE_FULL"],
  conflict: [9, 400, "KV_CONDITION"],
  range: [11, 400, "NOT_FOUND"],
  unimplemented: [12, 501, "USAGE"],
  internal: [13, 500, "FAILED"],
  unavailable: [14, 503, "NOT_READY"],
  /** etcd reports a wrong password and a missing token as invalid arguments. */
  stranger: [3, 400, "USAGE"],
  unauthenticated: [16, 401, "NOT_ALLOWED"],
} as const satisfies Record<string, readonly [number, number, ErrorCode]>;
type Status = keyof typeof STATUSES;

export class EtcdError extends Error {
  readonly grpc: number;
  readonly http: number;
  readonly code: ErrorCode;
  /** The message without etcd's prefix. */
  readonly detail: string;
  /** Whether the caller was turned away. */
  readonly isRefusal: boolean;
  constructor(status: Status, detail: string, prefix = "") {
    super(prefix + detail);
    this.detail = detail;
    [this.grpc, this.http, this.code] = STATUSES[status];
    this.isRefusal = this.code === "NOT_ALLOWED" || status === "stranger";
  }
}

const ETCD_PREFIX = "etcdserver: ";
export const etcdError = (status: Status, text: string): EtcdError =>
  new EtcdError(status, text, ETCD_PREFIX);
export const tooLarge = (): EtcdError => etcdError("invalid", "request is too large");
export const tooBusy = (): EtcdError => etcdError("exhausted", "too many requests");
export const noLeader = (): EtcdError => etcdError("unavailable", "no leader");
export const serverStopped = (): EtcdError => etcdError("unavailable", "server stopped");

const FAULTS: Readonly<Record<KvFaultCode, readonly [Status, string, prefix?: string]>> = {
  compacted: ["range", "mvcc: required revision has been compacted", ETCD_PREFIX],
  "future-revision": ["range", "mvcc: required revision is a future revision", ETCD_PREFIX],
  "key-not-found": ["invalid", "key not found", ETCD_PREFIX],
  "duplicate-key": ["invalid", "duplicate key given in txn request", ETCD_PREFIX],
  "lease-not-found": ["missing", "requested lease not found", ETCD_PREFIX],
  "lease-exists": ["conflict", "lease already exists", ETCD_PREFIX],
  denied: ["denied", "permission denied", ETCD_PREFIX],
  "too-many-leases": ["exhausted", "the cluster has too many leases: it takes 1,000,000"],
  "too-wide": [
    "exhausted",
    "the request covers too many keys or bytes: it may compare 10,000 keys, and it has further limits on a nearly full disk and until `cairn node finalize`",
  ],
  "too-large": [
    "exhausted",
    "the answer is too large: it may have 2 GiB, or 1,000,000 keys and 256 MiB to sort, so set a limit",
  ],
  "result-lost": ["unavailable", "request timed out", ETCD_PREFIX],
  "not-finalized": [
    "conflict",
    "this needs the newest format of the store: run `cairn node finalize`",
  ],
  "token-has-no-secret": ["invalid", "that token is for a certificate, and has no secret"],
  "not-empty": ["conflict", "the store has keys, and an import needs an empty one"],
  "bad-import": ["invalid", "the revisions of the import are impossible"],
  "restore-lost": [
    "conflict",
    "the restore was given up, since another has begun or this one was silent for two minutes",
  ],
  "no-room": ["full", "the disks of too many members are too full for a restore"],
  "restore-compacted": [
    "conflict",
    "the store's history was compacted during the rollback, so the writes since its beginning are unknown",
  ],
  "values-too-large": [
    "invalid",
    "the present and the saved value of a key are too large together: delete that key first",
  ],
  "token-exists": ["conflict", "a token has that name already"],
  "token-not-found": ["missing", "no token has that name"],
  "too-many-tokens": ["exhausted", "the cluster has too many tokens"],
};

/** Converts any thrown error into the error sent to the client. A broken invariant ends the process. */
export function toEtcdError(error: unknown): EtcdError {
  if (error instanceof EtcdError) return error;
  if (error instanceof KvFault) return new EtcdError(...FAULTS[error.fault]);
  if (error instanceof BrokenInvariant || !(error instanceof EngineError)) throw error;
  switch (error.code) {
    case "PAXOS_NO_QUORUM":
      return noLeader();
    case "PAXOS_OUTCOME_UNKNOWN":
    case "TIMEOUT":
      return etcdError("unavailable", "request timed out");
    case "STORE_FULL":
      return etcdError("exhausted", "mvcc: database space exceeded");
    case "LOG_BUSY":
      return tooBusy();
    case "HTTP_BODY_TOO_LARGE":
      return tooLarge();
    case "NOT_ALLOWED":
      return new EtcdError("denied", error.message);
    case "USAGE":
      return new EtcdError("invalid", error.message);
    default:
      return new EtcdError(error.row.retryable ? "unavailable" : "internal", error.message);
  }
}
