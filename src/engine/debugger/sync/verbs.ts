/**
 * Store sync verbs for scenarios and the REPL: show each node's status, and force or pause
 * a sync. Everything else happens automatically.
 */

import { utf8 } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { pluralized, sizeText } from "../../base/text.ts";
import { timeSpanText } from "../../base/waits.ts";
import { keyName } from "../../sim/paxos/world.ts";
import type { ScriptedPaxos } from "../../sim/sync/scripted.ts";
import { runNow } from "../../sim/world/steer.ts";
import { acceptsKeys, replicatedKeys } from "../../store/keys.ts";
import { KEY_BYTES_MAX } from "../../store/limits.ts";
import { applyBatch } from "../../store/memory.ts";
import { PAUSE_MS, type PauseCall, pauseCall, pauseStatus, pauseText } from "../../sync/pause.ts";
import type { ProgressStatus } from "../../sync/progress.ts";
import { syncRows } from "../../sync/records.ts";
import type { SyncState } from "../../sync/state.ts";
import { explainSyncState, type SyncStatus, statusOf } from "../../sync/status.ts";
import type { PaxosSim } from "../paxos/verbs.ts";
import type { Verb } from "../verbs/area.ts";
import { storeRows } from "./store-rows.ts";

function syncAt(scenario: ScriptedPaxos, id: NodeId): SyncState {
  const state = syncUnlessDown(scenario, id);
  if (state === null) throw new EngineError("UNAVAILABLE", `${id} is down`);
  return state;
}

/** A node's store sync, or null while it is down. Throws if the world has none. */
export function syncUnlessDown(scenario: ScriptedPaxos, id: NodeId): SyncState | null {
  const state = scenario.syncOf(id);
  if (state !== null || !scenario.isUp(id)) return state;
  throw new EngineError(
    "UNAVAILABLE",
    "this world has no synchronisation: make it with profile=default, or profile=seed",
  );
}

export function syncExplanation(scenario: PaxosSim["scenario"], id: NodeId): readonly string[] {
  const sync = syncAt(scenario, id);
  const { first = 0, last = 0, leader = null } = scenario.stateOf(id) ?? {};
  return explainSyncState(sync, { first, last, leader }, scenario.monotonicMs(id));
}

export const syncVerbs: readonly Verb<PaxosSim>[] = [
  {
    name: "sync status",
    usages: [""],
    example: "sync status",
    summary: "show each node's transfers and holds, and what blocks trimming",
    isReading: true,
    run: ({ scenario }) => scenario.nodeIds.flatMap((id) => statusLines(scenario, id)),
  },
  {
    name: "sync explain",
    usages: ["[NODE]"],
    example: "sync explain c",
    summary:
      "explain why a node is or is not syncing, what it waits for, and its choice of provider",
    isReading: true,
    isExplaining: true,
    run({ scenario }, words) {
      const named = words.optionalNode("node");
      return (
        named === null ? scenario.nodeIds.filter((id) => scenario.isUp(id)) : [named]
      ).flatMap((id) => syncExplanation(scenario, id));
    },
  },
  {
    name: "sync disk",
    usages: ["NODE"],
    example: "sync disk c",
    summary:
      "show the sync state on a node's disk, even if it is down: flag, floor, cursor and accepted versions",
    isReading: true,
    run({ scenario }, words) {
      const id = words.node("node");
      if (!scenario.nodeIds.includes(id))
        throw new EngineError(
          "UNKNOWN_NODE",
          `unknown node ${id}; the nodes are ${scenario.nodeIds.join(", ")}`,
        );
      return [diskLine(id, scenario.snapOf(id))];
    },
  },
  {
    name: "store list",
    usages: ["[DB] [at=NODE] [prefix=KEY] [limit=100]"],
    example: "store list local",
    summary:
      "list the rows on a node's disk, also in the middle of a sync or after a crash; the flag is in the database local",
    isReading: true,
    run: ({ scenario }, words) => storeRows(scenario, words),
  },
  {
    name: "sync force",
    usages: ["NODE"],
    example: "sync force c",
    summary:
      "force a node to resynchronise its store; it is cleared only once enough others have all that it had",
    run({ scenario }, words) {
      const id = words.node("node");
      words.done();
      syncAt(scenario, id);
      return scenario.withTrace(() => {
        scenario.world.request(id, { kind: "sync.force" });
        runNow(scenario.world);
        return [`${id}: told to have its store replaced`];
      });
    },
  },
  {
    name: "sync pause",
    usages: ["NODE [after=STEP] [for=5m]"],
    example: "sync pause c after=clear",
    summary:
      "pause a node's present or next sync after the step probe, clear, ack, last-chunk or consistent",
    run({ scenario }, words) {
      const id = words.node("node");
      const call = pauseCall(words.key("after") ?? undefined, words.ms("for", PAUSE_MS));
      words.done();
      return changePause(scenario, id, call);
    },
  },
  {
    name: "sync resume",
    usages: ["NODE [step]"],
    example: "sync resume c step",
    summary: "let a paused sync go on when time passes; with step, it pauses after the next step",
    run({ scenario }, words) {
      const id = words.node("node");
      const isOneStep = words.flag("step");
      words.done();
      return changePause(scenario, id, { kind: "sync.resume", isOneStep });
    },
  },
  {
    name: "sync spoil",
    usages: ["NODE KEY"],
    example: "sync spoil c k3",
    summary:
      "silently change the value of a kv key, with a valid checksum, so that only comparing stores detects it",
    run({ scenario }, words) {
      const id = words.node("node");
      const key = words.text("key");
      words.done();
      return [spoil(scenario, id, key)];
    },
  },
];

function changePause(scenario: ScriptedPaxos, id: NodeId, call: PauseCall): readonly string[] {
  const { requester } = syncAt(scenario, id);
  return scenario.withTrace(() => {
    scenario.world.request(id, call);
    runNow(scenario.world);
    const pause = pauseStatus(requester, scenario.monotonicMs(id));
    return [pause === null ? `${id} has no pause` : pauseText(id, pause, requester.flag !== null)];
  });
}

/**
 * Writes a wrong row with a valid checksum. Only a comparison with the provider's store can detect
 * it.
 */
function spoil(scenario: ScriptedPaxos, id: NodeId, name: string): string {
  const row: Op = { op: "put", key: replicatedKeys.kv(utf8(name)), value: utf8("of nobody") };
  scenario.world.changeDisk(id, (disk) => ({
    ...disk,
    dbs: { ...disk.dbs, replicated: applyBatch(disk.dbs.replicated, [row], 1) },
  }));
  // A failed verification is expected from now on.
  if (scenario.watched !== null) scenario.watched.damaged = true;
  return `${id}: ${name} is another value, with a right checksum`;
}

function statusLines(scenario: ScriptedPaxos, id: NodeId): string[] {
  const state = scenario.syncOf(id);
  if (state === null) return [`${id}: ${scenario.isUp(id) ? "without synchronisation" : "down"}`];
  const { phase, provider, synchronizing, floor, pause, copy, provides, holds, rate, heldFrom } =
    statusOf(state, scenario.monotonicMs(id));
  const copied =
    copy === null
      ? ""
      : `, ${copy.complete ? "every row" : pluralized(copy.chunks, copy.mode === "delta" ? "step" : "chunk")} of the snapshot at version ${copy.version} durable${progressText(copy.progress)}`;
  return [
    `${id}: ${phase}${provider === null ? "" : ` from ${provider}`}${synchronizing ? `, flag on, must reach version ${floor}` : ""}${copied}`,
    ...(pause === null ? [] : [`  ${pauseText(id, pause, synchronizing)}`]),
    ...provides.map((each) => `  to ${each.to}: ${transferText(each)}`),
    ...(rate === null
      ? []
      : [`  sends at most ${sizeText(rate.bytesPerS)}/s${rate.isFloor ? ", the floor" : ""}`]),
    ...holds.map(
      (hold) =>
        `  holds for ${hold.for}: ${hold.phase}, versions from ${hold.lowest} on, ${timeSpanText(hold.leftMs)} left unless renewed`,
    ),
    ...(heldFrom === 0 ? ["  leads newly: nothing is trimmed"] : []),
  ];
}

const progressText = (progress: ProgressStatus | null): string =>
  progress === null
    ? ""
    : `, ${progress.keysDone} of about ${progress.keys} rows came, ${progress.percent} %, limited by ${progress.limitedBy}`;

function transferText({
  phase,
  version,
  chunksAcknowledged,
  chunksSent,
  bytesSent,
  limitedBy,
}: SyncStatus["provides"][number]): string {
  if (phase === "holding") return "holding";
  const limit = limitedBy === null ? "" : `, limited by ${limitedBy}`;
  return `${phase}, snapshot at version ${version}, ${chunksAcknowledged} of ${chunksSent} chunks acknowledged, ${bytesSent} bytes${limit}`;
}

function diskLine(id: NodeId, snap: Snapshot): string {
  const flag = syncRows.flag(snap);
  const cursor = syncRows.cursor(snap);
  const flagged =
    flag === null ? "no flag" : `flag on (${flag.provider}${flag.isCleared ? ", cleared" : ""})`;
  const next = cursor?.cursor == null ? "every key" : `next key ${keyName(cursor.cursor)}`;
  const where =
    cursor === null
      ? "no cursor"
      : `chunk ${cursor.number}, ${next}, snapshots ${cursor.oldest} to ${cursor.version}, replayed to ${cursor.position}`;
  const keys = [...snap.range("replicated", FIRST_KEY, LAST_KEY)].length;
  const accepted = [
    ...snap.range(
      "accepts",
      acceptsKeys.accepted(0),
      acceptsKeys.accepted(Number.MAX_SAFE_INTEGER),
    ),
  ].length;
  return `${id}: ${flagged}, floor ${syncRows.floor(snap)}, ${where}; ${keys} rows, ${accepted} accepted versions`;
}

const FIRST_KEY = new Uint8Array(0);
const LAST_KEY = new Uint8Array(KEY_BYTES_MAX).fill(0xff);
