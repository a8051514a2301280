/** The other drills' loads, faults and checks, on the cluster that `history.ts` has aged. */
import {
  afterAll,
  beforeAll,
  beforeEach,
  describe,
  expect,
  setDefaultTimeout,
  test,
} from "bun:test";
import { eventually } from "../cluster/eventually.ts";
import { must } from "../cluster/members.ts";
import { NodeClients, ServiceLoad } from "../cluster/service-load.ts";
import { canMount } from "../faults/small-disk.ts";
import {
  buildChecker,
  KvClient,
  mustBeLinearizable,
  type Operation,
  pick,
} from "../interop/kv-history.ts";
import { Client, prefix, text } from "../kv/etcd/client.ts";
import { UpBench } from "../node/up-bench.ts";
import { BlockLoad } from "../volume/block-load.ts";
import { loseAll, loseMirror, loseOwner, type Subject } from "../volume/node-faults.ts";
import { BLOCK } from "../volume/raw-nbd.ts";
import { VolumeCluster } from "../volume/volume-cluster.ts";
import { makeAgedCluster } from "./fixture.ts";
import { AGED, agedObject } from "./history.ts";

const AGEING_MS_MAX = 900_000;
const KV_CLIENTS = 4;
const KV_PACE_MS = 20;
/** Longer than a request's own limit of 5 s. */
const ASK_MS = 8_000;

setDefaultTimeout(300_000);
const cluster = new VolumeCluster();
const subject: Subject = {
  cluster,
  name: AGED.volume,
  load: new BlockLoad(AGED.volumeBytes / BLOCK),
};

/** Runs `work` beside KV clients, whose history must be linearizable. */
async function besideKvClients(work: () => Promise<void>): Promise<void> {
  const checker = await buildChecker(cluster.bench.folder);
  const history: Operation[] = [];
  const send = (path: string, init: RequestInit): Promise<Response> =>
    fetch(`${cluster.admin(pick(3))}${path}`, { ...init, signal: AbortSignal.timeout(ASK_MS) });
  let isOver = false;
  const clients = Array.from({ length: KV_CLIENTS }, async (_, number) => {
    const client = new KvClient(number, history, send);
    for (; !isOver; await Bun.sleep(KV_PACE_MS)) await client.once();
  });
  const worked = work().finally(() => {
    isOver = true;
  });
  await Promise.all([worked, ...clients]);
  expect(history.filter((each) => each.op !== "get" && each.return !== null)).not.toBeEmpty();
  await mustBeLinearizable(checker, history);
}

describe.skipIf(!canMount || Bun.which("go") === null)("an aged cluster (unshare, Go)", () => {
  beforeAll(async () => {
    const bench = await UpBench.open();
    await makeAgedCluster(bench.data);
    await cluster.openIn(bench);
    await cluster.stopUp();
    cluster.runsMerge = true;
  }, AGEING_MS_MAX);
  beforeEach(() => cluster.startAll());
  afterAll(() => cluster[Symbol.asyncDispose]());

  test("the last clone of the chain and the keys survive the loss of a mirror, the owner and every node", async () => {
    expect(subject.load.lost(await cluster.content("b", AGED.volume), "flushed")).toEqual([]);
    await besideKvClients(async () => {
      for (const lose of [loseMirror, loseOwner])
        expect(await lose(subject, "SIGKILL")).toMatchObject({ lost: [], unequal: [] });
      expect(await loseAll(subject)).toMatchObject({ lost: [], unequal: [] });
    });
  });

  test("all four services survive the loss of the last founder's process", async () => {
    const load = await ServiceLoad.prepare(cluster);
    await load.start("c");
    await cluster.kill("a");
    await load.advance();
    await load.stop();
    // A request that was on its way to a lost leader has an unknown outcome.
    expect(load.errors.filter((error) => !/^(kv|s3) through .*: 50[34] /.test(error))).toEqual([]);
    await cluster.startAll();
    expect(await load.lost("b")).toEqual([]);
  });

  test("the old data is whole, the copies are equal, and doctor finds nothing", async () => {
    using clients = new NodeClients(cluster, "c");
    for (let at = 0; at < AGED.objectCount; at++)
      expect(await clients.s3("GET", `/${AGED.bucket}/${at}`)).toEqual(agedObject(at));
    using etcd = new Client(cluster.node("b").etcd);
    const { kvs } = await etcd.call("range", prefix("kept/"));
    expect(kvs).toHaveLength(AGED.keyCount);
    for (const { key, value } of kvs) expect(text(value).trim()).toBe(text(key));
    expect(await etcd.call("range", prefix("gone/"))).toContainAllKeys(["header"]);
    await must(cluster, "log", "verify");
    await eventually(
      () => cluster.run("doctor"),
      ({ status }) => status === 0,
    );
    await eventually(
      () => cluster.bench.differences(cluster.ready.nodes),
      (found) => found.length === 0,
    );
  });
});
