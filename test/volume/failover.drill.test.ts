/** A volume on real nodes that are killed, paused and stopped under a client's load. */
import { afterAll, beforeAll, beforeEach, expect, setDefaultTimeout, test } from "bun:test";
import { isCampaignTier } from "../cluster/rounds.ts";
import { BlockLoad } from "./block-load.ts";
import { loseAll, loseMirror, loseOwner, type Subject, unequalMirrors } from "./node-faults.ts";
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

const OWNER_LOSSES = [
  ["SIGKILL", "window"],
  ["SIGSTOP", "window"],
  ["SIGTERM", "window"],
  ["SIGKILL", "durable"],
  ["SIGKILL", "applied"],
] as const;

test.each(OWNER_LOSSES.slice(0, isCampaignTier ? undefined : 2))(
  "%s of the owner in the mode %s: a client of another node sees no error and loses no answered write",
  async (signal, answer) => {
    const changed = await subject.cluster.json("volume", "set", "disk", "--answer", answer);
    expect(changed).toMatchObject({ exit: 0, answer });
    expect(await loseOwner(subject, signal)).toMatchObject({ lost: [], unequal: [] });
  },
);

test("an owner that gets SIGTERM hands its volume over before it exits", async () => {
  const { cluster } = subject;
  const { owner } = await cluster.whole("disk");
  await cluster.signal(owner, "SIGTERM");
  const [, successor = ""] =
    /volume=disk detail="hands the volume over to (\w)/.exec(cluster.output(owner)) ?? [];
  // On a busy machine the third node may win the epoch instead.
  const others = expect.stringMatching(new RegExp(`^[^${owner}]$`));
  expect(await cluster.status("disk", successor)).toMatchObject({ owner: others, reason: null });
});

test("SIGKILL of every node: the connection closes, and every flushed write is there", async () => {
  expect(await loseAll(subject)).toEqual({ ended: expect.any(Closed), lost: [], unequal: [] });
});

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
  const read = old.read(0, BLOCK).catch(() => "closed");
  const written = old.write(0, Buffer.alloc(BLOCK, "late")).catch(() => "closed");
  cluster.process(owner).kill("SIGCONT");
  expect(await read).toBeOneOf(["closed", Buffer.alloc(BLOCK, "new")]);
  expect(await written).toBe("closed");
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
  const ended = await running;
  // If the other nodes are gone first, b refuses the open requests with ESHUTDOWN.
  if (!(ended instanceof Closed)) expect(String(ended)).toEndWith(": error 108");
  await child.exited;
  await cluster.startAll();
  const image = await cluster.content("c", name);
  expect(load.lost(image, "answered")).toEqual([]);
  expect(await unequalMirrors(subject, image)).toEqual([]);
});
