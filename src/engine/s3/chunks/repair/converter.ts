/**
 * Converts chunks to their wanted form, from copies to shards, back, or between codes
 * (docs/design/erasure.md). The leader marks such chunks. Each node builds its own files of them, as a repair
 * does but at a limited rate, and the command that lists the last one frees the old files. While a member is
 * short of space, all nodes keep to the same first few chunks, and the leader undoes what cannot be finished.
 */
import { nodesAre, type OwedWork } from "../../../base/backlog.ts";
import type { NodeId } from "../../../base/ids.ts";
import { pluralized, sizeText } from "../../../base/text.ts";
import { sleep } from "../../../host/host.ts";
import { forEachTask, type Task } from "../../../host/task.ts";
import { codingIn, codingTotalsIn } from "../../metadata/chunk-table.ts";
import { codeName } from "../../metadata/codes.ts";
import {
  type Form,
  filesOn,
  formsOf,
  needsConversion,
  nodesOf,
  onlyForms,
  wantedForm,
} from "../../metadata/layout.ts";
import { isReviewDue } from "../../metadata/review.ts";
import { nextRowKey, type S3Rows } from "../../metadata/rows.ts";
import {
  type Chunk,
  type ChunkId,
  chunkName,
  keyParts,
  prefixes,
  rowKeys,
} from "../../metadata/schema.ts";
import { isSpreadWalkDue } from "../../metadata/spreads.ts";
import { commit, DEFAULT_SETTINGS, PAGE_ROWS, type S3Deps } from "../deps.ts";
import type { Placement } from "../placement.ts";
import { askRoom, type Room } from "../room.ts";
import { type FormPlan, fileBytesIn, needsRepair } from "../shard-placement.ts";
import type { FormatUpgrader } from "../upgrade.ts";
import {
  type ConversionFacts,
  formsToKeep,
  planConversion,
  planRelief,
  presentPlan,
  type Relief,
} from "./conversion-plan.ts";
import { moveAtRate } from "./rebalance.ts";
import type { Repairer } from "./repair.ts";

/** The pause after a page of chunks that wait for other nodes. */
const IDLE_PAGE_MS = 50;
/** After a pass that found nothing to do, the rest for each page but the first, and the longest rest. */
const REST_MS = { perPage: 1_000, max: 600_000 };
/** The pause between the steps of a review, which leaves the leader to its clients. */
const REVIEW_PAUSE_MS = 5;
/** A long review lets repairs run after this time. */
const REVIEW_TURN_MS = 2_000;
/** While space is short, the unfinished conversions take this share of a member's room, and at most this much. */
const WINDOW = { share: 0.25, bytesMax: 256 * 1_024 * 1_024, countMax: 1_024 };
/** A conversion in the window is undone after this time and a multiple of its own, and tried again much later. */
const STALL = { afterMs: 120_000, factor: 10, retryMs: 3_600_000 };
/** How many chunks the leader asks about at once before it drops their surplus. */
const ASK_WIDTH = 8;

/** Why a node converts nothing: its rate is 0, a member does not answer, or the new files do not fit. */
export type ConversionPause = "rate" | "down" | "space";

type Parts = {
  readonly deps: S3Deps;
  readonly placement: Placement;
  readonly repairer: Repairer;
  readonly upgrader: FormatUpgrader;
};

/** What one pass over the marked chunks has met so far. */
type Pass = {
  /** The chunks in the window, and the size of the files that each member has yet to build for them. */
  readonly window: Set<ChunkId>;
  readonly owedBytes: Map<NodeId, number>;
  isWindowFull: boolean;
  hasWork: boolean;
  /** Whether some chunk stays in another form than the wanted one. */
  isAnyStuck: boolean;
  /** The first move that would give a full member the room for a shard. */
  relief: Relief | null;
};

/** A chunk whose `form` is complete, so that it needs only the forms in `kept`. */
type Finished = { readonly chunk: Chunk; readonly form: Form; readonly kept: readonly Form[] };

export class Converter {
  private readonly parts: Parts;
  private isStuck = false; // the last pass could convert none of the marked chunks
  private rest = { untilMs: 0, situation: "" };
  /** When the conversion of each chunk in the window, or that has stalled there, is given up. */
  private readonly deadlinesMs = new Map<ChunkId, number>();

  constructor(parts: Parts) {
    this.parts = parts;
  }

  get pause(): ConversionPause | null {
    const { deps, placement } = this.parts;
    if (!this.isStuck || deps.settings.rebalanceBytesPerSecond === 0) return this.obstacle;
    return deps.members().some((node) => placement.isAway(node)) ? "down" : "space";
  }

  owed(): OwedWork[] {
    const { deps, placement } = this.parts;
    const job = "conversion";
    if (deps.read(codingIn) === null) return [];
    const { count } = deps.read(codingTotalsIn).unconverted;
    if (count === 0) {
      const reason = "the leader has yet to mark those whose wanted form has changed";
      const isDue = deps.read((rows) => isReviewDue(rows) && rows.first(prefixes.chunk) !== null);
      return isDue ? [{ job, subject: "the chunks", reason }] : [];
    }
    const { rebalanceBytesPerSecond: rate, goneAfterMs } = deps.settings;
    const away = deps.members().filter((node) => placement.isAway(node));
    const awaited = away.filter((node) => !placement.isGone(node));
    const { pause } = this;
    const reason = {
      going: `each member builds its files, at up to ${sizeText(rate)} a second`,
      rate: "the rate for background moves is 0",
      down: `it needs every member that is not gone, and ${nodesAre(away, "down")}`,
      space: "too few members have room for the new files",
    }[pause ?? "going"];
    const leftMs = Math.max(...awaited.map((node) => goneAfterMs - placement.downMs(node)));
    const timer = pause === "down" && awaited.length > 0 ? { leftMs } : {};
    return [
      { job, subject: pluralized(count, "chunk"), reason, isBlocked: pause !== null, ...timer },
    ];
  }

  /** A member that is gone holds up nothing, since the forms then follow the others. */
  private get obstacle(): ConversionPause | null {
    const { deps, placement } = this.parts;
    if (deps.settings.rebalanceBytesPerSecond === 0) return "rate";
    const isAwaited = (node: NodeId): boolean => placement.isAway(node) && !placement.isGone(node);
    return deps.members().some(isAwaited) ? "down" : null;
  }

  /** Has the leader count the spreads of older chunks, and mark the chunks whose wanted form has changed. */
  *review(): Task {
    const { deps, upgrader } = this.parts;
    if (deps.leader() !== deps.self || deps.read(codingIn) === null) return;
    yield* upgrader.require();
    const untilMs = deps.monotonicMs() + REVIEW_TURN_MS;
    const isDue = (rows: S3Rows): boolean => isSpreadWalkDue(rows) || isReviewDue(rows);
    while (deps.leader() === deps.self && deps.monotonicMs() < untilMs && deps.read(isDue)) {
      yield* commit(deps, { kind: "review" });
      yield* sleep(deps, REVIEW_PAUSE_MS, "review");
    }
  }

  *run(): Task {
    const { deps, placement, repairer } = this.parts;
    const { situation } = placement;
    if (situation === this.rest.situation && deps.monotonicMs() < this.rest.untilMs) return;
    const pass: Pass = {
      window: new Set(),
      owedBytes: new Map(),
      isWindowFull: false,
      hasWork: false,
      isAnyStuck: false,
      relief: null,
    };
    let restMs = 0;
    for (let from: Uint8Array = prefixes.unconverted; ; restMs += REST_MS.perPage) {
      const page = deps.read((rows) => rows.page(prefixes.unconverted, from, PAGE_ROWS));
      if (page.length === 0) break;
      const facts = this.obstacle === null ? yield* this.gatherFacts() : null;
      if (facts === null) return;
      const chunks = repairer.chunksOf(page.map(({ key }) => keyParts.chunk(key)));
      yield* this.convert(facts, chunks, pass);
      const last = page[PAGE_ROWS - 1];
      if (last === undefined || pass.isWindowFull) break;
      from = nextRowKey(last.key);
      yield* sleep(deps, IDLE_PAGE_MS, "convert");
    }
    if (!pass.hasWork && pass.relief !== null) yield* this.relieve(pass.relief);
    const nowMs = deps.monotonicMs();
    this.isStuck = pass.isAnyStuck && !pass.hasWork;
    this.rest = { untilMs: pass.hasWork ? 0 : nowMs + Math.min(restMs, REST_MS.max), situation };
    for (const [id, deadlineMs] of this.deadlinesMs)
      if (nowMs < deadlineMs ? !pass.window.has(id) : nowMs >= deadlineMs + STALL.retryMs)
        this.deadlinesMs.delete(id);
  }

  /** Asks the members for their room. Returns null if one that is not gone does not answer. */
  private *gatherFacts(): Task<ConversionFacts | null> {
    const { deps, placement, upgrader } = this.parts;
    yield* upgrader.require(); // `tidy` names the forms to keep, which older rows cannot
    const asked = deps.members().filter((node) => !placement.isGone(node));
    const rooms = new Map<NodeId, Room>();
    yield* forEachTask(asked, asked.length, function* (node) {
      const room = yield* askRoom(deps, node);
      const isLow = placement.isLowOnSpace(node);
      if (room !== null) rooms.set(node, room);
      // A probe tells the rest of this node at once what the next periodic one would find.
      if (room === null || (room.isShort && !isLow)) yield* placement.probe([node]);
    });
    if (rooms.size < asked.length) return null;
    return { placement, rules: placement.rules(), rooms };
  }

  private *convert(facts: ConversionFacts, chunks: readonly Chunk[], pass: Pass): Task {
    const { deps, placement, repairer } = this.parts;
    const own = new Map<ChunkId, ChunkId | null>();
    const finished: Finished[] = [];
    for (const chunk of chunks) {
      if (needsRepair(placement, chunk)) {
        own.set(chunk.id, repairer.fileToRepair(facts.rules, chunk));
        continue;
      }
      const hasStalled = deps.monotonicMs() >= (this.deadlinesMs.get(chunk.id) ?? Infinity);
      const plan = hasStalled ? presentPlan(facts, chunk) : planConversion(facts, chunk);
      const { form, added } = plan;
      if (added.length === 0) {
        finished.push({ chunk, form, kept: formsToKeep(facts, chunk, form) });
        const isStuck = !hasStalled && form !== wantedForm(facts.rules, chunk);
        pass.isAnyStuck ||= isStuck;
        if (isStuck && form === null) pass.relief ??= planRelief(facts, chunk);
      } else if (this.admit(facts, chunk, plan, pass)) {
        own.set(chunk.id, added.find(({ node }) => node === deps.self)?.id ?? null);
        pass.hasWork = true;
        if (own.get(chunk.id))
          deps.mark(
            "table.converts",
            `takes part in converting ${chunkName(chunk.id)} to ${codeName(form)}`,
          );
      }
    }
    // The surplus goes first, since the new files may need its space.
    if (deps.leader() === deps.self) yield* this.tidy(facts, finished);
    yield* moveAtRate(this.parts, chunks, {
      pick: ({ id }) => own.get(id) ?? null,
      mayMove: () => this.obstacle === null,
      missed: () => {}, // the chunk keeps its mark, so the next pass tries again
    });
  }

  /** Takes over a full member's copy, if that falls to this node. It would free nothing while a recovery holds the garbage. */
  private *relieve({ chunk, from, to }: Relief): Task {
    const { deps } = this.parts;
    if (to !== deps.self || deps.read((rows) => rows.has(rowKeys.gcHold()))) return;
    yield* moveAtRate(this.parts, [chunk], {
      pick: ({ id }) => id,
      mayMove: () => this.obstacle === null,
      missed: () => {}, // the next pass tries again
      replaced: from,
    });
  }

  /** Whether a conversion may go on now. While space is short, only the first few may, so no node runs ahead. */
  private admit(facts: ConversionFacts, chunk: Chunk, plan: FormPlan, pass: Pass): boolean {
    const { rooms } = facts;
    const { window, owedBytes } = pass;
    if (!rooms.values().some(({ isShort }) => isShort)) return true;
    const fileBytes = fileBytesIn(chunk, plan.form);
    // The files that are built already count too, or the window would move on without the slowest node.
    const nodes = [
      ...nodesOf(onlyForms(chunk, [plan.form])),
      ...plan.added.map(({ node }) => node),
    ];
    for (const node of nodes) owedBytes.set(node, (owedBytes.get(node) ?? 0) + fileBytes);
    const isOver = (node: NodeId): boolean =>
      (owedBytes.get(node) ?? 0) >
      Math.min(WINDOW.bytesMax, WINDOW.share * (rooms.get(node)?.bytes ?? 0));
    pass.isWindowFull ||= window.size >= WINDOW.countMax || (window.size > 0 && nodes.some(isOver));
    if (pass.isWindowFull) return false;
    window.add(chunk.id);
    const { deps } = this.parts;
    // The setting can drop to 0 during a round.
    const rate = deps.settings.rebalanceBytesPerSecond || DEFAULT_SETTINGS.rebalanceBytesPerSecond;
    const buildMs = (1_000 * (owedBytes.get(deps.self) ?? fileBytes)) / rate;
    if (!this.deadlinesMs.has(chunk.id))
      this.deadlinesMs.set(chunk.id, deps.monotonicMs() + STALL.afterMs + STALL.factor * buildMs);
    return true;
  }

  /** Drops the forms that chunks no longer need, or that cannot be finished. */
  private *tidy({ rules }: ConversionFacts, all: readonly Finished[]): Task {
    const { deps } = this.parts;
    const byKept = new Map<string, { readonly keeps: number[]; readonly chunks: ChunkId[] }>();
    const isWanted = ({ chunk, form }: Finished): boolean => form === wantedForm(rules, chunk);
    const isDue = (each: Finished): boolean =>
      isWanted(each)
        ? !needsConversion(rules, { ...each.chunk, ...onlyForms(each.chunk, each.kept) })
        : formsOf(each.chunk).some((form) => !each.kept.includes(form));
    yield* forEachTask(all.filter(isDue), ASK_WIDTH, function* (each) {
      if (!(yield* areFilesThere(deps, each))) return;
      const keeps = isWanted(each) ? [] : each.kept.map((form) => form?.dataCount ?? 1);
      const group = byKept.get(`${keeps}`) ?? { keeps, chunks: [] };
      byKept.set(`${keeps}`, group);
      group.chunks.push(each.chunk.id);
    });
    for (const group of byKept.values()) yield* commit(deps, { kind: "tidy", ...group });
  }
}

/** Whether the nodes have the files of a chunk's complete form. A member may have returned with an empty disk. */
function* areFilesThere(deps: S3Deps, { chunk, form }: Finished): Task<boolean> {
  const kept = { ...chunk, ...onlyForms(chunk, [form]) };
  for (const node of nodesOf(kept)) {
    const answer = yield* deps.call(node, { kind: "chunk.files", id: chunk.id });
    if (answer.kind !== "chunk.files-are") return false;
    const missing = filesOn(kept, node).find((id) => !answer.ids.includes(id));
    if (missing === undefined) continue;
    deps.call(node, { kind: "chunk.suspect", id: missing });
    return false;
  }
  return true;
}
