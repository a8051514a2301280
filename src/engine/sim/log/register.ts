/**
 * The signer's register in a simulated merge: the `log` service of real nodes, on one node's
 * `replicated` database. One disk stands for the Paxos majority, so a command is decided once that
 * disk has it. Paxos itself is simulated in `sim/paxos`.
 */
import type { Core, Effect, Event, Snapshot } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import type { PaxosCommand } from "../../paxos/services/command.ts";
import { logService } from "../../paxos/services/log.ts";
import { lookUpRow, type View } from "../../paxos/services/view.ts";
import { type Answer, refused, type WireRequest } from "../../wire/messages.ts";

type Pending = { readonly id: number; readonly from: NodeId; readonly body: WireRequest };
type State = {
  /** Requests wait here while a write is on its way to disk. */
  readonly waiting: Pending[];
  writing: { readonly ticket: number; readonly id: number } | null;
  lastTicket: number;
};
type Out = Effect<WireRequest, Answer>;

const answer = (id: number, body: Answer): Out => ({ kind: "answer", id, body });

export function simulatedRegister(
  config: MergeConfig,
): Core<WireRequest, Answer, WireRequest, Answer> {
  const service = logService([config]);
  const state: State = { waiting: [], writing: null, lastTicket: 0 };

  const serve = ({ id, from, body }: Pending, snap: Snapshot): Out[] => {
    const view: View = { get: (key) => lookUpRow(snap, [], key), range: () => [] };
    if (service.keysOf(body).length === 0) return [answer(id, service.read(body, view, 0))];
    const command = { from, body } as PaxosCommand;
    const { ops, outcome } = service.evaluate(command, view, 0, { index: 0, timeMs: 0 });
    if (ops.length === 0)
      return [
        {
          kind: "mark",
          name: "register.conflict",
          text: refusal(command, outcome),
        },
        answer(id, outcome),
      ];
    const ticket = ++state.lastTicket;
    state.writing = { ticket, id };
    return [{ kind: "write", ticket, db: "replicated", batch: ops }, answer(id, outcome)];
  };

  const step = (event: Event<WireRequest, Answer>, snap: Snapshot): Out[] => {
    const effects: Out[] = [];
    if (event.kind === "request") state.waiting.push(event as Pending);
    if (event.kind === "full" && state.writing !== null)
      effects.push(answer(state.writing.id, refused("STORE_FULL", "the register's disk is full")));
    if (event.kind === "full" || event.kind === "stored") state.writing = null;
    while (state.writing === null && state.waiting.length > 0)
      effects.push(...serve(state.waiting.shift() as Pending, snap));
    return effects;
  };
  return { name: "register", memory: state, step };
}

function refusal({ from, body }: PaxosCommand, outcome: Answer): string {
  const what = body.kind === "register.swap" ? `size ${body.next.size}` : `to promote ${from}`;
  const holds =
    outcome.kind === "register.conflict"
      ? `: it holds size ${outcome.head?.size ?? "none"} in epoch ${outcome.epoch}`
      : "";
  return `register refuses ${what}${holds}`;
}
