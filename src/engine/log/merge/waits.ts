/**
 * Says what the log's adds and the merge's steps wait for. It only reads their states.
 */
import { type NodeId, REGISTER } from "../../base/ids.ts";
import type { OpenWait, Wait, WaitReason } from "../../base/waits.ts";
import type { MergeConfig } from "./config.ts";
import type { BackupState } from "./copy/backup.ts";
import { type CopySender, isSenderDone } from "./copy/sender.ts";
import type { PromoteState } from "./promotion/promote.ts";
import type { DistState } from "./publish/state.ts";
import type { FetchState } from "./queue/fetch.ts";
import type { QueueState } from "./queue/state.ts";
import type { PendingAdd, StorageState } from "./storage/state.ts";

const ownDisk = ({ self }: MergeConfig, subject: string): Wait => ({
  reason: "disk",
  subject,
  from: [self],
  leftMs: null,
});

/** A step's wait for other nodes. Each of a step's timers is a timeout, so the next one ends the wait. */
const answers = (reason: WaitReason, from: Iterable<NodeId>): Wait => ({
  reason,
  from: [...new Set(from)],
  leftMs: null,
  timer: "",
});

export function* addWaits(state: StorageState, monotonicMs: number): Generator<OpenWait> {
  const { config, writing, forming } = state;
  const add = (id: number, wait: Wait): OpenWait => ({ id, request: "log add", wait });
  for (const each of state.adds.values()) yield add(each.id, copiesWait(state, each, monotonicMs));
  for (const { id } of writing?.adds ?? []) yield add(id, ownDisk(config, "its entries"));
  const queued: Wait =
    writing !== null || state.isRenewing
      ? ownDisk(config, "earlier entries")
      : { reason: "turn", from: [], leftMs: null };
  for (const each of [...(forming?.requests ?? []), ...state.waiting])
    if (each.kind === "add") yield add(each.id, queued);
}

function copiesWait(state: StorageState, add: PendingAdd, monotonicMs: number): Wait {
  const all = [...state.puts.values()];
  const own = all.filter(({ lots }) => lots.some((lot) => add.lots.includes(lot)));
  const puts = own.length > 0 ? own : all;
  const endsMs = puts.map(({ sentMs, waitMs }) => sentMs + waitMs - monotonicMs);
  return {
    reason: "entry-copies",
    subject: state.config.storagequorum,
    from: [...new Set(puts.map(({ to }) => to))],
    leftMs: puts.length === 0 ? null : Math.max(...endsMs),
  };
}

export const fetchWait = ({ config, inFlight, storage }: FetchState): Wait =>
  inFlight === null ? ownDisk(config, "the queue file") : answers("entry-list", [storage]);

export function queueWait({ config, gets, sources }: QueueState): Wait {
  const asked = [...gets.values()].flatMap(({ source }) => sources[source]?.storage ?? []);
  return asked.length === 0 ? ownDisk(config, "the order") : answers("entries", asked);
}

function copyWait(senders: readonly CopySender[]): Wait | null {
  const open = senders.filter((sender) => !isSenderDone(sender));
  const peers = open.map(({ peer }) => peer);
  return open[0] === undefined ? null : { ...answers("log-copy", peers), subject: open[0].size };
}

export const backupWait = ({ config, sender }: BackupState): Wait =>
  copyWait(sender === null ? [] : [sender]) ?? ownDisk(config, "the secondary's position");

export function distWait(state: DistState): Wait {
  const { config, phase, gateRequests, gateAnswers, cosignRequests, settleRequests } = state;
  const register = { ...answers("register", [REGISTER]), call: state.registerRequest };
  if (phase === "swapping" || phase === "reading") return register;
  if (phase === "gating") {
    const silent = gateRequests.values().filter((node) => !gateAnswers.has(node));
    return state.registerAnswered ? answers("rollback-check", silent) : register;
  }
  if (phase !== "releasing" || state.awaited > 0) return ownDisk(config, "the head");
  if (!state.isCosignOver && cosignRequests.size > 0)
    return answers("cosignatures", cosignRequests.values());
  const witnesses = (state.witnessing?.outcome === null ? state.witnessing.requests : [])
    .filter(({ requestId }) => requestId !== null)
    .map(({ witness }) => witness.peer);
  if (witnesses.length > 0) return answers("witnesses", witnesses);
  return copyWait(state.senders) ?? answers("settled", settleRequests.values());
}

export const promoteWait = ({ inFlight: { id, to }, head }: PromoteState): Wait =>
  to === REGISTER
    ? { ...answers("register", [to]), call: id }
    : { ...answers("log-copy", [to]), subject: head.size };
