/**
 * The main thread's end of large reads (docs/design/lanes.md). It holds a snapshot of the store for
 * each, and runs it step by step on the least busy worker thread.
 */
import { EngineError } from "../../base/errors.ts";
import { Semaphore } from "../../base/semaphore.ts";
import type { Pipe } from "../../host/pipe.ts";
import { type Future, toPromise } from "../../host/task.ts";
import { atTickEnd } from "../../os/tick.ts";
import {
  frozenState,
  type LargeRead,
  type LargeReads,
  type UnappliedChanges,
} from "../../paxos/services/large-read.ts";
import type { SnapshotLocation } from "../../store/types.ts";
import type { Replica } from "../replica/replica.ts";
import type { Disk } from "../store/disk.ts";
import type { Lanes } from "./lanes.ts";
import type { LaneReadCalls, MainReadCalls, ReadStep } from "./protocol.ts";

/** The limit on concurrent read calls to one worker, which bounds the delay for its other work. */
const CALLS_MAX = 2;

type Reader = {
  readonly pipe: Pipe<LaneReadCalls>;
  readonly steps: Semaphore;
  /** New reads wait here, so that a crowd of them is not ahead of every step of a read that has begun. */
  readonly firstSteps: Semaphore;
  count: number;
};

export type LaneReadDeps = {
  readonly lanes: Pick<Lanes, "first" | "laneAt">;
  readonly disk: Pick<Disk, "switching">;
  readonly replica: Pick<Replica, "unapplied" | "hold" | "pinDump">;
  onDamage(error: EngineError): void;
};

export class LaneReads {
  private readonly parts: LaneReadDeps;
  private readonly readers: Reader[] = [];
  private lastId = 0;

  constructor(parts: LaneReadDeps) {
    this.parts = parts;
  }

  readonly run: LargeReads = (read, ask) => this.steps(read, ask);

  private async *steps<Ask, Result>(
    read: LargeRead<Ask, Result>,
    ask: Ask,
  ): AsyncGenerator<Uint8Array | undefined, Result, undefined> {
    const { replica, disk } = this.parts;
    const unapplied = replica.unapplied(read.spansOf?.(ask) ?? []);
    // Wait for a compaction that is switching data files, which needs all snapshots closed. No row
    // changes meanwhile.
    if (disk.switching !== null) await disk.switching;
    const pinned = read.spansOf === null ? replica.pinDump() : replica.hold();
    try {
      const location = pinned.rows.location?.();
      // With `--paranoid` the read runs on the main thread, which has the in-memory copy that it is
      // checked against.
      await using steps =
        location === undefined
          ? inTurns(read.run(frozenState(pinned.rows, unapplied), ask))
          : this.inLane<Result>(read.name, ask, location, unapplied);
      for (;;) {
        const step = await steps.next();
        if (step.done === true) return step.value;
        yield step.value;
        pinned.stepped();
      }
    } finally {
      pinned.close();
    }
  }

  private async *inLane<Result>(
    name: string,
    request: unknown,
    location: SnapshotLocation,
    unapplied: UnappliedChanges,
  ): AsyncGenerator<Uint8Array | undefined, Result, undefined> {
    const reader = this.leastBusy();
    const { pipe, steps, firstSteps } = reader;
    const id = ++this.lastId;
    const inTurn = async (call: () => Future<ReadStep>): Promise<ReadStep> => {
      await steps.take();
      return toPromise(call()).finally(steps.release);
    };
    const begin = (): Future<ReadStep> =>
      pipe.call("begin", id, name, request, location, unapplied);
    reader.count++;
    try {
      await firstSteps.take();
      let step = await inTurn(begin).finally(firstSteps.release);
      for (; ; step = await inTurn(() => pipe.call("next", id))) {
        if ("bug" in step) throw new Error(`a read failed in a lane: ${step.bug}`);
        if (step.end !== null) {
          yield* step.parts;
          return step.end.result as Result;
        }
        let isWanted = false;
        try {
          yield* step.parts.length === 0 ? [undefined] : step.parts;
          isWanted = true;
        } finally {
          if (!isWanted) pipe.notify("drop", id);
        }
      }
    } finally {
      reader.count--;
    }
  }

  private leastBusy(): Reader {
    const { readers } = this;
    const { lanes, onDamage } = this.parts;
    const least = readers.toSorted((a, b) => a.count - b.count)[0];
    if (least?.count === 0) return least;
    const lane = lanes.laneAt(readers.length);
    if (lane === null && least !== undefined) return least;
    const pipe = (lane ?? lanes.first).channel.pipe<LaneReadCalls>("reads");
    pipe.serve<MainReadCalls>({
      damaged: (detail) => onDamage(new EngineError("STORE_CORRUPT", detail)),
    });
    const firstSteps = new Semaphore(CALLS_MAX, "both ends");
    const reader = { pipe, steps: new Semaphore(CALLS_MAX), firstSteps, count: 0 };
    readers.push(reader);
    return reader;
  }
}

async function* inTurns<Part, Result>(
  steps: Generator<Part, Result, undefined>,
): AsyncGenerator<Part, Result, undefined> {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    yield step.value;
    await new Promise<void>(atTickEnd);
  }
}
