/**
 * Promotion makes a secondary the log's primary (docs/design/promotion.md). The fence is the
 * register: a compare-and-swap record in the Paxos store with the epoch and the signed head.
 *
 * Invariants:
 * - Only the primary of the register's epoch can sign.
 * - A new primary has every signed entry: the register refuses a copy that lacks its head.
 *
 * This step reads the register, fetches what the local copy lacks, and asks for the next epoch. It
 * changes no role itself: every node does that when it follows the new term.
 */
import type { Effect, Event, Snapshot } from "../../../base/effects.ts";
import { type NodeId, REGISTER } from "../../../base/ids.ts";
import { invariant, unreachable } from "../../../base/invariant.ts";
import { type Answer, LIST_COUNT_MAX, type WireRequest } from "../../../wire/messages.ts";
import { entryCountOf } from "../../format/entry.ts";
import { EMPTY_ROOT, leafHashes } from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import type { MergeConfig, StepResult, TreeHead } from "../config.ts";
import { PIECE_KIND } from "../copy/pieces.ts";
import { type CopyFailure, checkPeerRoot, logAndEpoch } from "../copy/sender.ts";
import { mergeRows } from "../records.ts";
import { otherLogReplicas } from "../repair/findings.ts";

/** The timeout of each request. */
const ANSWER_MS = 3_000;
/** The limit on promotion attempts. An attempt fails if the old primary signs again after its head was read. */
const READ_COUNT_MAX = 64;
const UNKNOWN_COUNT_MAX = 3;

export type PromotePhase = "reading" | "asking" | "pulling" | "verifying" | "promoting" | "done";
export const promoteTransitions: Record<PromotePhase, readonly PromotePhase[]> = {
  reading: ["asking", "promoting", "done"],
  asking: ["pulling", "done"],
  pulling: ["asking", "verifying", "done"],
  verifying: ["asking", "reading", "done"],
  promoting: ["reading", "asking", "done"],
  done: [],
};

export type PromoteState = {
  readonly config: MergeConfig;
  /** The backupquorum of the new term. */
  readonly backupquorum: number;
  phase: PromotePhase;
  /** The log's newest signed head, as last read from the replicated register. */
  head: Pick<TreeHead, "size" | "root">;
  /** The nodes that may still supply the signed entries that this node lacks. The first is in use. */
  sources: NodeId[];
  /** Entries below this index are in this node's copy. */
  pulledTo: number;
  /** The fetched entries from `pulledTo` on, kept while their leaf hashes are stored first. */
  bundle: Uint8Array | null;
  pulledCount: number;
  /** The one request in flight. */
  inFlight: { readonly id: number; readonly to: NodeId };
  /** The number of promotion attempts so far, each of which starts from a reply of the head register. */
  readCount: number;
  unknownCount: number;
  /** A request to promote was sent, and no answer has ruled out that it succeeded. */
  isInDoubt: boolean;
  readonly notes: string[];
};

type PromoteEffect = Effect<WireRequest, StepResult>;
type RegisterReply = {
  readonly epoch: number;
  readonly primary: string;
  readonly head: TreeHead | null;
};

export const initialPromote = (config: MergeConfig, backupquorum: number): PromoteState => ({
  config,
  backupquorum,
  phase: "reading",
  head: { size: 0, root: EMPTY_ROOT },
  sources: otherLogReplicas(config),
  pulledTo: 0,
  bundle: null,
  pulledCount: 0,
  inFlight: { id: 0, to: REGISTER },
  readCount: 0,
  unknownCount: 0,
  isInDoubt: false,
  notes: [],
});

export function stepPromote(
  state: PromoteState,
  event: Event<never, Answer>,
  snap: Snapshot,
): PromoteEffect[] {
  if (state.phase === "done") return [];
  switch (event.kind) {
    case "start": {
      const no = whyNotPromotable(state.config, state.backupquorum);
      return no === null ? read(state) : finish(state, no);
    }
    case "message":
      return event.requestId === state.inFlight.id ? onAnswer(state, event.body, snap) : [];
    case "timer":
      return onRequestFailed(state, `no answer in ${ANSWER_MS} ms`);
    case "lost":
      return event.peer === state.inFlight.to ? onRequestFailed(state, "cannot be reached") : [];
    case "stored":
    case "full":
    case "request":
      return [];
    default:
      return unreachable(event);
  }
}

/** Returns why the configuration forbids promoting this node to primary, or null. */
export function whyNotPromotable(
  { self, primary, secondaries }: Pick<MergeConfig, "self" | "primary" | "secondaries">,
  backupquorum: number,
): CopyFailure | null {
  if (!secondaries.includes(self))
    return {
      code: "NOT_ALLOWED",
      detail: `${self} is ${self === primary ? "already the primary" : "not a secondary"}; the secondaries are ${secondaries.join(", ") || "none"}`,
    };
  if (backupquorum <= secondaries.length) return null;
  return {
    code: "MERGE_QUORUM_IMPOSSIBLE",
    detail: `backupquorum ${backupquorum}, secondaries ${secondaries.length}`,
  };
}

function onAnswer(state: PromoteState, body: Answer, snap: Snapshot): PromoteEffect[] {
  const { config, head, bundle, pulledTo } = state;
  const [source = config.self] = state.sources;
  switch (body.kind) {
    case "register.is":
    case "register.swapped":
    case "register.conflict":
      return onRegister(state, body, snap);
    case "copy.at":
      if (body.storedSize < head.size)
        return onRequestFailed(state, `has ${body.storedSize} of ${head.size} entries`);
      state.pulledTo = mergeRows.copy(snap, config.log).verifiedSize;
      enter(state, "pulling");
      return pull(state, source);
    case "copy.piece": {
      const hashes = leafHashes(body.bytes);
      if (hashes.length === 0) return onRequestFailed(state, "sent no entries");
      state.bundle = body.bytes.slice();
      return ask(state, config.self, {
        kind: "copy.order",
        ...logAndEpoch(config),
        start: pulledTo,
        hashes,
      });
    }
    case "copy.ordered":
      invariant(bundle !== null, "an order is stored for entries that were pulled");
      return ask(state, config.self, {
        kind: "copy.entries",
        ...logAndEpoch(config),
        start: pulledTo,
        bundle,
      });
    case "copy.stored":
      invariant(bundle !== null, "entries are stored that were pulled");
      state.pulledTo += entryCountOf(bundle);
      state.pulledCount += entryCountOf(bundle);
      return pull(state, source);
    case "backup.verified":
      return [
        { kind: "mark", name: "promote.caught-up", text: `verified ${head.size} from ${source}` },
        ...read(state),
      ];
    default:
      return onRequestFailed(state, body.kind === "refused" ? body.text : `answered ${body.kind}`);
  }
}

function read(state: PromoteState): PromoteEffect[] {
  enter(state, "reading");
  return ask(state, REGISTER, { kind: "register.read", ...logAndEpoch(state.config) });
}

function onRegister(state: PromoteState, reply: RegisterReply, snap: Snapshot): PromoteEffect[] {
  const { config, backupquorum } = state;
  const { epoch, primary } = reply;
  state.head = reply.head ?? state.head;
  if (epoch === config.epoch + 1 && primary === config.self)
    return [
      { kind: "mark", name: "promote.done", text: `${primary} is the primary of epoch ${epoch}` },
      ...finish(state, null),
    ];
  if (epoch !== config.epoch)
    return finish(state, {
      code: "MERGE_FENCED",
      detail: `${primary} has become the primary of epoch ${epoch} meanwhile`,
    });
  if (++state.readCount > READ_COUNT_MAX)
    return giveUp(state, `${config.self} does not catch up with what ${primary} keeps signing`);
  const { size, root } = state.head;
  const { verifiedSize } = mergeRows.copy(snap, config.log);
  if (verifiedSize < size) return requestSourceSize(state);
  const fork = checkPeerRoot(REGISTER, size, root, new LogReader(snap, config.log), verifiedSize);
  if (fork !== null) return finish(state, fork);
  enter(state, "promoting");
  state.isInDoubt = true;
  return ask(state, REGISTER, {
    kind: "register.promote",
    ...logAndEpoch(config),
    verifiedSize,
    backupquorum,
  });
}

/** Requests the next source's size. A source of another epoch refuses, since its tail may be obsolete. */
function requestSourceSize(state: PromoteState): PromoteEffect[] {
  const { config, head } = state;
  const [source] = state.sources;
  if (source === undefined)
    return giveUp(
      state,
      `${config.self} lacks some of the ${head.size} signed entries, and no other node supplies them (${state.notes.splice(0).join("; ")})`,
    );
  enter(state, "asking");
  return ask(state, source, { kind: "copy.where", ...logAndEpoch(config) });
}

/** Fetches the next missing entries from `source`, or, once all are stored, verifies the local copy. */
function pull(state: PromoteState, source: NodeId): PromoteEffect[] {
  const { config, head, pulledTo: from } = state;
  if (from < head.size) {
    const to = Math.min(head.size, from + LIST_COUNT_MAX);
    return ask(state, source, {
      kind: "copy.read",
      ...logAndEpoch(config),
      from,
      to,
      what: PIECE_KIND.entries,
      level: 0,
    });
  }
  enter(state, "verifying");
  const pair = { number: 1, k: config.backupquorum, secondaries: config.secondaries, floor: 0 };
  return ask(state, config.self, {
    kind: "backup.verify",
    ...logAndEpoch(config),
    size: head.size,
    root: head.root,
    ...pair,
  });
}

/** Handles a failed request: rereads the register for the outcome, or tries the next source. */
function onRequestFailed(state: PromoteState, why: string): PromoteEffect[] {
  if (state.inFlight.to === REGISTER)
    return ++state.unknownCount < UNKNOWN_COUNT_MAX
      ? read(state)
      : giveUp(state, `the register does not answer: ${why}`);
  state.notes.push(`${state.sources.shift()}: ${why}`);
  return requestSourceSize(state);
}

function giveUp(state: PromoteState, why: string): PromoteEffect[] {
  const doubt = state.isInDoubt ? "; the promotion may still take effect" : "";
  return finish(state, { code: "UNAVAILABLE", detail: `${why}${doubt}` });
}

function ask(state: PromoteState, to: NodeId, body: WireRequest): PromoteEffect[] {
  state.inFlight = { id: state.inFlight.id + 1, to };
  return [
    { kind: "send", to, requestId: state.inFlight.id, body },
    { kind: "arm", timer: "answer", afterMs: ANSWER_MS },
  ];
}

function finish(state: PromoteState, error: CopyFailure | null): PromoteEffect[] {
  enter(state, "done");
  const { config, head, pulledCount, notes } = state;
  const body: StepResult = {
    step: "promote",
    log: config.logName,
    target: config.self,
    changed: error === null,
    counts:
      error === null ? { epoch: config.epoch + 1, signed: head.size, pulled: pulledCount } : {},
    notes,
  };
  return [{ kind: "done", body: error === null ? body : { ...body, error } }];
}

function enter(state: PromoteState, next: PromotePhase): void {
  if (state.phase === next) return;
  invariant(
    promoteTransitions[state.phase].includes(next),
    `promote: ${next} may follow ${state.phase}`,
  );
  state.phase = next;
}
