/**
 * The errors of the CSI driver. Kubernetes acts on the code, and shows the message in an event.
 */
import { EngineError, type ErrorCode } from "../base/errors.ts";

export const GRPC_STATUS = {
  INVALID_ARGUMENT: 3,
  NOT_FOUND: 5,
  ALREADY_EXISTS: 6,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  FAILED_PRECONDITION: 9,
  ABORTED: 10,
  OUT_OF_RANGE: 11,
  UNIMPLEMENTED: 12,
  INTERNAL: 13,
  UNAVAILABLE: 14,
} as const;
export type CsiCode = keyof typeof GRPC_STATUS;

export class CsiError extends Error {
  override readonly name = "CsiError";
  readonly code: CsiCode;

  constructor(code: CsiCode, message: string) {
    super(message);
    this.code = code;
  }
}

const CSI_CODES: Readonly<Partial<Record<ErrorCode, CsiCode>>> = {
  USAGE: "INVALID_ARGUMENT",
  BAD_OPTION: "INVALID_ARGUMENT",
  NOT_FOUND: "NOT_FOUND",
  NOT_ALLOWED: "PERMISSION_DENIED",
  OLD_RELEASE: "FAILED_PRECONDITION",
  VOLUME_ASSIGNED: "FAILED_PRECONDITION",
  VOLUME_CONFLICT: "FAILED_PRECONDITION",
  VOLUME_NAME_RETIRED: "FAILED_PRECONDITION",
  VOLUME_FULL: "RESOURCE_EXHAUSTED",
  STORE_FULL: "RESOURCE_EXHAUSTED",
  VOLUME_DEVICE: "INTERNAL",
  // An earlier try has arrived late. The next one finds its result.
  VOLUME_EXISTS: "ABORTED",
};

/** Any other error of the cluster is UNAVAILABLE, which tells Kubernetes that the call may have had an effect. */
export function toCsiError(error: unknown): CsiError {
  if (error instanceof CsiError) return error;
  if (!(error instanceof EngineError)) return new CsiError("INTERNAL", String(error));
  const text = error.ownHint === null ? error.message : `${error.message}; ${error.ownHint}`;
  return new CsiError(CSI_CODES[error.code] ?? "UNAVAILABLE", text);
}

/** Whether the cluster has refused a call, which Kubernetes may then never repeat. */
export const isFinalError = (error: unknown): boolean =>
  !["UNAVAILABLE", "ABORTED"].includes(toCsiError(error).code);

export const hasErrorCode = (error: unknown, code: ErrorCode): boolean =>
  error instanceof EngineError && error.code === code;

/** Returns null if the cluster refuses a request with one of these codes. An outage still throws. */
export const unlessRefused = <T>(request: Promise<T>, ...codes: ErrorCode[]): Promise<T | null> =>
  request.catch((error: unknown) => {
    if (codes.some((code) => hasErrorCode(error, code))) return null;
    throw error;
  });
