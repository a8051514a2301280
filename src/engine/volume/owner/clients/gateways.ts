/**
 * The owner's side of the streams from the gateways (docs/design/volume-clients.md). A new owner
 * first calls on every member to bring its clients' lost writes, and serves nobody until they have
 * answered or their time is over. Hot path.
 */

import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import type { Task } from "../../../host/task.ts";
import type { VolumeMessage, VolumeMessageOf } from "../../../wire/volume-messages.ts";
import { claimAdmits } from "../../assignment/rules.ts";
import type { Client, Disk } from "../../disk.ts";
import { wasActivated } from "../../map.ts";
import { type FromGateway, Stream } from "../../stream.ts";
import type { OwnerState } from "../state.ts";
import { firstReplayEpoch, isSuperseded, lastSeqByOthers } from "./admission.ts";
import { ClientSession, type IoResult, ioResult } from "./client-session.ts";
import { ClientSessions } from "./client-sessions.ts";
import { ExclusiveGuard } from "./exclusive.ts";
import { Generations } from "./generations.ts";

export type GatewayMessage = VolumeMessageOf<"volume.open" | "volume.closed"> | FromGateway;

/** What the owner knows of one gateway. It outlives its streams. */
type GatewayPeer = {
  readonly node: NodeId;
  stream: Stream<FromGateway> | null;
  /** The reply to the gateway's `volume.open`, cached until the stream has carried a message. */
  opened: VolumeMessageOf<"volume.opened"> | null;
  /** Whether the gateway may still send lost writes for replay. Its first ping ends that. */
  isResuming: boolean;
  silentMs: number; // time since anything arrived from the gateway
  /** When the gateway was last sent a pong. */
  pongMs: number;
  /** Whether the gateway missed the epoch's start or was silent for a lease, and has not been notified yet. */
  wasAway: boolean;
  readonly sessions: Map<number, ClientSession>; // by client number
  replayer: ClientSession | null; // the session that writes the gateway's replays
};

const NO_GATEWAY = "" as NodeId;

export type GatewaysParts = { connect(client: Client): Disk; flush: Disk["flush"] };

export class Gateways {
  readonly sessions: ClientSessions;
  /** The number of operations that have paused the clients. No request starts while it is above 0. */
  pauseCount = 0;
  private readonly owner: OwnerState;
  private readonly parts: GatewaysParts;
  private readonly exclusive: ExclusiveGuard;
  private readonly generations = new Generations();
  private readonly known = new Map<NodeId, GatewayPeer>();
  /** Requests for a stream that came before the epoch was active. */
  private readonly early = new Map<NodeId, VolumeMessageOf<"volume.open">>();
  /** The newest transaction from each gateway. */
  private readonly writers = new Map<NodeId, number>();
  /** The hosts that have closed a writing connection. Each releases the exclusive volume when its last one ends. */
  private readonly leavers = new Set<string>();
  private isReclaiming: boolean; // the members are still being asked for lost writes
  private resumingCount = 0; // gateways with `isResuming`

  constructor(owner: OwnerState, parts: GatewaysParts) {
    this.owner = owner;
    this.parts = parts;
    this.exclusive = new ExclusiveGuard(owner, {
      callers: () => this.sessions.all,
      disconnect: (isMeant) => this.disconnect(isMeant),
      changed: () => this.sessions.pumpHeld(),
    });
    this.sessions = new ClientSessions(
      {
        isGathering: () => this.isReclaiming || this.resumingCount > 0,
        isPaused: () => this.pauseCount > 0 || owner.phase !== "active",
        isServing: () => owner.isServing(),
        replayer: ({ node }) => this.replayerOf(node),
        check: (session) => this.say(session, "volume.client-check"),
        joined: (session, isReadOnly) => this.joined(session, isReadOnly),
        answer: (session, request, result) =>
          this.answer(this.known.get(session.node), request, result),
      },
      this.exclusive,
    );
    this.isReclaiming = wasActivated(owner.map);
    const asking = owner.host.members().map((node) => this.reclaim(node));
    owner.tasks.run(owner.tasks.all(asking), () => {
      this.isReclaiming = false;
      this.sessions.pumpHeld();
    });
  }

  /** The newest transaction that came from another node. */
  get newestRemoteWrite(): number {
    return lastSeqByOthers(this.writers, this.owner.host.self);
  }

  /** The gateways that are still resending their open requests. */
  resuming(): NodeId[] {
    return [...this.known].flatMap(([node, { isResuming }]) => (isResuming ? [node] : []));
  }

  /** Opens the streams that were requested during the takeover, now that the epoch is active. */
  activate(): void {
    // Each gateway may bring lost writes, so none is served before all have a stream.
    this.resumingCount++;
    for (const [from, message] of this.early) this.open(from, message, message.wasAway);
    this.early.clear();
    this.resumingCount--;
    this.sessions.pumpHeld();
  }

  receive(from: NodeId, message: GatewayMessage): void {
    const known = this.known.get(from);
    if (message.kind === "volume.open") {
      if (this.owner.phase === "attaching") this.early.set(from, message);
      else if (this.owner.phase === "active")
        this.open(from, message, message.wasAway || !this.isReclaiming);
    } else if (known?.stream?.id === message.stream) {
      if (message.kind === "volume.closed") this.end(known);
      else known.stream.receive(message);
    } else if (message.kind !== "volume.closed") this.closed(from, message.stream);
  }

  lost(node: NodeId): void {
    const known = this.known.get(node);
    this.early.delete(node);
    if (known !== undefined) this.end(known);
  }

  /** Checks the gateways' timeouts. `elapsedMs` excludes time in which this node was stalled. */
  tick(elapsedMs: number): void {
    const { leaseMs, resendMs } = this.owner.host.limits;
    this.releaseLeavers();
    if (this.sessions.isOpen) this.exclusive.tick(elapsedMs);
    for (const known of this.known.values()) {
      known.silentMs += elapsedMs;
      this.pongIfArriving(known);
      const isSilent = known.silentMs >= leaseMs;
      known.wasAway ||= isSilent;
      if (isSilent || known.stream?.hasLost(elapsedMs, resendMs) === true) this.end(known);
      else if (known.sessions.values().some(({ isStalled }) => isStalled) && this.owner.isServing())
        this.end(known);
    }
  }

  /** The disk of a client on this node, if it can be read without waiting for anything else. */
  localDisk(stream: number, client: number): Disk | null {
    const known = this.known.get(this.owner.host.self);
    if (known?.stream?.id !== stream || !this.sessions.isOpen) return null;
    const session = known.sessions.get(client);
    if (session === undefined) return null;
    this.exclusive.plainWriter.heard(session);
    return session.disk;
  }

  /** Closes the connections of a host. */
  detach(host: string): void {
    this.disconnect((session) => this.exclusive.hostOf(session) === host);
  }

  /** Closes the connections of the attachment that is about to lose the volume. */
  displace(): void {
    const { map } = this.owner;
    // The pause keeps a close from starting another change of the map, or another session's write.
    this.pauseCount++;
    this.disconnect(({ id }) => claimAdmits(map, id));
    this.leavers.clear();
    this.pauseCount--;
  }

  /** Treats the newest transaction as a foreign write, so that clients of disconnected gateways stop writing. */
  supersede(): void {
    this.writers.set(NO_GATEWAY, this.owner.window.newest);
    for (const known of this.known.values()) known.wasAway ||= known.stream === null;
  }

  close(): void {
    for (const known of this.known.values()) this.end(known);
  }

  /** Requests a node's lost writes. The gateway opens its stream before it replies. */
  private *reclaim(node: NodeId): Task {
    const { host, map, epoch } = this.owner;
    const { calls } = this.owner.node;
    const call = { kind: "volume.reclaim", volume: map.id, epoch } as const;
    yield* calls.reply(node, call, host.limits.leaseMs / 2);
  }

  /** Opens a stream for a gateway. `isLate` marks a gateway new to this epoch as having been out of touch. */
  private open(node: NodeId, message: VolumeMessageOf<"volume.open">, isLate: boolean): void {
    const { host, map, epoch, inherited } = this.owner;
    const known = this.known.get(node) ?? this.add(node, isLate);
    const { attempt } = message;
    if (known.opened?.attempt === attempt) {
      this.owner.node.notify(node, known.opened);
      return;
    }
    this.resumingCount++;
    this.end(known);
    const written = { epoch, inherited, byOthers: lastSeqByOthers(this.writers, node) };
    known.stream = new Stream(map.id, host.random(), (each) => this.handle(known, each));
    known.isResuming = true;
    known.silentMs = 0;
    known.opened = {
      kind: "volume.opened",
      volume: map.id,
      attempt,
      stream: known.stream.id,
      epoch,
      history: map.history,
      isSuperseded: isSuperseded(message, known.wasAway, written),
      replaysFrom: firstReplayEpoch(written),
    };
    this.owner.node.notify(node, known.opened);
  }

  private add(node: NodeId, wasAway: boolean): GatewayPeer {
    const known: GatewayPeer = {
      node,
      stream: null,
      opened: null,
      isResuming: false,
      silentMs: 0,
      pongMs: 0,
      wasAway,
      sessions: new Map(),
      replayer: null,
    };
    this.known.set(node, known);
    return known;
  }

  private end(known: GatewayPeer): void {
    const { stream } = known;
    if (stream === null) return;
    stream.isEnded = true;
    known.stream = null;
    known.opened = null;
    for (const session of [...known.sessions.values()]) {
      this.leavers.delete(this.exclusive.hostOf(session));
      this.exclusive.plainWriter.cut(session);
      this.remove(session);
    }
    this.closed(known.node, stream.id);
    this.resumed(known);
    this.sessions.pumpHeld();
  }

  private resumed(known: GatewayPeer): void {
    if (known.isResuming) this.resumingCount--;
    known.isResuming = false;
    invariant(this.resumingCount >= 0, "each resuming gateway was counted");
  }

  private handle(known: GatewayPeer, message: FromGateway): void {
    known.silentMs = 0;
    known.wasAway = false;
    known.opened = null;
    if (message.kind === "volume.client-join") this.join(known, message);
    if (message.kind === "volume.client-ping") this.onPing(known, message);
    else if (message.kind === "volume.client-write" && message.lost.epoch > 0)
      this.addReplay(known, message);
    else if (message.kind === "volume.client-flush" && message.client === 0)
      this.flush(known, message.request);
    else this.toSession(known, message);
  }

  private toSession(
    known: GatewayPeer,
    message: Exclude<FromGateway, { kind: "volume.client-ping" }>,
  ): void {
    const session = known.sessions.get(message.client);
    if (session === undefined) return;
    if (message.kind === "volume.client-checked") this.sessions.confirmed(session);
    else if (message.kind === "volume.client-leave") this.leave(session, message);
    else this.sessions.push(session, message);
  }

  private onPing(known: GatewayPeer, { unread }: VolumeMessageOf<"volume.client-ping">): void {
    for (const session of known.sessions.values())
      session.unread = unread.find(({ client }) => client === session.number)?.bytes ?? 0;
    this.pong(known);
    this.resumed(known);
    this.sessions.pumpHeld();
  }

  /** Sends unprompted pongs while a long message arrives, since the gateway's pings are queued behind it. */
  private pongIfArriving(known: GatewayPeer): void {
    const { host } = this.owner;
    if (known.stream?.isArriving(host.partialBytes(known.node)) !== true) return;
    known.silentMs = 0;
    if (host.monotonicMs() - known.pongMs >= 2 * host.limits.pingMs) this.pong(known);
  }

  private pong(known: GatewayPeer): void {
    const { epoch, window, host } = this.owner;
    const seen = { epoch, seq: window.newest };
    known.pongMs = host.monotonicMs();
    this.send(known, (head) => ({ kind: "volume.client-pong", ...head, seen }));
  }

  private join(
    known: GatewayPeer,
    { client, id, host, isResumed, isWriter }: VolumeMessageOf<"volume.client-join">,
  ): void {
    const name = known.node === this.owner.host.self ? id : `${id} via ${known.node}`;
    const session = this.sessionOf(known, client, name, host);
    session.isPlain = isWriter !== null;
    if (isWriter === true) this.exclusive.resumeWriter(session);
    known.sessions.set(client, session);
    this.sessions.add(session, isResumed);
    if (this.generations.record(id))
      this.disconnect((each) => this.generations.isReplaced(each.id));
  }

  private disconnect(isMeant: (session: ClientSession) => boolean): void {
    for (const session of [...this.sessions.all].filter(isMeant)) {
      this.say(session, "volume.client-detached");
      this.exclusive.plainWriter.left(session);
      this.remove(session);
    }
  }

  /** Ends a session. A reader's exit releases nothing, since a writer on its host may be cut off and return. */
  private leave(
    session: ClientSession,
    { isClosedByClient, wasWriter }: VolumeMessageOf<"volume.client-leave">,
  ): void {
    // A write that has waited beside a live writer is refused before that writer's place is free.
    if (session === this.exclusive.plainWriter.current) this.sessions.pumpHeld();
    this.exclusive.plainWriter.left(session);
    this.remove(session);
    if (isClosedByClient) this.say(session, "volume.client-detached");
    if (!isClosedByClient && wasWriter) this.leavers.delete(this.exclusive.hostOf(session));
    else if (wasWriter && this.exclusive.holds(session))
      this.leavers.add(this.exclusive.hostOf(session));
    this.releaseLeavers();
    this.sessions.pumpHeld();
  }

  private releaseLeavers(): void {
    if (this.leavers.size === 0 || !this.sessions.isOpen) return;
    for (const host of this.leavers) {
      if (this.sessions.all.values().some((session) => this.exclusive.hostOf(session) === host))
        continue;
      this.leavers.delete(host);
      this.exclusive.release(host);
    }
  }

  private remove(session: ClientSession): void {
    this.known.get(session.node)?.sessions.delete(session.number);
    this.sessions.remove(session);
  }

  private addReplay(known: GatewayPeer, message: VolumeMessageOf<"volume.client-write">): void {
    const { node, stream } = known;
    const isWanted = (): boolean => known.stream === stream;
    const answer = (result: IoResult): void => {
      if (isWanted()) this.answer(known, message.request, result);
    };
    this.sessions.addReplay({ node, message, isWanted, answer });
  }

  /** Runs a gateway's own flush at once, since it covers only acknowledged writes. */
  private flush(known: GatewayPeer, request: number): void {
    const { stream } = known;
    const stamp = this.owner.stampOf(this.owner.window.newest);
    this.parts.flush((error) => {
      if (known.stream === stream) this.answer(known, request, ioResult(error, stamp));
    });
  }

  private replayerOf(node: NodeId): ClientSession {
    const known = this.known.get(node) ?? this.add(node, true);
    known.replayer ??= this.sessionOf(known, 0, `replay via ${node}`, "");
    known.replayer.disk.close(); // a replay session must not be listed as a client
    return known.replayer;
  }

  private sessionOf(known: GatewayPeer, number: number, id: string, host: string): ClientSession {
    const { owner, sessions } = this;
    const { node } = known;
    const session: ClientSession = new ClientSession({
      owner,
      node,
      number,
      id,
      host,
      connect: this.parts.connect,
      answer: (request, result) => {
        if (!session.isClosed) this.answer(known, request, result);
      },
      wrote: () => void this.writers.set(node, owner.window.newest),
      resumed: () => {
        sessions.pump(session);
        sessions.pumpHeld();
      },
    });
    return session;
  }

  private joined({ node, number: client }: ClientSession, isReadOnly: boolean): void {
    const known = this.known.get(node);
    this.send(known, (head) => ({ kind: "volume.client-joined", ...head, client, isReadOnly }));
  }

  private say(
    session: ClientSession,
    kind: "volume.client-check" | "volume.client-detached",
  ): void {
    this.send(this.known.get(session.node), (head) => ({ kind, ...head, client: session.number }));
  }

  private answer(known: GatewayPeer | undefined, request: number, result: IoResult): void {
    if (known?.stream == null) return;
    const { volume, stream, number } = known.stream.next();
    const { error, stamp, data, extents } = result;
    const kind = "volume.client-answer";
    const message = {
      kind,
      volume,
      stream,
      number,
      request,
      error: error ?? "",
      stamp,
      data,
      extents,
    } as const;
    this.owner.node.notify(known.node, message);
  }

  private send(
    known: GatewayPeer | undefined,
    message: (head: ReturnType<Stream<FromGateway>["next"]>) => VolumeMessage,
  ): void {
    if (known?.stream != null) this.owner.node.notify(known.node, message(known.stream.next()));
  }

  private closed(node: NodeId, stream: number): void {
    const volume = this.owner.map.id;
    this.owner.node.notify(node, { kind: "volume.closed", volume, stream, isByOwner: true });
  }
}
