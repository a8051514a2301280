/**
 * An NBD client with TLS. It has its own part of the volume, since NBD promises no order between
 * two clients' unflushed writes. A write counts as done once it is flushed.
 */
import { randomBytes } from "node:crypto";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { LOAD_VOLUME } from "../../cluster/service-load.ts";
import { pick } from "../../interop/kv-history.ts";
import { BLOCK, Closed, OPT, RawNbd } from "../../volume/raw-nbd.ts";
import { type LabNode, lab, NODES } from "../lab.ts";
import { type History, inTime, type LoadClient, unserved } from "./client.ts";

const PART_BLOCKS = 512;
export const VOLUME_BYTES = NODES.length * PART_BLOCKS * BLOCK;
/** The longest of these bypasses the journal. */
const BLOCK_COUNTS = [1, 1, 4, 32];
const RECONNECT_EVERY = 50;
const ZEROES = Buffer.alloc(BLOCK);

async function attach(via: LabNode): Promise<RawNbd> {
  const { hostname: host, port } = new URL(`nbds://${lab.address(via, "nbd")}`);
  let socket = connect({ host, port: Number(port), noDelay: true });
  const disk = new RawNbd({
    write: (bytes) => void socket.write(bytes),
    setReading: (isOn) => void (isOn ? socket.resume() : socket.pause()),
    destroy: () => void socket.destroy(),
  });
  const listen = (): Socket =>
    socket
      .on("data", (bytes: Buffer) => disk.receive(bytes))
      .on("error", () => {})
      .on("close", () => disk.end());
  listen();
  await disk.greet();
  await disk.option(OPT.startTls);
  socket = connectTls({ socket: socket.removeAllListeners("data"), host });
  listen();
  return disk.go(LOAD_VOLUME);
}

/** Connects to the socket of a `cairn volume attach`. */
export async function attachAt(path: string): Promise<RawNbd> {
  const socket = connect({ path });
  const disk = new RawNbd({
    write: (bytes) => void socket.write(bytes),
    setReading: (isOn) => void (isOn ? socket.resume() : socket.pause()),
    destroy: () => void socket.destroy(),
  });
  socket
    .on("data", (bytes: Buffer) => disk.receive(bytes))
    .on("error", () => {})
    .on("close", () => disk.end());
  await disk.greet();
  return disk.go("");
}

function blocksOf(volume: string, first: number, bytes: Buffer): Map<string, Buffer | null> {
  const blocks = new Map<string, Buffer | null>();
  for (let at = 0; at < bytes.length; at += BLOCK) {
    const block = bytes.subarray(at, at + BLOCK);
    blocks.set(`${volume}-block-${first + at / BLOCK}`, block.equals(ZEROES) ? null : block);
  }
  return blocks;
}

export function volumeClient(
  via: LabNode,
  history: History,
  volume = LOAD_VOLUME,
  open = () => attach(via),
): LoadClient {
  let attached: RawNbd | null = null;

  function close(): void {
    attached?.[Symbol.dispose]();
    attached = null;
  }

  /** An I/O error is a wrong answer, because a volume waits through an outage. */
  async function withDisk(work: (disk: RawNbd) => Promise<void>): Promise<void> {
    attached ??= await inTime(open()).catch(unserved);
    try {
      await inTime(work(attached));
    } catch (error) {
      close();
      if (error instanceof Closed) unserved(error);
      throw error;
    }
  }

  const read = (first: number, count: number): Promise<void> =>
    withDisk((disk) =>
      history.read(async () =>
        blocksOf(volume, first, await disk.read(first * BLOCK, count * BLOCK)),
      ),
    );

  const write = (first: number, bytes: Buffer): Promise<void> =>
    withDisk((disk) =>
      history.write(blocksOf(volume, first, bytes), async () => {
        await disk.write(first * BLOCK, bytes);
        await disk.flush();
      }),
    );

  return {
    async round() {
      const count = BLOCK_COUNTS[pick(BLOCK_COUNTS.length)]!;
      const place = (): number => NODES.indexOf(via) * PART_BLOCKS + pick(PART_BLOCKS - count + 1);
      await write(place(), randomBytes(count * BLOCK));
      await read(place(), count);
      if (pick(RECONNECT_EVERY) === 0) close();
    },
    async readAll() {
      for (const part of NODES.keys()) await read(part * PART_BLOCKS, PART_BLOCKS);
    },
    close,
  };
}
