/**
 * Formats the output of merge scenarios: one line per step result, the marks that were hit, and
 * each node's progress. Read-only. Hashes are shortened, because scenarios are about events, not
 * bytes.
 */

import type { NodeId } from "../../base/ids.ts";
import { pluralized } from "../../base/text.ts";
import { stepsAwaited } from "../../log/api/backlog.ts";
import type { StepResult } from "../../log/merge/config.ts";
import { parseFailureDetail } from "../../log/merge/failure-text.ts";
import { readCurrentSize, readLatch, readPosition } from "../../log/merge/files.ts";
import { chooseSignSize, quorumFormula } from "../../log/merge/publish/choose.ts";
import { mergeRows, readEdge } from "../../log/merge/records.ts";
import { readCounters } from "../../log/merge/storage/state.ts";
import type { LineKind } from "../world/causes.ts";
import { reportError } from "../world/error-line.ts";
import { DAEMON, labelOf } from "../world/process.ts";
import { isNeverHidden, withMark } from "../world/trace.ts";
import type { ScriptedLog } from "./scripted.ts";
import type { MergeProcess } from "./world.ts";

const MARKED = /^(.*?)\s+\[([\w.-]+)\]$/;
/** The kinds of trace line that a step cannot report itself, because the event killed the step. */
const ENDINGS: readonly LineKind[] = ["crash-point", "disk-replaced"];

/** The age of a secondary's recorded position is shown once it is this old. */
const OLD_MS = 10_000;

/** Shortens every hash to its first eight digits. */
export const shortenHashes = (text: string): string =>
  text.replaceAll(/\b([0-9a-f]{8})[0-9a-f]{56}\b/g, "$1…");

/**
 * The trace of `act`, then the lines that it returns. With `trace on` the whole trace, otherwise
 * only marks and endings.
 */
export function withTrace(scenario: ScriptedLog, act: () => readonly string[]): string[] {
  const { trace } = scenario.world;
  const before = trace.position;
  const lines = act();
  const isShown = (line: string, kind: LineKind): boolean =>
    trace.isVerbose || MARKED.test(line) || ENDINGS.includes(kind) || isNeverHidden(kind);
  return merged(trace.since(before, isShown), lines).map(shortenHashes);
}

/**
 * Merges a marked trace line into an answer line that repeats it, and collapses duplicate lines
 * with a count.
 */
function merged(traced: readonly string[], lines: readonly string[]): string[] {
  const left = [...traced];
  const own = lines.map((line) => {
    const at = left.findLastIndex((each) => repeats(each, line));
    const mark = at < 0 ? undefined : MARKED.exec(left.splice(at, 1)[0] ?? "")?.[2];
    return mark === undefined ? line : withMark(line, mark);
  });
  return [...counted(left), ...own];
}

/** Whether an answer line contains the text or the error of a marked trace line. */
function repeats(traced: string, line: string): boolean {
  const text = MARKED.exec(traced)?.[1];
  if (text === undefined) return false;
  const detail = parseFailureDetail(text.slice(text.indexOf(": ") + 2));
  return detail.length > 16 && line.includes(detail);
}

function counted(lines: readonly string[]): string[] {
  const counts = new Map<string, number>();
  for (const line of lines) counts.set(line, (counts.get(line) ?? 0) + 1);
  return [...counts].map(([line, count]) => (count === 1 ? line : manyTimes(line, count)));
}

function manyTimes(line: string, count: number): string {
  const [, text = line, mark] = MARKED.exec(line) ?? [];
  return mark === undefined
    ? `${text} (${count} times)`
    : withMark(`${text} (${count} times)`, mark);
}

// ------------------------------------------------------------------ results of steps

/** The output lines for a merge step's process, whether or not it has ended. */
export function stepResultLines(
  { world }: ScriptedLog,
  process: MergeProcess,
  traced: readonly string[],
): string[] {
  const label = labelOf(process);
  if (process.end === null) return [`${label}: still at work`];
  if (process.end.kind !== "done") {
    world.trace.report("FAILED", `${label} did not finish`);
    return []; // The trace shows how the step ended.
  }
  const result = process.end.body as StepResult;
  const marked = traced.filter((line) => MARKED.test(line));
  const notes = result.notes.filter(
    (note) =>
      !marked.some((line) => line.includes(note)) &&
      !(result.error?.detail.includes(note) ?? false),
  );
  const failed =
    result.error === undefined
      ? []
      : [`${label}: ${reportError(world, result.error.code, result.error.detail)}`];
  return [...notes.map((note) => `${label}: ${note}`), ...failed, ...outcome(process.node, result)];
}

function outcome(primary: NodeId, { step, target, counts, changed, error }: StepResult): string[] {
  const count = (name: string): number => counts[name] ?? 0;
  const entries = (name: string): string => pluralized(count(name), "entry", "entries");
  switch (step) {
    case "fetch":
      return error !== undefined
        ? []
        : [`${primary}: fetched ${entries("fetched")} into queue.${target}`];
    case "queue": {
      const held = count("held") === 0 ? "" : `, ${count("held")} held`;
      return error !== undefined
        ? []
        : [
            `${primary}: ${entries("sequenced")} put in order, ${pluralized(count("repeats"), "duplicate")} skipped${held}, currentsize ${count("size")}`,
          ];
    }
    case "promote":
      return changed
        ? [
            `${primary}: promoted with ${count("signed")} signed entries, ${count("pulled")} of them fetched now`,
          ]
        : [];
    case "backup":
      return changed ? [] : [`position.${target} stays ${count("position")}`];
    default: {
      if (error !== undefined && !changed) return [];
      const cosigned =
        count("cosigned") === 0 ? "" : ` with ${pluralized(count("cosigned"), "cosignature")}`;
      return [
        `${primary}: ${changed ? "signed" : "still signed"} size ${count("signed")}${cosigned}, ${count("published")} of ${count("frontends")} frontends serve it`,
      ];
    }
  }
}

// ------------------------------------------------------------------ status

/** Summarises the cluster, as in `a b p s1 f up, signed 90, epoch 1`. */
export function statusLine(scenario: ScriptedLog): string {
  const { world } = scenario;
  const isUp = (id: NodeId): boolean => world.running(id, DAEMON) !== null;
  const up = scenario.nodesByRole.filter((id) => isUp(id) && !world.node(id).paused);
  const paused = scenario.nodesByRole.filter((id) => isUp(id) && world.node(id).paused);
  const down = scenario.nodesByRole.filter((id) => !isUp(id));
  const groups = [
    [up, "up"],
    [paused, "paused"],
    [down, "down"],
  ] as const;
  const nodes = groups.flatMap(([ids, what]) =>
    ids.length === 0 ? [] : [`${ids.join(" ")} ${what}`],
  );
  return [
    ...nodes,
    `signed ${scenario.signedSize ?? "nothing"}`,
    `epoch ${scenario.config(scenario.primary).epoch}`,
    ...(isUp(scenario.primary)
      ? []
      : [`nothing is merged while the primary ${scenario.primary} is down`]),
  ].join(", ");
}

/** The output of `merge status`: the sizes on the primary, then on each secondary, frontend and storage node. */
export function statusLines(scenario: ScriptedLog, only: NodeId | null = null): string[] {
  const { primary, secondaries, frontends, storages } = scenario.shape;
  const isShown = (id: NodeId): boolean => id === (only ?? id);
  const config = scenario.config(primary);
  const { log } = config;
  const snap = scenario.snapOf(primary);
  const current = readCurrentSize(snap, config);
  const latch = readLatch(snap, config);
  const stage = mergeRows.stage(snap, log);
  const order = readEdge(snap, log).size;
  const lines = [
    `${primary}: order ${order}, currentsize ${current.kind === "ok" ? current.value.size : current.kind}, signed ${scenario.signedSize ?? "nothing"}`,
    ...(stage === null ? [] : [`${primary}: staged ${stage.size}`]),
    ...(latch.kind === "missing"
      ? []
      : [
          `${primary}: latched, ${latch.kind === "ok" ? `${latch.value.code}: ${latch.value.detail}` : latch.why}`,
        ]),
  ];
  if (!isShown(primary)) lines.length = 0;
  for (const id of secondaries.filter(isShown)) {
    const position = readPosition(snap, config, id);
    const { orderSize, storedSize, verifiedSize } = mergeRows.copy(scenario.snapOf(id), log);
    const cosigned = mergeRows.cosigned(scenario.snapOf(id), log);
    lines.push(
      `${id}: position ${position.kind === "ok" ? position.value.size : position.kind}, order ${orderSize}, stored ${storedSize}, verified ${verifiedSize}, cosigned ${cosigned?.size ?? "nothing"}`,
    );
  }
  for (const id of frontends.filter(isShown))
    lines.push(`${id}: serves ${mergeRows.published(scenario.snapOf(id), log)?.size ?? "nothing"}`);
  for (const id of storages.filter(isShown)) {
    const { nextSeq, settledSeq } = readCounters(scenario.snapOf(id), scenario.config(id));
    lines.push(`${id}: took ${pluralized(nextSeq, "entry", "entries")}, ${settledSeq} settled`);
  }
  return lines.map(shortenHashes);
}

/**
 * `merge explain`: the effective formula with its numbers, the unused alternative, and who is being
 * waited for.
 */
export function explainLines(scenario: ScriptedLog, k: number): string[] {
  const { primary } = scenario.shape;
  const choice = chooseSignSize(scenario.snapOf(primary), scenario.config(primary), k);
  const { standings, currentSize } = choice;
  const positions = standings.map(
    ({ secondary, size, timeMs }) =>
      `position.${secondary} ${size}${ageText(scenario.timeMs(primary), timeMs)}`,
  );
  const worthless = standings.flatMap(({ secondary, why }) =>
    why === null ? [] : [`position.${secondary} counts for nothing: ${why}`],
  );
  const inForce =
    k > standings.length
      ? `backupquorum ${k}, secondaries ${standings.length}`
      : quorumFormula(choice);
  const missing = standings
    .filter(({ secondary }) => choice.behind.includes(secondary))
    .map(
      ({ secondary, size }) =>
        `${secondary} lacks ${pluralized(currentSize - size, "entry", "entries")}`,
    );
  const toSign =
    choice.missingCount === 0 || k > standings.length
      ? ""
      : ` To sign size ${currentSize}, ${pluralized(choice.missingCount, "more secondary", "more secondaries")} must verify it: ${missing.join(", ")}.`;
  const storages = scenario.shape.storages.map((id) => ({
    id,
    unsettledCount: scenario.statusOf(id)?.unsettledCount ?? null,
  }));
  const { signedSize } = scenario;
  const steps = stepsAwaited({ currentSize, signedSize, signableSize: choice.size, storages });
  return [
    [`currentsize ${currentSize} ${primary}`, ...positions, `backupquorum = ${k}`].join("     "),
    ...(choice.currentWhy === null ? [] : [choice.currentWhy]),
    ...worthless,
    `  effective  ${inForce}   ${k > standings.length ? "impossible" : `${choice.counted.length} secondaries verified it`}`,
    `${[`signed ${signedSize ?? "nothing"}.`, ...steps].join(" ")}${toSign}`,
  ].map(shortenHashes);
}

/** Shows the age of a position that was written long ago. */
const ageText = (nowMs: number, timeMs: number | null): string =>
  timeMs === null || nowMs - timeMs < OLD_MS
    ? ""
    : ` (${Math.floor((nowMs - timeMs) / 1_000)} s old)`;
