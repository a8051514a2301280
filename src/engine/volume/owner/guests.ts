/**
 * Decides when the requests of the clients start at the owner (docs/design/volume-clients.md).
 * Lost writes are replayed before anything else. When a client starts to write, it may be one that
 * has given up another connection. So it never overtakes a write that had arrived by then, and every
 * other client must be confirmed again before it writes. Hot path.
 */
import type { NodeId } from "../../base/ids.ts";
import type { Message } from "../../wire/volume-messages.ts";
import { compareStamps } from "../stamp.ts";
import type { Exclusive, Verdict } from "./exclusive.ts";
import { type Guest, type GuestRequest, type Result, resultOf } from "./guest.ts";

export type Replay = {
  readonly node: NodeId;
  readonly message: Message<"volume.client-write">;
  /** False once its stream has ended. The gateway then sends it again. */
  isWanted(): boolean;
  answer(result: Result): void;
};

export type GuestsHooks = {
  /** Whether some gateway may still bring lost writes. */
  isGathering(): boolean;
  /** Whether the owner has paused its clients. */
  isPaused(): boolean;
  isServing(): boolean;
  /** The guest that writes this replay. */
  replayer(replay: Replay): Guest;
  check(guest: Guest): void;
  joined(guest: Guest, isReadOnly: boolean): void;
  answer(guest: Guest, request: number, result: Result): void;
};

export class Guests {
  readonly all = new Set<Guest>();
  private readonly hooks: GuestsHooks;
  private readonly exclusive: Exclusive;
  private arrivalCount = 0;
  private firstWriteCount = 0;
  /** Those whose next request waits for something other than their own earlier one. */
  private readonly held = new Set<Guest>();
  /** Newest first. */
  private replays: Replay[] = [];
  private isSorted = true;
  /** Their answers leave together and in order, so a gateway never has a later one alone. */
  private replayed: { readonly replay: Replay; result: Result | null }[] = [];
  private replayer: Guest | null = null;
  /** A replay has timed out because the volume was suspended. */
  private wasSuspended = false;
  private isPumping = false;

  constructor(hooks: GuestsHooks, exclusive: Exclusive) {
    this.hooks = hooks;
    this.exclusive = exclusive;
  }

  /** Whether requests start now. */
  get isOpen(): boolean {
    const { hooks } = this;
    const hasReplays = this.replays.length + this.replayed.length > 0;
    return !hasReplays && !hooks.isGathering() && !hooks.isPaused();
  }

  /** A new connection cannot hold a write from before it joined. A resumed one can. */
  add(guest: Guest, isResumed: boolean): void {
    this.all.add(guest);
    if (!isResumed) guest.confirmedAt = this.firstWriteCount;
  }

  remove(guest: Guest): void {
    guest.close();
    this.all.delete(guest);
    this.held.delete(guest);
  }

  push(guest: Guest, message: GuestRequest): void {
    if (message.kind === "volume.client-write" && message.isFirst) {
      if (guest.confirmedAt === this.firstWriteCount) guest.confirmedAt++;
      this.firstWriteCount++;
      guest.firstArrival = this.arrivalCount + 1;
    }
    guest.queue.push({ message, arrival: ++this.arrivalCount });
    this.pump(guest);
  }

  addReplay(replay: Replay): void {
    this.replays.push(replay);
    this.isSorted = false;
  }

  confirmed(guest: Guest): void {
    guest.confirmedAt = guest.askedAt ?? guest.confirmedAt;
    guest.askedAt = null;
    this.pump(guest);
    this.pumpHeld();
  }

  /** Something has changed that replays or held guests may have waited for. */
  pumpHeld(): void {
    if (this.isPumping) return;
    this.isPumping = true;
    if (this.replays.length + this.replayed.length > 0) this.replay();
    if (this.held.size > 0)
      for (const guest of [...this.held].sort((a, b) => a.oldest - b.oldest)) this.pump(guest);
    this.isPumping = false;
  }

  pump(guest: Guest): void {
    if (guest.isPumping) return;
    guest.isPumping = true;
    if (this.held.size > 0) this.held.delete(guest);
    for (let next = guest.queue[0]; next !== undefined; next = guest.queue[0]) {
      if (guest.waiting !== null || guest.isStalled) break;
      const { message, arrival } = next;
      const verdict = this.isOpen ? this.verdictOn(guest, message) : "wait";
      if (verdict === "wait") {
        this.held.add(guest);
        break;
      }
      guest.queue.shift();
      if (message.kind === "volume.client-join") this.hooks.joined(guest, verdict === "refuse");
      else if (verdict === "refuse") this.hooks.answer(guest, message.request, resultOf("EPERM"));
      else guest.start(message, arrival);
    }
    guest.isPumping = false;
  }

  private verdictOn(guest: Guest, message: GuestRequest): Verdict {
    if (message.kind === "volume.client-join") return this.exclusive.mayJoin(guest);
    if (message.kind !== "volume.client-write") return "go";
    if (guest.confirmedAt < this.firstWriteCount) {
      if (guest.askedAt === null) {
        guest.askedAt = this.firstWriteCount;
        this.hooks.check(guest);
      }
      return "wait";
    }
    if (guest.firstArrival > 0) {
      const { firstArrival } = guest;
      const earlier = [...this.all].filter(
        (other) =>
          other !== guest && other.oldest < firstArrival && !this.exclusive.waitsFor(other, guest),
      );
      if (earlier.some((other) => other.isAboutToWrite(message, firstArrival))) return "wait";
      if (earlier.length === 0) guest.firstArrival = 0;
    }
    const verdict = this.exclusive.mayWrite(guest);
    if (verdict === "wait") guest.hasAwaitedHolder ||= this.exclusive.isHeldAgainst(guest);
    if (verdict !== "go" || !guest.hasAwaitedHolder) return verdict;
    // The holder wrote meanwhile, and a full socket would hide that this client has died.
    guest.hasAwaitedHolder = false;
    guest.confirmedAt = -1;
    return this.verdictOn(guest, message);
  }

  /** In the order of their first stamps, one after the other. */
  private replay(): void {
    if (!this.isSorted) this.replays.sort((a, b) => compareStamps(b.message.lost, a.message.lost));
    this.isSorted = true;
    const { hooks } = this;
    while (!hooks.isGathering() && hooks.isServing() && (this.replayer?.waiting ?? null) === null) {
      const replay = this.replays.pop();
      if (replay === undefined) break;
      if (!replay.isWanted()) continue;
      const entry: Guests["replayed"][number] = { replay, result: null };
      this.replayed.push(entry);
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
