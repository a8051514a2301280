/** When a real node rests, and what ends its rest. The nodes run in this process, whose beat they share. */
import { expect, spyOn, test } from "bun:test";
import { loadNode } from "../../src/engine/node/config/config.ts";
import { startDaemon } from "../../src/engine/node/daemon.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { BEAT_MS, CALM_MS, isResting, nextBeat } from "../../src/engine/node/os/beat.ts";
import { PAXOS_TIMING } from "../../src/engine/paxos/config.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { eventually } from "../cluster/eventually.ts";

const WAIT_MS = 60_000;

async function cluster(nodeCount: number) {
  const stack = new AsyncDisposableStack();
  const folder = stack.use(await emptyFolder());
  const { nodes } = await createCluster(folder.path, { nodeCount, knobs: {} });
  const admins: string[] = [];
  for (const { dir } of nodes) {
    const options = { merge: false, version: "test", logLine() {} };
    const daemon = await startDaemon(await loadNode(dir), options);
    stack.defer(() => daemon.close());
    admins.push(daemon.ready.admin);
  }
  const admin = admins[0]!;
  await eventually(
    () => fetch(`${admin}/health`),
    ({ ok }) => ok,
    WAIT_MS,
  );
  return Object.assign(stack, { admin });
}

/** Whether the node rested, at each of the next beats. */
async function restsAtBeats(count: number): Promise<boolean[]> {
  const seen: boolean[] = [];
  while (seen.length < count) {
    await nextBeat(BEAT_MS, new AbortController().signal);
    seen.push(isResting());
  }
  return seen;
}

test("a single node rests without renewing its lease, serves reads meanwhile, and is woken by a write", async () => {
  await using node = await cluster(1);
  const key = `${node.admin}/kv/motd`;
  await fetch(key, { method: "PUT", body: "one" });
  await eventually(async () => isResting(), Boolean, WAIT_MS);

  using timers = spyOn(globalThis, "setTimeout");
  await restsAtBeats(16);
  // An awake node would have renewed it 13 times. One round of upkeep may fall into these beats.
  expect(timers.mock.calls.filter(([, ms]) => ms === PAXOS_TIMING.renewMs).length).toBeLessThan(3);
  expect(await (await fetch(key)).text()).toBe("one");
  expect(await restsAtBeats(2)).toContain(true);

  await fetch(key, { method: "PUT", body: "two" });
  expect(await restsAtBeats(2)).toEqual([false, false]);
  expect(await (await fetch(key)).text()).toBe("two");
}, 120_000);

test("a node with a peer never rests", async () => {
  await using _ = await cluster(2);
  expect(await restsAtBeats((3 * CALM_MS) / BEAT_MS)).not.toContain(true);
}, 120_000);
