/**
 * The cluster of replicas that scenarios act on. It checks every invariant after every event and
 * tracks client requests to their replies. A verb's output lists actions, marks and outcomes or,
 * with `trace on`, every message.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { type KvResult, kvRequestOf, kvResultCodec } from "../../kv/commands.ts";
import { ballotText } from "../../paxos/ballot.ts";
import { isLeaderReady } from "../../paxos/core/reads.ts";
import { versionsIn } from "../../store/versions.ts";
import { syncRows } from "../../sync/records.ts";
import type { Answer } from "../../wire/messages.ts";
import { PaxosCheckers } from "../paxos/checkers.ts";
import { kvPutRequest, PaxosClients } from "../paxos/clients.ts";
import { type PaxosCall, PaxosCluster, type PaxosWorldOptions } from "../paxos/world.ts";
import type { LineKind } from "../world/causes.ts";
import { reportError } from "../world/error-line.ts";
import { withFoldedTrace } from "../world/fold.ts";
import { DAEMON } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import type { SyncCheckers } from "./checkers.ts";
import { syncCheckersFor } from "./watch.ts";
import { type KeyRequest, WrittenKeys } from "./written-keys.ts";

/** How long a client waits: longer than a replica takes to answer. */
const ANSWER_MS = 10_000;
const READY_MS = 10_000;
/** A new leader trims nothing for a minute. */
const TRIM_WAIT_MS = 61_000;
/** Time for messages still in flight once every store has the last version. */
const QUIET_MS = 5;
const MAINTAIN_MS = 200;
const MARKED = / \[[a-z]+\.[a-z-]+\]$/;
/** The kinds of trace line shown besides marks. Merge steps start too often to be among them. */
const SHOWN: readonly LineKind[] = ["start", "rejoin", "no-space"];
/** Marks of routine traffic, shown only with `trace on`. */
const ORDINARY = /\[(paxos|sync|hold)\.(late-[a-z-]+|unheard)\]$/;

/** Nodes that stopped at the Paxos version `at`, and lag behind the others. */
export type Laggards = { readonly ids: readonly NodeId[]; readonly at: number };
export type StartedRequest = { readonly text: string; readonly call: PaxosCall };

export class ScriptedPaxos extends PaxosCluster {
  readonly clients: PaxosClients;
  /** The client requests that were sent with `start`, until `answers` reports their results. */
  readonly requests: StartedRequest[] = [];
  readonly written = new WrittenKeys();
  /** The checkers of store sync, if this world has it. */
  readonly watched: SyncCheckers | null;
  /** Whether a verb has enabled revisions in the store. */
  hasRevisions = false;
  private nextKey = 0;
  private maintainAtMs = 0;

  constructor(options: Omit<PaxosWorldOptions, "recording">) {
    super({ ...options, recording: true });
    const checkers = new PaxosCheckers(this);
    this.clients = new PaxosClients(this, checkers);
    this.watched = options.sync === undefined ? null : syncCheckersFor(this);
    this.world.addCheck(
      () => checkers.check() ?? this.clients.check() ?? this.watched?.check() ?? null,
    );
    this.world.addCheck(() => this.maintain());
  }

  /** The timer of a real node (node/kv/host.ts): whoever believes that it leads expires leases. */
  protected maintain(): null {
    if (!this.hasRevisions || this.world.nowMs < this.maintainAtMs) return null;
    this.maintainAtMs = this.world.nowMs + MAINTAIN_MS;
    const expire = kvRequestOf({ kind: "expire" });
    for (const id of this.nodeIds)
      if (this.isSettledAt(id) && (this.revisionsOf(id)?.state.leaseCount ?? 0) > 0)
        this.world.request(id, expire, DAEMON, CLIENT, undefined, "its turn to end expired leases");
    return null;
  }

  /**
   * Starts all nodes, settles a leader, and writes `last` versions to every disk except the
   * laggards'. None of this is traced.
   */
  begin(last: number, laggards: Laggards | null = null): void {
    const { world } = this;
    world.trace.recording = false;
    this.startNodes();
    runFor(world, READY_MS, () => this.isReady(1));
    this.grow(laggards?.at ?? last);
    if (laggards !== null) this.leaveBehind(laggards, last);
    runFor(world, QUIET_MS);
    world.trace.recording = true;
  }

  /** Writes Paxos versions up to `last`, in a world that is already running other services. */
  extend(last: number, laggards: Laggards | null): void {
    const { trace } = this.world;
    const at = Math.max(laggards?.at ?? last, this.clients.checkers.newest);
    trace.recording = false;
    this.grow(at);
    if (laggards !== null) this.leaveBehind({ ...laggards, at }, last + at - laggards.at);
    trace.recording = true;
  }

  private grow(last: number): void {
    while (this.clients.checkers.newest < last) this.wait(this.put(this.leader() as NodeId));
    runFor(this.world, READY_MS, () => this.isReady(last));
    if (!this.isReady(last))
      throw new EngineError(
        "FAILED",
        `a world of ${last} versions was asked for: ${this.statusLine()}`,
      );
  }

  /**
   * Stops the laggards, then has the others continue and trim the versions that the laggards need
   * next.
   */
  private leaveBehind({ ids, at }: Laggards, last: number): void {
    for (const id of ids) this.world.crashNode(id);
    runFor(this.world, READY_MS, () => this.isReady(at));
    this.grow(last);
    runFor(this.world, TRIM_WAIT_MS);
    const leader = this.leader() as NodeId;
    this.wait(this.request(leader, { kind: "paxos.trim" }));
    runFor(
      this.world,
      READY_MS,
      () =>
        (this.stateOf(leader)?.first ?? 0) > at + 1 &&
        this.isReady(this.stateOf(leader)?.last ?? 0),
    );
    const { first } = versionsIn(this.snapOf(leader));
    if (first <= at + 1)
      throw new EngineError(
        "FAILED",
        `laggards at ${at}, and ${leader} has versions from ${first} on: expected a larger last, or a smaller keep`,
      );
  }

  /** Whether a leader is settled and every running node has applied `last`. */
  private isReady(last: number): boolean {
    const leader = this.leader();
    const live = this.members.filter(({ id }) => this.isUp(id));
    return (
      leader !== null &&
      this.isSettledAt(leader) &&
      live.every(({ id }) => (this.stateOf(id)?.applying.applied ?? 0) >= last)
    );
  }

  /** Notifies the checkers of a replaced disk. They remember what it attested, and stop expecting its data. */
  diskReplaced(id: NodeId): void {
    this.clients.checkers.diskReplaced(id);
    this.watched?.diskReplaced(id);
  }

  /** Sends a write of a new generated key. */
  put(at: NodeId): PaxosCall {
    return this.write(at, kvPutRequest(`k${++this.nextKey}`, this.clients.nextValue()));
  }

  /** Sends a write or a command of the user. Those that prepare a world are not remembered. */
  write(at: NodeId, body: KeyRequest): PaxosCall {
    const isPlain = body.kind === "kv.put" || body.kind === "kv.delete";
    const newest = Math.max(...this.nodeIds.map((id) => this.stateOf(id)?.last ?? 0));
    const call = isPlain ? this.clients.ask(at, body) : this.request(at, kvRequestOf(body));
    if (this.world.trace.recording) this.written.record(body, call, newest, this.world.nowMs);
    return call;
  }

  /** Runs the world until the request is answered or times out. */
  wait(call: PaxosCall): PaxosCall {
    runFor(this.world, ANSWER_MS, () => call.state !== "waiting");
    return call;
  }

  // ── output ───────────────────────────────────────────────────────────────────────────────────────────────────────

  withTrace(act: () => readonly string[]): string[] {
    return withFoldedTrace(
      this.world.trace,
      (line, kind) => (MARKED.test(line) && !ORDINARY.test(line)) || SHOWN.includes(kind),
      act,
    );
  }

  /** Summarises the cluster, as in `a b up at 412, leader a; c down at 12`. */
  statusLine(): string {
    const groups = new Map<string, NodeId[]>();
    for (const id of this.nodeIds) {
      const where = this.conditionText(id);
      groups.set(where, [...(groups.get(where) ?? []), id]);
    }
    const leader = this.leader();
    const texts = [...groups].map(
      ([where, ids]) =>
        `${ids.join(" ")} ${where}${leader !== null && ids.includes(leader) ? `, leader ${leader}` : ""}`,
    );
    const isRunning = this.world.eventCount > 0 && this.nodeIds.some((id) => this.isUp(id));
    return [...texts, ...(leader === null && isRunning ? ["no leader"] : [])].join("; ");
  }

  private conditionText(id: NodeId): string {
    const state = this.stateOf(id);
    const isCopying = syncRows.flag(this.snapOf(id)) !== null;
    if (state === null)
      return isCopying ? "down with a partial copy of the store" : `down at ${this.appliedOf(id)}`;
    const { paused } = this.world.node(id);
    if (isCopying) return `${paused ? "paused while " : ""}copying, cannot vote`;
    const last = this.world.eventCount === 0 ? versionsIn(this.snapOf(id)).last : state.last;
    return `${paused ? "paused" : "up"} at ${last}`;
  }

  appliedOf(id: NodeId): number {
    return this.stateOf(id)?.applying.applied ?? this.clients.checkers.appliedOn(id);
  }

  /** One node's state, as a line of text. */
  nodeLine(id: NodeId): string {
    const state = this.stateOf(id);
    if (state === null) return `${id}: down at ${this.appliedOf(id)}`;
    const { phase, first, last, leading } = state;
    const { epoch, promised, accepted } = state.votes;
    const { applied } = state.applying;
    const old = state.isRegressed ? ", an old copy" : "";
    const above =
      accepted.size === 0
        ? ""
        : `, accepted ${[...accepted.values()].map(({ version, ballot }) => `${version} under ${ballotText(ballot)}`).join(", ")}`;
    const held =
      leading === null
        ? ""
        : `, leases of ${this.leaseHolders(id).join(" ") || "nobody"}${isLeaderReady(state) ? "" : ", not settled"}`;
    return `${id}: ${phase}${phase === "following" ? ` ${state.leader ?? "nobody"}` : ""}, epoch ${epoch}, promised ${ballotText(promised)}, versions ${first} to ${last}, applied ${applied}${above}${held}${old}`;
  }

  private leaseHolders(id: NodeId): string[] {
    const heldUntilMs = this.stateOf(id)?.leading?.heldUntilMs ?? new Map<number, number>();
    return this.members
      .filter(({ number }) => (heldUntilMs.get(number) ?? 0) > this.monotonicMs(id))
      .map((member) => member.id);
  }
}

/** Formats a client's response as one line. Anything but success makes the current verb fail. */
export function answerText(
  { world }: ScriptedPaxos,
  text: string,
  { state, body }: PaxosCall,
): string {
  const { trace } = world;
  if (state === "lost") return trace.report("UNAVAILABLE", `${text}: the node is gone, no answer`);
  if (body === null) return trace.report("TIMEOUT", `${text}: no answer yet`);
  if (body.kind === "refused") return reportError(world, body.code, `${text}: ${body.text}`);
  return trace.report(codeOf(body), bodyText(text, body));
}

/** The error that a real command makes of an answer, or null. */
function codeOf(body: Answer): ErrorCode | null {
  if (body.kind === "kv.conflict") return "KV_CONDITION";
  if (body.kind === "register.conflict") return "REGISTER_CONFLICT";
  if (body.kind === "kv.value" && body.value === null) return "NOT_FOUND";
  if (body.kind !== "kv.done") return null;
  const result = kvResultCodec.decode(body.body);
  if (result.kind === "txn" && !result.succeeded) return "KV_CONDITION";
  if (result.kind === "lease" && result.ttlSeconds === 0) return "NOT_FOUND";
  if (result.kind === "renewed" && result.ttlsSeconds.includes(0)) return "NOT_FOUND";
  return result.kind === "failed" ? "FAILED" : null;
}

function resultText(result: KvResult): string {
  if (result.kind === "failed") return `refused, ${result.fault.replaceAll("-", " ")}`;
  if (result.kind === "txn" && !result.succeeded)
    return `refused, a key is not as expected at revision ${result.revision}`;
  if (result.kind === "renewed")
    return result.ttlsSeconds
      .map((ttl) => (ttl === 0 ? "there is no such lease" : `${ttl}s of ${ttl}s left`))
      .join(", ");
  if (result.kind !== "lease") return `revision ${result.revision}`;
  if (result.ttlSeconds === 0) return "there is no such lease";
  const keys = result.keys.map((key) => `, key ${fromUtf8(key)}`).join("");
  return `${result.leftSeconds}s of ${result.ttlSeconds}s left${keys}`;
}

function bodyText(text: string, body: Answer): string {
  switch (body.kind) {
    case "kv.written":
      return `${text}: version ${body.version}`;
    case "kv.conflict":
      return `${text}: refused, ${body.version === 0 ? "there is no such key" : `it is at version ${body.version}`}`;
    case "kv.value":
      return `${text}: ${body.value === null ? "not found" : `${fromUtf8(body.value)} of version ${body.version}`}, read at ${body.readVersion}`;
    case "kv.rows":
      return `${text}: ${body.rows.map(({ key, version }) => `${fromUtf8(key)} of ${version}`).join(", ") || "nothing"}${body.more ? " and more" : ""}, read at ${body.readVersion}`;
    case "kv.done":
      return `${text}: ${resultText(kvResultCodec.decode(body.body))}`;
    case "cluster.is":
      return `${text}: version ${body.version}, ${body.members.map(({ id, number, rank }) => `${id} (${number}, rank ${rank})`).join(" ")}`;
    case "cluster.booted":
      return `${text}: number ${body.boot}, version ${body.version}`;
    case "paxos.noted":
      return `${text}: done`;
    case "paxos.trimmed":
      return `${text}: ${body.version === 0 ? `nothing, from ${body.first} on` : `[${body.first}, ${body.next}), version ${body.version}`}, kept by ${body.by}${body.waitMs === 0 ? "" : ` for ${body.waitMs} ms`}`;
    case "register.is":
    case "register.swapped":
    case "register.conflict":
      return `${text}: ${body.kind.slice(9)}, ${body.head === null ? "no head" : `size ${body.head.size}`}`;
    default:
      return `${text}: ${body.kind}`;
  }
}
