/**
 * Decides when the requests of the clients start at the owner (docs/design/volume-clients.md).
 * Lost writes are replayed before anything else. When a client starts to write, it may be one that
 * has given up another connection. So it never overtakes a write that had arrived by then, and every
 * other client must be confirmed again before it writes. Hot path.
 */
import type { NodeId } from "../../../base/ids.ts";
import type { VolumeMessageOf } from "../../../wire/volume-messages.ts";
import { compareStamps } from "../../stamp.ts";
import {
  type ClientSession,
  type IoResult,
  ioResult,
  type SessionRequest,
} from "./client-session.ts";
import type { AccessVerdict, ExclusiveGuard } from "./exclusive.ts";

export type Replay = {
  readonly node: NodeId;
  readonly message: VolumeMessageOf<"volume.client-write">;
  /** Whether the replay's stream is still open. If not, the gateway sends the write again. */
  isWanted(): boolean;
  answer(result: IoResult): void;
};

export type SessionHooks = {
  /** Whether some gateway may still resend acknowledged writes that the takeover lost. */
  isGathering(): boolean;
  /** Whether the owner has paused its clients. */
  isPaused(): boolean;
  isServing(): boolean;
  /** Returns the session through which a lost write is written again. */
  replayer(replay: Replay): ClientSession;
  check(session: ClientSession): void;
  joined(session: ClientSession, isReadOnly: boolean): void;
  answer(session: ClientSession, request: number, result: IoResult): void;
};

export class ClientSessions {
  readonly all = new Set<ClientSession>();
  private readonly hooks: SessionHooks;
  private readonly exclusive: ExclusiveGuard;
  private arrivalCount = 0;
  private firstWriteCount = 0; // how often a client has begun to write
  /** The sessions that are blocked by something other than their own previous request, such as a pause. */
  private readonly held = new Set<ClientSession>();
  /** The lost writes that gateways have resent and that have not started. Newest first if `isSorted`. */
  private replays: Replay[] = [];
  private isSorted = true;
  /** The resent writes that have started. They are answered together and in order, so a gateway sees no gap. */
  private replayed: { readonly replay: Replay; result: IoResult | null }[] = [];
  private replayer: ClientSession | null = null; // the session of the latest replay
  /** Whether a resent write has timed out because the volume was suspended. */
  private wasSuspended = false;
  private isPumping = false;

  constructor(hooks: SessionHooks, exclusive: ExclusiveGuard) {
    this.hooks = hooks;
    this.exclusive = exclusive;
  }

  /** Whether client requests may start: all lost writes are replayed, and the clients are not paused. */
  get isOpen(): boolean {
    const { hooks } = this;
    const hasReplays = this.replays.length + this.replayed.length > 0;
    return !hasReplays && !hooks.isGathering() && !hooks.isPaused();
  }

  /** Adds a session. Only a resumed connection can hold a write from before it joined. */
  add(session: ClientSession, isResumed: boolean): void {
    this.all.add(session);
    if (!isResumed) session.confirmedAt = this.firstWriteCount;
  }

  remove(session: ClientSession): void {
    session.close();
    this.all.delete(session);
    this.held.delete(session);
  }

  push(session: ClientSession, message: SessionRequest): void {
    if (message.kind === "volume.client-write" && message.isFirst) {
      if (session.confirmedAt === this.firstWriteCount) session.confirmedAt++;
      this.firstWriteCount++;
      session.firstArrival = this.arrivalCount + 1;
    }
    if (message.kind !== "volume.client-join") this.exclusive.plainWriter.heard(session);
    session.queue.push({ message, arrival: ++this.arrivalCount });
    this.pump(session);
  }

  addReplay(replay: Replay): void {
    this.replays.push(replay);
    this.isSorted = false;
  }

  confirmed(session: ClientSession): void {
    session.confirmedAt = session.askedAt ?? session.confirmedAt;
    session.askedAt = null;
    this.pump(session);
    this.pumpHeld();
  }

  /** Retries the resent writes and the blocked sessions, after a change that they may have waited for. */
  pumpHeld(): void {
    if (this.isPumping) return;
    this.isPumping = true;
    if (this.replays.length + this.replayed.length > 0) this.replay();
    if (this.held.size > 0)
      for (const session of [...this.held].sort((a, b) => a.oldest - b.oldest)) this.pump(session);
    this.isPumping = false;
  }

  pump(session: ClientSession): void {
    if (session.isPumping) return;
    session.isPumping = true;
    if (this.held.size > 0) this.held.delete(session);
    for (let next = session.queue[0]; next !== undefined; next = session.queue[0]) {
      if (session.waiting !== null || session.isStalled) break;
      const { message, arrival } = next;
      const verdict = this.isOpen ? this.verdictOn(session, message) : "wait";
      if (verdict === "wait") {
        this.held.add(session);
        break;
      }
      session.queue.shift();
      if (message.kind === "volume.client-join") this.hooks.joined(session, verdict === "refuse");
      else if (verdict === "refuse") this.hooks.answer(session, message.request, ioResult("EPERM"));
      else session.start(message, arrival);
    }
    session.isPumping = false;
  }

  private verdictOn(session: ClientSession, message: SessionRequest): AccessVerdict {
    if (message.kind === "volume.client-join") return this.exclusive.mayJoin(session);
    if (message.kind !== "volume.client-write") return "go";
    if (session.confirmedAt < this.firstWriteCount) {
      if (session.askedAt === null) {
        session.askedAt = this.firstWriteCount;
        this.hooks.check(session);
      }
      return "wait";
    }
    if (session.firstArrival > 0) {
      const { firstArrival } = session;
      const earlier = [...this.all].filter(
        (other) =>
          other !== session &&
          other.oldest < firstArrival &&
          !this.exclusive.waitsFor(other, session),
      );
      if (earlier.some((other) => other.isAboutToWrite(message, firstArrival))) return "wait";
      if (earlier.length === 0) session.firstArrival = 0;
    }
    const verdict = this.exclusive.mayWrite(session);
    if (verdict === "wait") session.hasAwaitedHolder ||= this.exclusive.isHeldAgainst(session);
    if (verdict !== "go" || !session.hasAwaitedHolder) return verdict;
    // Recheck that the client is alive: another host wrote meanwhile, and a full socket would hide a
    // close.
    session.hasAwaitedHolder = false;
    session.confirmedAt = -1;
    return this.verdictOn(session, message);
  }

  /** Applies the lost writes that gateways have resent, one after the other, in their original order. */
  private replay(): void {
    if (!this.isSorted) this.replays.sort((a, b) => compareStamps(b.message.lost, a.message.lost));
    this.isSorted = true;
    const { hooks } = this;
    while (!hooks.isGathering() && hooks.isServing() && (this.replayer?.waiting ?? null) === null) {
      const replay = this.replays.pop();
      if (replay === undefined) break;
      if (!replay.isWanted()) continue;
      const entry: ClientSessions["replayed"][number] = { replay, result: null };
      this.replayed.push(entry);
      if (!this.exclusive.mayReplay(replay.message.lost)) {
        entry.result = ioResult("EPERM");
        continue;
      }
      this.replayer = this.hooks.replayer(replay);
      this.replayer.write(replay.message, 0, (result) => {
        entry.result = result;
        this.wasSuspended ||= result.error !== null && !hooks.isServing();
      });
    }
    if (this.replays.length > 0 || this.replayed.findLast(({ result }) => result === null)) return;
    const { replayed } = this;
    this.replayed = [];
    // An outage must not lose answered writes. Nothing else has been written, so all can run again.
    for (const { replay, result } of replayed)
      if (this.wasSuspended) this.addReplay(replay);
      else if (result !== null) replay.answer(result);
    this.wasSuspended = false;
  }
}
