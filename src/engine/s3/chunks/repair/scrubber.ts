/**
 * The scrubber reads all of a node's copies once in each period, at a pace that leaves the disks to the
 * clients, and goes on after a restart. It repairs what is damaged or lacking. The node then looks
 * for orphans and misplaced chunks.
 */
import { ScrubSchedule } from "../../../host/scrub-schedule.ts";
import type { Task } from "../../../host/task.ts";
import { FIRST_CHUNK } from "../../metadata/schema.ts";
import { scanChunks } from "../chunk-rows.ts";
import { readBarrier, type S3Deps } from "../deps.ts";
import { newRepairReport, type Repairer } from "./repair.ts";

/** The read rate of one scrub stream, 16 MiB/s. The scrubber runs enough streams to finish in half its period. */
const STREAM_BYTES_PER_MS = 16_777;
const STREAM_COUNT_MAX = 64;

export const scrubStreamCount = (bytes: number, periodMs: number): number =>
  Math.min(STREAM_COUNT_MAX, Math.ceil((2 * bytes) / periodMs / STREAM_BYTES_PER_MS) || 1);

export class ChunkScrubber {
  readonly schedule: ScrubSchedule;
  private readonly deps: S3Deps;
  private readonly repairer: Repairer;

  constructor(deps: S3Deps, repairer: Repairer) {
    this.deps = deps;
    this.repairer = repairer;
    this.schedule = new ScrubSchedule(deps, "chunks", () => deps.settings.scrubPeriodMs);
  }

  /** Scrubs this node's chunks if a scrub is due, and then runs `afterwards`, which a restart may repeat. */
  *run(storedBytes: () => number, afterwards: () => Task): Task {
    const { deps, repairer, schedule } = this;
    const position = yield* schedule.due();
    if (position === null) return;
    yield* readBarrier(deps);
    const depth = { reads: true, bytesPerMs: STREAM_BYTES_PER_MS };
    yield* scanChunks(
      deps,
      function* (batch) {
        yield* schedule.reached(Uint8Array.fromHex(batch[0].id));
        const width = scrubStreamCount(storedBytes(), deps.settings.scrubPeriodMs);
        yield* repairer.visit(batch, newRepairReport(), depth, width);
      },
      position.toHex() || FIRST_CHUNK,
    );
    yield* afterwards();
    yield* schedule.finish();
  }
}
