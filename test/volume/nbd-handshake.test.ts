import { expect, test } from "bun:test";
import { MemoryServer, SIZE_BYTES } from "./memory-server.ts";
import {
  Closed,
  CMD,
  EINVAL,
  infoData,
  MIB,
  metaData,
  OPT,
  optionHeader,
  type RawNbd,
  REP,
  requestHeader,
  sized,
  u16,
  u32,
} from "./raw-nbd.ts";

/** HAS_FLAGS, FLUSH, FUA, TRIM, WRITE_ZEROES, MULTI_CONN, CACHE, FAST_ZERO. */
const WRITABLE = 1 | 4 | 8 | 32 | 64 | 256 | 1_024 | 2_048;
const [READ_ONLY, DF] = [2, 128];
const sizeAndFlags = Buffer.concat([u32(0), u32(SIZE_BYTES), u16(WRITABLE)]);
const text = (value: string): Buffer => Buffer.from(value);

async function greeted(flags = 3): Promise<RawNbd> {
  const { client } = new MemoryServer();
  await client.greet(flags);
  return client;
}

const typesOf = async (client: RawNbd, option: number, data?: Buffer): Promise<number[]> =>
  (await client.option(option, data)).map(({ type }) => type);

test("the greeting offers fixed newstyle and no zeroes", async () => {
  expect(await new MemoryServer().client.greet()).toEqual(text("NBDMAGICIHAVEOPT\0\x03"));
});

test.each([
  ["unknown client flags", u32(7)],
  ["an HTTP request", text("GET / HTTP/1.1\r\n\r\n")],
  ["a bad option magic", Buffer.concat([u32(3), text("IHAVEOPS"), u32(OPT.list), u32(0)])],
  ["an unknown EXPORT_NAME", Buffer.concat([u32(3), optionHeader(OPT.exportName, 1), text("x")])],
  ["an oversized EXPORT_NAME", Buffer.concat([u32(3), optionHeader(OPT.exportName, MIB)])],
])("%s: the connection closes without a reply", async (_, bytes) => {
  const { client } = new MemoryServer();
  await client.take(18);
  client.wire.write(bytes);
  await expect(client.take(1)).rejects.toBeInstanceOf(Closed);
});

test.each([
  [1, 124],
  [3, 0],
])("EXPORT_NAME with client flags %d is padded with %d zeros", async (flags, padding) => {
  const client = await greeted(flags);
  client.wire.write(Buffer.concat([optionHeader(OPT.exportName, 4), text("disk")]));
  expect(await client.take(10 + padding)).toEqual(
    Buffer.concat([sizeAndFlags, Buffer.alloc(padding)]),
  );
  expect(await client.read(0, 3)).toEqual(Buffer.alloc(3));
});

test.each([
  ["ABORT", OPT.abort, 0, REP.ack],
  ["an option of more than 64 KiB", 99, 64 * 1_024 + 1, REP.tooBig],
])("%s is answered, and then the connection closes", async (_, option, length, type) => {
  const client = await greeted();
  client.wire.write(optionHeader(option, length));
  expect(await client.optionReplies(option)).toMatchObject([{ type }]);
  await expect(client.take(1)).rejects.toBeInstanceOf(Closed);
});

test("LIST names the exports", async () => {
  expect(await (await greeted()).option(OPT.list)).toEqual([
    { type: REP.server, data: sized("disk") },
    { type: REP.server, data: sized("view") },
    { type: REP.ack, data: Buffer.of() },
  ]);
});

test("INFO and GO give the same answer, with name and description only on request", async () => {
  const client = await greeted();
  const infos = async (option: number, ...wanted: number[]): Promise<Buffer[]> =>
    (await client.option(option, infoData("", ...wanted))).slice(0, -1).map(({ data }) => data);
  const size = Buffer.concat([u16(0), sizeAndFlags]);
  const limits = Buffer.concat([u16(3), u32(1), u32(4_096), u32(32 * MIB)]);
  expect(await infos(OPT.info)).toEqual([size, limits]);
  for (const option of [OPT.info, OPT.go])
    expect(await infos(option, 2, 1, 999)).toEqual([
      size,
      text("\0\x01disk"),
      text("\0\x02a disk"),
      limits,
    ]);
});

test("DF is offered only with structured replies, and a read-only export offers no writes", async () => {
  const flagsOf = async (name: string, isStructured: boolean): Promise<number> =>
    (await new MemoryServer().client.attach(name, isStructured)).exportFlags;
  expect(await flagsOf("disk", false)).toBe(WRITABLE);
  expect(await flagsOf("disk", true)).toBe(WRITABLE | DF);
  expect(await flagsOf("view", false)).toBe(1 | READ_ONLY | 4 | 256 | 1_024);
});

test.each([
  ["STARTTLS", OPT.startTls, Buffer.of(), REP.unsupported],
  ["EXTENDED_HEADERS", OPT.extendedHeaders, Buffer.of(), REP.unsupported],
  ["an unknown option of 64 KiB", 0xffff_ffff, Buffer.alloc(64 * 1_024, 1), REP.unsupported],
  ["LIST with data", OPT.list, text("x"), REP.invalid],
  ["STRUCTURED_REPLY with data", OPT.structured, text("x"), REP.invalid],
  ["GO without data", OPT.go, Buffer.of(), REP.invalid],
  ["GO without a count", OPT.go, sized("disk"), REP.invalid],
  [
    "GO with a name beyond the data",
    OPT.go,
    Buffer.concat([u32(2 ** 32 - 1), u16(0)]),
    REP.invalid,
  ],
  ["GO with too few requests", OPT.go, Buffer.concat([sized("disk"), u16(2), u16(1)]), REP.invalid],
  ["GO with bytes left over", OPT.go, Buffer.concat([infoData("disk"), u16(1)]), REP.invalid],
  ["GO with an unknown name", OPT.go, infoData("other"), REP.unknown],
  ["INFO with an unknown name", OPT.info, infoData("other"), REP.unknown],
  ["GO with a name of 4,097 bytes", OPT.go, infoData("x".repeat(4_097)), REP.tooBig],
  ["SET_META_CONTEXT before STRUCTURED_REPLY", OPT.setMeta, metaData("disk"), REP.invalid],
])("%s is refused, and the handshake goes on", async (_, option, data, type) => {
  const client = await greeted();
  expect(await typesOf(client, option, data)).toEqual([type]);
  expect((await client.go("disk")).exportFlags).toBe(WRITABLE);
});

test("base:allocation is listed for no query or its namespace, and set only by its name", async () => {
  const client = await greeted();
  await client.option(OPT.structured);
  const cases: [number, Buffer, number[]][] = [
    [OPT.listMeta, metaData("disk"), [REP.meta, REP.ack]],
    [OPT.listMeta, metaData("disk", "base:"), [REP.meta, REP.ack]],
    [OPT.listMeta, metaData("disk", "qemu:"), [REP.ack]],
    [OPT.setMeta, metaData("disk"), [REP.ack]],
    [OPT.setMeta, metaData("disk", "base:"), [REP.ack]],
    [OPT.setMeta, metaData("disk", "x:y", "base:allocation"), [REP.meta, REP.ack]],
    [OPT.setMeta, metaData("other", "base:allocation"), [REP.unknown]],
    [OPT.setMeta, Buffer.concat([sized("disk"), u32(2 ** 32 - 1)]), [REP.invalid]],
  ];
  for (const [option, data, types] of cases)
    expect(await typesOf(client, option, data)).toEqual(types);
});

test.each([
  ["a later SET replaced it", metaData("disk")],
  ["it was set for another export", metaData("view", "base:allocation")],
])("there is no block status if %s", async (_, second) => {
  const client = await greeted();
  await client.option(OPT.structured);
  await client.option(OPT.setMeta, metaData("disk", "base:allocation"));
  await client.option(OPT.setMeta, second);
  await client.go("disk");
  expect((await client.ask({ type: CMD.status, length: 1 })).error).toBe(EINVAL);
});

test.each([1, 1_000])(
  "a handshake and a request sent ahead, in pieces of %d bytes",
  async (bytes) => {
    const server = new MemoryServer();
    const { client } = server;
    const go = infoData("disk");
    const request = requestHeader({ type: CMD.flush }, 7n);
    server.pieceBytes = bytes;
    client.wire.write(Buffer.concat([u32(3), optionHeader(OPT.go, go.length), go, request]));
    await client.take(18);
    await client.optionReplies(OPT.go);
    expect(await client.take(16)).toEqual(Buffer.concat([0x6744_6698, 0, 0, 7].map(u32)));
  },
);

async function offeringTls(isRequired: boolean): Promise<{ client: RawNbd; starts: number[] }> {
  const starts: number[] = [];
  const { client } = new MemoryServer({ isRequired, start: () => void starts.push(1) });
  await client.greet(3);
  return { client, starts };
}

test("where TLS is required, options are refused until STARTTLS, which works once", async () => {
  const { client, starts } = await offeringTls(true);
  expect(await typesOf(client, OPT.list)).toEqual([REP.tlsRequired]);
  expect(await typesOf(client, OPT.go, infoData("disk"))).toEqual([REP.tlsRequired]);
  expect(await typesOf(client, OPT.startTls)).toEqual([REP.ack]);
  expect(await typesOf(client, OPT.startTls)).toEqual([REP.invalid]);
  expect([(await typesOf(client, OPT.list)).at(-1), starts.length]).toEqual([REP.ack, 1]);
});

test("where TLS is only offered, a client may do without", async () => {
  const { client } = await offeringTls(false);
  expect((await typesOf(client, OPT.go, infoData("disk"))).at(-1)).toBe(REP.ack);
});

test.each([
  ["EXPORT_NAME before TLS", [optionHeader(OPT.exportName, 4), text("disk")]],
  ["clear text after STARTTLS", [optionHeader(OPT.startTls, 0), optionHeader(OPT.list, 0)]],
])("%s closes the connection", async (_, parts) => {
  const { client, starts } = await offeringTls(true);
  client.wire.write(Buffer.concat(parts));
  await expect(client.take(1)).rejects.toBeInstanceOf(Closed);
  expect(starts).toEqual([]);
});
