/** When a long request is cut into writes of 512 KiB, instead of 256 KiB. */
import { expect, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { messageOf } from "../../src/engine/volume/attach/requests.ts";
import { BufferPool } from "../../src/engine/volume/buffer-pool.ts";
import { LONG_WRITE_BLOCKS_MAX } from "../../src/engine/volume/disk.ts";
import { VOLUME_LIMITS } from "../../src/engine/volume/host.ts";
import { LaneContext, newSharedCounters } from "../../src/engine/volume/lanes.ts";
import { txnCost, Window } from "../../src/engine/volume/owner/window.ts";
import { OwnerWrites } from "../../src/engine/volume/owner/writes.ts";
import {
  bodyBytes,
  DATA,
  DATA_BLOCKS_MAX,
  volumeMessages,
} from "../../src/engine/wire/volume-messages.ts";
import { MemoryServer } from "./memory-server.ts";
import { CMD, MIB } from "./raw-nbd.ts";

const body = new Uint8Array(bodyBytes(DATA, DATA_BLOCKS_MAX));
const LONG_BYTES = txnCost(DATA_BLOCKS_MAX, body);
const newShare = () => ({ client: null, bytes: 0, isSlowed: false });

function newOwner() {
  const lane = new LaneContext(0, newSharedCounters(1));
  const host = { limits: VOLUME_LIMITS, bufferPool: new BufferPool(false), lane };
  const window = new Window(host, { bytes: 0 });
  const peers = [1, 2].map(() => ({ holds: true, roomBytes: 1_024 * MIB }));
  const fill = (share) => {
    while (window.fits(share, LONG_BYTES))
      window.add(
        { seq: window.newest + 1, kind: DATA, first: 0, count: DATA_BLOCKS_MAX, body },
        share,
        0,
      );
  };
  return { window, peers, fill, writes: new OwnerWrites({ host, window, peers }, {}) };
}

test.each([
  [true, 5],
  [false, 9],
])(
  "if the disk's consent is %p, an unaligned request of 2 MiB is %d writes",
  async (takes, count) => {
    const server = new MemoryServer();
    server.takesLongWrites = takes;
    await server.client.attach("disk", true);
    const payload = randomBytes(2 * MIB);
    expect((await server.client.ask({ type: CMD.write, offset: 7, payload })).error).toBe(0);
    expect(server.calls).toEqual(Array(count).fill("write"));
    expect((await server.client.read(7, payload.length)).equals(payload)).toBeTrue();
  },
);

test("the longest write of a local client fits into a message to the next owner", () => {
  const count = LONG_WRITE_BLOCKS_MAX;
  const body = new Uint8Array(bodyBytes(DATA, count));
  const write = { kind: DATA, first: 0, count, keepHead: 0, keepTail: 0, body };
  const operation = { kind: "write", write, isFirst: false, stamp: null };
  const request = { id: 1, connection: null, operation, stream: 0 };
  const message = messageOf(request, { volume: 1, stream: 1, number: 1 });
  expect(volumeMessages.decode(volumeMessages.encode(message))).toEqual(message);
});

test("an owner takes no long writes while the disk of one mirror in use is nearly full", () => {
  const { peers, writes } = newOwner();
  peers[1].roomBytes = 100 * MIB;
  expect(writes.takesLongOnes()).toBeFalse();
  peers[1].holds = false;
  expect(writes.takesLongOnes()).toBeTrue();
});

test("a crowded window asks for short writes, and still takes a newcomer's long one", () => {
  const { window, fill, writes } = newOwner();
  fill(newShare());
  expect(writes.takesLongOnes()).toBeTrue();
  for (let clients = 1; clients < 12; clients++) fill(newShare());
  expect(writes.takesLongOnes()).toBeFalse();
  expect(window.bytes).toBeGreaterThan(48 * MIB);
  expect(window.fits(newShare(), LONG_BYTES)).toBeTrue();
});
