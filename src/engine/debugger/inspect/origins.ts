/**
 * Follows a replay, and notes whose work each event is. An event's recorded cause says only what set it
 * off: a timer that an earlier request has armed may send a later one's data, and a periodic timer resends.
 */
import type { NodeId } from "../../base/ids.ts";
import type { AnyProcess, AnyWorld } from "../../sim/world/any-world.ts";
import { NO_CAUSE, type TracedEvent } from "../../sim/world/causes.ts";
import type { Frame } from "../../sim/world/network.ts";
import { DAEMON } from "../../sim/world/process.ts";
import type { ReplayWatcher } from "../../sim/world/trace.ts";
import type { WireRequest } from "../../wire/messages.ts";
import type { VolumeMessage } from "../../wire/volume-messages.ts";
import { isPeriodic, isTimer } from "../verbs/cause-of.ts";
import { type Hop, isCommand, type Trail } from "./chain.ts";
import { paxosStateOf } from "./memory.ts";
import { RecentMap } from "./recent-map.ts";
import { TransactionOrigins } from "./transaction-origins.ts";
import { VersionOrigins } from "./version-origins.ts";

type Item = Parameters<ReplayWatcher["take"]>[0];

/** An owner tries to attach a mirror more often than this, so a later attach has another reason than its return. */
const REATTACH_MS_MAX = 15_000;

export class Origins {
  readonly versions: VersionOrigins;
  readonly transactions: TransactionOrigins;
  /** For an event that is not the work of its cause, the events whose work it is. */
  readonly owners = new RecentMap<number, readonly number[]>();
  private readonly world: AnyWorld;
  /** The messages that have carried a request's data. */
  private readonly hops = new RecentMap<number, Hop>();
  /** The event that last started each node, or brought it back into reach. */
  private readonly returns = new Map<NodeId, number>();
  private unreachable: ReadonlySet<NodeId>;
  private lastBefore: number;
  /** The first item of this step, and a function that finds its requests once the step is over. */
  private step: { readonly item: Item; requests(): readonly number[] } | null = null;

  constructor(world: AnyWorld) {
    this.world = world;
    this.versions = new VersionOrigins(world);
    this.transactions = new TransactionOrigins(world);
    this.lastBefore = world.trace.causes.last;
    this.unreachable = this.unreachableNodes();
  }

  take(item: Item): void {
    const { event, frame, cause = NO_CAUSE } = item;
    const process = [...this.world.live()].find(({ id }) => id === item.process);
    if (process !== undefined && event?.kind === "request")
      this.versions.noteRequest(process.id, event.id, cause);
    if (process?.name === DAEMON && event?.kind === "start") this.returns.set(process.node, cause);
    const requests =
      process !== undefined && item.kind === "flush"
        ? this.flushed(process, item.queue)
        : () => (frame === undefined ? [] : this.carried(frame));
    this.step ??= { item, requests };
  }

  cut(): void {
    const { causes } = this.world.trace;
    const [first, { step }] = [causes.at(this.lastBefore + 1), this];
    [this.lastBefore, this.step] = [causes.last, null];
    if (first === null && step === null) return;
    this.versions.update(first?.number ?? step?.item.cause ?? NO_CAUSE);
    this.transactions.update();
    if (first !== null && isCommand(first)) this.noteReturns(first);
    if (first !== null && step !== null) this.assign(first, step.requests(), step.item.frame);
  }

  /** The way that a request's data has taken. */
  trailOf(request: number): Trail {
    const hops = this.hops
      .values()
      .filter(({ event }) => this.owners.get(event)?.includes(request));
    return { request, hops: hops.toArray() };
  }

  /** Gives an event to these requests, and so the timer that has sent it, unless that is periodic. */
  private assign(event: TracedEvent, requests: readonly number[], frame?: Frame): void {
    if (requests.length === 0) return;
    this.addOwners(event, requests);
    if (frame === undefined) return;
    if (frame.kind !== "paxos.commit" && frame.kind !== "paxos.result")
      this.hops.set(event.number, { event: event.number, from: frame.from, to: frame.to });
    const timer = this.world.trace.causes.at(event.cause);
    if (timer !== null && isTimer(timer) && !isPeriodic(timer)) this.addOwners(timer, requests);
  }

  /** The event at which a node makes a request of its own stays the work of its cause. */
  private addOwners({ number, cause }: TracedEvent, requests: readonly number[]): void {
    const earlier = requests.map((request) => (request < number ? request : cause));
    this.owners.set(number, [...new Set([...(this.owners.get(number) ?? []), ...earlier])]);
  }

  /** The requests that a message is sent for, or none if it follows from its cause. */
  private carried(frame: Frame): number[] {
    const { versions, transactions, world } = this;
    if (frame.kind === "paxos.call" || frame.kind === "paxos.result")
      return [versions.requestOfCall(frame) ?? []].flat();
    const cause = world.trace.causes.at(frame.cause);
    const body = world.courier.bodyOf(frame) as WireRequest | VolumeMessage;
    if (body.kind === "paxos.begin") return versions.requestsIn(body.version, body.version + 1);
    if (body.kind === "paxos.commit" && cause !== null && isTimer(cause))
      return versions.requestsIn(body.reached, body.reached + 1);
    if (body.kind === "volume.write")
      return body.runs.flatMap((run) => transactions.requestOf(body.volume, run) ?? []);
    if (body.kind !== "volume.attach" || cause === null || !isPeriodic(cause)) return [];
    // The resync follows from the attach that gets through.
    const back = world.trace.causes.at(this.returns.get(frame.to) ?? NO_CAUSE);
    return back !== null && world.nowMs - back.atMs <= REATTACH_MS_MAX ? [back.number] : [];
  }

  /** A leader's vote is for the requests of its version, and a timer's commit for those of the versions that it applies. */
  private flushed(process: AnyProcess, queue: Item["queue"]): () => readonly number[] {
    const write = process.writes.find((each) => each.queue === queue);
    if (write === undefined) return () => [];
    const cause = this.world.trace.causes.at(write.cause);
    if (queue === "accepts" || cause === null || !isTimer(cause))
      return () => this.versions.requestsOfVote(write);
    const next = (): number => (paxosStateOf(process.core)?.applying.applied ?? 0) + 1;
    const from = next();
    return () => this.versions.requestsIn(from, next());
  }

  private noteReturns(command: TracedEvent): void {
    const unreachable = this.unreachableNodes();
    for (const node of this.unreachable.difference(unreachable))
      this.returns.set(node, command.number);
    this.unreachable = unreachable;
  }

  private unreachableNodes(): Set<NodeId> {
    const { world } = this;
    const nodes = world.nodeIds();
    const isCutOff = (node: NodeId): boolean =>
      nodes.some((other) => world.network.isCut(node, other) || world.network.isCut(other, node));
    return new Set(nodes.filter((node) => world.node(node).paused || isCutOff(node)));
  }
}
