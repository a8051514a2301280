/**
 * One simulated S3 node: a Paxos replica and the real data path (`table/data`) as one core. The
 * ports of the data path become effects: a request to the node's own replica or chunk store is a
 * message to itself, and a sealed chunk is one write to the database `small`, with a row per block.
 */
import type { ReplicaCore } from "../../assembly/assemble.ts";
import { EVERY_PART, numbered, partFor, unnumbered } from "../../assembly/parts.ts";
import { concatBytes, u64be } from "../../base/bytes.ts";
import type { Batch, Clocks, Core, Effect, Event, Snapshot } from "../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { Future, spawn, type Task } from "../../host/task.ts";
import { viewAt } from "../../paxos/view.ts";
import { LAST_KEY } from "../../store/keys.ts";
import { TableNode } from "../../table/data/node.ts";
import type { ChunkFiles, StagedChunk, TablePorts, TableSettings } from "../../table/data/ports.ts";
import { endOf, Rows } from "../../table/rows.ts";
import type { ChunkId } from "../../table/schema.ts";
import { type Answer, type Request, refused } from "../../wire/messages.ts";

/** Work that a client or an operator starts on a node. It is never sent over a link. */
export type Job = { readonly kind: "job"; readonly run: (table: TableNode) => Task<void> };
export type NodeRequest = Request | Job;
type Replica = Pick<ReplicaCore, "state" | "facts">;
type Inner = Core<NodeRequest, Answer, NodeRequest, Answer>;
type NodeEffect = Effect<Request, Answer>;

const [PAXOS, TABLE, PARTS] = [0, 1, 2];
/** As on a real link. */
const ANSWER_MS = 10_000;
const ID_BYTES = 16;

export const blockKey = (id: ChunkId, index: number): Uint8Array =>
  concatBytes(Uint8Array.fromHex(id), u64be(index));

/** The chunks on a simulated disk, with the bytes that each takes. */
export function chunksOn(snap: Snapshot): Map<ChunkId, number> {
  const chunks = new Map<ChunkId, number>();
  for (const [key, value] of snap.range("small", new Uint8Array(1), LAST_KEY)) {
    const id = key.slice(0, ID_BYTES).toHex();
    chunks.set(id, (chunks.get(id) ?? 0) + value.length);
  }
  return chunks;
}

function erasure(id: ChunkId): Batch[number] {
  const key = Uint8Array.fromHex(id);
  return { op: "delRange", key, end: endOf(key) };
}

export class SimulatedNode implements Core<NodeRequest, Answer, Request, Answer> {
  readonly name = "table";
  readonly replica: Replica;
  private readonly inner: Inner;
  readonly table: TableNode;
  /** False while a slaves-only master has closed its S3 port. */
  isServing = true;
  private readonly self: NodeId;
  private readonly isFull: () => boolean;
  private turn: (Clocks & { readonly snap: Snapshot }) | null = null;
  private effects: NodeEffect[] = [];
  /** They go last, so that no other effect of the step waits for the disk. */
  private writes: NodeEffect[] = [];
  private lastNumber = 0;
  private readonly calls = new Map<number, { to: NodeId; settle(answer: Answer): void }>();
  private readonly timers = new Map<string, () => void>();
  private readonly tickets = new Map<number, Future<void>>();
  private readonly running = new Set<Future<unknown>>();

  constructor(
    self: NodeId,
    inner: Inner,
    replica: Replica,
    settings: TableSettings,
    isFull: () => boolean,
  ) {
    this.self = self;
    this.replica = replica;
    this.inner = inner;
    this.isFull = isFull;
    this.table = new TableNode(this.portsOf(settings));
  }

  isGateOpen(upMs: number): boolean {
    const { phase, leader, isSettledLeader } = this.replica.facts(upMs);
    const hasLeader =
      phase === "leading" ? isSettledLeader : phase === "following" && leader !== null;
    return this.isServing && hasLeader;
  }

  /** Whether no task waits: the only timers are those of periodic work. */
  get isAtRest(): boolean {
    const { calls, tickets, timers, table } = this;
    return calls.size + tickets.size === 0 && timers.size === table.sleepingCount;
  }

  /** False while the node copies another node's store. */
  get isWhole(): boolean {
    return this.replica.state.phase !== "syncing";
  }

  rows(snap: Snapshot): Rows {
    if (!this.isWhole)
      throw new EngineError("NOT_READY", "this node is copying another node's store");
    const { state } = this.replica;
    return new Rows(viewAt({ state, snap }, state.last), state.last);
  }

  step(event: Event<NodeRequest, Answer>, snap: Snapshot): readonly NodeEffect[] {
    const part = partFor(event, PARTS, ({ kind }) =>
      kind === "job" || kind.startsWith("chunk.") ? TABLE : PAXOS,
    );
    const own = unnumbered(event, PARTS);
    const paxos = part === TABLE ? [] : (this.inner.step(own, snap) as NodeEffect[]);
    const table = part === TABLE || part === EVERY_PART ? this.stepTable(own, snap) : [];
    return [
      ...table.map((effect) => numbered(effect, TABLE, PARTS)),
      ...paxos.map((effect) => numbered(effect, PAXOS, PARTS)),
    ];
  }

  private stepTable(event: Event<NodeRequest, Answer>, snap: Snapshot): NodeEffect[] {
    this.turn = { snap, timeMs: event.timeMs, upMs: event.upMs };
    [this.effects, this.writes] = [[], []];
    this.take(event);
    this.turn = null;
    for (const task of this.running) if (task.isDone && this.running.delete(task)) task.result();
    return [...this.effects, ...this.writes];
  }

  private take(event: Event<NodeRequest, Answer>): void {
    switch (event.kind) {
      case "start":
        for (const task of this.table.start()) this.running.add(task);
        break;
      case "request": {
        const { id, body } = event;
        this.running.add(spawn(body.kind === "job" ? body.run(this.table) : this.serve(id, body)));
        break;
      }
      case "message":
        this.calls.get(event.requestId)?.settle(event.body);
        break;
      case "timer": {
        const fire = this.timers.get(event.timer);
        this.timers.delete(event.timer);
        fire?.();
        break;
      }
      case "lost":
        for (const { to, settle } of [...this.calls.values()])
          if (to === event.peer) settle(refused("UNAVAILABLE", `the link to ${to} is lost`));
        break;
      default: {
        const written = this.tickets.get(event.ticket);
        this.tickets.delete(event.ticket);
        if (event.kind === "stored") written?.resolve();
        else written?.reject(new EngineError("CHUNK_FULL", "the disk is full"));
      }
    }
  }

  private *serve(id: number, request: Request): Task<void> {
    const body = yield* this.table.answer(request);
    this.effects.push({ kind: "answer", id, body });
  }

  private get now(): Clocks & { readonly snap: Snapshot } {
    invariant(this.turn !== null, "the data path runs only inside a step");
    return this.turn;
  }

  private timer(afterMs: number, fire: () => void): () => void {
    const timer = `s3-${++this.lastNumber}`;
    this.timers.set(timer, fire);
    this.effects.push({ kind: "arm", timer, afterMs: Math.ceil(afterMs) });
    return () => {
      if (this.timers.delete(timer)) this.effects.push({ kind: "disarm", timer });
    };
  }

  private call(to: NodeId, body: Request): Future<Answer> {
    const [answer, requestId] = [new Future<Answer>(), ++this.lastNumber];
    const code = body.kind === "table.command" ? "PAXOS_OUTCOME_UNKNOWN" : "TIMEOUT";
    const cancel = this.timer(ANSWER_MS, () => settle(refused(code, `${to} did not answer`)));
    const settle = (body: Answer): void => {
      cancel();
      this.calls.delete(requestId);
      answer.resolve(body);
    };
    this.calls.set(requestId, { to, settle });
    this.effects.push({ kind: "send", to, requestId, body });
    return answer;
  }

  private write(batch: Batch): Future<void> {
    const [written, ticket] = [new Future<void>(), ++this.lastNumber];
    this.tickets.set(ticket, written);
    this.writes.push({ kind: "write", ticket, db: "small", batch });
    return written;
  }

  private filesOf(): ChunkFiles {
    const full = (): Future<void> =>
      new Future<void>().reject(new EngineError("CHUNK_FULL", "the disk is full"));
    return {
      stage: (id) => {
        const batch = [erasure(id)];
        const add = (index: number, block: Uint8Array): void =>
          void batch.push({ op: "put", key: blockKey(id, index), value: block.slice() });
        const staged: StagedChunk = {
          write: (index, block) => {
            if (this.isFull()) return full();
            add(index, block);
            return new Future<void>().resolve();
          },
          seal: (index, block) => {
            add(index, block);
            return this.isFull() ? full() : this.write(batch);
          },
          discard: () => {},
        };
        return Object.assign(staged, { batch }); // a checkpoint sees only properties
      },
      read: (id, index) =>
        new Future<Uint8Array | null>().resolve(
          unlessDamaged(() => this.now.snap.get("small", blockKey(id, index))) ?? null,
        ),
      hasRoom: () => !this.isFull(),
      bytesOf: (id) => {
        const key = Uint8Array.fromHex(id);
        const blocks =
          unlessDamaged(() => [...this.now.snap.range("small", key, endOf(key))]) ?? [];
        return blocks.length === 0
          ? null
          : blocks.reduce((sum, [, block]) => sum + block.length, 0);
      },
      pages: () => [[...chunksOn(this.now.snap).keys()]],
      remove: (ids) => this.write(ids.map(erasure)),
    };
  }

  private portsOf(settings: TableSettings): TablePorts {
    const { self, replica } = this;
    return {
      self,
      settings,
      files: this.filesOf(),
      ask: (body) => this.call(self, body),
      call: (to, body) => this.call(to, body),
      read: (work) => work(this.rows(this.now.snap)),
      members: () => replica.state.map.members.map(({ id }) => id),
      leader: () => replica.state.leader,
      isGateOpen: () => this.isGateOpen(this.now.upMs),
      setServing: (isServing) => {
        this.isServing = isServing;
        return new Future<void>().resolve();
      },
      timer: (afterMs, fire) => this.timer(afterMs, fire),
      upMs: () => this.now.upMs,
      timeMs: () => this.now.timeMs,
      mark: (name, text = name) => void this.effects.push({ kind: "mark", name, text }),
    };
  }
}
