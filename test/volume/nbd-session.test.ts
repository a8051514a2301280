import { describe, expect, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { OPTION } from "../../src/engine/volume/nbd/protocol.ts";
import { runByteModel } from "./byte-model.ts";
import { MemoryServer, SIZE_BYTES } from "./memory-server.ts";
import {
  type Ask,
  BLOCK,
  Closed,
  CMD,
  EINVAL,
  EIO,
  ENOSPC,
  EOVERFLOW,
  EPERM,
  FLAG,
  infoData,
  MIB,
  OPT,
  requestHeader,
} from "./raw-nbd.ts";

async function attached(isStructured = true, name = "disk"): Promise<MemoryServer> {
  const server = new MemoryServer();
  await server.client.attach(name, isStructured);
  return server;
}

/** Lets the session do all that it can: it plans its work with `setImmediate`. */
async function settle(): Promise<void> {
  for (let turn = 0; turn < 50; turn++) await new Promise(setImmediate);
}

const payload = Buffer.alloc(10, 1);
const [END, FAR] = [SIZE_BYTES - 9, 2n ** 64n - 1n];
const REFUSED: [string, Ask, number][] = [
  ["unknown command", { type: 99, length: 10 }, EINVAL],
  ["unknown flag", { type: CMD.read, length: 10, flags: 0x8000 }, EINVAL],
  ["write with another command's flag", { type: CMD.write, payload, flags: FLAG.noHole }, EINVAL],
  ["read past the end", { type: CMD.read, offset: END, length: 10 }, EINVAL],
  ["read that wraps at 2^64", { type: CMD.read, offset: FAR, length: 10 }, EINVAL],
  ["read at 2^32", { type: CMD.read, offset: 2 ** 32, length: 10 }, EINVAL],
  ["read of more than 32 MiB", { type: CMD.read, length: 32 * MIB + 1 }, EINVAL],
  ["write past the end", { type: CMD.write, offset: END, payload }, ENOSPC],
  ["write that wraps at 2^64", { type: CMD.write, offset: FAR, payload }, ENOSPC],
  ["zeroes past the end", { type: CMD.zeroes, offset: END, length: 10 }, ENOSPC],
  ["trim past the end", { type: CMD.trim, length: 2 ** 32 - 1 }, EINVAL],
  ["cache past the end", { type: CMD.cache, offset: END, length: 10 }, EINVAL],
  ["status past the end", { type: CMD.status, offset: END, length: 10 }, EINVAL],
  ["status of nothing", { type: CMD.status }, EINVAL],
  ["flush with an offset", { type: CMD.flush, offset: 1 }, EINVAL],
  ["flush with a length", { type: CMD.flush, length: 1 }, EINVAL],
];

describe.each([
  ["simple", false],
  ["structured", true],
])("with %s replies", (_, isStructured) => {
  test("a bad request gets its error, never reaches the disk, and the connection goes on", async () => {
    const { client, calls } = await attached(isStructured);
    for (const [what, ask, error] of REFUSED)
      expect([what, (await client.ask(ask)).error]).toEqual([what, error]);
    expect(calls).toEqual([]);
    expect(await client.read(END, 9)).toEqual(Buffer.alloc(9));
  });

  test("an empty request and CACHE succeed and do nothing", async () => {
    const { client, calls } = await attached(isStructured);
    for (const type of [CMD.read, CMD.write, CMD.trim, CMD.zeroes, CMD.cache])
      expect((await client.ask({ type, offset: SIZE_BYTES })).error).toBe(0);
    expect((await client.ask({ type: CMD.cache, length: MIB })).error).toBe(0);
    expect(calls).toEqual([]);
  });

  test("a read-only export refuses every change", async () => {
    const { client, calls } = await attached(isStructured, "view");
    expect((await client.ask({ type: CMD.write, payload })).error).toBe(EPERM);
    for (const type of [CMD.trim, CMD.zeroes])
      expect((await client.ask({ type, length: BLOCK })).error).toBe(EPERM);
    expect(calls).toEqual([]);
  });

  test.each([997, 64 * 1_024])("unaligned requests in pieces of %d bytes", async (pieceBytes) => {
    const server = await attached(isStructured);
    server.pieceBytes = pieceBytes;
    const model = await runByteModel(server.client, { seed: pieceBytes });
    expect((await server.client.read(0, model.length)).equals(model)).toBe(true);
  });

  test("an unaligned write and read of 32 MiB, with other replies due in between", async () => {
    const { client } = await attached(isStructured);
    const data = Buffer.alloc(32 * MIB, randomBytes(4_099));
    await client.write(5, data);
    const [long, short] = await Promise.all([client.read(5, data.length), client.read(5, 9)]);
    expect([long.equals(data), short]).toEqual([true, data.subarray(0, 9)]);
  });

  test("a bad block fails the requests that touch it, and only those", async () => {
    const { client, badBlocks } = await attached(isStructured);
    badBlocks.add(200);
    expect((await client.ask({ type: CMD.read, length: MIB })).error).toBe(EIO);
    expect((await client.ask({ type: CMD.write, payload: Buffer.alloc(MIB) })).error).toBe(EIO);
    expect((await client.read(0, 200 * BLOCK)).length).toBe(200 * BLOCK);
  });
});

test("a reply that is due during a long simple read waits for its end", async () => {
  const server = await attached(false);
  const { client } = server;
  server.held = [];
  const flushed = client.flush();
  const [answerFlush] = server.held.splice(0);
  const read = client.read(0, 2 * MIB);
  server.held.pop()!();
  answerFlush!();
  server.release();
  await flushed;
  expect((await read).equals(Buffer.alloc(2 * MIB))).toBe(true);
});

test("an error inside a long read is an error chunk, or closes a connection that has none", async () => {
  const [structured, simple] = [await attached(true), await attached(false)];
  for (const { badBlocks } of [structured, simple]) badBlocks.add(500);
  const ask = { type: CMD.read, length: 4 * MIB };
  expect((await structured.client.ask(ask)).error).toBe(EIO);
  await structured.client.flush();
  await expect(simple.client.ask(ask)).rejects.toBeInstanceOf(Closed);
});

test("a read comes in chunks of at most 256 KiB, and with DF in one of up to 1 MiB", async () => {
  const { client } = await attached();
  const data = randomBytes(MIB);
  await client.write(1, data);
  const read = (length: number, flags = 0) =>
    client.ask({ type: CMD.read, offset: 1, length, flags });
  expect(Math.max(...(await read(MIB)).chunks)).toBe(MIB / 4);
  const whole = await read(MIB, FLAG.df);
  expect([whole.chunks, whole.data.equals(data)]).toEqual([[MIB], true]);
  expect((await read(MIB + 1, FLAG.df)).error).toBe(EOVERFLOW);
  const simple = (await attached(false)).client;
  expect((await simple.ask({ type: CMD.read, length: 1, flags: FLAG.df })).error).toBe(EINVAL);
});

test("block status tells data, zeros and holes apart, within the bytes that were asked for", async () => {
  const { client, badBlocks } = await attached();
  await client.write(0, Buffer.alloc(5 * BLOCK, 1));
  await client.ask({ type: CMD.zeroes, offset: BLOCK, length: BLOCK, flags: FLAG.noHole });
  await client.ask({ type: CMD.trim, offset: 2 * BLOCK + 1, length: 2 * BLOCK });
  const ask = { type: CMD.status, offset: 96, length: 6 * BLOCK };
  expect((await client.ask(ask)).extents).toEqual([
    [BLOCK - 96, 0],
    [BLOCK, 2],
    [BLOCK, 0],
    [BLOCK, 3],
    [BLOCK, 0],
    [BLOCK + 96, 3],
  ]);
  expect((await client.ask({ ...ask, flags: FLAG.reqOne })).extents).toEqual([[BLOCK - 96, 0]]);
  badBlocks.add(3);
  expect((await client.ask(ask)).error).toBe(EIO);
});

test.each([
  ["write", { type: CMD.write, payload: Buffer.alloc(2 * BLOCK) }],
  ["trim", { type: CMD.trim, length: BLOCK }],
  ["zeroes", { type: CMD.zeroes, length: BLOCK }],
])("a %s with FUA is answered only after a flush that follows it", async (_, ask) => {
  const server = await attached();
  server.held = [];
  const reply = server.client.ask({ ...ask, flags: FLAG.fua });
  expect(server.calls).toEqual(["write", "flush"]);
  server.held.shift()!();
  expect(await Promise.race([reply, settle()])).toBeUndefined();
  server.release();
  expect((await reply).error).toBe(0);
});

test("DISC closes after the open requests are answered, and nothing behind it runs", async () => {
  const server = await attached();
  const { client } = server;
  server.held = [];
  const written = client.write(0, payload);
  for (const type of [CMD.disconnect, CMD.flush]) client.wire.write(requestHeader({ type }, 1n));
  await settle();
  server.release();
  await Promise.all([written, client.closed]);
  expect(server.calls).toEqual(["write", "close 1"]);
});

test.each([
  ["a bad magic", Buffer.alloc(28, 1)],
  ["a write of more than 64 MiB", requestHeader({ type: CMD.write, length: 64 * MIB + 1 }, 1n)],
])("%s closes the connection", async (_, bytes) => {
  const { client, calls } = await attached();
  client.wire.write(bytes);
  await expect(client.take(1)).rejects.toBeInstanceOf(Closed);
  expect(calls).toEqual(["close 1"]);
});

test("a write whose payload is cut short is not applied", async () => {
  const { client, calls } = await attached();
  client.wire.write(Buffer.concat([requestHeader({ type: CMD.write, length: 11 }, 1n), payload]));
  client.wire.destroy();
  expect(calls).toEqual(["close 1"]);
});

test("a client that reads no replies holds a few MiB, is no longer read, and can go on", async () => {
  const server = await attached();
  const { client } = server;
  client.wire.setReading(false);
  const replies: Promise<unknown>[] = Array.from({ length: 20 }, () => client.read(0, MIB));
  replies.push(client.write(0, Buffer.alloc(MIB)));
  await settle();
  expect(server.unreadBytes).toBeWithin(MIB, 4 * MIB);
  expect(server.isReading).toBe(false);
  client.wire.setReading(true);
  await Promise.all(replies);
  expect(server.isReading).toBe(true);
});

test("at most 128 requests are open, and their answers may come in any order", async () => {
  const server = await attached();
  const data = randomBytes(300);
  await server.client.write(0, data);
  server.held = [];
  const reads = Array.from(data, (_, at) => server.client.read(at, 1));
  await settle();
  expect(server.held).toHaveLength(128);
  server.release();
  expect(Buffer.concat(await Promise.all(reads))).toEqual(data);
});

test.each([
  ["#00000000000000a1.1", false, true],
  ["#00000000000000a1.01", false, false],
  ["#00000000000000a1.01", true, true],
])("only an attachment needs DISC to let go: %s, DISC %p", async (tag, sendsDisc, letsGo) => {
  const server = new MemoryServer();
  await server.client.greet();
  await server.client.option(OPTION.cairnClient, Buffer.from(tag));
  await server.client.option(OPT.go, infoData("disk"));
  if (sendsDisc) server.client.wire.write(requestHeader({ type: CMD.disconnect }, 1n));
  await settle();
  server.session?.close(true);
  expect(server.isClosedByClient).toBe(letsGo);
});
