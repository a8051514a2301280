/**
 * Runs a table of repairs. Each row breaks a real cluster and captures it. Every step then runs in the
 * capture's world and on the real nodes. It must end in the same way, and leave the same state.
 */
import { expect } from "bun:test";
import { join } from "node:path";
import type { Overview } from "../../src/engine/health/overview.ts";
import { assessWorld } from "../../src/engine/sim/operations/assessment.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { adminGet, must } from "../cluster/members.ts";
import { RealSession } from "./troubled-cluster.ts";

const WAIT_MS = 90_000;
/** Enough for an election, a takeover and the copies of a small cluster. */
const SETTLE = "run 10s show=none";

export type Step = {
  /** A command, or `crash NODE` or `start NODE`. */
  readonly line: string;
  /** The error code, or the exit status of a real command that names none. By default it succeeds. */
  readonly ends?: string;
  /**
   * What the world must say, because it leaves something out. It then succeeds in any case. If the real
   * command fails, the world takes the step back.
   */
  readonly says?: RegExp;
  /** What the operator does on the real machines first. */
  prepare?(): unknown;
};

export type Repair = {
  readonly repair: string;
  provoke(): unknown;
  /** What the world must say when it opens, because it lacks a part of the trouble. */
  readonly opensWith?: RegExp;
  readonly steps: readonly (string | Step)[];
  /** By default the cluster ends healthy, and without a reserved node. */
  readonly leaves?: Partial<State>;
};

const stateOf = ({ state, services, nodes, log, volumes, reserved, awaitsFinalize }: Overview) => ({
  state,
  services: Object.entries(services).map(([name, each]) => `${name} ${each.state}`),
  nodes: nodes.map(({ id, state, zone }) => [id, state, zone ?? []].flat().join(" ")),
  volumes: volumes?.map(({ name, state }) => `${name} ${state}`) ?? null,
  primary: log?.primary ?? null,
  reserved,
  awaitsFinalize,
});
type State = ReturnType<typeof stateOf>;

const codeIn = (output: string): string | undefined => /error\[(\w+)\]/.exec(output)?.[1];

/** Returns `ok`, an error code or an exit status, and the output. */
async function runForReal(cluster: Cluster, { line, ends }: Step): Promise<[string, string]> {
  const words = line.split(" ");
  const id = words.at(-1)!;
  if (words[0] === "crash") return cluster.kill(id).then(() => ["ok", ""]);
  if (words[0] === "start") return cluster.start(id).then(() => ["ok", ""]);
  const retryPolicy = ends === undefined ? ["--timeout", `${WAIT_MS}ms`] : [];
  const { status, stdout, stderr } = await cluster.run(...words, "--yes", ...retryPolicy);
  // A world starts the node that it has replaced.
  if (status === 0 && line.startsWith("node replace")) await cluster.start(id);
  return [status === 0 ? "ok" : (codeIn(stderr) ?? `exit ${status}`), stdout + stderr];
}

/** Lets both settle. Returns their state, or null if no node runs. */
async function sameState(
  cluster: Cluster,
  world: RealSession,
  when: string,
): Promise<State | null> {
  world.must(SETTLE);
  const { overview } = assessWorld(world.sim.operations);
  const via = cluster.ids.find((id) => cluster.isRunning(id));
  expect([when, overview.nodes.length > 0]).toEqual([when, via !== undefined]);
  if (via === undefined) return null;
  const shown = (each: Overview): string => JSON.stringify([stateOf(each), each.problems]);
  await eventually(
    () => adminGet<Overview>(cluster, via, "/overview"),
    (real) => Bun.deepEquals(stateOf(real), stateOf(overview)),
    WAIT_MS,
    (real) => `${when}:\nthe cluster has ${shown(real)}\nand its world ${shown(overview)}`,
  );
  return stateOf(overview);
}

async function takeStep(cluster: Cluster, world: RealSession, step: Step): Promise<void> {
  const { line, ends = "ok", says } = step;
  const answer = world.say(line);
  await step.prepare?.();
  const [real, output] = await runForReal(cluster, step);
  const ended = { real, world: codeIn(answer) ?? "ok" };
  const wanted = { real: ends, world: says === undefined ? ends : "ok" };
  expect(ended, `${line}\nthe cluster says: ${output}\nits world says: ${answer}`).toEqual(wanted);
  if (says === undefined) return;
  expect(answer).toMatch(says);
  if (codeIn(output) !== undefined) world.must("undo");
}

export async function runRepairs(cluster: Cluster, rows: readonly Repair[]): Promise<void> {
  const to = join(cluster.bench.folder, "row.capture");
  for (const { repair, provoke, opensWith, steps, leaves } of rows) {
    await provoke();
    await must(cluster, "debug", "capture", "--to", to, "--yes");
    const world = new RealSession(to);
    if (opensWith !== undefined) expect(world.greeting).toMatch(opensWith);
    world.must("auto on");
    let state = await sameState(cluster, world, `${repair}, at first`);
    for (const step of steps.map((each) => (typeof each === "string" ? { line: each } : each))) {
      await takeStep(cluster, world, step);
      state = await sameState(cluster, world, `${repair}, after ${step.line}`);
    }
    expect(state, repair).toMatchObject({ state: "healthy", reserved: null, ...leaves });
  }
}
