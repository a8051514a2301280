/**
 * Bounds the data that a gateway has in flight. A transfer takes a slot for each block, and none
 * while it waits for its client, so slow clients hold up nobody. An upload also takes one to commit.
 */
import type { TablePorts } from "../../../table/data/ports.ts";
import { S3Error } from "../errors.ts";

const READS_MAX = 256;
const SHORT_UPLOADS_MAX = 256;
const WRITES_MAX = 256;
const WRITES_PER_TURN = 8;
const WAITING_UPLOADS_MAX = 1_024;

export type Release = () => void;
type Table = { transferCount: number; readonly ports: Pick<TablePorts, "timer"> };

/** A counting semaphore. Its waiters are served in order of arrival. */
export class Slots {
  private freeCount: number;
  private readonly waitingMax: number;
  private readonly waiting: Release[] = [];

  constructor(count: number, waitingMax: number) {
    this.freeCount = count;
    this.waitingMax = waitingMax;
  }

  /** Returns a function that must be called once. Throws SlowDown. */
  async take(): Promise<Release> {
    if (this.freeCount > 0) this.freeCount--;
    else if (this.waiting.length >= this.waitingMax)
      throw new S3Error("SlowDown", undefined, { headers: { "retry-after": "1" } });
    else await new Promise<void>((resolve) => this.waiting.push(resolve));
    return this.release;
  }

  readonly release = (): void => {
    const next = this.waiting.shift();
    if (next === undefined) this.freeCount++;
    else next();
  };
}

export class Transfers {
  /** A transfer that has begun cannot be refused. The limit on connections bounds those that wait. */
  readonly reads = new Slots(READS_MAX, Number.POSITIVE_INFINITY);
  private readonly writes = new Slots(WRITES_MAX, Number.POSITIVE_INFINITY);
  /** Of one block at most. They do not wait behind the blocks of longer ones. */
  readonly shortUploads = new Slots(SHORT_UPLOADS_MAX, WAITING_UPLOADS_MAX);
  private readonly turn = new Slots(WRITES_PER_TURN, Number.POSITIVE_INFINITY);
  private readonly table: Table;

  constructor(table: Table) {
    this.table = table;
  }

  /** Many slots can come free at once. Their waiters go on a few at a time, so that Paxos keeps its lease. */
  async takeWrite(): Promise<Release> {
    const release = await this.writes.take();
    if (this.table.transferCount > WRITES_MAX) this.table.ports.timer(0, await this.turn.take());
    return release;
  }

  /** Counts a transfer until the function is called. The more there are, the less each reads ahead. */
  begin(): Release {
    this.table.transferCount++;
    return () => void this.table.transferCount--;
  }
}
