/**
 * The signing part of dist, in the order that Sunlight uses: check for a rollback (the gate), choose a
 * size, reread, stage on disk, and compare-and-swap the head into its register (docs/design/log.md). A
 * signature leaves this process only in the swap request, and only the register sees it until it
 * replies `swapped`. Each size is signed with one root. The body has no timestamp, so signing again
 * gives the same bytes.
 */
import { equalBytes, toHex } from "../../../base/bytes.ts";
import type { Snapshot } from "../../../base/effects.ts";
import { REGISTER } from "../../../base/ids.ts";
import type { Answer, AnswerOf, WireRequest } from "../../../wire/messages.ts";
import { signCheckpoint } from "../../format/checkpoint.ts";
import { EMPTY_ROOT, edgeRoot, extendEdge } from "../../format/merkle.ts";
import { rootsFromProof } from "../../format/proof.ts";
import { LogReader } from "../../format/reader.ts";
import { isLargeBatch, type TreeHead } from "../config.ts";
import { type CopyFailure, checkPeerRoot, logAndEpoch } from "../copy/sender.ts";
import { gateShutText } from "../failure-text.ts";
import { readLatch } from "../files.ts";
import { mergeRows, readEdge, type StagedHead } from "../records.ts";
import { chooseSignSize, quorumFormula } from "./choose.ts";
import { releaseHead } from "./release.ts";
import { type DistEffect, type DistState, finishDist, haltSigner, setDistPhase } from "./state.ts";
import { needsWitnesses, nextWitnessFlag, withWitnessFlag } from "./witness-policy.ts";

/** The timeout of the rollback check, which confirms that no signed head or secondary is ahead of this node. */
const GATE_MS = 2_000;
/** The timeout of the head's compare-and-swap. After it, the head is read back to learn the outcome. */
const SWAP_MS = 10_000;
const READ_BYTES_MAX = 8 * 1_024 * 1_024;
const READ_COUNT_MAX = 65_536;

// ------------------------------------------------------------------ 1. gate

export function startSigning(state: DistState, snap: Snapshot): DistEffect[] {
  const { config } = state;
  const shut = readLatch(snap, config);
  if (shut.kind !== "missing")
    return finishDist(state, {
      code: "MERGE_LATCHED",
      detail: shut.kind === "ok" ? `${shut.value.code}: ${shut.value.detail}` : shut.why,
    });
  if (config.backupquorum > config.secondaries.length) {
    return finishDist(state, {
      code: "MERGE_QUORUM_IMPOSSIBLE",
      detail: `backupquorum ${config.backupquorum}, secondaries ${config.secondaries.length}`,
    });
  }
  const gate = mergeRows.gate(snap, config.log);
  state.gateNeeded = config.boot === null || gate === null || gate.boot !== config.boot;
  state.floor = state.gateNeeded ? 0 : (gate?.floor ?? 0);
  const effects: DistEffect[] = [
    askRegister(state, { kind: "register.read", ...logAndEpoch(config) }),
  ];
  if (state.gateNeeded) {
    for (const secondary of config.secondaries) {
      const requestId = ++state.lastRequestId;
      state.gateRequests.set(requestId, secondary);
      effects.push({
        kind: "send",
        to: secondary,
        requestId,
        body: { kind: "copy.where", ...logAndEpoch(config) },
      });
    }
  }
  return [...effects, { kind: "arm", timer: "gate", afterMs: GATE_MS }];
}

function askRegister(state: DistState, body: WireRequest): DistEffect {
  state.registerRequest = ++state.lastRequestId;
  return { kind: "send", to: REGISTER, requestId: state.registerRequest, body };
}

/** Handles a reply or a lost peer during the rollback check (the gate). The last reply decides the check. */
export function onRollbackReply(
  state: DistState,
  requestId: number,
  body: Answer | "lost",
  snap: Snapshot,
  timeMs: number,
): DistEffect[] {
  if (requestId === state.registerRequest) {
    if (body !== "lost" && body.kind === "refused")
      return finishDist(state, { code: body.code, detail: `the register: ${body.text}` });
    if (body !== "lost" && body.kind === "register.is") {
      state.registerAnswered = true;
      if (body.epoch !== state.config.epoch || body.primary !== state.config.self)
        return finishDist(state, fencedBy(state, body));
      state.head = body.head;
    }
  } else {
    const secondary = state.gateRequests.get(requestId);
    if (secondary === undefined) return [{ kind: "mark", name: "sign.late-answer" }];
    state.gateAnswers.set(secondary, body !== "lost" && body.kind === "copy.at" ? body : "lost");
  }
  const complete =
    state.registerAnswered &&
    (!state.gateNeeded || state.gateAnswers.size === state.config.secondaries.length);
  return complete ? endRollbackCheck(state, snap, timeMs) : [];
}

const fencedBy = (
  { config }: DistState,
  { epoch, primary }: { readonly epoch: number; readonly primary: string },
): CopyFailure => ({
  code: "MERGE_FENCED",
  detail: `the register is at epoch ${epoch} of ${primary}; this directory signs for epoch ${config.epoch} of ${config.self}`,
});

/** Decides whether signing may proceed, once all peers have answered or the rollback check has timed out. */
export function endRollbackCheck(state: DistState, snap: Snapshot, timeMs: number): DistEffect[] {
  const { config, head } = state;
  const edgeSize = readEdge(snap, config.log).size;
  if (!state.registerAnswered)
    return finishDist(state, {
      code: "UNAVAILABLE",
      detail: `the register did not answer within ${GATE_MS} ms`,
    });
  const no = whyHeadForbids(state, head, edgeSize, snap);
  if (no !== null)
    return [
      { kind: "mark", name: "gate.behind", text: gateShutText(no.detail) },
      ...finishDist(state, no),
    ];
  if (!state.gateNeeded) return choosing(state, snap, timeMs);
  const reader = new LogReader(snap, config.log);
  const answered = config.secondaries.flatMap((secondary) => {
    const at = state.gateAnswers.get(secondary);
    return at === undefined || at === "lost" ? [] : [{ secondary, at }];
  });
  for (const { secondary, at } of answered) {
    const size = Math.max(at.verifiedSize, at.headSize);
    const root = at.headSize > at.verifiedSize ? at.headRoot : at.verifiedRoot;
    const wrong = checkPeerRoot(secondary, size, root, reader, edgeSize);
    if (wrong !== null)
      return [
        { kind: "mark", name: "gate.behind", text: gateShutText(wrong.detail) },
        ...finishDist(state, wrong),
      ];
    state.floor = Math.max(state.floor, at.verifiedSize);
  }
  // The register knows what was signed. The secondaries' sizes expose a rolled-back order.
  const needed = config.backupquorum;
  if (answered.length < needed) {
    const silent = config.secondaries.filter(
      (secondary) => !answered.some((each) => each.secondary === secondary),
    );
    return finishDist(state, {
      code: "MERGE_GATE",
      detail: `${needed} secondaries must answer after the primary starts, and ${answered.length} did; no answer from ${silent.join(", ")}`,
    });
  }
  const opened: DistEffect[] =
    config.boot === null
      ? []
      : [
          {
            kind: "write",
            ticket: ++state.lastTicket,
            db: "log",
            batch: [mergeRows.putGate(config.log, { boot: config.boot, floor: state.floor })],
          },
        ];
  return [...opened, ...choosing(state, snap, timeMs)];
}

/** Returns why the last committed head forbids signing from this data directory, or null. */
function whyHeadForbids(
  state: DistState,
  head: TreeHead | null,
  edgeSize: number,
  snap: Snapshot,
): CopyFailure | null {
  const { config } = state;
  if (head === null) {
    if (!state.init && edgeSize === 0)
      return {
        code: "LOG_UNINITIALISED",
        detail: `log ${config.origin}: the register holds no head`,
      };
    if (edgeSize > 0)
      return {
        code: "REGISTER_CONFLICT",
        detail: `the register holds no head, the order has ${edgeSize} entries: the register was lost`,
      };
    return null;
  }
  if (state.init)
    return { code: "LOG_EXISTS", detail: `log ${config.origin} has a head of size ${head.size}` };
  return checkPeerRoot(REGISTER, head.size, head.root, new LogReader(snap, config.log), edgeSize);
}

// ------------------------------------------------------------------ 2. choose

function choosing(state: DistState, snap: Snapshot, timeMs: number): DistEffect[] {
  const { config, head } = state;
  setDistPhase(state, "choosing");
  if (head === null)
    return stageIt(state, { epoch: config.epoch, size: 0, root: EMPTY_ROOT, timeMs, counted: [] });
  const stage = mergeRows.stage(snap, config.log);
  if (stage !== null) {
    state.stage = stage;
    state.resumed = true;
    if (stage.size > head.size)
      return rehash(state, head, stage, snap, timeMs, "sign.stage-resumed");
    const root =
      stage.size === head.size ? head.root : new LogReader(snap, config.log).rootAt(stage.size);
    if (!equalBytes(root, stage.root))
      return haltSigner(
        state,
        {
          code: "LOG_HEAD_FORK",
          detail: `staged size ${stage.size} with root ${toHex(stage.root)}, the register's head has ${toHex(root)}`,
        },
        timeMs,
      );
    return [
      { kind: "mark", name: "sign.stage-was-swapped" },
      ...releaseHead(state, head, snap, timeMs),
    ];
  }
  const choice = chooseSignSize(snap, config);
  if (choice.currentWhy !== null) state.notes.push(choice.currentWhy);
  for (const each of choice.standings) if (each.why !== null) state.notes.push(each.why);
  const size = choice.size;
  state.awaitsZone = choice.awaited.length > 0;
  if (size <= head.size || size < state.floor) {
    // Commit the same head with the new witness flag, so that even an idle log's next primary sees it.
    if (nextWitnessFlag(head, config.witnessPolicy) !== needsWitnesses(head))
      return stageIt(state, {
        epoch: config.epoch,
        size: head.size,
        root: head.root,
        timeMs,
        counted: [],
      });
    const waits = choice.currentSize > head.size;
    const forWhom = choice.behind.map(
      (name) =>
        `${name} (${choice.currentSize - (choice.standings.find((each) => each.secondary === name)?.size ?? 0)} to go)`,
    );
    const why =
      size > head.size
        ? `${size} is below ${state.floor}, the longest a secondary verified`
        : `waits for ${forWhom.join(" or ")}`;
    const text = `nothing to sign, ${why}: ${quorumFormula(choice)}`;
    if (waits) state.notes.push(text);
    const mark: DistEffect[] = waits ? [{ kind: "mark", name: "sign.quorum-waits", text }] : [];
    return [...mark, ...releaseHead(state, head, snap, timeMs)];
  }
  const root = new LogReader(snap, config.log).rootAt(size);
  return rehash(
    state,
    head,
    { epoch: config.epoch, size, root, timeMs, counted: choice.counted },
    snap,
    timeMs,
    "sign.chosen",
    `chooses size ${size}, which ${choice.counted.join(", ") || "no secondary"} verified; backupquorum is ${choice.k}`,
  );
}

// ------------------------------------------------------------------ 3. re-read, re-hash

/**
 * Checks that the new head extends the old one, by folding its entries onto the edge that gives the old
 * root. For a large range that a secondary has copied from this disk and hashed, a consistency proof is
 * enough.
 */
function rehash(
  state: DistState,
  head: TreeHead,
  stage: StagedHead,
  snap: Snapshot,
  timeMs: number,
  mark: string,
  text?: string,
): DistEffect[] {
  setDistPhase(state, "rehashing");
  const marked: DistEffect = { kind: "mark", name: mark, ...(text === undefined ? {} : { text }) };
  const reader = new LogReader(snap, state.config.log);
  let edge = reader.edgeAt(head.size);
  if (!equalBytes(edgeRoot(edge), head.root))
    return haltSigner(state, mismatch(head.size, edgeRoot(edge), head.root, "the head's"), timeMs);
  if (stage.counted.length > 0 && isLargeBatch(state.config, stage.size - head.size)) {
    const [oldRoot, newRoot] = rootsFromProof({
      oldSize: head.size,
      oldRoot: head.root,
      newSize: stage.size,
      newRoot: stage.root,
      path: reader.consistency(head.size, stage.size),
    });
    if (equalBytes(oldRoot, head.root) && equalBytes(newRoot, stage.root))
      return [marked, ...stageIt(state, stage)];
  }
  while (edge.size < stage.size) {
    const { hashes, to } = reader.entryHashes(
      edge.size,
      Math.min(stage.size, edge.size + READ_COUNT_MAX),
      READ_BYTES_MAX,
    );
    const order = reader.orderHashes(edge.size, to);
    for (let i = 0; i < hashes.length; i++) {
      if (hashes[i] !== order[i]) {
        const at = i >> 5;
        const mine = hashes.subarray(at * 32, at * 32 + 32);
        const want = order.subarray(at * 32, at * 32 + 32);
        return haltSigner(
          state,
          {
            code: "LOG_ROOT_MISMATCH",
            detail: `entry ${edge.size + at} on disk hashes to ${toHex(mine)}, the order says ${toHex(want)}`,
          },
          timeMs,
        );
      }
    }
    edge = extendEdge(edge, hashes);
  }
  if (!equalBytes(edgeRoot(edge), stage.root))
    return haltSigner(
      state,
      mismatch(stage.size, edgeRoot(edge), stage.root, "the tiles'"),
      timeMs,
    );
  return [marked, ...stageIt(state, stage)];
}

const mismatch = (
  size: number,
  mine: Uint8Array,
  other: Uint8Array,
  whose: string,
): CopyFailure => ({
  code: "LOG_ROOT_MISMATCH",
  detail: `size ${size}: re-hashed root ${toHex(mine)}, ${whose} ${toHex(other)}`,
});

// ------------------------------------------------------------------ 4. stage, sign

function stageIt(state: DistState, stage: StagedHead): DistEffect[] {
  if (state.phase === "choosing") setDistPhase(state, "rehashing"); // there is nothing new to re-read
  setDistPhase(state, "staging");
  state.stage = stage;
  state.awaited = ++state.lastTicket;
  const batch = [mergeRows.putStage(state.config.log, stage)];
  return [{ kind: "write", ticket: state.awaited, db: "log", batch }];
}

export function signStagedHead(state: DistState): DistEffect[] {
  const { config, stage } = state;
  if (stage === null || config.logSeed === null)
    return finishDist(state, {
      code: "NOT_ALLOWED",
      detail: `${config.self} does not hold the log's key`,
    });
  const note = signCheckpoint(
    { origin: config.origin, size: stage.size, root: stage.root },
    config.logSeed,
  );
  state.candidate = {
    epoch: config.epoch,
    size: stage.size,
    root: stage.root,
    note: withWitnessFlag(note, nextWitnessFlag(state.head, config.witnessPolicy)),
    timeMs: stage.timeMs,
  };
  return swap(state);
}

// ------------------------------------------------------------------ 5. swap

function swap(state: DistState): DistEffect[] {
  setDistPhase(state, "swapping");
  const { head, candidate, config } = state;
  if (candidate === null) return [];
  const expect = head === null ? null : { size: head.size, root: head.root };
  return [
    askRegister(state, { kind: "register.swap", ...logAndEpoch(config), expect, next: candidate }),
    { kind: "arm", timer: "swap", afterMs: SWAP_MS },
  ];
}

/** Handles the reply to the head's compare-and-swap, or to the read that follows an unknown outcome. */
export function onSwapReply(
  state: DistState,
  requestId: number,
  body: Answer | "lost",
  snap: Snapshot,
  timeMs: number,
): DistEffect[] {
  if (requestId !== state.registerRequest) return [{ kind: "mark", name: "sign.late-answer" }];
  if (body === "lost" || body.kind === "register.unknown") return onSwapUnknown(state);
  switch (body.kind) {
    case "register.swapped":
      return onSwapped(state, snap, timeMs);
    case "register.conflict":
      return isCandidate(state, body)
        ? [{ kind: "mark", name: "sign.swapped-late" }, ...onSwapped(state, snap, timeMs)]
        : conflict(state, body, timeMs);
    case "register.is":
      if (isCandidate(state, body))
        return [{ kind: "mark", name: "sign.swapped-late" }, ...onSwapped(state, snap, timeMs)];
      if (isOldHead(state, body.head))
        return [{ kind: "mark", name: "sign.swap-again" }, ...swap(state)];
      return conflict(state, body, timeMs);
    case "refused":
      if (body.code === "PAXOS_OUTCOME_UNKNOWN") return onSwapUnknown(state);
      return [
        { kind: "disarm", timer: "swap" },
        ...finishDist(state, { code: body.code, detail: body.text }),
      ];
    default:
      return conflict(state, body, timeMs);
  }
}

/** Reads the committed head to learn whether a compare-and-swap succeeded. If the read fails too, `dist` ends. */
export function onSwapUnknown(state: DistState): DistEffect[] {
  if (state.phase === "reading")
    return finishDist(state, {
      code: "UNAVAILABLE",
      detail: "the register does not answer; the staged head is finished by the next run",
    });
  setDistPhase(state, "reading");
  return [
    {
      kind: "mark",
      name: "sign.outcome-unknown",
      text: "swap: outcome not known, reading the register",
    },
    askRegister(state, { kind: "register.read", ...logAndEpoch(state.config) }),
    { kind: "arm", timer: "swap", afterMs: SWAP_MS },
  ];
}

function onSwapped(state: DistState, snap: Snapshot, timeMs: number): DistEffect[] {
  const { candidate } = state;
  if (candidate === null) return [];
  const from = state.head?.size ?? 0;
  state.signedNow = true;
  state.head = candidate;
  return [
    { kind: "disarm", timer: "swap" },
    {
      kind: "mark",
      name: "sign.signed",
      text: `signs a checkpoint: size ${from} -> ${candidate.size}`,
    },
    ...releaseHead(state, candidate, snap, timeMs),
  ];
}

function conflict(state: DistState, body: Answer, timeMs: number): DistEffect[] {
  // A promotion fences this signer but need not halt it: nobody has seen its last signature.
  if (body.kind === "register.conflict" || body.kind === "register.is")
    if (body.epoch > state.config.epoch) return finishDist(state, fencedBy(state, body));
  const held = "head" in body ? (body as AnswerOf<"register.conflict">).head : null;
  const holds = held === null ? "no head" : `size ${held.size}, root ${toHex(held.root)}`;
  const mine =
    state.candidate === null
      ? "nothing"
      : `size ${state.candidate.size}, root ${toHex(state.candidate.root)}`;
  return haltSigner(
    state,
    { code: "REGISTER_CONFLICT", detail: `swapping to ${mine}: the register holds ${holds}` },
    timeMs,
  );
}

const isCandidate = (state: DistState, body: { readonly head: TreeHead | null }): boolean =>
  body.head !== null &&
  body.head.epoch === state.candidate?.epoch &&
  sameTree(body.head, state.candidate);

function isOldHead(state: DistState, head: TreeHead | null): boolean {
  if (head === null || state.head === null) return head === state.head;
  return sameTree(head, state.head);
}

/** Compares two heads by size and root only, since a late write by an earlier run can change the witness flag. */
const sameTree = (a: TreeHead, b: TreeHead): boolean =>
  a.size === b.size && equalBytes(a.root, b.root);
