/**
 * The failure figures of `cairn debug bench volume`: memory beside clients that read no replies, the
 * longest stall when a mirror dies, the size of its resync, and the time to take over from a dead
 * owner. It kills nodes of the benchmark's own cluster.
 */

import { fromUtf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { fetchAdmin } from "../../engine/calls/admin-client.ts";
import { NbdClient } from "../../engine/client/nbd.ts";
import type { VolumeClient } from "../../engine/client/volume.ts";
import { daemonEnvironment } from "../../engine/config/settings/start-options.ts";
import { METRICS, metricSum } from "../../engine/http/metrics.ts";
import { random } from "../../engine/os/random.ts";
import { selfCommand } from "../../engine/os/self.ts";
import { BLOCK_BYTES } from "../../engine/wire/volume-messages.ts";
import { awaitResync } from "../volume/resync.ts";
import type { BenchNode } from "./cluster.ts";

export type FaultFigures = {
  readonly unreadGrowthBytes: number;
  readonly mirrorStallMs: number;
  readonly changedBytes: number;
  readonly resyncBytes: number;
  readonly takeoverMs: number;
};

const MIB = 1_024 * 1_024;
const GREEDY_CLIENTS = 4;
const UNREAD_REPLIES = 2_000;
const WATCH_MS = 1_500;
const DEPTH = 8;
const WAIT_MS = 60_000;

type Bench = {
  readonly volumes: VolumeClient;
  readonly name: string;
  readonly nodes: readonly BenchNode[];
  readonly closers: AsyncDisposableStack;
};

export async function measureFaults(bench: Bench): Promise<FaultFigures> {
  const { owner: id } = await bench.volumes.status(bench.name);
  const owner = bench.nodes.find((node) => node.id === id);
  const [other, victim] = bench.nodes.filter((node) => node.id !== id);
  if (owner === undefined || other === undefined || victim === undefined)
    throw new EngineError("FAILED", "the benchmark needs three nodes");
  const unreadGrowthBytes = await unreadGrowth(owner);
  const mirror = await mirrorDeath(bench, owner, victim);
  return { unreadGrowthBytes, ...mirror, takeoverMs: await ownerDeath(owner, other) };
}

async function unreadGrowth(owner: BenchNode): Promise<number> {
  const before = await memoryOf(owner);
  using clients = new DisposableStack();
  for (let count = 0; count < GREEDY_CLIENTS; count++) {
    const client = clients.use(await NbdClient.connect(owner.nbd));
    client.stopReading();
    for (let at = 0; at < UNREAD_REPLIES; at++)
      client.read((at * MIB) % client.sizeBytes, MIB).catch(() => {}); // the reply is never read
  }
  let peak = before;
  for (
    const untilMs = performance.now() + WATCH_MS;
    performance.now() < untilMs;
    await Bun.sleep(50)
  )
    peak = Math.max(peak, await memoryOf(owner));
  return peak - before;
}

async function memoryOf(node: BenchNode): Promise<number> {
  const { body } = await fetchAdmin({ ...node, token: null }, "GET /metrics", WAIT_MS);
  return metricSum(fromUtf8(body), METRICS.memoryBytes) ?? Number.NaN;
}

async function mirrorDeath(
  { volumes, name, closers }: Bench,
  owner: BenchNode,
  victim: BenchNode,
): Promise<Pick<FaultFigures, "mirrorStallMs" | "changedBytes" | "resyncBytes">> {
  using client = await NbdClient.connect(owner.nbd);
  const data = random(BLOCK_BYTES);
  const changed = new Set<number>();
  let longestMs = 0;
  let isDead = false;
  let isOver = false;
  const lane = async (): Promise<void> => {
    while (!isOver) {
      const block = Math.floor((Math.random() * client.sizeBytes) / BLOCK_BYTES);
      const startMs = performance.now();
      await client.write(block * BLOCK_BYTES, data);
      if (!isDead) continue;
      changed.add(block);
      longestMs = Math.max(longestMs, performance.now() - startMs);
    }
  };
  const script = async (): Promise<void> => {
    await Bun.sleep(WATCH_MS / 3);
    process.kill(victim.pid, "SIGKILL");
    isDead = true;
    await Bun.sleep(2 * WATCH_MS);
    isOver = true;
  };
  await Promise.all([script(), ...Array.from({ length: DEPTH }, lane)]);
  await client.flush();
  const child = Bun.spawn(selfCommand("node", "run", "--dir", victim.dir, "--stdin"), {
    stdin: "pipe",
    stdout: "ignore",
    stderr: "ignore",
    env: daemonEnvironment(),
  });
  closers.defer(async () => {
    await child.stdin.end();
    await child.exited;
  });
  const [mirror] = await awaitResync(volumes, name, victim.id, {
    timeoutMs: WAIT_MS,
    logLine() {},
  });
  return {
    mirrorStallMs: Math.round(longestMs),
    changedBytes: changed.size * BLOCK_BYTES,
    resyncBytes: mirror?.resync?.sentBytes ?? 0,
  };
}

/** Kills the owner, and measures the time until a write through another node is flushed. */
async function ownerDeath(owner: BenchNode, other: BenchNode): Promise<number> {
  process.kill(owner.pid, "SIGKILL");
  const startMs = performance.now();
  using client = await NbdClient.connect(other.nbd);
  await client.write(0, random(BLOCK_BYTES));
  await client.flush();
  return Math.round(performance.now() - startMs);
}
