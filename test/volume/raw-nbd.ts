/**
 * An NBD client that sends whatever it is told to, valid or not. It takes its numbers from the NBD
 * project's specification and shares no code with the server.
 */
import { connect } from "node:net";

export const OPT = {
  exportName: 1,
  abort: 2,
  list: 3,
  startTls: 5,
  info: 6,
  go: 7,
  structured: 8,
  listMeta: 9,
  setMeta: 10,
  extendedHeaders: 11,
} as const;
export const REP = {
  ack: 1,
  server: 2,
  info: 3,
  meta: 4,
  unsupported: 0x8000_0001,
  invalid: 0x8000_0003,
  tlsRequired: 0x8000_0005,
  unknown: 0x8000_0006,
  shutdown: 0x8000_0007,
  tooBig: 0x8000_0009,
} as const;
export const CMD = {
  read: 0,
  write: 1,
  disconnect: 2,
  flush: 3,
  trim: 4,
  cache: 5,
  zeroes: 6,
  status: 7,
} as const;
export const FLAG = { fua: 1, noHole: 2, df: 4, reqOne: 8, fastZero: 16 } as const;
export const [EPERM, EIO, EINVAL, ENOSPC, EOVERFLOW] = [1, 5, 22, 28, 75];
export const [BLOCK, MIB] = [4_096, 2 ** 20];

export type Wire = {
  write(bytes: Uint8Array): void;
  setReading(isOn: boolean): void;
  destroy(): void;
  /** Closes only the direction to the server. */
  endWriting?(): void;
};
export type OptionReply = { readonly type: number; readonly data: Buffer };
export type Ask = {
  readonly type: number;
  readonly offset?: number | bigint;
  readonly length?: number;
  readonly flags?: number;
  readonly payload?: Uint8Array;
};
export type Reply = {
  error: number;
  data: Buffer;
  /** The length of each data chunk of a structured reply. */
  chunks: number[];
  /** How many of them were holes. */
  holeCount: number;
  extents: [length: number, flags: number][];
};
type Open = { ask: Ask; reply: Reply; resolve(reply: Reply): void; reject(error: unknown): void };

export const u16 = (value: number): Buffer => Buffer.of(value >>> 8, value);
export const u32 = (value: number): Buffer => Buffer.concat([u16(value >>> 16), u16(value)]);
export const sized = (text: string): Buffer =>
  Buffer.concat([u32(Buffer.byteLength(text)), Buffer.from(text)]);
export const infoData = (name: string, ...wanted: number[]): Buffer =>
  Buffer.concat([sized(name), u16(wanted.length), ...wanted.map(u16)]);
export const metaData = (name: string, ...queries: string[]): Buffer =>
  Buffer.concat([sized(name), u32(queries.length), ...queries.map(sized)]);
export const optionHeader = (option: number, length: number): Buffer =>
  Buffer.concat([Buffer.from("IHAVEOPT"), u32(option), u32(length)]);

export function requestHeader(ask: Ask, cookie: bigint): Buffer {
  const header = Buffer.alloc(28);
  header.writeUInt32BE(0x2560_9513);
  header.writeUInt16BE(ask.flags ?? 0, 4);
  header.writeUInt16BE(ask.type, 6);
  header.writeBigUInt64BE(cookie, 8);
  header.writeBigUInt64BE(BigInt(ask.offset ?? 0), 16);
  header.writeUInt32BE(ask.length ?? ask.payload?.length ?? 0, 24);
  return header;
}

export class Closed extends Error {}

export class RawNbd implements Disposable {
  readonly wire: Wire;
  readonly closed: Promise<void>;
  sizeBytes = 0;
  exportFlags = 0;
  private readonly ending = Promise.withResolvers<void>();
  private readonly input: Uint8Array[] = [];
  private readonly open = new Map<bigint, Open>();
  private whenMore = (): void => {};
  private isEnded = false;
  private isListening = false;
  /** Uses all 64 bits. */
  private cookie = 0xfedc_ba98_f000_0000n;

  constructor(wire: Wire) {
    this.wire = wire;
    this.closed = this.ending.promise;
  }

  /** `uri` is `nbd://HOST:PORT`. `localAddress` makes it a client of another host. */
  static dial(uri: string, localAddress?: string): RawNbd {
    const { hostname, port } = new URL(uri);
    const socket = connect({ host: hostname, port: Number(port), noDelay: true, localAddress });
    const client = new RawNbd({
      write: (bytes) => void socket.write(bytes),
      setReading: (isOn) => void (isOn ? socket.resume() : socket.pause()),
      destroy: () => void socket.destroy(),
      endWriting: () => void socket.end(),
    });
    socket.on("data", (chunk: Buffer) => client.receive(chunk));
    socket.on("error", () => {}); // "close" follows
    socket.on("close", () => client.end());
    return client;
  }

  receive(chunk: Uint8Array): void {
    if (chunk.length > 0) this.input.push(chunk);
    this.whenMore();
  }

  end(): void {
    this.isEnded = true;
    this.ending.resolve();
    this.whenMore();
  }

  /** Throws `Closed` if the server sends less. */
  async take(length: number): Promise<Buffer> {
    const bytes = Buffer.alloc(length);
    for (let at = 0; at < length;) {
      const chunk = this.input.shift();
      if (chunk === undefined) {
        if (this.isEnded) throw new Closed("the server closed the connection");
        await new Promise<void>((resolve) => {
          this.whenMore = resolve;
        });
        continue;
      }
      const count = Math.min(chunk.length, length - at);
      bytes.set(chunk.subarray(0, count), at);
      if (count < chunk.length) this.input.unshift(chunk.subarray(count));
      at += count;
    }
    return bytes;
  }

  /** Returns the server's greeting. */
  async greet(flags = 3): Promise<Buffer> {
    const greeting = await this.take(18);
    this.wire.write(u32(flags));
    return greeting;
  }

  option(option: number, data: Uint8Array = Buffer.alloc(0)): Promise<OptionReply[]> {
    this.wire.write(Buffer.concat([optionHeader(option, data.length), data]));
    return this.optionReplies(option);
  }

  /** Up to the acknowledgement or the error. */
  async optionReplies(option: number): Promise<OptionReply[]> {
    for (const replies: OptionReply[] = []; ;) {
      const header = await this.take(20);
      if (header.readBigUInt64BE() !== 0x3_e889_0455_65a9n || header.readUInt32BE(8) !== option)
        throw new Error(`not a reply to option ${option}: ${header.toString("hex")}`);
      const type = header.readUInt32BE(12);
      replies.push({ type, data: await this.take(header.readUInt32BE(16)) });
      if (type === REP.ack || type >= 2 ** 31) return replies;
    }
  }

  /** The whole handshake. Structured replies come with `base:allocation`. */
  async attach(name: string, isStructured = true): Promise<this> {
    await this.greet();
    if (isStructured) {
      await this.option(OPT.structured);
      await this.option(OPT.setMeta, metaData(name, "base:allocation"));
    }
    return this.go(name);
  }

  async go(name: string): Promise<this> {
    for (const { type, data } of await this.option(OPT.go, infoData(name))) {
      if (type >= 2 ** 31) {
        this.wire.destroy();
        throw new Error(`export ${name}: ${data}`);
      }
      if (type !== REP.info || data.readUInt16BE() !== 0) continue;
      this.sizeBytes = Number(data.readBigUInt64BE(2));
      this.exportFlags = data.readUInt16BE(10);
    }
    return this;
  }

  ask(ask: Ask): Promise<Reply> {
    const { promise, resolve, reject } = Promise.withResolvers<Reply>();
    const reply = { error: 0, data: Buffer.alloc(0), chunks: [], holeCount: 0, extents: [] };
    this.open.set(++this.cookie, { ask, reply, resolve, reject });
    this.wire.write(Buffer.concat([requestHeader(ask, this.cookie), ask.payload ?? Buffer.of()]));
    if (!this.isListening) void this.listen();
    return promise;
  }

  /** This and the next two throw if the server reports an error. */
  async read(offset: number, length: number): Promise<Buffer> {
    return (await this.must({ type: CMD.read, offset, length })).data;
  }

  async write(offset: number, payload: Uint8Array, flags = 0): Promise<void> {
    await this.must({ type: CMD.write, offset, payload, flags });
  }

  async flush(): Promise<void> {
    await this.must({ type: CMD.flush });
  }

  [Symbol.dispose](): void {
    this.wire.destroy();
  }

  private async must(ask: Ask): Promise<Reply> {
    const reply = await this.ask(ask);
    if (reply.error === 0) return reply;
    throw new Error(`command ${ask.type} at ${ask.offset ?? 0}: error ${reply.error}`);
  }

  private async listen(): Promise<void> {
    this.isListening = true;
    try {
      while (this.open.size > 0) await this.nextReply();
    } catch (error) {
      for (const { reject } of this.open.values()) reject(error);
      this.open.clear();
    }
    this.isListening = false;
  }

  private async nextReply(): Promise<void> {
    const header = await this.take(16);
    const [magic, cookie] = [header.readUInt32BE(), header.readBigUInt64BE(8)];
    const open = this.open.get(cookie);
    if (open === undefined || (magic !== 0x6744_6698 && magic !== 0x668e_33ef))
      throw new Error(`not a reply to an open request: ${header.toString("hex")}`);
    const { ask, reply } = open;
    if (magic === 0x6744_6698) {
      reply.error = header.readUInt32BE(4);
      if (ask.type === CMD.read && reply.error === 0) reply.data = await this.take(ask.length ?? 0);
    } else {
      addChunk(open, header.readUInt16BE(6), await this.take((await this.take(4)).readUInt32BE()));
      if ((header.readUInt16BE(4) & 1) === 0) return;
      const total = reply.chunks.reduce((sum, length) => sum + length, 0);
      if (ask.type === CMD.read && reply.error === 0 && total !== (ask.length ?? 0))
        throw new Error(`the chunks hold ${total} of ${ask.length} bytes`);
    }
    this.open.delete(cookie);
    open.resolve(reply);
  }
}

function addChunk({ ask, reply }: Open, type: number, body: Buffer): void {
  if (type === 1 || type === 2) {
    if (reply.chunks.length === 0) reply.data = Buffer.alloc(ask.length ?? 0);
    if (type === 1)
      reply.data.set(body.subarray(8), Number(body.readBigUInt64BE() - BigInt(ask.offset ?? 0)));
    if (type === 2) reply.holeCount++;
    reply.chunks.push(type === 1 ? body.length - 8 : body.readUInt32BE(8));
  } else if (type === 5)
    for (let at = 4; at < body.length; at += 8)
      reply.extents.push([body.readUInt32BE(at), body.readUInt32BE(at + 4)]);
  else if (type >= 2 ** 15) reply.error = body.readUInt32BE();
  else if (type !== 0) throw new Error(`unknown chunk type ${type}`);
}
