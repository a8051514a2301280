/**
 * Limits concurrent KV scans. A scan reads up to 4 MiB in one step of the replica, so many in a row
 * would block the event loop until the leader's leases expire. The event loop turns between the end
 * of one scan and the start of the next, which lets votes and leases through. Other requests are
 * not queued here.
 */
import type { AskReplica } from "../../kv/api/routes.ts";
import { PAXOS_TIMING } from "../../paxos/config.ts";
import { atTurnsEnd } from "../os/turn.ts";

const AT_ONCE = 2;

export function listsInTurn(ask: AskReplica): AskReplica {
  // local scans do not queue behind scans that wait for a leader
  const [led, local] = [new Slots(AT_ONCE), new Slots(AT_ONCE)];
  return (body, patienceMs) => {
    if (body.kind !== "kv.scan") return ask(body, patienceMs);
    const untilMs =
      performance.now() + Math.min(patienceMs ?? PAXOS_TIMING.requestMs, PAXOS_TIMING.requestMs); // time in the queue counts against the timeout
    return (body.local ? local : led).run(() =>
      ask(body, Math.max(1, Math.ceil(untilMs - performance.now()))),
    );
  };
}

/** Limits concurrency. Further work waits in arrival order. */
class Slots {
  private free: number;
  private readonly waiting: (() => void)[] = [];

  constructor(count: number) {
    this.free = count;
  }

  async run<T>(work: () => Promise<T>): Promise<T> {
    if (this.free > 0) this.free--;
    else await new Promise<void>((resolve) => this.waiting.push(resolve));
    try {
      return await work();
    } finally {
      const next = this.waiting.shift();
      if (next === undefined) this.free++;
      else atTurnsEnd(next);
    }
  }
}
