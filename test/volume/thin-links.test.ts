/** When an owner hands its volume over for its thin links, on made-up measurements. */
import { expect, test } from "bun:test";
import { immediateTask, TaskScope } from "../../src/engine/host/task.ts";
import type { OwnerState } from "../../src/engine/volume/owner/state.ts";
import { SlowLinkDetector } from "../../src/engine/volume/owner/thin-links.ts";
import { PADDING_BYTES } from "../../src/engine/wire/volume-messages.ts";

const TICK_MS = 50;
const PACED = {
  ownMs: (_to: string, _probeCount: number): number => 200,
  otherMs: 2 as number | undefined,
  others: ["b", "c"],
  writeQuorum: 2,
  isRemote: true,
  bytesPerMs: 1_250,
  inFlightBytes: 500_000,
};

function handoversIn20s(changes: Partial<typeof PACED>): number {
  const given = { ...PACED, ...changes };
  let [handoverCount, probeCount] = [0, 0];
  const reply = (to: string, { padding }: { padding: Uint8Array }) => {
    const arrivedMs = padding.length === PADDING_BYTES ? given.ownMs(to, probeCount++) : 0;
    return immediateTask(() => ({
      kind: "volume.probed",
      arrivedUs: 1_000 * arrivedMs,
      passedUs: given.otherMs === undefined ? null : 1_000 * given.otherMs,
    }));
  };
  const window = { count: 1, newest: 0, bytesUpTo: (seq: number) => seq };
  const owner = {
    window,
    tasks: new TaskScope(),
    host: { self: "a" },
    map: { writeQuorum: given.writeQuorum },
    peers: given.others.map((node) => ({
      node,
      isReadable: true,
      applied: 0,
      sent: given.inFlightBytes,
    })),
    node: { calls: { reply }, handOver: () => handoverCount++ },
  };
  const links = new SlowLinkDetector(owner as unknown as OwnerState, () =>
    given.isRemote ? window.newest : -1,
  );
  for (let nowMs = 0; nowMs < 20_000; nowMs += TICK_MS) {
    window.newest += given.bytesPerMs * TICK_MS;
    links.tick(nowMs, TICK_MS);
  }
  return handoverCount;
}

test("an owner that paces another node's client asks once for a handover", () => {
  expect(handoversIn20s({})).toBe(1);
});

test.each<[string, Partial<typeof PACED>]>([
  ["the other links are thin too", { otherMs: 100, ownMs: () => 500 }],
  ["the other links are little faster", { otherMs: 30, ownMs: () => 60 }],
  ["the others tell no time", { otherMs: undefined }],
  ["one of its links is fast", { ownMs: (to) => (to === "b" ? 200 : 20) }],
  ["it was slow for a moment", { ownMs: (_, count) => (count < 4 ? 200 : 2) }],
  ["only its own clients write", { isRemote: false }],
  ["every write needs its mirror", { writeQuorum: 3 }],
  ["there is one other mirror", { others: ["b"], writeQuorum: 1 }],
  ["the volume is fast", { bytesPerMs: 20_000 }],
  ["its links are not busy", { inFlightBytes: 4_096 }],
])("an owner stays if %s", (_, changes) => {
  expect(handoversIn20s(changes)).toBe(0);
});
