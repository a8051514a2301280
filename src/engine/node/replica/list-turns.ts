/**
 * Lists of the KV store go a few at a time. One is up to 4 MiB, and a step of the replica: 32 clients that listed the same 8 MB
 * at a leader cost it its leases. Between the end of one and the start of the next the event loop turns, so that votes and
 * leases come in between. What is no list passes by.
 */
import type { AskReplica } from "../../gateway/kvhttp.ts";
import { PAXOS_TIMING } from "../../paxos/state.ts";
import { atTurnsEnd } from "../os/turn.ts";

const AT_ONCE = 2;

export function listsInTurn(ask: AskReplica): AskReplica {
  // those that want this node's own state do not stand behind others that wait for a leader
  const [led, local] = [new Slots(AT_ONCE), new Slots(AT_ONCE)];
  return (body, patienceMs) => {
    if (body.kind !== "kv.scan") return ask(body, patienceMs);
    const untilMs =
      performance.now() + Math.min(patienceMs ?? PAXOS_TIMING.requestMs, PAXOS_TIMING.requestMs); // its turn may come late
    return (body.local ? local : led).run(() =>
      ask(body, Math.max(1, Math.ceil(untilMs - performance.now()))),
    );
  };
}

/** So much work at once; the rest waits in the order it came. */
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
