/**
 * A subscriber's `failure` as it is stored: whether its copy has stopped, its reason, and what a comparison has left over.
 */
import { utf8 } from "../../../base/bytes.ts";
import { FAILURE_BYTES_MAX } from "./schema.ts";

/** No reason has this character. */
const SEPARATOR = "\t";
/** The beginning of the failure of a copy that no process runs. */
const STOPPED = "its copy has stopped";

export const isStopped = (stored: string | null): boolean => stored?.startsWith(STOPPED) === true;

/** Whether the subscriber has failed on a change, before it stopped or without that. */
export const isFailing = (stored: string): boolean => stored !== "" && stored !== STOPPED;

type Lag = { readonly type: string; readonly failure: string | null; readonly key: string | null };

/** A status for holders of the read token, who may see no object's key. A copy's own reason can quote one. */
export function withoutObjectKeys<Status extends { subscribers?: readonly Lag[] | undefined }>(
  status: Status,
): Status {
  const failureOf = ({ type, failure }: Lag): string | null => {
    if (type === "webhook" || failure === null) return failure;
    return isStopped(failure) ? STOPPED : "its copy reports an error";
  };
  const subscribers = status.subscribers?.map((lag) => ({
    ...lag,
    failure: failureOf(lag),
    key: null,
  }));
  return { ...status, subscribers };
}

export function stoppedFailure(stored: string): string {
  const whole = `${STOPPED}; ${stored}`;
  return stored !== "" && utf8(whole).length <= FAILURE_BYTES_MAX ? whole : STOPPED;
}

/** The keys that are still refused after a comparison has tried all. A skip gives them up and moves to `cursor`. */
export type Leftover = {
  readonly count: number;
  readonly cursor: number;
  /** The first of them, or null if it is too long to be stored. */
  readonly key: string | null;
};

export function storedFailure(reason: string, leftover: Leftover | null): string {
  if (leftover === null) return reason;
  const start = [reason, leftover.count, leftover.cursor, ""].join(SEPARATOR);
  const whole = start + (leftover.key ?? "");
  return utf8(whole).length <= FAILURE_BYTES_MAX ? whole : start;
}

export function parseFailure(stored: string): {
  readonly reason: string;
  readonly leftover: Leftover | null;
} {
  const [reason = "", count, cursor, ...key] = stored.split(SEPARATOR);
  if (cursor === undefined) return { reason, leftover: null };
  const leftover = { count: Number(count), cursor: Number(cursor) };
  return { reason, leftover: { ...leftover, key: key.join(SEPARATOR) || null } };
}
