/** An HTTP/1.1 client on a raw socket, which decides the framing of a request and each of its writes. */
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { type Rng, writeApart } from "./rng.ts";

export type Request = {
  readonly method: string;
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Buffer;
};
export type Answer = { status: number; headers: Record<string, string>; body: Buffer };

const NOTHING = Buffer.alloc(0);
export const joined = (...parts: (string | Buffer)[]): Buffer =>
  Buffer.concat(parts.map((part) => (typeof part === "string" ? Buffer.from(part) : part)));

export class HttpClient implements Disposable {
  readonly url: URL;
  private readonly ca: string | null;
  private socket: Socket | null = null;
  private input: AsyncIterator<Buffer> | null = null;
  private unread: Buffer = NOTHING;

  constructor(url: string, ca: string | null) {
    this.url = new URL(url);
    this.ca = ca;
  }

  /** Sends a request in the plainest way. */
  async ask(request: Request): Promise<Answer> {
    const { body = NOTHING } = request;
    (await this.open()).write(joined(this.headOf(request, lengthOf(body)), body));
    return this.answer(request.method);
  }

  /**
   * Sends a request in any way that HTTP allows. `probe` is a request without a body that gets 200.
   * Null means that the client stopped in the first half of the body.
   */
  async askVaried(request: Request, rng: Rng, probe: string): Promise<Answer | null> {
    const { body = NOTHING } = request;
    const framing = rng.choose("framing", ["length", "length", "chunked", "chunked with extras"]);
    const manner = rng.choose("manner", [
      ...(["kept open", "kept open", "new connection", "after small requests"] as const),
      ...(["pipelined", "expects 100", "last", "cut"] as const),
    ]);
    const arrival = rng.arrival();
    const framed = framing === "length" ? body : chunked(rng.split(body), framing !== "chunked");
    const head = this.headOf(request, {
      ...(framing === "length" ? lengthOf(body) : { "transfer-encoding": "chunked" }),
      ...(manner === "expects 100" && { expect: "100-continue" }),
      ...(manner === "last" && { connection: "close" }),
    });
    const small = this.headOf({ method: "GET", path: probe }, {});
    if (manner === "new connection") this[Symbol.dispose]();
    const socket = await this.open();
    if (manner === "cut" && body.length > 0) {
      socket.end(joined(head, framed.subarray(0, rng.below(body.length / 2))));
      while (await this.fill().catch(() => false));
      this[Symbol.dispose]();
      return null;
    }
    if (manner === "expects 100") {
      socket.write(head);
      const first = await this.nextAnswer(request.method);
      if (first.status !== 100) return first;
      await writeApart(socket, rng.writesOf(framed, 0, arrival));
      return this.answer(request.method);
    }
    // A lane gives a connection back to the main thread after a run of small requests.
    const countBefore = manner === "after small requests" ? 6 + rng.below(4) : 0;
    const start = small.repeat(countBefore) + head;
    const message = joined(start, framed, manner === "pipelined" ? small : "");
    await writeApart(socket, rng.writesOf(message, start.length, arrival));
    for (let at = 0; at < countBefore; at++) await this.probeAnswer();
    const answer = await this.answer(request.method);
    if (manner === "pipelined" && this.socket !== null) await this.probeAnswer();
    return answer;
  }

  [Symbol.dispose](): void {
    this.socket?.destroy();
    this.socket = null;
    this.unread = NOTHING;
  }

  private headOf({ method, path, headers }: Request, more: Record<string, string>): string {
    const lines = Object.entries({ host: this.url.host, ...headers, ...more });
    return `${method} ${path} HTTP/1.1\r\n${lines.map((line) => `${line.join(": ")}\r\n`).join("")}\r\n`;
  }

  private async open(): Promise<Socket> {
    if (this.socket !== null && !this.socket.destroyed) return this.socket;
    const { ca, url } = this;
    const at = { host: url.hostname, port: Number(url.port) };
    const socket = (ca === null ? connect(at) : connectTls({ ...at, ca })).setNoDelay();
    await once(socket, ca === null ? "connect" : "secureConnect");
    this.socket = socket.on("error", () => {}); // the reader reports it
    this.input = socket[Symbol.asyncIterator]();
    return socket;
  }

  private async probeAnswer(): Promise<void> {
    const { status } = await this.answer("GET");
    if (status !== 200) throw new Error(`a pipelined request got ${status}`);
  }

  private async answer(method: string): Promise<Answer> {
    const answer = await this.nextAnswer(method);
    return answer.status === 100 ? this.answer(method) : answer;
  }

  private async nextAnswer(method: string): Promise<Answer> {
    const status = Number((await this.line()).split(" ")[1]);
    const headers: Record<string, string> = {};
    for (let line = await this.line(); line !== ""; line = await this.line())
      headers[line.slice(0, line.indexOf(":")).toLowerCase()] = line.replace(/^.*?: ?/, "");
    let body = await this.take(method === "HEAD" ? 0 : Number(headers["content-length"] ?? 0));
    for (let size = Number(("transfer-encoding" in headers)); size > 0; await this.line()) {
      size = Number.parseInt(await this.line(), 16);
      body = joined(body, await this.take(size));
    }
    if (headers["connection"] === "close") this[Symbol.dispose]();
    return { status, headers, body };
  }

  private async line(): Promise<string> {
    while (!this.unread.includes("\r\n")) await this.fill();
    return (await this.take(this.unread.indexOf("\r\n") + 2)).toString("latin1").slice(0, -2);
  }

  private async take(length: number): Promise<Buffer> {
    if (this.unread.length < length) await this.fill(length - this.unread.length);
    const taken = this.unread.subarray(0, length);
    this.unread = this.unread.subarray(length);
    return taken;
  }

  /** Reads at least so many more bytes. */
  private async fill(bytes = 1): Promise<true> {
    const pieces = [this.unread];
    for (let missing = bytes; missing > 0;) {
      const { done, value } = await this.input!.next();
      if (done) throw new Error("the server closed the connection before its answer ended");
      pieces.push(value);
      missing -= value.length;
    }
    this.unread = Buffer.concat(pieces);
    return true;
  }
}

const lengthOf = (body: Buffer) => ({ "content-length": String(body.length) });

/** The extras are chunk extensions and a trailer. */
function chunked(pieces: readonly Buffer[], hasExtras: boolean): Buffer {
  const [extension, trailer] = hasExtras ? [";name=value", "x-trailer: 1\r\n"] : ["", ""];
  const chunks = pieces.flatMap((piece) => [
    `${piece.length.toString(16)}${extension}\r\n`,
    piece,
    "\r\n",
  ]);
  return joined(...chunks, `0\r\n${trailer}\r\n`);
}
