/**
 * The time that a client has for its handshake. The time in which it waits for this node does not count
 * against it, but the whole handshake is bounded too.
 */
import { Countdown } from "../../host/countdown.ts";
import type { Host } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";

const CLIENT_MS = 10_000;
const TOTAL_MS = 60_000;

export class HandshakeDeadline {
  private readonly client: Countdown;
  private readonly total: Countdown;

  constructor(clock: Pick<Host, "timer">, giveUp: () => void) {
    const over = (): void => {
      this.end();
      giveUp();
    };
    this.client = new Countdown(clock, CLIENT_MS, over);
    this.total = new Countdown(clock, TOTAL_MS, over);
  }

  /** Runs work that the client waits for, without counting that time against it. */
  *pauseDuring<T>(work: Task<T>): Task<T> {
    this.client.isHeld = true;
    const result = yield* work;
    this.client.isHeld = false;
    return result;
  }

  end(): void {
    this.client[Symbol.dispose]();
    this.total[Symbol.dispose]();
  }
}
