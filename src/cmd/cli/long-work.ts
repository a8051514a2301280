/**
 * Occasional progress lines on stderr for slow work; none if it finishes within seconds.
 */
import { REQUEST_TRIES_MIN, type RetryPolicy } from "../../engine/client/retry.ts";
import { throttledProgress } from "../../engine/operations/waiting.ts";
import type { Context } from "./spec.ts";

export const slowWorkReporter = (
  logLine: (text: string) => void,
  silentMs?: number,
): ((text: () => string) => void) =>
  throttledProgress({ monotonicMs: () => performance.now(), terminal: { logLine } }, silentMs);

/** The retry policy of a check that makes many requests, any of which may be rejected temporarily. */
export const retryPolicyOf = ({
  timeoutMs,
  logLine,
}: Pick<Context, "timeoutMs" | "logLine">): RetryPolicy => ({
  waitMs: timeoutMs,
  triesMin: REQUEST_TRIES_MIN,
  progress: slowWorkReporter(logLine),
});
