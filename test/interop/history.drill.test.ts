/**
 * Histories of concurrent clients on three real nodes, through kills, stops, partitions and a store
 * synchronisation, judged from outside (invariant I13): Porcupine finds an order in which one copy
 * of each key would have answered like that, and afterwards all stores are equal. It needs Go.
 * Only the campaign tier has the synchronisation, which waits a minute for the first trim.
 */

import { afterAll, beforeAll, expect, test } from "bun:test";
import { rm } from "node:fs/promises";
import { eventually } from "../cluster/eventually.ts";
import { isCampaignTier } from "../cluster/rounds.ts";
import { Links } from "../node/links.ts";
import {
  COMPILED,
  healthOf,
  isAlive,
  type Ready,
  type ReadyNode,
  statusOf,
  UpBench,
} from "../node/up-bench.ts";
import { buildChecker, KvClient, mustBeLinearizable, type Operation, pick } from "./kv-history.ts";

const BUILD_MS_MAX = 300_000;
const LIMIT_MS = 400_000;
const OPERATIONS_MIN = isCampaignTier ? 10_000 : 3_000;
const CLIENTS = 10;
/** A node that is stopped answers nobody: longer than its requests' own limit of 5 s. */
const ASK_MS = 8_000;
/** Each of the four in turn. */
const FAULTS = isCampaignTier ? 12 : 4;
/** Longer than two leases. */
const FAULT_MS = 2_500;
/** A leader trims nothing before a minute is over, since an earlier one's holds may last as long. */
const TRIM_MS = 150_000;
/** Clients wait so long between two operations while that minute goes by: the judge's work grows with the history. */
const PACE_MS = 60;

let bench: UpBench;
let ready: Ready;
let links: Links;
let checker: string;

beforeAll(async () => {
  bench = await UpBench.open(COMPILED);
  checker = await buildChecker(bench.folder);
  const first = await bench.up("--no-merge");
  first.child.kill("SIGTERM");
  await first.child.exited;
  links = await Links.overlayOp(first.ready.nodes);
  ({ ready } = await bench.up("--no-merge"));
}, BUILD_MS_MAX);
afterAll(async () => {
  links[Symbol.dispose]();
  await bench[Symbol.asyncDispose]();
  await rm(bench.folder, { recursive: true, force: true });
});

const node = (at: number): ReadyNode => ready.nodes[at] as ReadyNode;
const askAnyNode = (path: string, init: RequestInit): Promise<Response> =>
  fetch(`${node(pick(3)).admin}${path}`, { ...init, signal: AbortSignal.timeout(ASK_MS) });

/** What befalls one node, until it is over. */
const FAULT_KINDS: readonly ((at: number, pids: number[]) => Promise<void>)[] = [
  async (at, pids) => {
    await kill(at, pids);
    start(at, pids);
  },
  async (at, pids) => {
    process.kill(pids[at] as number, "SIGSTOP");
    await Bun.sleep(FAULT_MS);
    process.kill(pids[at] as number, "SIGCONT");
  },
  async (at) => {
    links.isolate(node(at).id);
    await Bun.sleep(FAULT_MS);
    await eventually(
      () => healthOf(node(at)),
      (status) => status === 503, // it knows of no leader
    );
    links.heal();
  },
  async (at) => {
    links.isolate(node(at).id, "outgoing");
    await Bun.sleep(FAULT_MS);
    links.heal();
  },
];

async function kill(at: number, pids: number[]): Promise<void> {
  process.kill(pids[at] as number, "SIGKILL");
  await eventually(
    () => isAlive(pids[at] as number), // its ports are closed before its lock is free
    (alive) => !alive,
  );
}

function start(at: number, pids: number[]): void {
  pids[at] = bench.spawn("node", "run", "--dir", node(at).dir, "--no-merge", "--stdin").pid;
}

/** One node is away until what it needs next is trimmed; it comes back by a sync, and half-way another one is cut off. */
async function fallBehind(at: number, pids: number[]): Promise<void> {
  const before = (await statusOf(node(at)))?.paxos.last ?? 0;
  await kill(at, pids);
  const other = (at + 1) % 3;
  await eventually(
    () => statusOf(node(other)),
    (status) => (status?.paxos.first ?? 0) > before + 1,
    TRIM_MS,
  );
  start(at, pids);
  await eventually(
    () => statusOf(node(at)),
    (status) => ![undefined, "probing"].includes(status?.sync?.phase),
    30_000,
  );
  links.isolate(node(other).id);
  await Bun.sleep(FAULT_MS);
  links.heal();
  await allHealthy();
}

async function allHealthy(): Promise<void> {
  for (const each of [0, 1, 2])
    await eventually(
      () => healthOf(node(each)),
      (status) => status === 200,
      30_000,
    );
}

test.skipIf(Bun.which("go") === null)(
  `${OPERATIONS_MIN} operations and more through ${FAULTS} faults are linearizable, and the stores end equal (needs Go)`,
  async () => {
    const history: Operation[] = [];
    const pids = ready.nodes.map(({ pid }) => pid);
    let isOver = false;
    let paceMs = 0;
    const clients = Array.from({ length: CLIENTS }, async (_, number) => {
      const client = new KvClient(number, history, askAnyNode);
      while (!isOver || history.length < OPERATIONS_MIN) {
        await client.once();
        await Bun.sleep(paceMs);
      }
    });
    for (let round = 0; round < FAULTS; round++) {
      await FAULT_KINDS[round % FAULT_KINDS.length]?.(pick(3), pids);
      await allHealthy();
      await Bun.sleep(500);
    }
    paceMs = PACE_MS;
    if (isCampaignTier) await fallBehind(pick(3), pids);
    paceMs = 0;
    isOver = true;
    await Promise.all(clients);
    expect(history.length).toBeGreaterThanOrEqual(OPERATIONS_MIN);
    expect(
      history.filter((each) => each.op !== "get" && each.return !== null).length,
    ).toBeGreaterThan(OPERATIONS_MIN / 10);

    await mustBeLinearizable(checker, history);

    const applied = (): Promise<(number | undefined)[]> =>
      Promise.all(ready.nodes.map(async (each) => (await statusOf(each))?.paxos.applied));
    await eventually(applied, (versions) => new Set(versions).size === 1);
    expect(await bench.differences(ready.nodes)).toEqual([]);
  },
  LIMIT_MS,
);
