/**
 * Runs a table of faults on real nodes. In each row, real clients try every service. `cairn status` and
 * the cluster's metrics must call exactly the failing ones unavailable, and `cairn doctor` must name
 * the fault. The world of a capture must have the same fault, or say that it lacks it.
 */
import { expect } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import type { Overview, ServiceName } from "../../src/engine/health/overview.ts";
import { marksIn } from "../capture/marks.ts";
import { problemsIn, unreproducedIn, worldOf } from "../capture/world.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { ServiceLoad } from "../cluster/service-load.ts";
import type { Ran } from "../node/up-bench.ts";
import { failingServices } from "./fault-bench.ts";

export const WAIT_MS = 60_000;

type Row = {
  readonly fault: string;
  provoke(): unknown;
  readonly failing: readonly ServiceName[];
  /** In the output of both commands. Null: there is no problem. */
  readonly named: RegExp | null;
  /** The finding that the world says it lacks. Without it, the world has the problem that is `named`. */
  readonly unreproduced?: string;
  /** The commands' `--cluster`. By default it is the folder with the nodes' directories. */
  readonly addresses?: string;
  /** Without it, the next row goes on from this fault. */
  mend?(): unknown;
};

const runIn = ({ bench }: Cluster, { addresses }: Row, ...words: string[]): Promise<Ran> =>
  bench.run(...words, "--cluster", addresses ?? bench.data);

async function mustShow(cluster: Cluster, row: Row) {
  const { fault, failing, named } = row;
  const look = async () => {
    const status = await runIn(cluster, row, "status", "--json");
    const { services, problems } = JSON.parse(status.stdout) as Overview;
    const unavailable = Object.entries(services).filter(([, { state }]) => state === "unavailable");
    return { exit: status.status, unavailable: unavailable.map(([name]) => name), problems };
  };
  const inRow = (found: unknown): string => `${fault}: ${JSON.stringify(found)}`;
  const isSame = (services: readonly string[]): boolean => `${services}` === `${failing}`;
  const isTrue = ({ exit, unavailable, problems }: Awaited<ReturnType<typeof look>>): boolean =>
    isSame(unavailable) && (named === null ? exit === 0 : exit !== 0 && named.test(`${problems}`));
  await eventually(look, isTrue, WAIT_MS, inRow);
  await eventually(() => failingServices(cluster), isSame, WAIT_MS, inRow);
  await eventually(
    () => runIn(cluster, row, "doctor"),
    ({ status, stdout }) => (named === null ? status === 0 : status === 8 && named.test(stdout)),
    WAIT_MS,
    inRow,
  );
  const via = cluster.ids.findLast((id) => cluster.isRunning(id))!;
  const metrics = async (): Promise<string[]> => {
    const text = await (await fetch(`${cluster.admin(via)}/overview/metrics`)).text();
    return [...text.matchAll(/service_state\{service="(\w+)"\} 2/g)].map(([, name]) => name!);
  };
  await eventually(metrics, isSame, WAIT_MS, inRow);
}

async function mustBeCaptured(cluster: Cluster, row: Row) {
  const { fault, failing, named, unreproduced } = row;
  const to = join(cluster.bench.folder, "row.capture");
  const statusOfWorld = async (): Promise<string> => {
    const { stderr } = await runIn(cluster, row, "debug", "capture", "--to", to, "--yes");
    expect(stderr).not.toContain("error");
    expect(marksIn(gunzipSync(readFileSync(to)), ["marked"])).toEqual([]);
    return worldOf(to)("run 5s show=none; status");
  };
  const isTrue = (status: string): boolean => {
    const [problems, lacking] = [problemsIn(status), unreproducedIn(status)];
    if (unreproduced !== undefined) return lacking.includes(unreproduced);
    const unavailable = status.match(/\b(kv|log|volumes|s3)(?= unavailable)/g) ?? [];
    const isNamed = named === null ? problems.length === 0 : named.test(`${problems}`);
    return isNamed && `${unavailable}` === `${failing}`;
  };
  await eventually(statusOfWorld, isTrue, WAIT_MS, (status) => `${fault}, in its world: ${status}`);
}

export async function runTable(cluster: Cluster, rows: readonly Row[]): Promise<void> {
  for (const row of rows) {
    await row.provoke();
    await mustShow(cluster, row);
    await mustBeCaptured(cluster, row);
    if (row.mend === undefined) continue;
    await row.mend();
    await eventually(
      () => cluster.run("status"),
      ({ status }) => status === 0,
      WAIT_MS,
    );
  }
}

export async function stoppedCluster(): Promise<Cluster> {
  const cluster = await new Cluster().open();
  expect((await cluster.run("volume", "delete", "vol0", "--yes")).status).toBe(0);
  await ServiceLoad.prepare(cluster);
  await cluster.stopUp();
  cluster.runsMerge = true;
  return cluster;
}
