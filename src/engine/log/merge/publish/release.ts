/**
 * The part of the `dist` step after a new head is committed (docs/design/log.md): writes `sth`,
 * collects cosignatures, publishes to frontends, and tells storage nodes what is signed. Whatever fails
 * here is retried by the next run, with the identical head.
 */
import { equalBytes, fromUtf8, utf8 } from "../../../base/bytes.ts";
import type { FileChange, Op, Snapshot } from "../../../base/effects.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { Answer, AnswerOf, RequestOf } from "../../../wire/messages.ts";
import { addCosignature, checkCosignature } from "../../format/cosignature.ts";
import { LogReader } from "../../format/reader.ts";
import type { TreeHead } from "../config.ts";
import {
  type CopyFailure,
  type CopySender,
  isSenderDone,
  logAndEpoch,
  newSender,
  onCopyReply,
  onCopyStalled,
  requestPosition,
  type SendContext,
} from "../copy/sender.ts";
import { readWatermarks } from "../cursor.ts";
import { readSth, sthFile } from "../files.ts";
import { mergeRows } from "../records.ts";
import { chooseSignSize } from "./choose.ts";
import { type DistEffect, type DistState, finishDist, setDistPhase } from "./state.ts";
import { readWitnessFile } from "./witness-file.ts";
import {
  lacksPolicyText,
  needsWitnesses,
  unusablePolicy,
  withWitnessFlag,
} from "./witness-policy.ts";
import {
  applyWitnessReply,
  beginWitnessing,
  decidePublish,
  endWitnessWait,
  requestCosignatures,
  type WitnessRound,
} from "./witnessing.ts";

/** How long a slow frontend may delay the next head. A later run sends it the rest. */
const PUBLISH_WAIT_MS = 1_000;
/** The timeout for a frontend to report its position. A reply and a commit usually take a few milliseconds. */
const SILENT_WAIT_MS = 150;
/**
 * The longer wait for a lagging frontend when there is nothing new to sign. The next constant likewise
 * gives a silent frontend time to reconnect on a busy machine.
 */
const CATCH_UP_MS = 10_000;
const SILENT_CATCH_UP_MS = 1_000;
const LOOK_AGAIN: DistEffect = { kind: "arm", timer: "look", afterMs: PUBLISH_WAIT_MS };

export function releaseHead(
  state: DistState,
  final: TreeHead,
  snap: Snapshot,
  timeMs: number,
): DistEffect[] {
  setDistPhase(state, "releasing");
  const head = { ...final, note: withWitnessFlag(final.note, false) };
  state.head = head;
  const writes = recordSth(state, head, snap);
  state.awaited = writes.length > 0 ? state.lastTicket : 0;
  const effects = [
    ...writes,
    ...startWitnessing(state, { head, isNeeded: needsWitnesses(final) }, snap, timeMs),
  ];
  state.note = earlierNote(state, head, snap);
  if (state.note !== null || state.config.secondaries.length === 0 || head.size === 0)
    return [...effects, ...publish(state, head, state.note ?? head.note, snap)];
  // The head is final, so the secondaries cosign it while it is being recorded.
  const requests = state.config.secondaries.map((secondary): DistEffect => {
    const requestId = ++state.lastRequestId;
    state.cosignRequests.set(requestId, secondary);
    const body: RequestOf<"backup.head"> = {
      kind: "backup.head",
      ...logAndEpoch(state.config),
      checkpoint: head.note,
      proof: new Uint8Array(0),
    };
    return { kind: "send", to: secondary, requestId, body };
  });
  return [
    ...requests,
    ...effects,
    { kind: "arm", timer: "cosign", afterMs: state.config.cosignWaitMs },
  ];
}

/** Handles the end of `recordSth`'s writes, before which nothing is published. */
export function onRecorded(state: DistState, snap: Snapshot): DistEffect[] {
  state.awaited = 0;
  return state.isCosignOver ? endCosignWait(state, snap) : [];
}

/** The head with the secondaries' cosignatures, if an earlier run has collected them. */
function earlierNote(state: DistState, head: TreeHead, snap: Snapshot): Uint8Array | null {
  const { witnessing, config } = state;
  if (witnessing !== null) return witnessing.base === null ? null : utf8(witnessing.base);
  const published = mergeRows.published(snap, config.log);
  return published?.size === head.size && equalBytes(published.root, head.root)
    ? published.note
    : null;
}

/** Writes the committed head to the `sth` file, and deletes the staged head's row. */
function recordSth(state: DistState, head: TreeHead, snap: Snapshot): DistEffect[] {
  const { config, stage } = state;
  const old = readSth(snap, config);
  const same =
    old.kind === "ok" && old.value.size === head.size && equalBytes(old.value.root, head.root);
  if (same && stage === null) return [];
  const counted = stage !== null && stage.size === head.size ? stage.counted : [];
  const { epoch, size, root, timeMs, note } = head;
  const effects: DistEffect[] = [];
  if (!same)
    effects.push(
      write(
        state,
        [],
        [sthFile(config, { epoch, size, root, counted, timeMs, note: fromUtf8(note) })],
      ),
    );
  // The staged head is deleted after the file is written, so that a crash keeps the list of counted
  // secondaries.
  if (stage !== null) effects.push(write(state, [mergeRows.delStage(config.log)], []));
  return effects;
}

const write = (
  state: DistState,
  batch: readonly Op[],
  files: readonly FileChange[],
): DistEffect => ({
  kind: "write",
  ticket: ++state.lastTicket,
  db: "log",
  batch,
  files,
});

// ------------------------------------------------------------------ cosignatures

export function onCosignReply(
  state: DistState,
  requestId: number,
  body: Answer | "lost",
  snap: Snapshot,
): DistEffect[] {
  const secondary = state.cosignRequests.get(requestId);
  if (secondary === undefined || isPublishing(state)) {
    const text = `publishes already, so it does without the cosignature of ${secondary ?? "a secondary"}`;
    return [{ kind: "mark", name: "sign.late-answer", text }];
  }
  state.cosignRequests.delete(requestId);
  if (body !== "lost" && body.kind === "backup.cosigned") takeLine(state, secondary, body);
  else if (body !== "lost" && body.kind === "refused" && body.code !== "LOG_NOT_VERIFIED")
    state.notes.push(`${secondary} does not cosign: ${body.code}: ${body.text}`);
  const enough =
    state.cosignLines.size >= state.config.backupquorum && state.config.backupquorum > 0;
  return enough || state.cosignRequests.size === 0 ? endCosignWait(state, snap) : [];
}

function takeLine(state: DistState, secondary: NodeId, body: AnswerOf<"backup.cosigned">): void {
  const publicKey = state.config.cosignerKeys[secondary];
  const name = `${state.config.origin}/${secondary}`;
  if (state.head === null || publicKey === undefined) return;
  if (checkCosignature({ note: fromUtf8(state.head.note), line: body.line, name, publicKey }))
    state.cosignLines.set(secondary, body.line);
  else state.notes.push(`${secondary}: its cosignature does not verify`);
}

/** Ends the wait for the secondaries' cosignatures. Fails the run if required ones are missing. */
export function endCosignWait(state: DistState, snap: Snapshot): DistEffect[] {
  const { config, head } = state;
  state.isCosignOver = true;
  if (head === null || state.awaited !== 0 || isPublishing(state)) return [];
  const short = state.cosignLines.size < config.backupquorum;
  if (short && config.cosign === "require") {
    const silent = config.secondaries.filter((each) => !state.cosignLines.has(each));
    return [
      { kind: "mark", name: "sign.cosign-waits" },
      ...finishDist(state, {
        code: "UNAVAILABLE",
        detail: `${config.backupquorum} cosignatures required, ${state.cosignLines.size} came; missing: ${silent.join(", ")}`,
      }),
    ];
  }
  const lines = config.secondaries.flatMap((each) => state.cosignLines.get(each) ?? []);
  const note = lines.reduce(addCosignature, fromUtf8(head.note));
  return [{ kind: "disarm", timer: "cosign" }, ...publish(state, head, utf8(note), snap)];
}

// ------------------------------------------------------------------ witnesses

/** Starts collecting witness cosignatures. `log init` skips it, since witnesses may not know the log yet. */
function startWitnessing(
  state: DistState,
  { head, isNeeded }: { readonly head: TreeHead; readonly isNeeded: boolean },
  snap: Snapshot,
  timeMs: number,
): DistEffect[] {
  const { config } = state;
  if (state.init) return [];
  const file = readWitnessFile(snap, config);
  state.witnessFile = file;
  const policy =
    config.witnessPolicy ?? (isNeeded ? unusablePolicy(lacksPolicyText(config.self)) : null);
  if (policy === null) return [];
  state.witnessing = beginWitnessing(config, policy, { head, file }, snap);
  return requestCosignatures(state, state.witnessing, snap, timeMs);
}

export function onWitnessAnswer(
  state: DistState,
  answer: { readonly requestId: number; readonly body: AnswerOf<"witness.answered"> },
  snap: Snapshot,
  timeMs: number,
): DistEffect[] {
  const { witnessing: own } = state;
  if (own === null) return [];
  return [
    ...applyWitnessReply(state, own, answer, snap, timeMs),
    ...publishWitnessed(state, own, snap),
  ];
}

export function onWitnessTimer(state: DistState, snap: Snapshot, timeMs: number): DistEffect[] {
  const { witnessing: own } = state;
  if (own === null) return [];
  return [...endWitnessWait(own, timeMs), ...publishWitnessed(state, own, snap)];
}

/** Publishes once the witness quorum has cosigned. Without it, only storage nodes are notified. */
function publishWitnessed(state: DistState, own: WitnessRound, snap: Snapshot): DistEffect[] {
  const decided = decidePublish(own);
  if (decided === null) return [];
  if (typeof decided === "string") {
    state.note = utf8(decided);
    return [...startSenders(state, own.head, snap), ...awaitPeers(state)];
  }
  state.failure = decided;
  const text = `${own.head.size} is not published: ${decided.detail}`;
  return [{ kind: "mark", name: "sign.withheld", text }, ...awaitPeers(state)];
}

// ------------------------------------------------------------------ frontends

function publish(state: DistState, head: TreeHead, note: Uint8Array, snap: Snapshot): DistEffect[] {
  const { witnessing } = state;
  state.note = note;
  if (witnessing === null)
    return [...startSenders(state, head, snap), ...settle(state, head, snap), ...awaitPeers(state)];
  witnessing.base = fromUtf8(note);
  return [...settle(state, head, snap), ...publishWitnessed(state, witnessing, snap)];
}

function awaitPeers(state: DistState): DistEffect[] {
  if (everyoneIsDone(state)) return finishDist(state, refusal(state));
  if (state.signedNow || state.failure !== null)
    return [{ kind: "arm", timer: "publish", afterMs: PUBLISH_WAIT_MS }];
  return [{ kind: "arm", timer: "publish", afterMs: CATCH_UP_MS }, LOOK_AGAIN];
}

/** Stops waiting for a lagging minority of the frontends as soon as there is more to sign. */
export function onLaggardCheck(state: DistState, snap: Snapshot): DistEffect[] {
  const { config, head, senders } = state;
  const areMostDone = 2 * senders.filter(isSenderDone).length > senders.length;
  const canSign = head !== null && chooseSignSize(snap, config).size > head.size;
  return areMostDone && canSign ? onPublishTimeout(state) : [LOOK_AGAIN];
}

function startSenders(state: DistState, head: TreeHead, snap: Snapshot): DistEffect[] {
  state.senders = state.config.frontends.map((frontend) => newSender(frontend, head.size));
  return state.senders.flatMap((sender) => requestPosition(sender, context(state, snap)));
}

function context(state: DistState, snap: Snapshot): SendContext {
  const { config } = state;
  return {
    config,
    nextRequestId: () => ++state.lastRequestId,
    last: () => ({
      kind: "dist.publish",
      ...logAndEpoch(config),
      checkpoint: state.note ?? state.candidate?.note ?? new Uint8Array(0),
      proof: new Uint8Array(0),
    }),
    inspect: (sender, at) => inspect(state, sender, at, snap),
    // Witnesses may add cosignatures to a checkpoint that a frontend already serves.
    enough: (sender, at) =>
      at.publishedSize === sender.size &&
      sender.size > 0 &&
      !state.signedNow &&
      state.witnessing === null,
  };
}

/**
 * A frontend that is ahead of the current head, or has another root below it, is a fork. It is
 * reported, never overwritten.
 */
function inspect(
  state: DistState,
  sender: CopySender,
  at: AnswerOf<"copy.at">,
  snap: Snapshot,
): CopyFailure | null {
  if (at.publishedSize > sender.size)
    return {
      code: "LOG_HEAD_ROLLBACK",
      detail: `${sender.peer} serves ${at.publishedSize}, but the current head is ${sender.size}`,
    };
  if (at.publishedSize === 0 || at.headSize !== at.publishedSize) return null;
  const mine = new LogReader(snap, state.config.log).rootAt(at.publishedSize);
  return equalBytes(mine, at.headRoot)
    ? null
    : {
        code: "LOG_HEAD_FORK",
        detail: `${sender.peer} serves size ${at.publishedSize} with another root`,
      };
}

export function onPublishReply(
  state: DistState,
  requestId: number,
  body: Answer,
  snap: Snapshot,
): DistEffect[] {
  const sender = state.senders.find((each) => each.inFlight.has(requestId));
  if (sender === undefined) return onSettled(state, requestId, body);
  const effects: DistEffect[] = onCopyReply(sender, requestId, body, context(state, snap), snap);
  return [...effects, ...end(state)];
}

export function onFrontendSilence(
  state: DistState,
  peer: string,
  why: "lost" | "timer",
  snap: Snapshot,
): DistEffect[] {
  if (why === "lost")
    for (const [requestId, storage] of state.settleRequests)
      if (storage === peer) state.settleRequests.delete(requestId);
  const sender = state.senders.find((each) => each.peer === peer);
  const effects: DistEffect[] =
    sender === undefined ? [] : onCopyStalled(sender, context(state, snap), why);
  return [...effects, ...end(state)];
}

function onSettled(state: DistState, requestId: number, body: Answer): DistEffect[] {
  if (!state.settleRequests.delete(requestId)) return [{ kind: "mark", name: "copy.late-answer" }];
  // A node with a full disk has not recorded what is signed, so it stays unconfirmed.
  if (body.kind !== "refused" || !body.retry) state.settleOwed--;
  return end(state);
}

/** Whether publishing has begun, which ends the wait for the secondaries' cosignatures. */
export const isPublishing = (state: DistState): boolean => state.note !== null;

const everyoneIsDone = (state: DistState): boolean =>
  state.senders.every(isSenderDone) && state.settleRequests.size === 0;

/** Ends the `dist` step if all peers are done. If only unresponsive peers remain, it arms a short timeout. */
function end(state: DistState): DistEffect[] {
  // A link that is lost before publishing begins belongs to an earlier run.
  if (state.phase !== "releasing" || !isPublishing(state)) return [];
  if (state.witnessing?.outcome === null) return [];
  if (everyoneIsDone(state)) return finishDist(state, refusal(state));
  const silent = state.senders.every((sender) => isSenderDone(sender) || sender.at === null);
  if (silent === state.awaitsOnlySilent) return [];
  state.awaitsOnlySilent = silent;
  if (!silent) return [{ kind: "disarm", timer: "silent" }];
  return [
    {
      kind: "arm",
      timer: "silent",
      afterMs: state.signedNow ? SILENT_WAIT_MS : SILENT_CATCH_UP_MS,
    },
  ];
}

/** Ends the run when publishing times out. A later run sends what is missing. */
export function onPublishTimeout(state: DistState): DistEffect[] {
  for (const sender of state.senders)
    if (!isSenderDone(sender))
      state.notes.push(
        sender.at === null
          ? `${sender.peer} did not answer in time`
          : `${sender.peer} is not done with ${sender.size} yet`,
      );
  return finishDist(state, refusal(state));
}

/** Returns the run's failure, or null. A frontend that rejects the head fails the run; an unreachable one does not. */
function refusal(state: DistState): CopyFailure | null {
  let worst = state.failure;
  for (const { failure, peer } of state.senders) {
    if (failure === null) continue;
    state.notes.push(`${peer}: ${failure.code}: ${failure.detail}`);
    if (
      failure.code.startsWith("LOG_HEAD_") ||
      failure.code === "LOG_ORDER_FORK" ||
      failure.code === "LOG_ROOT_MISMATCH"
    )
      worst = failure;
  }
  return worst;
}

// ------------------------------------------------------------------ storage nodes

/**
 * Tells storage nodes which entries are signed, so that they may drop the bytes after
 * `storageKeepMs`. It is sent in every run: after a lost message the entries would stay unsettled,
 * the storage node would stop taking new ones, and no new head would ever resend it.
 */
function settle(state: DistState, head: TreeHead, snap: Snapshot): DistEffect[] {
  const covered = readWatermarks(snap, state.config.log, head.size);
  state.settleOwed = covered.length;
  return covered.map(({ storage, born, seq }): DistEffect => {
    const requestId = ++state.lastRequestId;
    state.settleRequests.set(requestId, storage as NodeId);
    return {
      kind: "send",
      to: storage as NodeId,
      requestId,
      body: { kind: "storage.settle", ...logAndEpoch(state.config), born, settledSeq: seq },
    };
  });
}
