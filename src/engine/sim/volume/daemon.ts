/**
 * One simulated node with volumes, as a single core: the Paxos replica and a `VolumeNode`.
 * The volume code calls its host, and this host turns each call into an effect of the current
 * step. Messages to the node itself do not cross the network, as on a real node.
 */
import type { ReplicaCore } from "../../assembly/assemble.ts";
import type { Core, Effect, Event, Snapshot } from "../../base/effects.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { nextBelow, nextU32, type Prng } from "../../base/prng.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { VolumeHost, VolumeLimits } from "../../volume/host.ts";
import { VolumeNode } from "../../volume/node.ts";
import { type Answer, type Request, refused } from "../../wire/messages.ts";
import { type VolumeMessage, volumeMessages } from "../../wire/volume-messages.ts";
import type { SimFiles } from "./files.ts";

export type Body = Request | VolumeMessage;

const VOLUME_KINDS: ReadonlySet<string> = new Set(volumeMessages.kinds);
export const isVolumeMessage = (body: Body): body is VolumeMessage => VOLUME_KINDS.has(body.kind);

/** The ids of this node's own requests to Paxos start here, far above those of the world. */
const FIRST_ASK_ID = 2 ** 30;
/** Timers whose work is a plain call, rather than the rest of a task. */
const PLAIN_TIMER = /^volume\.(tick|catalog|send|local)\./;
const MAPS_CHANGED = replicatedKeys.serviceLast("volume");

export type DaemonOptions = {
  readonly self: NodeId;
  readonly members: readonly NodeId[];
  readonly replica: ReplicaCore;
  readonly files: SimFiles;
  readonly limits: VolumeLimits;
  readonly dice: Prng;
  readonly isTracing: () => boolean;
  readonly nowMs: () => number;
  readonly isDiskPaused: () => boolean;
  /** Sees each volume message on arrival. Returns what is delivered, or null. */
  readonly screen: (from: NodeId, message: VolumeMessage) => VolumeMessage | null;
  /** Told of a request that will get no answer: volume messages are one-way. */
  readonly forget: (id: number) => void;
};

export class VolumeDaemon implements Core<Body, Answer, Body, Answer> {
  readonly name = "daemon";
  /** Null until the first step. */
  node: VolumeNode | null = null;
  private readonly options: DaemonOptions;
  /** By timer name. */
  private readonly planned = new Map<string, (node: VolumeNode) => void>();
  private readonly asks = new Map<number, (answer: Answer) => void>();
  private timerCount = 0;
  private lastAskId = FIRST_ASK_ID;
  private current: {
    readonly event: Event<Body, Answer>;
    readonly snap: Snapshot;
    readonly ofVolumes: Effect<Body, Answer>[];
    readonly ofPaxos: Effect<Body, Answer>[];
  } | null = null;

  constructor(options: DaemonOptions) {
    this.options = options;
  }

  step(event: Event<Body, Answer>, snap: Snapshot): readonly Effect<Body, Answer>[] {
    const current = { event, snap, ofVolumes: [], ofPaxos: [] };
    this.current = current;
    this.node ??= new VolumeNode(this.makeHost());
    const work = event.kind === "timer" ? this.planned.get(event.timer) : undefined;
    if (event.kind === "timer" && work !== undefined) {
      this.planned.delete(event.timer);
      work(this.node);
    } else if (event.kind === "request" && isVolumeMessage(event.body)) {
      this.options.forget(event.id);
      this.receive(event.from, event.body);
    } else {
      if (event.kind === "lost") this.node.lost(event.peer);
      this.stepReplica(event as Event<Request, Answer>);
    }
    this.current = null;
    // Volume effects come first: they do not wait for a write of Paxos.
    return [...current.ofVolumes, ...current.ofPaxos];
  }

  /** Whether no task or callback waits: for a timer, a sync, Paxos or a peer. */
  get isAtRest(): boolean {
    return (
      this.asks.size === 0 &&
      (this.node?.calls.openCount ?? 0) === 0 &&
      this.planned.keys().every((timer) => PLAIN_TIMER.test(timer))
    );
  }

  /** Returns the name of the timer event that runs this work. */
  plan(name: string, work: (node: VolumeNode) => void): string {
    const timer = `volume.${name}.${++this.timerCount}`;
    this.planned.set(timer, work);
    return timer;
  }

  private get now(): NonNullable<VolumeDaemon["current"]> {
    invariant(this.current !== null, "volume code runs only within a step");
    return this.current;
  }

  private makeHost(): VolumeHost {
    const { self, members, limits, files, dice, isTracing, nowMs } = this.options;
    files.afterSync = (work) => this.afterSync(work);
    return {
      self,
      limits,
      files,
      get isTracing() {
        return isTracing();
      },
      members: () => members,
      nowMs,
      random: () => nextBelow(dice, 2 ** 16) * 2 ** 32 + nextU32(dice) + 1,
      after: (ms, name, work) => void this.after(ms, name, () => work()),
      send: (to, body) => {
        if (to === self) this.after(0, "local", () => this.receive(self, body));
        else this.now.ofVolumes.push({ kind: "send", to, requestId: 0, body });
      },
      isBacklogged: () => false,
      ask: (request, timeoutMs, done) => this.ask(request, timeoutMs, done),
      mapCounter: () => this.now.snap.wroteAt("replicated", MAPS_CHANGED) ?? 0,
      mark: (name, text) => void this.now.ofVolumes.push({ kind: "mark", name, text }),
    };
  }

  private after(afterMs: number, name: string, work: () => void): string {
    const timer = this.plan(name, work);
    this.now.ofVolumes.push({ kind: "arm", timer, afterMs });
    return timer;
  }

  private afterSync(work: () => void): void {
    const { files, dice, isDiskPaused } = this.options;
    const [min, max] = files.syncMs;
    this.after(min + nextBelow(dice, max - min + 1), "fsync", () =>
      isDiskPaused() ? this.after(50, "fsync", () => this.afterSync(work)) : work(),
    );
  }

  private receive(from: NodeId, sent: VolumeMessage): void {
    const message = this.options.screen(from, sent);
    if (message !== null) this.node?.receive(from, message);
  }

  private ask(body: Request, timeoutMs: number, done: (answer: Answer) => void): void {
    const id = ++this.lastAskId;
    const timer = this.after(timeoutMs, "timeout", () =>
      this.asks.get(id)?.(refused("TIMEOUT", `Paxos did not answer within ${timeoutMs} ms`)),
    );
    this.asks.set(id, (answer) => {
      this.asks.delete(id);
      if (this.planned.delete(timer)) this.now.ofVolumes.push({ kind: "disarm", timer });
      done(answer);
    });
    this.after(0, "ask", () => {
      const { timeMs, upMs } = this.now.event;
      const asked = { id, from: CLIENT, body, patienceMs: timeoutMs };
      this.stepReplica({ kind: "request", ...asked, timeMs, upMs });
    });
  }

  /** An answer to this node's own request becomes a timer, which waits for the same writes. */
  private stepReplica(event: Event<Request, Answer>): void {
    const { snap, ofPaxos } = this.now;
    for (const effect of this.options.replica.step(event, snap)) {
      if (effect.kind === "answer" && effect.id > FIRST_ASK_ID) {
        const timer = this.plan("answer", () => this.asks.get(effect.id)?.(effect.body));
        ofPaxos.push({ kind: "arm", timer, afterMs: 0 });
      } else ofPaxos.push(effect);
    }
  }
}
