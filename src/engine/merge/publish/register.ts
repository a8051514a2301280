/**
 * The signer's guard register as a local record: the compare-and-swap row that makes a head final,
 * for use without Paxos or on a single node. It applies the same rule as the replicated register
 * (`paxos/register.ts`). Never signs or reads a log.
 */

import { equalBytes } from "../../base/bytes.ts";
import type { Effect, Event, Snapshot } from "../../base/effects.ts";
import {
  decide,
  isRegisterWrite,
  type RegisterRow,
  type RegisterWrite,
  registerSays,
} from "../../paxos/register.ts";
import { localKeys } from "../../store/keys.ts";
import { type Answer, type Request, refused } from "../../wire/messages.ts";
import type { Head, MergeConfig } from "../config.ts";
import { rows } from "../records.ts";

export type RegisterState = {
  readonly config: MergeConfig;
  /** Requests not yet looked at, in order. Bounded by the one signer that asks and its repeats. */
  waiting: { readonly id: number; readonly from: string; readonly body: Request }[];
  /** The swap on its way to disk. */
  writing: { readonly ticket: number; readonly id: number; readonly row: RegisterRow } | null;
  lastTicket: number;
};

export type RegisterEffect = Effect<Request, Answer>;

export const initialRegister = (config: MergeConfig): RegisterState => ({
  config,
  waiting: [],
  writing: null,
  lastTicket: 0,
});

const WAITING_COUNT_MAX = 64;

export function stepRegister(
  state: RegisterState,
  event: Event<Request, Answer>,
  snap: Snapshot,
): RegisterEffect[] {
  switch (event.kind) {
    case "request":
      if (state.waiting.length >= WAITING_COUNT_MAX)
        return [{ kind: "answer", id: event.id, body: { kind: "register.unknown" } }];
      state.waiting.push(event);
      return pump(state, snap);
    case "stored":
      return onStored(state, event.ticket, snap);
    case "full": {
      const failed = state.writing;
      state.writing = null;
      const answer: RegisterEffect[] =
        failed === null
          ? []
          : [
              {
                kind: "answer",
                id: failed.id,
                body: refused(
                  "STORE_FULL",
                  "the register's record could not be written: disk full",
                ),
              },
            ];
      return [...answer, ...pump(state, snap)];
    }
    case "start":
    case "message":
    case "timer":
    case "lost":
      return [];
  }
}

function onStored(state: RegisterState, ticket: number, snap: Snapshot): RegisterEffect[] {
  if (state.writing?.ticket !== ticket) return [];
  state.writing = null;
  return pump(state, snap);
}

function pump(state: RegisterState, snap: Snapshot): RegisterEffect[] {
  const effects: RegisterEffect[] = [];
  while (state.writing === null) {
    const next = state.waiting.shift();
    if (next === undefined) break;
    const row = rows.register(snap, state.config.log) ?? {
      epoch: state.config.epoch,
      primary: state.config.primary,
      head: null,
      moved: 0,
    };
    if (next.body.kind === "register.read")
      effects.push({ kind: "answer", id: next.id, body: registerSays("register.is", row) });
    else if (isRegisterWrite(next.body))
      effects.push(...onWrite(state, next.id, next.from, next.body, row));
    else
      effects.push({
        kind: "answer",
        id: next.id,
        body: refused("NOT_ALLOWED", `the register does not answer ${next.body.kind}`),
      });
  }
  return effects;
}

function onWrite(
  state: RegisterState,
  id: number,
  from: string,
  body: RegisterWrite,
  row: RegisterRow,
): RegisterEffect[] {
  const decided = decide(from, body, row, localKeys.register(state.config.log));
  if (typeof decided === "string") {
    const what = body.kind === "register.swap" ? `size ${body.next.size}` : `to promote ${from}`;
    return [
      {
        kind: "mark",
        name: "register.conflict",
        text: `register refuses ${what}: ${decided}`,
      },
      { kind: "answer", id, body: registerSays("register.conflict", row) },
    ];
  }
  const { next, ops } = decided;
  const ticket = ++state.lastTicket;
  state.writing = { ticket, id, row: next };
  return [
    { kind: "write", ticket, db: "local", batch: ops },
    { kind: "answer", id, body: registerSays("register.swapped", next) },
  ];
}

/** Whether two heads are the same, note and all. */
export const sameHead = (a: Head, b: Head): boolean =>
  a.size === b.size &&
  a.epoch === b.epoch &&
  equalBytes(a.root, b.root) &&
  equalBytes(a.note, b.note);
