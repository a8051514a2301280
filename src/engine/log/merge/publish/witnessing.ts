/**
 * The part of dist that asks outside witnesses for cosignatures (docs/design/log.md). A run waits
 * only for the policy's quorum. A request may outlive its run: a later run then gets that answer in
 * place of its own, and asks again.
 */
import { fromUtf8 } from "../../../base/bytes.ts";
import type { Effect, Snapshot } from "../../../base/effects.ts";
import { roundedDuration } from "../../../base/text.ts";
import type { AnswerOf, WireRequest } from "../../../wire/messages.ts";
import { checkpointBody } from "../../format/checkpoint.ts";
import { claimedTime, cosignerName, findCosignature } from "../../format/cosignature.ts";
import { parseNote, parseSignatureLine } from "../../format/note.ts";
import { missingWitnesses } from "../../format/policy.ts";
import { LogReader } from "../../format/reader.ts";
import { addCheckpointBody, witnessVerdict } from "../../format/witness.ts";
import type { MergeConfig, TreeHead, WitnessPolicy, WitnessTarget } from "../config.ts";
import type { CopyFailure } from "../copy/sender.ts";
import { mergeRows } from "../records.ts";
import type { WitnessFile, WitnessRecord } from "./witness-file.ts";

/** The timeout for a request to a witness, and for the whole wait for the witness quorum. */
export const WITNESS_WAIT_MS = 5_000;
/** The retry delay for a witness that failed, if the others can form the quorum. */
const RETRY_DELAY_MS = 2_000;
/** The longest `Retry-After` that is honoured, since the log may publish nothing meanwhile. */
export const RETRY_AFTER_MS_MAX = 600_000;
/** An idle log's checkpoint is cosigned again at this age, which shows that it is still the newest. */
const REFRESH_MS = 600_000;
/** How far a cosignature's timestamp may lag our clock. An audit gains little from an older timestamp. */
const BEHIND_MS_MAX = 3_600_000;
const AHEAD_MS_MAX = 300_000;
/** The most requests per witness and run: one each for an earlier run's response, a 409, and the cosignature. */
const REQUEST_COUNT_MAX = 3;

type WitnessRequest = {
  readonly witness: WitnessTarget;
  record: WitnessRecord;
  /** The witness's cosignature of the head. */
  line: string | null;
  /** The ID of the request in flight to this witness, or null. */
  requestId: number | null;
  requestCount: number;
};

export type WitnessRound = {
  readonly policy: WitnessPolicy;
  readonly head: TreeHead;
  /** When the run began to request cosignatures. */
  timeMs: number;
  readonly requests: readonly WitnessRequest[];
  /** The checkpoint with the secondaries' cosignatures, to which witnesses' are added. Null until they are in. */
  base: string | null;
  isTimeUp: boolean;
  /** The decision whether to publish, or null until it is made. */
  outcome: { readonly withheld: CopyFailure | null; readonly count: number } | null;
};

/** The part of the `dist` step's state that witnessing needs. */
type Run = { readonly config: MergeConfig; lastRequestId: number };
type WitnessEffect = Effect<WireRequest, never>;

/** Starts collecting cosignatures, and reuses those that this primary or an earlier one already got for the head. */
export function beginWitnessing(
  config: MergeConfig,
  policy: WitnessPolicy,
  { head, file }: { readonly head: TreeHead; readonly file: WitnessFile },
  snap: Snapshot,
): WitnessRound {
  const published = mergeRows.published(snap, config.log);
  const signed = fromUtf8(head.note);
  const { body } = parseNote(signed);
  const kept = [file.note, published === null ? "" : fromUtf8(published.note)]
    .filter((note) => note.startsWith(signed))
    .map((note) => note.slice(signed.length));
  const lines = kept.join("");
  const ofMembers = Object.entries(config.cosignerKeys).map(([id, publicKey]) =>
    findCosignature(lines, body, { name: cosignerName(config.origin, id), type: 4, publicKey }),
  );
  const requests = policy.witnesses.map((witness): WitnessRequest => {
    const { name, vkey } = witness;
    const record = file.witnesses.find((each) => each.name === name);
    return {
      witness,
      record: record ?? { name, size: null, error: null, timeMs: 0 },
      line: findCosignature(lines, body, vkey),
      requestId: null,
      requestCount: 0,
    };
  });
  const base = kept.length === 0 ? null : signed + ofMembers.join("");
  return { policy, head, timeMs: 0, requests, base, isTimeUp: false, outcome: null };
}

/** How far the time of a cosignature is ahead of `timeMs`. */
const leadMsOf = (line: string, timeMs: number): number =>
  claimedTime(parseSignatureLine(line.trimEnd())) * 1_000 - timeMs;

const isTimelyLead = (leadMs: number): boolean =>
  -BEHIND_MS_MAX <= leadMs && leadMs <= AHEAD_MS_MAX;

/** Requests missing or stale cosignatures. A clock jump is harmless, since a cosignature never expires. */
export function requestCosignatures(
  run: Run,
  own: WitnessRound,
  snap: Snapshot,
  timeMs: number,
): WitnessEffect[] {
  own.timeMs = timeMs;
  const canSpare =
    lacking(own, ({ line, record }) => line !== null || record.error === null) === null;
  const ageMsOf = (record: WitnessRecord): number => Math.abs(timeMs - record.timeMs);
  // Keys that share a URL share its `Retry-After`.
  const resting = own.requests
    .filter(({ record }) => ageMsOf(record) < (record.retryAfterMs ?? 0))
    .map(({ witness }) => witness.url);
  const due = own.requests.filter(({ witness, line, record }) => {
    const ageMs = ageMsOf(record);
    if (resting.includes(witness.url)) return false;
    if (record.error !== null) return !canSpare || ageMs >= RETRY_DELAY_MS;
    return line === null || ageMs >= REFRESH_MS;
  });
  // The wait is capped, since nothing is signed meanwhile and receipts promise a maximum merge delay.
  const afterMs = Math.min(WITNESS_WAIT_MS, run.config.promiseMs / 4);
  return [
    ...due.map((each) => ask(run, own, each, snap)),
    { kind: "arm", timer: "witnesses", afterMs },
  ];
}

function ask(
  run: Run,
  { head }: WitnessRound,
  request: WitnessRequest,
  snap: Snapshot,
): WitnessEffect {
  const { witness, record } = request;
  const { size } = head;
  // An old size of 0 makes a witness that is ahead report its size.
  const oldSize = record.size !== null && record.size <= size ? record.size : 0;
  const proof = new LogReader(snap, run.config.log).consistency(oldSize, size);
  const body = addCheckpointBody(oldSize, proof, fromUtf8(head.note));
  request.requestId = ++run.lastRequestId;
  request.requestCount++;
  return {
    kind: "send",
    to: witness.peer,
    requestId: request.requestId,
    body: { kind: "witness.add", url: witness.url, oldSize, size, body },
  };
}

export function applyWitnessReply(
  run: Run,
  own: WitnessRound,
  { requestId, body }: { readonly requestId: number; readonly body: AnswerOf<"witness.answered"> },
  snap: Snapshot,
  timeMs: number,
): WitnessEffect[] {
  const request = own.requests.find((each) => each.requestId === requestId);
  if (request === undefined) return [{ kind: "mark", name: "sign.late-answer" }];
  request.requestId = null;
  const { head } = own;
  const { origin, log } = run.config;
  const size = Math.min(body.size, head.size);
  const isEarlier = size < head.size;
  const root = isEarlier ? new LogReader(snap, log).rootAt(size) : head.root;
  const verdict = witnessVerdict(
    body,
    checkpointBody({ origin, size, root }),
    request.witness.vkey,
  );
  const retryAfterMs = verdict.kind === "failed" ? (body.retryAfterMs ?? undefined) : undefined;
  request.record = { ...request.record, retryAfterMs };
  const mayAsk = request.requestCount < REQUEST_COUNT_MAX && retryAfterMs === undefined;
  const again = (): WitnessEffect[] => (mayAsk ? [ask(run, own, request, snap)] : []);
  if (verdict.kind === "cosigned") {
    request.record = { ...request.record, size, error: null, timeMs };
    if (isEarlier) return again();
    request.line = verdict.line;
    const leadMs = leadMsOf(verdict.line, timeMs);
    if (isTimelyLead(leadMs)) return [];
    const how = `${roundedDuration(Math.abs(leadMs))} ${leadMs > 0 ? "ahead of" : "behind"}`;
    return [fail(request, `its clock is ${how} the primary's`, timeMs)];
  }
  if (verdict.kind === "failed")
    return [fail(request, verdict.why, timeMs), ...(isEarlier ? again() : [])];
  request.record = { ...request.record, size: verdict.size };
  if (verdict.size > head.size)
    return [fail(request, `it has cosigned size ${verdict.size}, more than this log has`, timeMs)];
  return mayAsk ? again() : [fail(request, "the size that it reports keeps changing", timeMs)];
}

function fail(request: WitnessRequest, error: string, timeMs: number): WitnessEffect {
  request.record = { ...request.record, error, timeMs };
  return { kind: "mark", name: "sign.witness-failed", text: `${request.witness.name}: ${error}` };
}

/** Ends the wait for witnesses. If the run is still undecided, silent ones count as failed. */
export function endWitnessWait(own: WitnessRound, timeMs: number): WitnessEffect[] {
  own.isTimeUp = true;
  const silent = own.requests.filter(({ requestId, line }) => requestId !== null && line === null);
  return own.outcome === null ? silent.map((each) => fail(each, WITNESS_TIMEOUT_TEXT, timeMs)) : [];
}

export const WITNESS_TIMEOUT_TEXT = "no answer in time";

/** Returns the note to publish, the reason why this run publishes none, or null while undecided. */
export function decidePublish(own: WitnessRound): string | CopyFailure | null {
  const { policy, requests, base, isTimeUp, outcome } = own;
  if (base === null || outcome !== null) return null;
  const short = lacking(own, ({ line }) => line !== null);
  if (short !== null && !isTimeUp && requests.some(({ requestId }) => requestId !== null))
    return null;
  // If timestamps are stale, after a long stop or with a wrong clock, wait for the requests in flight.
  const isTimely = ({ line }: WitnessRequest): boolean =>
    line !== null && isTimelyLead(leadMsOf(line, own.timeMs));
  const isDue = ({ requestId, record }: WitnessRequest): boolean =>
    requestId !== null && record.error === null;
  if (!isTimeUp && requests.some(isDue) && lacking(own, isTimely) !== null) return null;
  const withheld: CopyFailure | null =
    policy.problem !== null
      ? { code: "BAD_CONFIG", detail: policy.problem }
      : short === null
        ? null
        : { code: "UNAVAILABLE", detail: `too few witnesses have cosigned; missing: ${short}` };
  const content = requests.filter(({ line, record }) => line !== null && record.error === null);
  own.outcome = { withheld, count: content.length };
  return withheld ?? noteOf(own);
}

const lacking = (
  { policy, requests }: WitnessRound,
  counts: (each: WitnessRequest) => boolean,
): string | null =>
  missingWitnesses(
    policy.quorum,
    new Set(requests.filter(counts).map(({ witness }) => witness.vkey)),
  );

const noteOf = ({ base, requests }: WitnessRound): string =>
  base === null ? "" : base + requests.map(({ line }) => line).join("");

/** The `witnesses` file for the next run, with any cosignatures that came too late to publish. */
export const toWitnessFile = (own: WitnessRound): WitnessFile => ({
  withheld: own.outcome?.withheld?.detail ?? null,
  witnesses: own.requests.map(({ record }) => record),
  note: noteOf(own),
});
