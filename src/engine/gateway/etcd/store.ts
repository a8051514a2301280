/**
 * The store with revisions, as one node offers it to its clients: commands go to the leader, and
 * reads and watches are served from this node's copy, a little in each turn of the event loop.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { Slots } from "../../base/slots.ts";
import {
  type KvCommand,
  KvFault,
  type KvResult,
  type Range,
  type RangeResult,
  requestOf,
  results,
} from "../../kv/commands.ts";
import { isSweepDue } from "../../kv/history.ts";
import { listLeases } from "../../kv/leases.ts";
import { Meter, type Reading, readRange, type Source } from "../../kv/range.ts";
import { rowKeys, type State, stateOf } from "../../kv/schema.ts";
import { type Caller, createdAt } from "../../kv/tokens.ts";
import { Watches } from "../../kv/watches.ts";
import type { View } from "../../paxos/view.ts";
import type { Answer, RequestOf } from "../../wire/messages.ts";
import { type AskReplica, mustBe } from "../kvhttp.ts";

/** What all reads together, and all watches together, may do in one turn: a few milliseconds. */
const TURN_ROWS = 2_048;
const TURN_BYTES = 4 * 1_024 * 1_024;
const SLICES_PER_TURN = 8;
/** A read that needs more slices than this waits for one of a few places, which bounds memory. */
const SHORT_SLICES = 4;
const LONG_READS_MAX = 4;

export type StorePorts = {
  readonly ask: AskReplica;
  /** Reads the newest chosen state. Throws NOT_READY. */
  chosen<T>(work: (view: View) => T): T;
  /** Every member's name. Throws NOT_READY unless all of them read format 2. */
  readers(): Promise<readonly string[]>;
  /** Resolves after the events that have already arrived. */
  turn(): Promise<void>;
  /** For a lease; never 0. */
  randomId(): bigint;
  /** The watches cannot continue on this node. */
  watchesFailed(error: EngineError): void;
};

export class RevisionStore {
  readonly watches = new Watches();
  readonly ports: StorePorts;
  private readonly longReads = new Slots(LONG_READS_MAX);
  private meter = new Meter(TURN_ROWS, TURN_BYTES);
  private refill: Promise<void> | null = null;
  private upgrading: Promise<void> | null = null;
  /** What `isCurrent` has looked up in the newest version. */
  private readonly tokensSince = new Map<string, number | null>();
  private isUpgraded = false;
  private isAdvancing = false;

  constructor(ports: StorePorts) {
    this.ports = ports;
  }

  /** Null in format 1. */
  state(): State | null {
    return this.ports.chosen(stateOf);
  }

  view<T>(work: (view: View) => T): T {
    return this.ports.chosen(work);
  }

  /** False once its token is revoked. */
  isCurrent({ name, grants, since }: Caller): boolean {
    if (grants === null) return true;
    if (!this.tokensSince.has(name))
      this.tokensSince.set(
        name,
        this.view((view) => createdAt(view, name)),
      );
    return this.tokensSince.get(name) === since;
  }

  /** `PUT /kv/KEY?ttl=`: the key gets a lease of its own. */
  async putFor(put: RequestOf<"kv.put">, ttlSeconds: number, caller: string): Promise<Answer> {
    await this.open();
    const command = { ...put, kind: "put-for", id: this.ports.randomId(), ttlSeconds } as const;
    const answer = await this.ports.ask(requestOf(command, caller));
    if (answer.kind !== "kv.done") return answer;
    throw new EngineError("LOG_BUSY", "the cluster has too many leases");
  }

  /** Raises the store's format if this is its first use. Throws NOT_READY. */
  async open(): Promise<void> {
    this.isUpgraded ||= this.state() !== null;
    if (this.isUpgraded) return;
    this.upgrading ??= this.upgrade().finally(() => {
      this.upgrading = null;
    });
    await this.upgrading;
  }

  private async upgrade(): Promise<void> {
    await this.catchUp();
    if (this.state() !== null) return;
    const readers = await this.ports.readers();
    const answer = await this.ports.ask({ kind: "kv.upgrade", readers });
    // The client's own request has not been sent, so its outcome is not in doubt.
    if (answer.kind === "refused") throw new EngineError("NOT_READY", answer.text);
  }

  /** Resolves once this node has everything that was acknowledged before the call. */
  async catchUp(): Promise<void> {
    const answer = await this.ports.ask({ kind: "table.read", local: false, minVersion: 0 });
    mustBe(answer, "table.version");
  }

  /** Throws a KvFault, or the error of Paxos. */
  async command(command: KvCommand, caller = ""): Promise<KvResult> {
    const answer = await this.ports.ask(requestOf(command, caller));
    const result = results.decode(mustBe(answer, "kv.done").body);
    if (result.kind === "failed") throw new KvFault(result.fault);
    return result;
  }

  async range(ask: Range, isLocal: boolean): Promise<RangeResult> {
    if (!isLocal) await this.catchUp();
    return this.read((source, meter) => readRange(ask, source, meter));
  }

  async leases(caller: string): Promise<bigint[]> {
    await this.catchUp();
    return this.read((source, meter) => listLeases(caller, source, meter));
  }

  /** The URL of a member's etcd port; empty if it has none, and null if it has not said yet. */
  urlOf(node: string): string | null {
    const row = this.ports.chosen((view) => view.get(rowKeys.port(node)));
    return row === null ? null : fromUtf8(row.value);
  }

  /** The leader's part. Returns whether there is more to do at once. */
  async tend(keepBytes: number): Promise<boolean> {
    const state = this.state();
    if (state === null) return false;
    const done = await Promise.all([
      state.leaseCount > 0 ? this.command({ kind: "expire" }) : null,
      isSweepDue(state, keepBytes) ? this.command({ kind: "sweep", keepBytes }) : null,
    ]);
    return done.some((result) => result?.kind === "done" && result.more);
  }

  /** To be called when a version is chosen, or a watch has something new to do. */
  wake(): void {
    if (this.tokensSince.size > 0) this.tokensSince.clear();
    if (this.isAdvancing || this.watches.count === 0) return;
    this.isAdvancing = true;
    void this.ports.turn().then(() => {
      this.isAdvancing = false;
      try {
        const meter = new Meter(TURN_ROWS, TURN_BYTES);
        if (this.atNewest((source) => this.watches.advance(source, meter))) this.wake();
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        this.ports.watchesFailed(error);
      }
    });
  }

  atNewest<T>(work: (source: Source) => T): T {
    return this.ports.chosen((view) => {
      const state = stateOf(view);
      if (state === null) throw new EngineError("NOT_READY", "this node has no revisions yet");
      return work({ view, state });
    });
  }

  private async read<T>(begin: (source: Source, meter: Meter) => Reading<T>): Promise<T> {
    let reading: Reading<T> | null = null;
    let hasPlace = false;
    try {
      for (let slice = 1; ; slice++) {
        while (this.meter.isSpent) await this.nextTurn();
        const [rows, bytes] = [TURN_ROWS / SLICES_PER_TURN, TURN_BYTES / SLICES_PER_TURN];
        const meter = new Meter(rows, bytes);
        const step = this.atNewest((source) => {
          reading ??= begin(source, meter);
          return reading.next([source, meter]);
        });
        this.meter.spend(rows - meter.rows, bytes - meter.bytes);
        if (step.done === true) return step.value;
        // Either way, the other reads get their slices first.
        await (slice === SHORT_SLICES ? this.longReads.take() : null);
        hasPlace = slice >= SHORT_SLICES;
      }
    } finally {
      if (hasPlace) this.longReads.release();
    }
  }

  private nextTurn(): Promise<void> {
    this.refill ??= this.ports.turn().then(() => {
      this.refill = null;
      this.meter = new Meter(TURN_ROWS, TURN_BYTES);
    });
    return this.refill;
  }
}
