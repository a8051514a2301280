/**
 * The scheduled scrub of volumes (docs/design/volumes.md): `volume verify --repair` for one volume
 * after the other, throttled to leave disk bandwidth for clients. It resumes after a restart.
 */
import { EngineError } from "../base/errors.ts";
import type { ScrubSchedule } from "../host/scrub-schedule.ts";
import type { Task } from "../host/task.ts";
import { endBlockOf } from "../volume/layers/tree.ts";
import { wasActivated } from "../volume/map.ts";
import type { RegionComparison } from "../volume/owner/verify.ts";
import { flag, u53 } from "../wire/codec.ts";
import { record } from "../wire/record.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import type { NodeParts } from "./deps.ts";
import { attempt } from "./tasks.ts";

/** The throttle: a scrub sleeps this many times as long as a region took, so load slows it. */
const REST_SHARE = 9;
/** A volume is skipped after this many consecutive failures, so that the others are still scrubbed. */
const FAILURE_COUNT_MAX = 60;

const positionRow = record("volume scrub position", { volume: u53, first: u53, isComplete: flag });
type Position = ReturnType<typeof positionRow.decode>;
const START: Position = { volume: 0, first: 0, isComplete: true };

export type VolumeScrubDeps = Pick<NodeParts, "self" | "events" | "monotonicMs"> & {
  rest(ms: number): Task;
  maps(): VolumeMap[];
  /** Reads and repairs one region of the volume's clean mirrors. */
  verify(name: string, first: number): Task<RegionComparison>;
};

/**
 * Whether this node scrubs the volume. The first mirror does, because owners change with each restart.
 * While that mirror is stale, the next one does too.
 */
function isScrubbedBy(self: string, map: VolumeMap): boolean {
  const inCharge = map.mirrors.find(({ node, isClean }) => node === self || isClean);
  return wasActivated(map) && inCharge?.node === self;
}

export class VolumeScrub {
  private readonly deps: VolumeScrubDeps;
  private readonly schedule: ScrubSchedule;
  private failureCount = 0;

  constructor(schedule: ScrubSchedule, deps: VolumeScrubDeps) {
    this.deps = deps;
    this.schedule = schedule;
  }

  /** Scrubs if a scrub is due. After an EngineError, the next call resumes from the same position. */
  *look(): Task {
    const { deps, schedule } = this;
    if (!schedule.isDue) return;
    const maps = deps.maps().filter((map) => isScrubbedBy(deps.self, map));
    const saved = maps.length > 0 || schedule.hasData ? yield* schedule.due() : null;
    if (saved === null) return;
    let at = saved.length === 0 ? START : positionRow.decode(saved);
    for (const map of maps.sort((a, b) => a.id - b.id)) {
      if (map.id > at.volume) at = { ...at, volume: map.id, first: 0 };
      while (map.id === at.volume && at.first < endBlockOf(map)) {
        at = yield* this.scrubRegion(map, at);
        yield* schedule.reached(positionRow.encode(at));
      }
    }
    yield* at.isComplete ? schedule.finish() : schedule.giveUp();
  }

  private *scrubRegion(map: VolumeMap, at: Position): Task<Position> {
    const { deps } = this;
    const volume = map.name;
    const beganMs = deps.monotonicMs();
    const found = yield* attempt(deps.verify(volume, at.first));
    if (found instanceof EngineError && ++this.failureCount < FAILURE_COUNT_MAX) throw found;
    this.failureCount = 0;
    if (found instanceof EngineError) {
      deps.events.warn("the scrub leaves out a volume", { volume, detail: found.message });
      return { ...at, first: endBlockOf(map), isComplete: false };
    }
    const { repaired, lost, next } = found;
    if (repaired + lost > 0)
      deps.events.warn("the scrub found damaged blocks", { volume, repaired, lost });
    yield* deps.rest(REST_SHARE * (deps.monotonicMs() - beganMs));
    return { ...at, first: next };
  }
}
