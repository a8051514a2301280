/**
 * A minimal NBD client, so that the demo and the benchmark need no outside tool.
 * It uses simple replies and may have any number of requests open.
 */
import {
  concatBytes,
  readU32be,
  readU64be,
  utf8,
  writeU16be,
  writeU32be,
  writeU64be,
} from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { Input } from "../volume/nbd/input.ts";
import {
  COMMAND,
  GREETING,
  HANDSHAKE,
  OPTION,
  OPTION_MAGIC,
  REQUEST_BYTES,
  REQUEST_MAGIC,
  SIMPLE_BYTES,
} from "../volume/nbd/protocol.ts";

const NBD_PORT = 10_809;
/** The greeting with its flags, and the export's size with its flags. */
const HELLO_BYTES = GREETING.length + 2 + 8 + 2;

type Open = {
  readonly readBytes: number;
  resolve(data: Uint8Array): void;
  reject(error: EngineError): void;
};

export class NbdClient implements Disposable {
  sizeBytes = 0;
  private readonly uri: string;
  private readonly input = new Input();
  private readonly open = new Map<number, Open>();
  private readonly unsent: Uint8Array[] = [];
  private readonly opened = Promise.withResolvers<void>();
  private socket: Bun.Socket | null = null;
  private lastCookie = 0;
  /** The request whose data is arriving. */
  private reading: Open | null = null;
  private failure: EngineError | null = null;

  private constructor(uri: string) {
    this.uri = uri;
  }

  /** Takes `nbd://HOST[:PORT][/EXPORT]`. Throws BAD_OPTION, UNAVAILABLE. */
  static async connect(uri: string): Promise<NbdClient> {
    const url = URL.parse(uri);
    if (url?.protocol !== "nbd:" || url.hostname === "")
      throw new EngineError(
        "BAD_OPTION",
        `invalid NBD address ${JSON.stringify(uri)}: expected nbd://HOST:PORT/EXPORT`,
      );
    const client = new NbdClient(uri);
    try {
      client.socket = await Bun.connect({
        hostname: url.hostname.replace(/^\[|\]$/g, ""),
        port: url.port === "" ? NBD_PORT : Number(url.port),
        socket: {
          binaryType: "uint8array",
          data: (_, chunk: Uint8Array) => client.take(chunk),
          drain: () => client.flushOutput(),
          close: () => client.fail("the server closed the connection"),
        },
      });
    } catch (cause) {
      throw new EngineError("UNAVAILABLE", `cannot connect to ${uri}`, { cause });
    }
    client.socket.setNoDelay(true);
    const name = utf8(url.pathname.slice(1));
    const [flags, option] = [new Uint8Array(4), new Uint8Array(8)];
    writeU32be(flags, 0, HANDSHAKE.fixedNewstyle | HANDSHAKE.noZeroes);
    writeU32be(option, 0, OPTION.exportName);
    writeU32be(option, 4, name.length);
    client.send(concatBytes(flags, utf8(OPTION_MAGIC), option, name));
    await client.opened.promise;
    return client;
  }

  read(offset: number, length: number): Promise<Uint8Array> {
    return this.request(COMMAND.read, offset, length, null);
  }

  async write(offset: number, data: Uint8Array): Promise<void> {
    await this.request(COMMAND.write, offset, data.length, data);
  }

  async flush(): Promise<void> {
    await this.request(COMMAND.flush, 0, 0, null);
  }

  /** Leaves all further replies unread. */
  stopReading(): void {
    this.socket?.pause();
  }

  [Symbol.dispose](): void {
    this.socket?.terminate();
  }

  private request(
    type: number,
    offset: number,
    length: number,
    data: Uint8Array | null,
  ): Promise<Uint8Array> {
    if (this.failure !== null) return Promise.reject(this.failure);
    const bytes = new Uint8Array(REQUEST_BYTES + (data?.length ?? 0));
    writeU32be(bytes, 0, REQUEST_MAGIC);
    writeU16be(bytes, 6, type);
    writeU64be(bytes, 8, ++this.lastCookie);
    writeU64be(bytes, 16, offset);
    writeU32be(bytes, 24, length);
    if (data !== null) bytes.set(data, REQUEST_BYTES);
    const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>();
    this.open.set(this.lastCookie, {
      readBytes: type === COMMAND.read ? length : 0,
      resolve,
      reject,
    });
    this.send(bytes);
    return promise;
  }

  private send(bytes: Uint8Array): void {
    if (this.unsent.push(bytes) === 1) this.flushOutput();
  }

  private flushOutput(): void {
    for (let bytes = this.unsent[0]; bytes !== undefined; bytes = this.unsent[0]) {
      const taken = Math.max(0, this.socket?.write(bytes) ?? 0);
      if (taken < bytes.length) {
        this.unsent[0] = bytes.subarray(taken);
        return;
      }
      this.unsent.shift();
    }
  }

  private take(chunk: Uint8Array): void {
    this.input.push(chunk);
    if (this.sizeBytes === 0) {
      const hello = this.input.next(HELLO_BYTES);
      if (hello === null) return;
      this.sizeBytes = readU64be(hello, GREETING.length + 2) ?? 0;
      this.opened.resolve();
    }
    while (this.takeReply());
  }

  private takeReply(): boolean {
    if (this.reading !== null) {
      const data = this.input.next(this.reading.readBytes);
      if (data === null) return false;
      this.reading.resolve(data);
      this.reading = null;
    }
    const header = this.input.next(SIMPLE_BYTES);
    if (header === null) return false;
    const [errno, cookie] = [readU32be(header, 4), readU64be(header, 8) ?? 0];
    const open = this.open.get(cookie);
    this.open.delete(cookie);
    if (open === undefined) this.fail("the server answered a request that was not sent");
    else if (errno !== 0)
      open.reject(new EngineError("FAILED", `${this.uri}: the request failed with error ${errno}`));
    else this.reading = open;
    return open !== undefined;
  }

  private fail(why: string): void {
    this.failure ??= new EngineError("UNAVAILABLE", `${this.uri}: ${why}`);
    this.opened.reject(this.failure);
    this.reading?.reject(this.failure);
    for (const { reject } of this.open.values()) reject(this.failure);
    this.open.clear();
  }
}
