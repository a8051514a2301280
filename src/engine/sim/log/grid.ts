/**
 * The merge's crash grid (docs/design/simulator.md). It repeats one fixed run with a crash at each
 * boundary (every effect and every flush), of that node or of the whole cluster. After each crash
 * the cluster restarts and must fulfil its promises, with every invariant holding throughout.
 */
import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import type { CrashBoundary } from "../world/process.ts";
import { MergeRun } from "./run.ts";
import { type LogTopology, parseNodeIds } from "./world.ts";

export type CrashScope = "node" | "cluster";

export type CrashCase = {
  /** The crash point's position among the run's effects and flushes, from 1. */
  readonly boundary: number;
  readonly scope: CrashScope;
  /** The effect or flush after which the crash happens, for example `p queue commit log`. */
  readonly at: string;
  readonly outcome: "ok" | "not reached";
  readonly violation: { readonly invariant: string; readonly at: number } | null;
};

const SHAPE: LogTopology = {
  storages: parseNodeIds("a,b"),
  primary: parseNodeIds("p")[0] as NodeId,
  secondaries: parseNodeIds("s1,s2"),
  frontends: parseNodeIds("f"),
  backupquorum: 1,
  storagequorum: 2,
  cosign: "prefer",
};
const SEED = 9_001;
/** Three batches of different sizes, so that first, middle and last ones all occur, across a tile boundary. */
const BATCHES = [7, 300, 40];

/** The fixed workload of the crash grid: three batches of adds, each followed by a merge round. */
function play(run: MergeRun): void {
  const { cluster } = run;
  let next = 0;
  for (const count of BATCHES) {
    const entries = Array.from({ length: count }, () => utf8(`grid entry ${next++}`));
    for (const storage of cluster.shape.storages)
      run.add(storage, entries.slice(storage === "a" ? 0 : count >> 1));
    for (const group of cluster.roundSteps) {
      if (
        cluster.world.running(cluster.shape.primary, "daemon") === null ||
        cluster.world.violations.length > 0
      )
        return;
      cluster.runSteps(group);
    }
  }
}

const newRun = (): MergeRun =>
  new MergeRun({ seed: SEED, shape: SHAPE, recording: false, flushMs: [1, 1], keep: "torn" });

/** Lists the possible crash points: every effect and flush of the workload when nothing crashes. */
export function listCrashPoints(): readonly CrashBoundary[] {
  const run = newRun();
  const seen: CrashBoundary[] = [];
  run.cluster.world.onBoundary = (boundary) => {
    if (boundary.when === "after") seen.push(boundary);
  };
  play(run);
  return seen;
}

export const boundaryText = ({ node, process, kind, what }: CrashBoundary): string =>
  `${node} ${process} ${kind} ${what}`.trimEnd();

/** Runs the workload with a crash right after its nth effect or flush, and checks the recovery. */
export function runCrashCase(boundary: number, at: string, scope: CrashScope): CrashCase {
  const run = newRun();
  const { world } = run.cluster;
  world.crashAt({ nth: boundary, scope });
  play(run);
  const missing = run.heal();
  if (missing !== null) world.violations.push({ invariant: missing, at: world.eventCount });
  const [violation] = world.violations;
  return {
    boundary,
    scope,
    at,
    outcome: world.crashPointCount === 0 ? "ok" : "not reached",
    violation: violation ?? null,
  };
}
