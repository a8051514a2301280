/**
 * The sending side of a log copy (docs/design/log.md): brings one peer's order and entries up to a
 * size, then asks it to verify or publish. Up to four chunks are in flight, each acknowledged.
 * After a rejected chunk or a timeout, it asks the peer for its size and resumes there. It trusts
 * only sizes that the peer reported in this run. The backup step uses it for its secondary, and the
 * dist step for each frontend.
 */
import { equalBytes, toHex } from "../../../base/bytes.ts";
import type { Effect, Snapshot } from "../../../base/effects.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import {
  type Answer,
  type AnswerOf,
  LIST_COUNT_MAX,
  type WireRequest,
} from "../../../wire/messages.ts";
import { BUNDLE_WIDTH } from "../../format/entry.ts";
import { LogReader } from "../../format/reader.ts";
import type { MergeConfig } from "../config.ts";
import { copyFailureText } from "../failure-text.ts";

/** The send window. Four chunks hide a round trip and a commit; more only use the peer's memory. */
export const CHUNKS_IN_FLIGHT_MAX = 4;
const CHUNK_BYTES_MAX = 1_024 * 1_024 - 65_537;
/**
 * After this long without progress, the peer is asked for its position again. After three tries it
 * counts as silent.
 */
export const COPY_TIMEOUT_MS = 10_000;
const ASK_COUNT_MAX = 3;

export type SenderPhase = "asking" | "ordering" | "filling" | "proving" | "done" | "refused";
export const senderTransitions: Record<SenderPhase, readonly SenderPhase[]> = {
  asking: ["ordering", "filling", "proving", "done", "refused"],
  ordering: ["asking", "filling", "proving", "refused"],
  filling: ["asking", "ordering", "proving", "refused"],
  proving: ["asking", "done", "refused"],
  done: [],
  refused: [],
};

type InFlight = { readonly what: "where" | "order" | "entries" | "last"; readonly to: number };

export type CopySender = {
  readonly peer: NodeId;
  /** The log size that this transfer brings the peer to. */
  readonly size: number;
  phase: SenderPhase;
  /** Progress, as end indexes of leaf hashes (order) and entries. Invariant: acked ≤ sent ≤ size; entries ≤ order. */
  orderSent: number;
  orderAcked: number;
  entriesSent: number;
  entriesAcked: number;
  /** The index from which the peer needs entries. It is below the peer's stored size if some are unreadable. */
  entriesWanted: number;
  /** The unanswered requests by ID, each with the index at which its chunk ends. */
  inFlight: Map<number, InFlight>;
  /** The number of position requests since the peer last made progress. */
  requestCount: number;
  /** The peer's last reported position. */
  at: AnswerOf<"copy.at"> | null;
  /** The reply to the final message (verified or published), once it arrives. */
  result: Answer | null;
  failure: CopyFailure | null;
};

export type CopyFailure = { readonly code: string; readonly detail: string };

export type SendContext = {
  readonly config: MergeConfig;
  /** Allocates the process's next request ID. */
  nextRequestId(): number;
  /** Builds the request that ends the transfer: `backup.verify` or `dist.publish`. */
  last(sender: CopySender): WireRequest;
  /** Checks the peer's position before anything is sent. A failure ends the copy. */
  inspect(sender: CopySender, at: AnswerOf<"copy.at">): CopyFailure | null;
  /** Whether the peer is up to date, so that nothing need be sent. */
  enough(sender: CopySender, at: AnswerOf<"copy.at">): boolean;
};

type SendEffect = Effect<WireRequest, never>;

export const newSender = (peer: NodeId, size: number): CopySender => ({
  peer,
  size,
  phase: "asking",
  orderSent: 0,
  orderAcked: 0,
  entriesSent: 0,
  entriesAcked: 0,
  entriesWanted: Number.POSITIVE_INFINITY,
  inFlight: new Map(),
  requestCount: 0,
  at: null,
  result: null,
  failure: null,
});

export const isSenderDone = (sender: CopySender): boolean =>
  sender.phase === "done" || sender.phase === "refused";
export const senderTimer = (sender: CopySender): string => `peer.${sender.peer}`;

/** Asks for the peer's position, to start or resume a copy. */
export function requestPosition(sender: CopySender, ctx: SendContext): SendEffect[] {
  if (sender.requestCount >= ASK_COUNT_MAX)
    return failSender(sender, {
      code: "UNAVAILABLE",
      detail: `${sender.peer} does not answer or makes no progress`,
    });
  sender.requestCount++;
  enter(sender, "asking");
  sender.inFlight.clear();
  return [
    send(sender, ctx, { what: "where", to: 0 }, { kind: "copy.where", ...logAndEpoch(ctx.config) }),
    watch(sender),
  ];
}

/** Handles a reply from the peer. Late and duplicate ones are traced and ignored. */
export function onCopyReply(
  sender: CopySender,
  requestId: number,
  body: Answer,
  ctx: SendContext,
  snap: Snapshot,
): SendEffect[] {
  const request = sender.inFlight.get(requestId);
  if (request === undefined) return [{ kind: "mark", name: "copy.late-answer" }];
  sender.inFlight.delete(requestId);
  if (body.kind === "refused") return onRefused(sender, body, ctx);
  switch (request.what) {
    case "where":
      return body.kind === "copy.at" ? onAt(sender, body, ctx, snap) : wrongKind(sender, body);
    case "order":
      if (body.kind !== "copy.ordered") return wrongKind(sender, body);
      sender.orderAcked = Math.max(sender.orderAcked, request.to);
      return progress(sender, ctx, snap);
    case "entries":
      if (body.kind !== "copy.stored") return wrongKind(sender, body);
      sender.entriesAcked = Math.max(sender.entriesAcked, request.to);
      return progress(sender, ctx, snap);
    case "last":
      sender.result = body;
      enter(sender, "done");
      return [{ kind: "disarm", timer: senderTimer(sender) }];
  }
}

/** Retries after a timeout or a broken link. A link that breaks before any reply fails the copy. */
export function onCopyStalled(
  sender: CopySender,
  ctx: SendContext,
  why: "lost" | "timer",
): SendEffect[] {
  if (isSenderDone(sender)) return [];
  if (why === "lost" && sender.at === null)
    return failSender(sender, { code: "UNAVAILABLE", detail: `${sender.peer} cannot be reached` });
  return [{ kind: "mark", name: "copy.asked-again" }, ...requestPosition(sender, ctx)];
}

function onRefused(sender: CopySender, body: AnswerOf<"refused">, ctx: SendContext): SendEffect[] {
  if (body.code === "LOG_ORDER_GAP") sender.entriesWanted = body.size;
  if (body.code === "LOG_ORDER_GAP" || body.code === "LOG_BUSY")
    return [{ kind: "mark", name: "copy.asked-again" }, ...requestPosition(sender, ctx)];
  return failSender(sender, { code: body.code, detail: `${sender.peer}: ${body.text}` });
}

function onAt(
  sender: CopySender,
  at: AnswerOf<"copy.at">,
  ctx: SendContext,
  snap: Snapshot,
): SendEffect[] {
  if (at.verifiedSize > at.storedSize || at.storedSize > at.orderSize) {
    const sizes = `order ${at.orderSize}, stored ${at.storedSize}, verified ${at.verifiedSize}`;
    return failSender(sender, {
      code: "FRAME_CORRUPT",
      detail: `${sender.peer} reports impossible sizes: ${sizes}`,
    });
  }
  sender.at = at;
  const no = ctx.inspect(sender, at);
  if (no !== null) return failSender(sender, no);
  if (ctx.enough(sender, at)) {
    enter(sender, "done");
    return [{ kind: "disarm", timer: senderTimer(sender) }];
  }
  // The peer's unverified leaf hashes may differ from ours, so they are resent for the peer to compare.
  sender.orderSent = Math.min(at.verifiedSize, sender.size);
  sender.orderAcked = sender.orderSent;
  sender.entriesSent = Math.min(at.storedSize, sender.entriesWanted, sender.size);
  sender.entriesAcked = sender.entriesSent;
  sender.entriesWanted = Number.POSITIVE_INFINITY;
  return pump(sender, ctx, snap);
}

function progress(sender: CopySender, ctx: SendContext, snap: Snapshot): SendEffect[] {
  sender.requestCount = 0;
  return [watch(sender), ...pump(sender, ctx, snap)];
}

/** Fills the window: leaf hashes, then their entries, and the final message once all is acknowledged. */
function pump(sender: CopySender, ctx: SendContext, snap: Snapshot): SendEffect[] {
  const effects: SendEffect[] = [];
  const reader = new LogReader(snap, ctx.config.log);
  while (sender.inFlight.size < CHUNKS_IN_FLIGHT_MAX) {
    if (sender.entriesSent < sender.orderSent) {
      enter(sender, "filling");
      const { bundle, to } = reader.entries(sender.entriesSent, sender.orderSent, CHUNK_BYTES_MAX);
      effects.push(
        send(
          sender,
          ctx,
          { what: "entries", to },
          { kind: "copy.entries", ...logAndEpoch(ctx.config), start: sender.entriesSent, bundle },
        ),
      );
      sender.entriesSent = to;
    } else if (sender.orderSent < sender.size) {
      enter(sender, "ordering");
      const to = Math.min(
        sender.size,
        sender.orderSent - (sender.orderSent % BUNDLE_WIDTH) + LIST_COUNT_MAX,
      );
      effects.push(
        send(
          sender,
          ctx,
          { what: "order", to },
          {
            kind: "copy.order",
            ...logAndEpoch(ctx.config),
            start: sender.orderSent,
            hashes: reader.orderHashes(sender.orderSent, to),
          },
        ),
      );
      sender.orderSent = to;
    } else break;
  }
  if (sender.inFlight.size > 0 || sender.entriesSent < sender.size) return effects;
  invariant(
    sender.entriesAcked === sender.size && sender.orderAcked === sender.size,
    `copy to ${sender.peer}: all was acknowledged before the last message`,
  );
  enter(sender, "proving");
  return [...effects, send(sender, ctx, { what: "last", to: sender.size }, ctx.last(sender))];
}

function send(sender: CopySender, ctx: SendContext, what: InFlight, body: WireRequest): SendEffect {
  const requestId = ctx.nextRequestId();
  sender.inFlight.set(requestId, what);
  return { kind: "send", to: sender.peer, requestId, body };
}

const watch = (sender: CopySender): SendEffect => ({
  kind: "arm",
  timer: senderTimer(sender),
  afterMs: COPY_TIMEOUT_MS,
});

export const logAndEpoch = (config: MergeConfig) => ({ log: config.log, epoch: config.epoch });

function wrongKind(sender: CopySender, body: Answer): SendEffect[] {
  return failSender(sender, {
    code: "FRAME_CORRUPT",
    detail: `${sender.peer} sent an unexpected reply, ${body.kind}`,
  });
}

export function failSender(sender: CopySender, failure: CopyFailure): SendEffect[] {
  sender.failure = failure;
  enter(sender, "refused");
  sender.inFlight.clear();
  return [
    { kind: "disarm", timer: senderTimer(sender) },
    { kind: "mark", name: "copy.refused", text: copyFailureText(failure) },
  ];
}

function enter(sender: CopySender, next: SenderPhase): void {
  if (sender.phase === next) return;
  invariant(
    senderTransitions[sender.phase].includes(next),
    `copy to ${sender.peer}: ${next} may follow ${sender.phase}`,
  );
  sender.phase = next;
}

/**
 * Compares a copy's verified size and root with ours; null if they agree. A peer that has verified
 * more than we have means that this directory is old. A different root means a fork.
 */
export function checkPeerRoot(
  peer: NodeId,
  size: number,
  root: Uint8Array,
  reader: LogReader,
  mySize: number,
): CopyFailure | null {
  if (size > mySize)
    return {
      code: "MERGE_BEHIND_SECONDARY",
      detail: `${peer} has verified ${size}, this directory's order ends at ${mySize}`,
    };
  if (size === 0) return null;
  const mine = reader.rootAt(size);
  if (equalBytes(mine, root)) return null;
  return {
    code: "LOG_ORDER_FORK",
    detail: `size ${size}: this directory's root is ${toHex(mine)}, ${peer}'s is ${toHex(root)}`,
  };
}
