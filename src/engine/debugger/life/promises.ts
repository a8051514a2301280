/**
 * What a life checks from outside (docs/design/simulator.md). Its notes say what to expect, and clients
 * say what is there.
 *   Life-kept    a read shows what was acknowledged, or a write that was not
 *   Life-health  after a loss that health said would be survived, all data is read and writes are taken
 *   Life-heals   once the accidents end, the cluster gets healthy, by itself or by the lines of `doctor`
 */

import type { NodeId } from "../../base/ids.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import type { Assessment } from "../../health/assess.ts";
import { isGaugeSet } from "../../health/members.ts";
import { LOG_PRIMARY } from "../../health/quorums.ts";
import { METRICS } from "../../http/metrics.ts";
import { findingsOfWorld } from "../../sim/operations/assessment.ts";
import { checkHealthy } from "../../sim/operations/checkers.ts";
import { checkHealed } from "../../sim/s3/health-checks.ts";
import { SERVICE_WRITES } from "./clients.ts";
import type { Life, LineResult, Note } from "./life.ts";

/** An election, a takeover and a failover of the log together take less than this. */
const SERVICE_MS = 40_000;
/** Health has noticed a change within this time. */
const NOTICE = "sleep 3s";
const ADVICE_ROUNDS_MAX = 12;
/** These commands of `doctor` change something, and a world has them. */
const ADVISED_LINE =
  /`cairn ((?:node (?:replace|remove|use-disk|role|drain)|log promote|volume (?:set|mirror|resync)|s3 scrub|log scrub)\b[^`A-Z]*)`/g;

function shows({ output, code }: LineResult, { content, doubts }: Note): boolean {
  const words = ` ${output.replaceAll(/[^\w]+/g, " ")} `;
  return [content, ...doubts].some((each) =>
    each === null ? code === "NOT_FOUND" : words.includes(` ${each} `),
  );
}

/** Reads a note once. Returns what keeps it from being read, or null. A wrong answer throws. */
export function readBack(life: Life, name: string, note: Note): string | null {
  const result = life.type(note.read(life.via()));
  if (shows(result, note)) return null;
  const text = `${name} should be ${note.content ?? "absent"}: ${result.output.split("\n").slice(-2).join("; ")}`;
  if (note.isEventual || (result.code !== null && result.code !== "NOT_FOUND")) return text;
  throw new BrokenInvariant(`Life-kept ${text}`);
}

/** Lets time pass until there is no obstacle. Throws if that takes too long. */
function insist(life: Life, promise: string, obstacleNow: () => string | null): void {
  const endMs = life.sim.world.nowMs + SERVICE_MS;
  for (let pauseMs = 250, why = obstacleNow(); why !== null; why = obstacleNow()) {
    if (life.sim.world.nowMs > endMs) throw new BrokenInvariant(`${promise}, but ${why}`);
    life.type(`sleep ${pauseMs}ms`);
    pauseMs = Math.min(2 * pauseMs, 4_000);
  }
}

/** The running members must copy what the lost ones had, without a command. */
function requireCopies(life: Life): void {
  const { cluster } = life.sim.s3;
  // The only disk of a node may have failed, and then waits for the operator.
  const hasNoRoom = (id: NodeId): boolean =>
    life.health.nodes.some((node) => node.id === id && isGaugeSet(node, METRICS.chunkStoreFull));
  const holdsCopies = (id: NodeId): boolean =>
    cluster.isGateOpen(id) && !cluster.nodeAt(id)?.leaving().includes(id);
  const holding = (): NodeId[] => life.running.filter(holdsCopies);
  const working = (): NodeId[] => holding().filter((id) => !hasNoRoom(id));
  const isSettled = (): boolean => life.health.overview.leader !== null && !life.hasHiddenDamage;
  insist(life, "Life-heals the accidents have ended", () =>
    isSettled() ? checkHealed(life.sim.s3, working(), holding()) : null,
  );
}

/** Reads every note and writes to every service, each until it succeeds. */
function requireService(life: Life, promise: string, isFinal: boolean): void {
  // A small disk may fill up at any write.
  for (const write of life.cleanups.size === 0 ? SERVICE_WRITES : [])
    insist(life, promise, () => (write(life) ? null : `\`${life.lines.at(-1)}\` fails`));
  for (const [name, note] of life.notes)
    if (isFinal || !note.isEventual) insist(life, promise, () => readBack(life, name, note));
}

export function endAccidents(life: Life, lines = life.repairs): void {
  for (const line of lines) life.type(line);
  lines.clear();
}

/** Lets health notice what has happened. A removal that was committed but not acknowledged is run again. */
function settle(life: Life, pause = NOTICE): void {
  life.type(pause);
  const listed = life.health.nodes.map(({ id }) => id);
  for (const id of life.members.filter((each) => listed.length > 0 && !listed.includes(each)))
    if (life.lines.some((line) => line.startsWith(`node remove ${id}`)))
      life.type(`node remove ${id}`);
}

/** Returns what health says once it can know everything, or null if it cannot. Nodes stay down, and disks full. */
export function settledHealth(life: Life): Assessment | null {
  endAccidents(life);
  // A short pause finds a cluster that is still refilling or resyncing.
  const pause = life.pick("sleep 1ms", "sleep 100ms", NOTICE);
  // Health does not know of a change that a command has yet to ask for.
  if (life.isRunning("node remove") || life.isRunning("node role")) return null;
  settle(life, life.isChangeUnseen ? NOTICE : pause);
  life.isChangeUnseen = false;
  if (life.hasHiddenDamage) {
    life.hasHiddenDamage = life.type("scrub").code !== null;
    life.type(NOTICE);
  }
  return life.hasHiddenDamage ? null : life.health;
}

/** Whether health says that all services go on without these nodes. The log's primary needs a healthy cluster. */
export function isSurvived({ overview, quorums }: Assessment, lost: readonly string[]): boolean {
  const { state, s3 } = overview;
  const hasMargin = quorums.every(({ name, members, margin }) => {
    const count = members.filter((id) => lost.includes(id)).length;
    const isHandedOver = name === LOG_PRIMARY && state === "healthy" && lost.length === 1;
    return margin >= count || isHandedOver;
  });
  return quorums.length > 0 && hasMargin && (s3?.lossesSurvived ?? 0) >= lost.length;
}

/** Types the lines of a loss that health has called survivable, and holds it to its word. */
export function suffer(life: Life, lines: readonly string[]): void {
  for (const line of lines) life.type(line);
  life.sim.world.trace.mark("loss");
  requireService(life, `Life-health \`${lines.join("; ")}\` should be survived`, false);
}

/** Ends a life: every accident stops, and the operator does only what `doctor` says. */
export function heal(life: Life): void {
  const { operations, members, s3 } = life.sim;
  endAccidents(life);
  endAccidents(life, life.cleanups);
  const isStopped = (id: NodeId): boolean => !life.running.includes(id) && !members.emptied.has(id);
  for (let round = 0; ; round++) {
    for (const id of life.members.filter(isStopped)) life.type(`start ${id}`);
    settle(life);
    if (round === 0) requireCopies(life);
    if (life.health.overview.state === "healthy") break;
    const advised = findingsOfWorld(operations).flatMap(({ fix }) =>
      Array.from(fix.matchAll(ADVISED_LINE), ([, line = ""]) => line),
    );
    if (round === ADVICE_ROUNDS_MAX) {
      life.type("doctor");
      throw new BrokenInvariant(`Life-heals ${life.health.overview.problems.join("; ")}`);
    }
    if (advised.length > 0) life.type(life.pick(...advised));
    life.type("wait healthy timeout=5s");
  }
  const untrue = life.hasHiddenDamage ? null : checkHealthy(operations, s3.checkers);
  if (untrue !== null) throw new BrokenInvariant(untrue);
  requireService(life, "Life-heals the cluster is healthy", true);
}
