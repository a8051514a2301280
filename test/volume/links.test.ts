/** The frames in which the volume links carry pings and their acks, and how they notice a dead path. */

import { afterEach, expect, jest, spyOn, test } from "bun:test";
import { concatBytes } from "../../src/engine/base/bytes.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { REAL_CLOCK } from "../../src/engine/calls/task-deps.ts";
import type { Channel } from "../../src/engine/node/link/channel.ts";
import type { StreamHooks } from "../../src/engine/node/link/listener.ts";
import { VolumeLinks } from "../../src/engine/node/volume/links.ts";
import { type VolumeMessage, volumeMessages } from "../../src/engine/wire/volume-messages.ts";

const [a, b] = [nodeId("a"), nodeId("b")];
const VOLUMES = [1, 2, 3];
const ping = { kind: "volume.ping", link: 9, epoch: 1, sentMs: 5, hasQuorum: true } as const;
const ack = {
  ...({ kind: "volume.ack", link: 9, sentMs: 5, applied: 2, durable: 1 } as const),
  ...{ roomBytes: 7, isBehind: false, allocatedBlocks: 3, entries: [] },
};

/** Node a pings three mirrors on b. Returns the kinds of all frames, and what a received. */
async function exchange(): Promise<[string[], VolumeMessage[]]> {
  const [kinds, received]: [string[], VolumeMessage[]] = [[], []];
  const hooksOf = (self: typeof a, receive: (message: VolumeMessage) => void) => ({
    dial(to: typeof a): Channel {
      const fake = {
        queuedBytes: () => 0,
        attempt: (work: () => unknown) => work(),
        send(pieces: Uint8Array[]): void {
          const payload = concatBytes(...pieces);
          kinds.push(volumeMessages.decode(payload).kind);
          setImmediate(() => far.frame(payload));
        },
      } as unknown as Channel;
      const far = (to === a ? owner : mirror).accept(self, fake);
      return fake;
    },
    receive: (_: unknown, message: VolumeMessage) => receive(message),
    lost() {},
  });
  const all = Promise.withResolvers<void>();
  const owner: VolumeLinks = new VolumeLinks(
    a,
    hooksOf(a, (message) => received.push(message) === VOLUMES.length && all.resolve()),
  );
  const mirror: VolumeLinks = new VolumeLinks(
    b,
    hooksOf(b, (message) => {
      if (message.kind === "volume.ping") mirror.send(a, { ...ack, volume: message.volume });
    }),
  );
  for (const volume of VOLUMES) owner.send(b, { ...ping, volume });
  await all.promise;
  return [kinds, received];
}

const acks = VOLUMES.map((volume) => ({ ...ack, volume }));

test("a call of a later release fails, and its link stays", () => {
  const sent: VolumeMessage[] = [];
  const channel = {
    queuedBytes: () => 0,
    attempt: () => expect.unreachable("the frame is decoded, which closes the link"),
    send: (pieces: Uint8Array[]) => void sent.push(volumeMessages.decode(concatBytes(...pieces))),
    close() {},
  } as unknown as Channel;
  const links = new VolumeLinks(a, { dial: () => channel, receive() {}, lost() {} });
  links.accept(b, channel).frame(Uint8Array.of(250, 0, 0, 0, 0, 0, 0, 0, 7, 1, 2));
  links.close();
  expect(sent).toEqual([{ kind: "volume.failed", call: 7, reason: "a has no call 250" }]);
});

test("the pings of one turn take one frame, and so do their acks", async () => {
  expect(await exchange()).toEqual([["volume.beats", "volume.beats"], acks]);
});

afterEach(() => {
  jest.useRealTimers();
  jest.restoreAllMocks();
});

/** Node a sends b a message each second for 25 s. Returns how often it has dialled. */
function dialCount({ bytesPerSecond = 0 }): number {
  jest.useFakeTimers();
  spyOn(REAL_CLOCK, "monotonicMs").mockImplementation(() => Date.now());
  const dialled: { receivedBytes: number }[] = [];
  const hooks = {
    receive() {},
    lost() {},
    dial(_: unknown, near: StreamHooks): Channel {
      const far = {
        receivedBytes: 0,
        close() {},
        send: ([frame]: Uint8Array[]) => near.frame(frame!),
      };
      dialled.push(far);
      receiver.accept(a, far as unknown as Channel);
      const channel = { queuedBytes: () => 0, send: () => false, close() {}, fail: near.closed };
      return channel as unknown as Channel;
    },
  };
  const [sender, receiver]: [VolumeLinks, VolumeLinks] = [
    new VolumeLinks(a, hooks),
    new VolumeLinks(b, hooks),
  ];
  for (let second = 0; second < 25; second++) {
    sender.send(b, { ...ack, volume: 1 });
    dialled.at(-1)!.receivedBytes += bytesPerSecond;
    jest.advanceTimersByTime(1_000);
  }
  for (const links of [sender, receiver]) links.close();
  return dialled.length;
}

test("a link on which nothing arrives is dialled again", () => {
  expect(dialCount({})).toBe(3);
});

test("a link stays while any bytes arrive, even if they complete no frame", () => {
  expect(dialCount({ bytesPerSecond: 1 })).toBe(1);
});
