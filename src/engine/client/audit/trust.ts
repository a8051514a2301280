/**
 * What `s3 verify`, `s3 audit` and `s3 history` trust: a key of the log, its witnesses and this
 * machine's clock, never the cluster's word.
 */
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { roundedDuration } from "../../base/text.ts";
import type { Checkpoint } from "../../log/format/checkpoint.ts";
import { type LogKey, verifyCheckpoint } from "../../log/format/log-key.ts";
import type { Vkey } from "../../log/format/note.ts";
import {
  checkPolicy,
  policyLogKey,
  quorumTime,
  type TrustPolicy,
} from "../../log/format/policy.ts";
import { CLOCK_SKEW_MS } from "../../s3/audit/retention.ts";
import { keyForNote } from "../log/claimed-origin.ts";

export const COSIGN_AGE_MS_MAX = 86_400_000;

export type TrustedCheckpoint = Checkpoint & {
  readonly note: string;
  readonly cosigned: readonly string[];
  /** The time since which a full quorum of witnesses has cosigned this checkpoint, or null if there is none. */
  readonly cosignedMs: number | null;
  /** Why the checkpoint may be stale. Null if it is fresh, or if no witnesses are required. */
  readonly doubt: EngineError | null;
};

export type LogTrust = {
  /** The policy's witnesses that have a URL. */
  readonly witnesses: readonly {
    readonly name: string;
    readonly url: string;
    readonly vkey: Vkey | null;
  }[];
  keyFor(note: string): LogKey;
  /** Checks the log's signature, and those of the policy's quorum. */
  open(note: string): TrustedCheckpoint;
};

export function createLogTrust(
  given: Vkey | null,
  policy?: TrustPolicy,
  maxAgeMs = COSIGN_AGE_MS_MAX,
): LogTrust {
  const keyFor = (note: string): LogKey => {
    const key = given === null ? policy && policyLogKey(note, policy) : keyForNote(given, note);
    if (key) return key;
    throw new EngineError("LOG_SIGNATURE", "no log of the policy has signed the checkpoint");
  };
  return {
    witnesses:
      policy?.named.flatMap(({ name, url, vkey }) => (url === null ? [] : { name, url, vkey })) ??
      [],
    keyFor,
    open(note) {
      const vkey = keyFor(note);
      const checkpoint = verifyCheckpoint(utf8(note), vkey);
      const times = policy ? checkPolicy(note, policy, vkey).times : new Map<Vkey, number>();
      const opened = {
        ...checkpoint,
        note,
        cosigned: Array.from(times.keys(), ({ name }) => name),
      };
      if (!policy?.quorum) return { ...opened, cosignedMs: null, doubt: null };
      const nowMs = Date.now();
      const secondsMax = (nowMs + CLOCK_SKEW_MS) / 1_000;
      const seconds = quorumTime(policy.quorum, times, secondsMax);
      const cosignedMs = seconds === null ? null : seconds * 1_000;
      const isFresh = cosignedMs !== null && nowMs - cosignedMs <= maxAgeMs;
      const ages = Array.from(times, ([{ name }, at]) => `${name} ${ageText(at * 1_000, nowMs)}`);
      const staleness = `no quorum has cosigned the checkpoint within the last ${roundedDuration(maxAgeMs)}: ${ages.join(", ")}`;
      const doubt = isFresh ? null : new EngineError("LOG_HEAD_STALE", staleness);
      return { ...opened, cosignedMs, doubt };
    },
  };
}

export const ageText = (timeMs: number, nowMs: number): string =>
  timeMs > nowMs + CLOCK_SKEW_MS
    ? `${roundedDuration(timeMs - nowMs)} in the future`
    : `${roundedDuration(Math.max(0, nowMs - timeMs))} ago`;
