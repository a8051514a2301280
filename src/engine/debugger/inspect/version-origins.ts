/**
 * Follows a replay, and notes which requests each Paxos version consists of, and which rows each of them
 * wrote. A request is known by the event at which it was made.
 */
import { equalBytes } from "../../base/bytes.ts";
import { compareBallots } from "../../paxos/ballot.ts";
import type { PaxosEntry } from "../../paxos/core/state.ts";
import type { View } from "../../paxos/services/view.ts";
import type { PaxosState } from "../../paxos/state.ts";
import { waitsOf } from "../../sim/waiting/follow.ts";
import type { AnyProcess, AnyWorld } from "../../sim/world/any-world.ts";
import type { Frame } from "../../sim/world/network.ts";
import { paxosStateOf } from "./memory.ts";
import { RecentMap } from "./recent-map.ts";

type RowWrite = { readonly request: number; readonly isDelete: boolean };
type Proposal = Pick<PaxosEntry, "ballot" | "hash"> & {
  readonly requests: readonly number[];
  /** The last write of each row, by its key in hex. */
  readonly rows: ReadonlyMap<string, RowWrite>;
};

export class VersionOrigins {
  private readonly world: AnyWorld;
  /** The proposal of each version with the highest ballot, which is the one that can be chosen. */
  private readonly proposals = new RecentMap<number, Proposal>();
  /** The requests of clients and tasks, by their process and their ID there. */
  private readonly asked = new RecentMap<string, number>();
  /** The forwarded requests, by the forwarding process and the ID of its call. */
  private readonly forwarded = new RecentMap<string, number>();
  /** The requests that a leader's own vote is for, by its pending write. */
  private readonly votes = new WeakMap<object, readonly number[]>();

  constructor(world: AnyWorld) {
    this.world = world;
  }

  noteRequest(process: number, id: number, request: number): void {
    this.asked.set(`${process}/${id}`, request);
  }

  /** Notes what the step of `event` has forwarded and proposed. That event stands for a node's own commands. */
  update(event: number): void {
    for (const process of this.world.live()) {
      const state = paxosStateOf(process.core);
      if (state === undefined) continue;
      for (const { id, wait } of state.clients.forwards.size > 0
        ? waitsOf(this.world, process)
        : [])
        if (wait.reason === "forwarded" && id !== null)
          this.forwarded.set(`${process.id}/${wait.call}`, this.requestOf(process, id, event));
      for (let version = state.last + 1; version <= (state.leading?.newest ?? 0); version++)
        this.noteProposal(process, state, version, event);
    }
  }

  /** The requests of the versions in `[from, to)`. */
  requestsIn(from: number, to: number): number[] {
    const requests: number[] = [];
    for (let version = from; version < to; version++)
      requests.push(...(this.proposals.get(version)?.requests ?? []));
    return requests;
  }

  /** The request that a forwarded call or its result is about. */
  requestOfCall({ client, requestId }: Pick<Frame, "client" | "requestId">): number | undefined {
    return this.forwarded.get(`${client}/${requestId}`);
  }

  requestsOfVote(write: object): readonly number[] {
    return this.votes.get(write) ?? [];
  }

  /** The request that has written or deleted a row, in a view of the versions up to `last`. */
  writerOf(view: View, row: Uint8Array, last: number): number | undefined {
    const [name, found] = [row.toHex(), view.get(row)];
    if (found !== null) return this.proposals.get(found.version)?.rows.get(name)?.request;
    for (let version = last; this.proposals.has(version); version--) {
      const write = this.proposals.get(version)?.rows.get(name);
      if (write !== undefined) return write.isDelete ? write.request : undefined;
    }
    return undefined;
  }

  private noteProposal(
    process: AnyProcess,
    state: PaxosState,
    version: number,
    event: number,
  ): void {
    const [entry, known] = [state.votes.accepted.get(version), this.proposals.get(version)];
    if (entry === undefined) return;
    const { ballot, hash } = entry;
    if (known !== undefined && compareBallots(ballot, known.ballot) <= 0) return;
    if (known !== undefined && equalBytes(hash, known.hash)) {
      this.proposals.set(version, { ...known, ballot });
      return;
    }
    const waiting = state.clients.outcomes.get(version);
    const outcomes = waiting !== undefined && equalBytes(waiting.hash, hash) ? waiting.list : [];
    const rows = new Map<string, RowWrite>();
    const requests = outcomes.map(({ id, ops = [] }) => {
      const request = this.requestOf(process, id, event);
      for (const { op, key } of ops) rows.set(key.toHex(), { request, isDelete: op !== "put" });
      return request;
    });
    this.proposals.set(version, { ballot, hash, requests, rows });
    const vote = process.writes.find(
      (write) =>
        write.queue === "accepts" && write.step === process.stepCount && !this.votes.has(write),
    );
    if (vote !== undefined) this.votes.set(vote, requests);
  }

  private requestOf(process: AnyProcess, id: number, event: number): number {
    const [name, caller] = [`${process.id}/${id}`, process.requests.get(id)];
    if (caller?.kind === "process") return this.requestOfCall(caller) ?? event;
    if (!this.asked.has(name)) {
      const task = this.world.trace.requests
        .list()
        .find((each) => each.node === process.node && each.replicaCall?.() === id);
      this.asked.set(name, task?.event ?? event);
    }
    return this.asked.get(name) ?? event;
  }
}
