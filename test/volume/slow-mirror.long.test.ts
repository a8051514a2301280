/** A mirror that is slow but keeps acking. Sizes and rates are a small part of the real ones. */
import { expect, test } from "bun:test";
import { placeInZones } from "../../src/engine/debugger/grammar/zones.ts";
import { WHOLE_NODE_WIRE } from "../../src/engine/sim/node/cluster.ts";
import { ScriptedPaxos } from "../../src/engine/sim/sync/scripted.ts";
import { AttachedClient } from "../../src/engine/sim/volume/attached.ts";
import { sectorsOf } from "../../src/engine/sim/volume/connection.ts";
import { ScriptedVolumes } from "../../src/engine/sim/volume/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { VOLUME_LIMITS, type VolumeLimits } from "../../src/engine/volume/host.ts";
import { DATA } from "../../src/engine/wire/volume-messages.ts";
import { onlyComputes } from "../only-computes.ts";
import { A, ALL, B, C, changeLinks, MIB, markCount, msUntil } from "../sim/slow-links.ts";

onlyComputes();

const WRITE_MS = 50;
const SCALED = { windowBytes: 40_000, syncBytes: 16_384, resendMs: 2_000, lagMs: 1_000 };
const THIN = { mbitPerSecond: 0.25 };

/** The owner and its client are on a. */
function volumeWith(changes: Partial<VolumeLimits> = {}, writeQuorum = 2) {
  const paxos = new ScriptedPaxos({ ...WHOLE_NODE_WIRE, seed: 1, nodeCount: 3 });
  const limits = { ...VOLUME_LIMITS, ...SCALED, ...changes };
  const scenario = new ScriptedVolumes({ paxos, limits });
  const { map, history } = scenario.create({
    name: "v",
    sizeBytes: MIB,
    answer: "window",
    on: ALL,
    writeQuorum,
  });
  const { cluster } = scenario;
  const { world } = paxos;
  world.trace.recording = false;
  const client = new AttachedClient({
    id: "x",
    cluster,
    history,
    map,
    node: A,
    keepsAnswered: () => false,
  });
  const { state } = cluster.activeOwner(map.id)!;
  let value = 0;
  /** Offers writes at a steady rate, and returns the share that the volume has taken. */
  function writeFor(ms: number): number {
    const before = value;
    for (let atMs = 0; atMs < ms; atMs += WRITE_MS) {
      const sectors = sectorsOf({ first: 2 * (value % 8), count: 2 });
      if (client.open.size === 0)
        client.submit({ kind: "write", content: DATA, sectors, value: ++value, isFua: false });
      runFor(world, WRITE_MS);
    }
    expect(world.violations).toEqual([]);
    return ((value - before) * WRITE_MS) / ms;
  }
  const stale = (): string[] =>
    state.peers.filter(({ isClean }) => !isClean).map(({ node }) => node);
  return { world, cluster, state, writeFor, stale };
}

test.each(["link", "disk"])(
  "a mirror with a slow %s stays stale under load, and returns after it",
  (part) => {
    const { world, state, writeFor, stale } = volumeWith();
    if (part === "link") changeLinks(world, [C], THIN);
    else world.diskFaults(C).flushMs = 1_500;
    writeFor(8_000);
    expect([stale(), state.peerOf(C)?.reason]).toEqual([
      [C],
      "it is much slower than the other mirrors",
    ]);
    expect(writeFor(75_000)).toBeGreaterThan(0.9);
    const counts = ["mirror-stale", "resync-start"].map((name) =>
      markCount(world, `volume.${name}`),
    );
    expect(counts).toEqual([1, 1]);
    expect(msUntil(world, () => stale().length === 0)).toBeLessThan(15_000);
  },
);

test.each([
  ["links", 2],
  ["links", 1],
  ["disks", 2],
])("no mirror becomes stale where all %s are slow, with a write quorum of %d", (parts, quorum) => {
  const { world, writeFor } = volumeWith({}, quorum);
  if (parts === "links") changeLinks(world, ALL, THIN);
  else for (const [at, id] of ALL.entries()) world.diskFaults(id).flushMs = 800 + 100 * at;
  expect(writeFor(20_000)).toBeWithin(0.1, 0.6);
  expect(markCount(world, "volume.mirror-stale")).toBe(0);
});

test("a slow mirror stays clean while no write waits for it", () => {
  const { world, writeFor, stale } = volumeWith({ windowBytes: 8 * MIB });
  changeLinks(world, [C], THIN);
  expect([writeFor(3_500), stale()]).toEqual([1, []]);
});

test("a slow mirror is resynced at once when the volume needs it", () => {
  const { world, state, writeFor, stale } = volumeWith();
  changeLinks(world, [C], THIN);
  writeFor(8_000);
  expect(stale()).toEqual([C]);
  world.crashNode(B);
  writeFor(1_000);
  expect(state.peerOf(C)?.resync).not.toBeNull();
  msUntil(world, () => state.isServing());
});

test.each(["link", "disk", "pauses"])(
  "the only mirror in a second zone stays clean despite its slow %s",
  (part) => {
    const { world, writeFor } = volumeWith();
    placeInZones(world, ALL, ["x", "x", "y"]);
    if (part === "link") changeLinks(world, [C], THIN);
    if (part === "disk") world.diskFaults(C).flushMs = 1_500;
    for (let round = 0; round < 4; round++) {
      if (part === "pauses") world.pauseNode(C);
      writeFor(2_500);
      if (part === "pauses") world.resumeNode(C);
      expect(writeFor(2_500)).toBeGreaterThan(0);
    }
    expect(markCount(world, "volume.mirror-stale")).toBe(0);
  },
);

test("the only mirror in a second zone becomes stale once its disk is stuck", () => {
  const { world, writeFor, stale } = volumeWith();
  placeInZones(world, ALL, ["x", "x", "y"]);
  world.pauseDisk(C);
  writeFor(8_000);
  expect(stale()).toEqual([]);
  writeFor(4_000);
  expect([stale(), writeFor(5_000)]).toEqual([[C], 1]);
});

test("a slow mirror is resynced under load once the volume needs its zone", () => {
  const { world, writeFor, stale } = volumeWith();
  changeLinks(world, [C], THIN);
  writeFor(8_000);
  expect(stale()).toEqual([C]);
  placeInZones(world, ALL, ["x", "x", "y"]);
  writeFor(15_000);
  expect(stale()).toEqual([]);
});
