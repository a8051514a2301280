/**
 * Rebalances chunks when the membership changes. A node takes over the existing chunks that the
 * rendezvous order gives it, at a limited rate, and `node remove` asks what still depends on a member.
 * A chunk moves as a repair copies it: the new copy is durable before it is listed in the place of an
 * old one.
 */
import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { hasZones, topologyOf, zoneCount } from "../../../base/zones.ts";
import { sleep } from "../../../host/host.ts";
import { SavedCursor } from "../../../host/saved-cursor.ts";
import type { Task } from "../../../host/task.ts";
import { flag, nullable, struct, text } from "../../../wire/codec.ts";
import { record } from "../../../wire/record.ts";
import { chunkId } from "../../../wire/s3-messages.ts";
import { isS3Used, lastS3Version } from "../../metadata/format.ts";
import {
  type Chunk,
  COPY_COUNT,
  chunkRow,
  FIRST_CHUNK,
  keyParts,
  prefixes,
} from "../../metadata/schema.ts";
import { batchesOf, CHUNK_BATCH_BYTES_MAX, scanChunks } from "../chunk-rows.ts";
import { changeDigest, readBarrier, type S3Deps, scanPages } from "../deps.ts";
import type { Placement } from "../placement.ts";
import type { ChunkStore } from "../storage/store.ts";
import { newRepairReport, RETRY_MS, type Repairer } from "./repair.ts";

/** Each move is a row to commit and a file to sync, so a smaller chunk counts as this much. */
const MOVE_BYTES_MIN = 64 * 1_024;
/** The pause after a survey of the zones: a fixed time, or a multiple of the survey's duration. */
const SURVEY_MS = 5_000;
const SURVEY_REST_FACTOR = 100;
/** The longest backoff after a survey, or after a pass that left chunks misplaced. */
const REST_MS_MAX = 6 * 3_600_000;

const balanceRow = record("rebalancing", {
  /** A digest of the members, zones and capacities at the last pass's start. Empty forces a pass. */
  layout: text(16),
  /** The unfinished pass, or null. `hasMissed` says that some chunk could not be moved. */
  pass: nullable(struct({ from: chunkId, hasMissed: flag })),
});
type BalanceRow = ReturnType<typeof balanceRow.decode>;

type Parts = {
  readonly deps: S3Deps;
  readonly placement: Placement;
  readonly repairer: Repairer;
  readonly store: ChunkStore;
};

export class Rebalancer {
  /** The latest count of how chunks are spread over zones, or null without zones. `facts` has its inputs. */
  lastSurvey: (ZoneSurvey & { layout: string; facts: string; dueMs: number }) | null = null;
  private readonly parts: Parts;
  private readonly saved: SavedCursor<BalanceRow>;
  private rest = { untilMs: 0, nextMs: RETRY_MS, layout: "" }; // the backoff between passes

  constructor(parts: Parts) {
    this.parts = parts;
    this.saved = new SavedCursor<BalanceRow>(parts.deps, "s3/balance", balanceRow, {
      layout: "",
      pass: null,
    });
  }

  /** Per zone, the chunks with no reachable copy outside it. Null until counted with the current members. */
  get confined(): ReadonlyMap<string, number> | null {
    if (!this.parts.deps.read(isS3Used)) return new Map();
    return this.lastSurvey?.layout === this.layout() ? this.lastSurvey.confined : null;
  }

  *balanceSoon(): Task {
    yield* this.saved.save({ layout: "" });
  }

  *survey(): Task {
    const { lastSurvey } = this;
    const { deps, placement } = this.parts;
    if (!hasZones(deps.places())) {
      this.lastSurvey = null;
      return;
    }
    const layout = this.layout();
    const startMs = deps.monotonicMs();
    const down = deps.members().filter((node) => placement.isDown(node));
    const facts = `${deps.read(lastS3Version)} ${down}`;
    if (lastSurvey?.layout === layout && (startMs < lastSurvey.dueMs || facts === lastSurvey.facts))
      return;
    const survey = yield* surveyZones(this.parts);
    const restMs = Math.max(SURVEY_MS, SURVEY_REST_FACTOR * (deps.monotonicMs() - startMs));
    const dueMs = deps.monotonicMs() + Math.min(restMs, REST_MS_MAX);
    this.lastSurvey = { ...survey, layout, facts, dueMs };
  }

  /** Moves this node's share of chunks here: after a topology change or a scrub, or to spread them over zones. */
  *run(): Task {
    const { saved, rest } = this;
    const { deps, placement } = this.parts;
    const layout = this.layout();
    if (placement.staying().length <= COPY_COUNT) return;
    if (!this.mayMove() || (layout === rest.layout && deps.monotonicMs() < rest.untilMs)) return;
    const isWanted = this.lastSurvey?.isWanted === true && saved.value.pass === null;
    if (layout !== saved.value.layout || isWanted) {
      if (this.lastSurvey !== null) this.lastSurvey.isWanted = false;
      yield* saved.save({ layout, pass: { from: FIRST_CHUNK, hasMissed: false } });
    }
    if (saved.value.pass === null) return;
    yield* readBarrier(deps);
    yield* scanChunks(deps, (batch) => this.takeShareOf(batch), saved.value.pass.from);
    const hasMissed = saved.value.pass?.hasMissed === true;
    yield* saved.save({ pass: null, ...(hasMissed ? { layout: "" } : {}) });
    const restMs = hasMissed && layout === rest.layout ? rest.nextMs : RETRY_MS;
    this.rest = {
      layout,
      untilMs: deps.monotonicMs() + restMs,
      nextMs: Math.min(2 * restMs, REST_MS_MAX),
    };
  }

  /** Returns a digest of the members, zones and capacities, which determine where chunks belong. */
  private layout(): string {
    return changeDigest([this.parts.placement.staying(), this.parts.deps.places()]);
  }

  private mayMove(): boolean {
    const { deps, placement, store } = this.parts;
    return deps.settings.rebalanceBytesPerSecond > 0 && placement.isSettled && store.isRoomy;
  }

  /** Moves to this node the chunks that belong on it. Throws UNAVAILABLE if none may move; the pass resumes later. */
  private *takeShareOf(chunks: readonly [Chunk, ...Chunk[]]): Task {
    const { saved } = this;
    const { deps, placement, repairer } = this.parts;
    const pass = { from: chunks[0].id, hasMissed: saved.value.pass?.hasMissed === true };
    yield* saved.advance({ pass });
    // Under-replicated chunks are left to the repairer, which runs at full speed.
    const belongsHere = ({ id, holders }: Chunk): boolean =>
      holders.length >= COPY_COUNT &&
      !holders.includes(deps.self) &&
      placement.homes(id).includes(deps.self);
    const rate = deps.settings.rebalanceBytesPerSecond;
    const costOf = ({ size }: Chunk): number => Math.max(size, MOVE_BYTES_MIN);
    for (const batch of batchesOf(
      chunks.filter(belongsHere),
      Math.min(rate, CHUNK_BATCH_BYTES_MAX),
      costOf,
    )) {
      if (!this.mayMove())
        throw new EngineError("UNAVAILABLE", "chunks move only while all answer and there is room");
      if (!(yield* repairer.takeOver(batch, newRepairReport())))
        saved.set({ pass: { ...pass, hasMissed: true } });
      const seconds = batch.reduce((sum, chunk) => sum + costOf(chunk), 0) / rate;
      yield* sleep(deps, Math.ceil(1_000 * seconds), "rebalance");
    }
  }
}

/** What a pass over the chunk rows finds in a cluster with zones. */
type ZoneSurvey = {
  /** The number of chunks in each zone that have no reachable copy outside it. */
  readonly confined: Map<string, number>;
  /** Whether some chunk that belongs here lies in fewer zones than it could. */
  isWanted: boolean;
};

function* surveyZones({ deps, placement }: Pick<Parts, "deps" | "placement">): Task<ZoneSurvey> {
  const survey: ZoneSurvey = { confined: new Map(), isWanted: false };
  yield* scanPages(deps, prefixes.chunk, function* (page) {
    const places = deps.places();
    const up = deps.members().filter((node) => !placement.isDown(node));
    const widest = Math.min(COPY_COUNT, zoneCount(places, placement.staying()));
    for (const { key, value } of page) {
      const { holders } = chunkRow.decode(value);
      if (zoneCount(places, holders) < widest && !holders.includes(deps.self))
        survey.isWanted ||= placement.homes(keyParts.chunk(key)).includes(deps.self);
      const readable = holders.filter((node) => up.includes(node));
      const { zone } = topologyOf(places, readable[0] ?? "");
      if (zone !== "" && zoneCount(places, readable) === 1)
        survey.confined.set(zone, (survey.confined.get(zone) ?? 0) + 1);
    }
  });
  return survey;
}

/** Counts of the chunks that one node holds, which show whether the node can be removed. */
export type HolderCensus = {
  chunks: number;
  bytes: number;
  /** The chunks that would have too few copies without the node, and their size. */
  short: number;
  shortBytes: number;
  /** The chunks with no copy on another member that answers, and their size. */
  last: number;
  lastBytes: number;
};

export const emptyCensus = (): HolderCensus => ({
  chunks: 0,
  bytes: 0,
  short: 0,
  shortBytes: 0,
  last: 0,
  lastBytes: 0,
});

export function* countNodeChunks(
  { deps, placement }: Pick<Parts, "deps" | "placement">,
  node: NodeId,
  census: HolderCensus,
): Task<void> {
  const others = deps.members().filter((each) => each !== node);
  const staying = placement.staying().filter((each) => each !== node);
  const wanted = Math.min(COPY_COUNT, staying.length);
  yield* scanPages(deps, prefixes.chunk, function* (page) {
    for (const { value } of page) {
      const { holders, size } = chunkRow.decode(value);
      if (!holders.includes(node)) continue;
      census.chunks++;
      census.bytes += size;
      if (holders.filter((each) => staying.includes(each)).length < wanted) {
        census.short++;
        census.shortBytes += size;
      }
      if (!holders.some((each) => others.includes(each) && !placement.isDown(each))) {
        census.last++;
        census.lastBytes += size;
      }
    }
  });
}
