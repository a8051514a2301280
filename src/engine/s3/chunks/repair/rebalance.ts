/**
 * Rebalances chunks when the membership changes. A node takes over the existing chunks that the
 * rendezvous order gives it, at a limited rate, and `node remove` asks what still depends on a member.
 * A chunk moves as a repair copies it: the new copy is durable before it is listed in the place of an
 * old one.
 */
import { nodesAre, type OwedWork } from "../../../base/backlog.ts";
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
import { keptOn, vitalZones } from "../../metadata/layout.ts";
import {
  type Chunk,
  type ChunkId,
  COPY_COUNT,
  FIRST_CHUNK,
  prefixes,
} from "../../metadata/schema.ts";
import { fileOf } from "../blocks.ts";
import { batchesOf, CHUNK_BATCH_BYTES_MAX, decodeChunkRow, scanChunks } from "../chunk-rows.ts";
import { changeDigest, PAGE_ROWS, readBarrier, type S3Deps, scanPages } from "../deps.ts";
import type { Placement } from "../placement.ts";
import { fileToTakeOver } from "../shard-placement.ts";
import type { ChunkStore } from "../storage/store.ts";
import { type FileOfRow, newRepairReport, RETRY_MS, type Repairer } from "./repair.ts";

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
  private hasProbed = false; // whether this process has pinged all members before its first move
  private rest = { untilMs: 0, nextMs: RETRY_MS, layout: "" }; // the backoff between passes

  constructor(parts: Parts) {
    this.parts = parts;
    this.saved = new SavedCursor<BalanceRow>(parts.deps, "s3/balance", balanceRow, {
      layout: "",
      pass: null,
    });
  }

  /** Per zone, the chunks that cannot be read without it. Null until counted with the current members. */
  get confined(): ReadonlyMap<string, number> | null {
    if (!this.parts.deps.read(isS3Used)) return new Map();
    return this.lastSurvey?.layout === this.layout() ? this.lastSurvey.confined : null;
  }

  owed(): OwedWork[] {
    const { placement } = this.parts;
    const { layout, pass } = this.saved.value;
    const isDue = pass !== null || layout !== this.layout();
    if (!isDue || placement.staying().length <= COPY_COUNT) return [];
    if (pass === null && !this.lacksOldChunk()) return [];
    const work =
      pass === null
        ? "its next pass is to take them over"
        : "it is taking them over, at the rate for background moves";
    const reason = this.obstacle ?? work;
    return [{ job: "rebalancing", subject: "its share of the chunks", reason }];
  }

  /** Whether one of the oldest chunks, which stand for all, should move here. */
  private lacksOldChunk(): boolean {
    const { deps, placement } = this.parts;
    const rules = placement.rules();
    return deps
      .read((rows) => rows.page(prefixes.chunk, prefixes.chunk, PAGE_ROWS))
      .some((row) => fileToTakeOver(placement, rules, decodeChunkRow(row), deps.self) !== null);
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
    // Marked chunks move only while a member is low on space, so that begins a pass too.
    const isRelief =
      placement.isAnyCrowded && deps.read((rows) => rows.first(prefixes.unconverted) !== null);
    const layout = isRelief ? changeDigest([this.layout()]) : this.layout();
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

  /** Why no chunk may move to this node now, or null. */
  private get obstacle(): string | null {
    const { deps, placement, store } = this.parts;
    if (deps.settings.rebalanceBytesPerSecond === 0) return "the rate for background moves is 0";
    if (placement.isSettled) return store.isRoomy ? null : "it is low on space";
    const away = deps.members().filter((node) => placement.isAway(node));
    return away.length === 0
      ? "it is the dedicated leader"
      : `chunks move only while every member answers, and ${nodesAre(away, "down")}`;
  }

  private mayMove(): boolean {
    return this.obstacle === null;
  }

  /** Moves to this node the chunks that belong on it. Throws UNAVAILABLE if none may move; the pass resumes later. */
  private *takeShareOf(chunks: readonly [Chunk, ...Chunk[]]): Task {
    const { saved } = this;
    const { deps, placement } = this.parts;
    const pass = { from: chunks[0].id, hasMissed: saved.value.pass?.hasMissed === true };
    yield* saved.advance({ pass });
    const rules = placement.rules();
    const pick = (chunk: Chunk) => fileToTakeOver(placement, rules, chunk, deps.self);
    // A node that has just started takes all members to be up, and would move a copy beside that of a dead one.
    if (!this.hasProbed && chunks.some((chunk) => pick(chunk) !== null)) {
      yield* placement.probe(deps.members());
      this.hasProbed = true;
    }
    const missed = (): void => saved.set({ pass: { ...pass, hasMissed: true } });
    yield* moveAtRate(this.parts, chunks, { pick, mayMove: () => this.mayMove(), missed });
  }
}

type Moving = {
  /** Returns the file of a chunk that this node should build, or null. */
  pick(chunk: Chunk): ChunkId | null;
  mayMove(): boolean;
  /** Is called if some file was not built or not listed. */
  missed(): void;
  /** The holder whose copies the new ones replace. By default that is one where they do not belong. */
  readonly replaced?: NodeId;
};

/** Builds files at the rate for background moves. Throws UNAVAILABLE once none may move. */
export function* moveAtRate(
  { deps, repairer }: Pick<Parts, "deps" | "repairer">,
  chunks: readonly Chunk[],
  { pick, mayMove, missed, replaced }: Moving,
): Task {
  const { rebalanceBytesPerSecond: rate, blockBytes } = deps.settings;
  const files = chunks.flatMap((chunk) => {
    const id = pick(chunk);
    return id === null ? [] : fileOf(chunk, id, blockBytes);
  });
  const costOf = ({ size }: Pick<Chunk, "size">): number => Math.max(size, MOVE_BYTES_MIN);
  function* move(batch: readonly FileOfRow[]): Task {
    if (!(yield* repairer.takeOver(batch, newRepairReport(), replaced))) missed();
    const seconds = batch.reduce((sum, file) => sum + costOf(file), 0) / rate;
    yield* sleep(deps, Math.ceil(1_000 * seconds), "rebalance");
  }
  for (const batch of batchesOf(files, Math.min(rate, CHUNK_BATCH_BYTES_MAX), costOf)) {
    if (rate === 0 || !mayMove())
      throw new EngineError("UNAVAILABLE", "chunks move only while all answer and there is room");
    yield* repairer.pace.hold(move(batch));
  }
}

/** What a pass over the chunk rows finds in a cluster with zones. */
type ZoneSurvey = {
  /** The number of chunks for each zone that cannot be read without it. */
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
    for (const chunk of page.map(decodeChunkRow)) {
      const { id, holders, shards } = chunk;
      if (
        shards.length === 0 &&
        zoneCount(places, holders) < widest &&
        !holders.includes(deps.self)
      )
        survey.isWanted ||= placement.homes(id).includes(deps.self);
      for (const node of vitalZones(
        places,
        keptOn(chunk, (each) => up.includes(each)),
      )) {
        const { zone } = topologyOf(places, node);
        if (zone !== "") survey.confined.set(zone, (survey.confined.get(zone) ?? 0) + 1);
      }
    }
  });
  return survey;
}
