/** What flushed writes and long writes cost, in messages and in calls to the disk. */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { FlushGuess } from "../../src/engine/volume/owner/flush-guess.ts";
import { a, BLOCK, b, c, served } from "./served-volume.ts";

afterEach(() => void mock.restore());

const storeOn = ({ cluster }: ReturnType<typeof served>, id = b) =>
  cluster.nodeOf(id)!.localMirror("v")!.open!.store;

function servedWithSlots(): ReturnType<typeof served> {
  const volume = served();
  for (const id of [a, b, c])
    volume.cluster.act(id, () =>
      volume.cluster.nodeOf(id)!.localMirror("v")!.open!.checkpoints.upgrade(),
    );
  runFor(volume.world, 100);
  return volume;
}

test("a flush is expected after three flushed writes, until a write has none", () => {
  const guess = new FlushGuess();
  const guesses = [..."wfffwfwfwfwwfw"].flatMap((step) =>
    step === "w" ? guess.noteWrite() : (guess.noteFlush() ?? []),
  );
  expect(guesses).toEqual([false, false, false, true, true, false, false]);
});

test("a flushed write takes two acks of each mirror, and no sync request once it is expected", () => {
  const { disk, owner, world } = served();
  const { host, counters } = owner().state;
  const send = spyOn(host, "send");
  const sentCount = (kind: string): number =>
    send.mock.calls.filter(([, message]) => message.kind === kind).length;
  const costs = [0, 1, 2, 3, 4].map((block) => {
    const { acks } = counters;
    send.mockClear();
    expect(disk.write(block, 1, 7)).toBeNull();
    runFor(world, 20);
    return [sentCount("volume.sync"), counters.acks - acks - sentCount("volume.ping")];
  });
  expect(costs.map(([syncs]) => syncs)).toEqual([3, 3, 3, 0, 0]);
  expect(costs.map(([, acks]) => acks)).toEqual([6, 6, 6, 6, 6]);
});

test("the owner keeps its lease during a sync that takes longer than the lease", () => {
  const { disk, owner, world, cluster } = served();
  const { state } = owner();
  const syncMs = state.host.limits.leaseMs + 200;
  for (const id of [a, b, c]) world.filesOf(id).syncMs = [syncMs, syncMs];
  let hadLease = false;
  cluster.act(a, () => state.host.timer(syncMs - 100, "test", () => (hadLease = state.hasLease())));
  expect(disk.write(0, 1, 7)).toBeNull();
  expect(hadLease).toBeTrue();
});

test("only small flushes write zeros ahead in the journal, and only on a disk with room", () => {
  const volume = served();
  const { disk, world } = volume;
  const { journal, host } = storeOn(volume);
  const files = world.filesOf(b);
  const isFilledAfter = (first: number, count: number): boolean => {
    expect(disk.write(first, count, 7)).toBeNull();
    runFor(world, 20);
    const at = (journal.end % journal.segmentBytes) + BLOCK;
    return files.nextData(journal.fileOf(journal.end), at) === at;
  };
  expect(isFilledAfter(0, 32)).toBeFalse();
  files.leaveFree(host.limits.reserveBytes + 4 * journal.segmentBytes);
  expect(isFilledAfter(40, 1)).toBeFalse();
  files.leaveFree(null);
  expect(isFilledAfter(41, 1)).toBeTrue();
});

test("a long write stays in the page cache only on the owner's node", () => {
  const volume = servedWithSlots();
  expect(volume.disk.write(0, 32, 7)).toBeNull();
  expect(volume.disk.write(64, 16, 7)).toBeNull();
  runFor(volume.world, 20);
  const cachedOn = (first: number): boolean[] =>
    [a, b, c].map((id) =>
      storeOn(volume, id).readCached({ first, count: 1 }, new Uint8Array(BLOCK), 0),
    );
  expect(cachedOn(0)).toEqual([true, false, false]);
  expect(cachedOn(64)).toEqual([true, true, true]);
});

test("old bytes in the page cache are no damage", () => {
  const volume = servedWithSlots();
  expect(volume.disk.write(0, 32, 7)).toBeNull();
  runFor(volume.world, 20);
  spyOn(volume.world.filesOf(b), "readNow").mockImplementationOnce((...words) => words[4]);
  const data = new Uint8Array(32 * BLOCK);
  const uncached = spyOn(volume.world.filesOf(b), "readUncached");
  expect(storeOn(volume).read(0, 32, data, 0)).toBeNull();
  expect([uncached.mock.calls.length, new Set(data)]).toEqual([1, new Set([7])]);
});
