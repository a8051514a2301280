/**
 * One download in a worker thread, within the budget for data in transit. If its client is slow and
 * no seat is free, it drops its block, and reads that again when the client has room.
 */
import { sleep } from "../../../host/host.ts";
import type { Task } from "../../../host/task.ts";
import type { ReadPlan } from "../../protocol/plans.ts";
import type { DataPath } from "./intake.ts";
import { Outflow } from "./outflow.ts";
import type { Transfer, TransitBudget } from "./transit.ts";

/** A download holds the block that it sends, and at most one more while it reads the next. */
const PLACE_BLOCKS = 2;
/** After this many bytes, a download lets the other work of its thread run. */
const TURN_BYTES = 1_024 * 1_024;

export class Download {
  private readonly path: DataPath;
  private readonly budget: TransitBudget;
  private readonly transfer: Transfer;
  private readonly outflow: Outflow;
  /** The piece that `open` has read, until `next` gives it. */
  private first: Uint8Array | null = null;
  private lastBytes = 0;
  private turnBytes = 0;
  private takeBack = (): number => 0;

  /** Throws SlowDown. */
  constructor(path: DataPath, budget: TransitBudget, plan: ReadPlan) {
    const size = plan.spans.reduce((sum, { from, to }) => sum + to - from, 0);
    const { blockBytes } = path.mover.deps.settings;
    this.path = path;
    this.budget = budget;
    this.outflow = new Outflow(path, plan);
    this.transfer = budget.begin({
      size: plan.rest === undefined ? size : null,
      placeBytes: PLACE_BLOCKS * blockBytes,
      seatBytes: blockBytes,
      canResume: true,
      evict: () => this.evict(),
    });
  }

  /** Waits for a place and reads the first piece, so that a lost object is an error and not a short body. */
  *open(): Task {
    const placed = this.budget.proceed(this.transfer, 0, 0);
    if (placed !== null) yield* placed;
    this.first = yield* this.outflow.next();
  }

  /** Returns the next piece, or null after the last. The piece before it must have been sent. */
  *next(): Task<Uint8Array | null> {
    const placed = this.budget.proceed(this.transfer, this.lastBytes, 0);
    if (placed !== null) yield* placed;
    this.turnBytes += this.lastBytes;
    if (this.turnBytes >= TURN_BYTES) {
      this.turnBytes = 0;
      yield* sleep(this.path.mover.deps, 0, "download");
    }
    const piece = this.first ?? (yield* this.outflow.next());
    this.first = null;
    this.lastBytes = piece?.length ?? 0;
    return piece;
  }

  /** Notes that the client has no room. `takeBack` withdraws the unsent end of the last piece, and returns its length. */
  blocked(takeBack: () => number): void {
    this.takeBack = takeBack;
    this.budget.awaitClient(this.transfer);
  }

  close(): void {
    this.outflow[Symbol.dispose]();
    this.budget.end(this.transfer);
  }

  private evict(): void {
    const unsentBytes = this.takeBack();
    this.outflow.rewind(unsentBytes + (this.first?.length ?? 0));
    this.lastBytes -= unsentBytes;
    this.first = null;
  }
}
