/**
 * Carries frames in a simulated world. It encodes bodies, passes them through the network, decodes
 * them on arrival, and notifies processes of lost links (duty 7). The host, not this file, steps a
 * core when a frame arrives.
 */

import { type NodeId, REGISTER } from "../../base/ids.ts";
import { invariant, unreachable } from "../../base/invariant.ts";
import type { Prng } from "../../base/prng.ts";
import { MESSAGE_BYTES_MAX } from "../../wire/sealed.ts";
import type { Agenda, AgendaEntry } from "./agenda.ts";
import { FrameLosses } from "./losses.ts";
import type { Frame, FrameFate, Network } from "./network.ts";
import {
  type AgendaItem,
  DAEMON,
  kindOf,
  LOG_PROCESS,
  type Process,
  type RequestOrigin,
} from "./process.ts";
import { Router } from "./router.ts";
import type { Trace } from "./trace.ts";

/** Encodes and decodes the bodies of requests and answers. */
export type WireCodec<In, Ans, Send, Reply> = {
  encodeRequest(body: Send): Uint8Array;
  decodeRequest(raw: Uint8Array): In;
  encodeAnswer(body: Reply): Uint8Array;
  decodeAnswer(raw: Uint8Array): Ans;
};

/** What the frame transport needs of its world. */
export type FrameTransportHost<In, Ans, Send, Reply> = {
  readonly agenda: Agenda<AgendaItem<In, Ans>>;
  readonly network: Network;
  readonly trace: Trace;
  readonly rng: Prng;
  alive(id: number): Process<In, Ans, Send, Reply> | null;
  live(): Iterable<Process<In, Ans, Send, Reply>>;
  running(id: NodeId, name: string): Process<In, Ans, Send, Reply> | null;
  /** Removes a frame that waits for a paused node. False if it is not waiting. */
  unpark(frame: Frame): boolean;
};

export type FrameTransportOptions<In, Ans, Send, Reply> = {
  readonly wire: WireCodec<In, Ans, Send, Reply>;
  /** Delay until a sender learns that a link is cut. */
  readonly lostAfterMs: number;
  readonly describe: (body: unknown) => string;
};

/** Delay until a sender learns that no one is listening, or that its link was dropped. */
const REFUSED_AFTER_MS = 1;

export class FrameTransport<In, Ans, Send, Reply> {
  private readonly host: FrameTransportHost<In, Ans, Send, Reply>;
  private readonly options: FrameTransportOptions<In, Ans, Send, Reply>;
  /** The frames in flight by number, in the order in which they were sent. */
  private readonly inFlight = new Map<number, AgendaEntry<AgendaItem<In, Ans>>>();
  private readonly router: Router;
  readonly losses = new FrameLosses();
  private lastFrameId = 0;
  /** The node that serves the log's register (signed head) to all. If null, each node uses its own. */
  registerNode: NodeId | null = null;
  /** The name of the process that a request is for. */
  serviceOf = ({ server }: Frame): string => (server === REGISTER ? REGISTER : DAEMON);

  constructor(
    host: FrameTransportHost<In, Ans, Send, Reply>,
    options: FrameTransportOptions<In, Ans, Send, Reply>,
  ) {
    this.host = host;
    this.options = options;
    const { agenda, trace } = host;
    this.router = new Router({
      nowMs: () => agenda.nowMs,
      after(process, ms, work) {
        const line = `${host.alive(process)?.node}: timer link`;
        const entry = agenda.push(ms, {
          kind: "task",
          process,
          line,
          work,
          cause: trace.causes.current,
        });
        return () => agenda.cancel(entry);
      },
      lose: (client, server) => this.loseLink(host.alive(client), server, 0),
    });
  }

  /** Has the router of these nodes forget their connections to other nodes, and the frames on them. */
  forgetConnections(nodes: readonly NodeId[]): void {
    for (const { id, node, links } of this.host.live())
      for (const server of links)
        if (
          server !== node &&
          server !== REGISTER &&
          [node, server].some((end) => nodes.includes(end))
        )
          this.router.forget(id, server);
    for (const { frame } of this.frames()) if (this.router.drops(frame)) this.pluck(frame);
  }

  sendRequest(
    client: Process<In, Ans, Send, Reply>,
    server: NodeId,
    requestId: number,
    body: Send,
  ): void {
    client.links.add(server);
    const bytes = this.options.wire.encodeRequest(body);
    const [from, to] = [client.node, server];
    this.transmit(client, {
      id: ++this.lastFrameId,
      client: client.id,
      server,
      toward: "server",
      from,
      to,
      requestId,
      kind: kindOf(body),
      bytes,
      cause: this.host.trace.causes.current,
    });
  }

  sendAnswer(
    { client: id, server, requestId }: RequestOrigin<Reply> & { kind: "process" },
    body: Reply,
  ): void {
    const client = this.host.alive(id);
    if (client === null) return;
    const bytes = this.options.wire.encodeAnswer(body);
    const [from, to] = [server, client.node];
    this.transmit(client, {
      id: ++this.lastFrameId,
      client: id,
      server,
      toward: "client",
      from,
      to,
      requestId,
      kind: kindOf(body),
      bytes,
      cause: this.host.trace.causes.current,
    });
  }

  /** Frames in flight, oldest first, then the held ones. */
  frames(): { frame: Frame; atMs: number | null }[] {
    const flying = [...this.inFlight.values()].flatMap(({ what, atMs }) =>
      what.kind === "frame" ? [{ frame: what.frame, atMs }] : [],
    );
    return [...flying, ...this.host.network.held.map((frame) => ({ frame, atMs: null }))];
  }

  /** Removes a frame that is in flight, held, or waiting for a paused node. */
  pluck(frame: Frame): void {
    const entry = this.inFlight.get(frame.id);
    if (entry !== undefined && !this.host.unpark(frame)) this.host.agenda.cancel(entry);
    this.inFlight.delete(frame.id);
    this.host.network.unhold(frame);
  }

  /** Puts a frame in flight, bypassing all rules and faults. */
  launch(frame: Frame, afterMs: number): void {
    this.inFlight.set(frame.id, this.host.agenda.push(afterMs, { kind: "frame", frame }));
  }

  /** A duplicate of a frame, as a faulty link would make. */
  copyOf(frame: Frame): Frame {
    return { ...frame, id: ++this.lastFrameId };
  }

  /**
   * Ends a frame's flight and returns its target process. If there is none, returns null and
   * notifies the sender.
   */
  land(frame: Frame): Process<In, Ans, Send, Reply> | null {
    this.inFlight.delete(frame.id);
    this.host.trace.causes.current = frame.cause;
    const target = this.targetOf(frame);
    if (target === null) {
      if (this.host.trace.recording) {
        this.host.trace.recordAsCause(`${this.lineOf(frame)}  (nobody there)`);
        this.host.trace.watcher?.carry(this.bodyOf(frame), true);
      }
      if (frame.toward === "server")
        this.loseLink(this.host.alive(frame.client), frame.server, REFUSED_AFTER_MS);
      return null;
    }
    this.host.network.remember(frame);
    this.host.trace.foldBytes(frame.bytes);
    if (this.host.trace.recording) {
      this.losses.arrived(frame);
      this.host.trace.recordAsCause(this.lineOf(frame));
      this.host.trace.watcher?.carry(this.bodyOf(frame));
    }
    return target;
  }

  decodeRequest = (frame: Frame): In => this.options.wire.decodeRequest(frame.bytes);
  decodeAnswer = (frame: Frame): Ans => this.options.wire.decodeAnswer(frame.bytes);

  bodyOf(frame: Frame): In | Ans {
    return frame.toward === "server" ? this.decodeRequest(frame) : this.decodeAnswer(frame);
  }

  /** Formats a frame as a trace line: `b → a  kind field=value …`. */
  lineOf(frame: Frame): string {
    return `${frame.from} → ${frame.to}  ${this.options.describe(this.bodyOf(frame))}`;
  }

  /** The process that would receive this frame now. */
  targetOf(frame: Frame): Process<In, Ans, Send, Reply> | null {
    if (frame.toward === "client") return this.host.alive(frame.client);
    const node = frame.server === REGISTER ? (this.registerNode ?? frame.from) : frame.server;
    return this.host.running(node, this.serviceOf(frame));
  }

  /** Notifies every process that had a link to `server`, which has just ended. */
  loseLinksTo(
    server: Process<In, Ans, Send, Reply>,
    clients: Iterable<Process<In, Ans, Send, Reply>>,
  ): void {
    const { name, node } = server;
    for (const client of clients) {
      if (name === DAEMON || (name === LOG_PROCESS && client.name !== DAEMON))
        this.loseLink(client, node, REFUSED_AFTER_MS);
      if (name === REGISTER && node === (this.registerNode ?? client.node))
        this.loseLink(client, REGISTER, REFUSED_AFTER_MS);
    }
  }

  /** Tells a process that its link to this peer is lost, if it has one. */
  loseLink(client: Process<In, Ans, Send, Reply> | null, peer: NodeId, afterMs: number): void {
    if (client === null || !client.links.delete(peer)) return;
    const cause = this.host.trace.causes.current;
    this.host.agenda.push(afterMs, { kind: "lost", process: client.id, peer, cause });
  }

  private transmit(client: Process<In, Ans, Send, Reply>, frame: Frame): void {
    invariant(frame.bytes.length <= MESSAGE_BYTES_MAX, "a message fits into one frame of a link");
    if (this.host.trace.recording) this.losses.sent(frame);
    const fate: FrameFate = this.router.drops(frame)
      ? { fate: "lost" }
      : this.host.network.route(frame, this.host.rng, this.host.agenda.nowMs);
    if (fate.fate !== "arrives" && this.host.trace.recording) {
      this.host.trace.say(`${this.lineOf(frame)}  (${fate.fate})`);
      this.host.trace.watcher?.carry(this.bodyOf(frame), true);
    }
    switch (fate.fate) {
      case "arrives":
        for (const [copy, delayMs] of fate.delaysMs.entries())
          this.launch(copy === 0 ? frame : this.copyOf(frame), delayMs);
        return;
      case "held":
      case "lost":
        return;
      case "cut":
        this.loseLink(client, frame.server, this.options.lostAfterMs);
        return;
      case "corrupt":
        // Links are authenticated, so a corrupted frame ends the link and loses everything else on
        // it.
        for (const { frame: other } of this.frames())
          if (other.client === client.id && other.server === frame.server) this.pluck(other);
        this.loseLink(client, frame.server, REFUSED_AFTER_MS);
        return;
      default:
        unreachable(fate);
    }
  }
}
