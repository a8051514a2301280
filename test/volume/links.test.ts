/** The frames in which the volume links carry pings and their acks. */
import { expect, test } from "bun:test";
import { concatBytes } from "../../src/engine/base/bytes.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import type { Channel } from "../../src/engine/node/link/channel.ts";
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
async function exchange(takesBeats: boolean): Promise<[string[], VolumeMessage[]]> {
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
    takesBeats: () => takesBeats,
    delegates: () => false,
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

test("the pings of one turn take one frame, and so do their acks", async () => {
  expect(await exchange(true)).toEqual([["volume.beats", "volume.beats"], acks]);
});

test("a node of an older release gets each ping by itself", async () => {
  const kinds = ["volume.ping", "volume.ack"].flatMap((kind) => VOLUMES.map(() => kind));
  expect(await exchange(false)).toEqual([kinds, acks]);
});
