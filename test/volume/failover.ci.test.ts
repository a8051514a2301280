/** A volume on real nodes that are killed, paused and stopped under a client's load. */
import { afterAll, beforeAll, beforeEach, expect, setDefaultTimeout, test } from "bun:test";
import { BlockLoad } from "./block-load.ts";
import { loseMirror, loseOwner, type Subject, unequalMirrors } from "./node-faults.ts";
import { BLOCK, Closed, MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

setDefaultTimeout(120_000);
const SIZE_BYTES = 16 * MIB;
let subject: Subject;

beforeAll(async () => {
  const cluster = await VolumeCluster.open();
  subject = { cluster, name: "disk", load: new BlockLoad(SIZE_BYTES / BLOCK) };
  await cluster.create("disk", SIZE_BYTES, "abc");
  using client = await cluster.attach("a", "disk");
  await subject.load.fill(client);
});
beforeEach(() => subject.cluster.startAll());
afterAll(() => subject.cluster[Symbol.asyncDispose]());

test.each(["SIGKILL", "SIGSTOP"] as const)(
  "%s of a mirror: no error, no stale read, and only the changed blocks are copied",
  async (signal) => {
    const { lost, unequal, changedBytes, sentBytes } = await loseMirror(subject, signal);
    expect({ lost, unequal }).toEqual({ lost: [], unequal: [] });
    expect(sentBytes).toBeLessThanOrEqual(1.1 * changedBytes);
  },
);

test.each([
  ["SIGKILL", "owner"],
  ["SIGSTOP", "owner"],
  ["SIGKILL", "all"],
] as const)(
  "%s (%s): the connection closes, and another node has every flushed write",
  async (signal, scope) => {
    expect(await loseOwner(subject, signal, scope)).toMatchObject({
      ended: expect.any(Closed),
      lost: [],
      unequal: [],
    });
  },
);

test("an owner that wakes from a pause does not answer its old client with old data", async () => {
  const { cluster } = subject;
  const { owner } = await cluster.create("paused", MIB, "abc");
  using old = await cluster.attach(owner, "paused");
  await old.write(0, Buffer.alloc(BLOCK, "old"));
  await old.flush();
  cluster.process(owner).kill("SIGSTOP");
  using client = await cluster.attach(cluster.ids.find((id) => id !== owner)!, "paused");
  await client.write(0, Buffer.alloc(BLOCK, "new"));
  await client.flush();
  const late = Promise.allSettled([old.read(0, BLOCK), old.write(0, Buffer.alloc(BLOCK, "late"))]);
  cluster.process(owner).kill("SIGCONT");
  expect((await late).map(({ status }) => status)).toEqual(["rejected", "rejected"]);
  await cluster.whole("paused");
  expect(await cluster.content(owner, "paused", BLOCK)).toEqual(Buffer.alloc(BLOCK, "new"));
});

test("SIGTERM to `cairn up` loses no answered write, flushed or not", async () => {
  const { cluster, name, load } = subject;
  await cluster.stop(...cluster.ids);
  const { child } = await cluster.bench.up("--no-merge");
  using client = await cluster.attach("b", name);
  const running = load.run(client, { flushes: false }).catch((error: unknown) => error);
  await load.advance(1_000, running);
  child.kill("SIGTERM");
  expect(await running).toBeInstanceOf(Closed);
  await child.exited;
  await cluster.startAll();
  const image = await cluster.content("c", name);
  expect(load.lost(image, "answered")).toEqual([]);
  expect(await unequalMirrors(subject, image)).toEqual([]);
});
