/** Frames of HTTP/2 for tests, and a client that talks to a session in memory. */
import {
  FLAG,
  FRAME,
  HTTP2_ERROR,
  HTTP2_PREFACE,
  SETTING,
} from "../../src/engine/http/http2/frames.ts";
import { encodeHeaders } from "../../src/engine/http/http2/hpack.ts";
import { type Http2Application, Http2Session } from "../../src/engine/http/http2/session.ts";
import type { Http2Stream } from "../../src/engine/http/http2/stream.ts";

export type Frame = { type: number; flags: number; id: number; payload: Buffer };

export const word = (value: number): Buffer =>
  Buffer.from(value.toString(16).padStart(8, "0"), "hex");
export function frame(type: number, flags: number, id: number, ...parts: Uint8Array[]): Buffer {
  const payload = Buffer.concat(parts);
  return Buffer.concat([
    word(payload.length).subarray(1),
    Buffer.of(type, flags),
    word(id),
    payload,
  ]);
}
export const setting = (name: keyof typeof SETTING, value: number): Buffer =>
  frame(FRAME.settings, 0, 0, Buffer.of(0, SETTING[name]), word(value));
export const credit = (id: number, bytes: number): Buffer =>
  frame(FRAME.windowUpdate, 0, id, word(bytes));
export const data = (id: number, length: number, flags = 0): Buffer =>
  frame(FRAME.data, flags, id, Buffer.alloc(length, id));
export const POST = { ":method": "POST", ":scheme": "http", ":path": "/" };
export const request = (id: number, more = {}, flags = 0): Buffer =>
  frame(FRAME.headers, FLAG.endHeaders | flags, id, encodeHeaders({ ...POST, ...more }));
export const PING = frame(FRAME.ping, 0, 0, Buffer.alloc(8, 7));
export const GREETING = Buffer.concat([HTTP2_PREFACE, frame(FRAME.settings, 0, 0)]);

/** The complete frames at the start of `bytes`. */
export function framesIn(bytes: Buffer): Frame[] {
  const frames: Frame[] = [];
  for (let at = 0; at + 9 <= bytes.length;) {
    const end = at + 9 + bytes.readUIntBE(at, 3);
    if (end > bytes.length) break;
    const [type, flags, id] = [bytes[at + 3]!, bytes[at + 4]!, bytes.readUInt32BE(at + 5)];
    frames.push({ type, flags, id, payload: bytes.subarray(at + 9, end) });
    at = end;
  }
  return frames;
}

/** The errors among frames, such as "reset 1 protocol" and "goAway calm". */
export const errorsIn = (frames: readonly Frame[]): string[] =>
  frames.flatMap(({ type, id, payload }) => {
    const nameAt = (at: number) =>
      Object.entries(HTTP2_ERROR).find(([, code]) => code === payload.readUInt32BE(at))?.[0];
    if (type === FRAME.reset) return `reset ${id} ${nameAt(0)}`;
    return type === FRAME.goAway ? `goAway ${nameAt(4)}` : [];
  });

/** Answers each request with its body, once that is complete. It never renews a window. */
export class Echo implements Http2Application {
  readonly streams = new Map<number, Http2Stream>();
  /** What the listeners were told, in order. */
  readonly heard: string[] = [];
  isServing = true;

  canServe(): boolean {
    return this.isServing;
  }

  open(stream: Http2Stream, headers: ReadonlyMap<string, string>): void {
    const { id } = stream.response;
    const parts: Buffer[] = [];
    const hear = (what: string): void => {
      if (!this.streams.has(id)) throw new Error(`stream ${id} is closed, and is told: ${what}`);
      if (what !== "sent") this.heard.push(`${id} ${what}`);
    };
    this.streams.set(id, stream);
    hear([...headers].join(" "));
    stream.listener = {
      take: (bytes, from, to) => {
        parts.push(Buffer.from(bytes.subarray(from, to)));
        hear(`took ${to - from} ${Bun.hash(parts.at(-1)!)}`);
      },
      inputEnded: () => {
        hear("ended");
        stream.respond(encodeHeaders({ ":status": "200" }));
        for (const part of parts) stream.send(part);
        stream.end(encodeHeaders({ done: "1" }));
      },
      sent: () => hear("sent"),
      check: (nowMs) => nowMs < id,
      close: () => {
        hear("closed");
        this.streams.delete(id);
      },
    };
  }
}

export class Peer {
  readonly echo = new Echo();
  readonly writes: Buffer[] = [];
  private isDue = false;
  readonly session = new Http2Session(this.echo, () => {
    this.isDue = true;
  });

  /** Sends bytes in one read, and returns all that the session then has to say. */
  send(...parts: Buffer[]): Frame[] {
    const from = this.writes.length;
    this.session.receive(Buffer.concat(parts));
    for (this.session.process(); this.isDue; this.session.process()) {
      this.isDue = false;
      this.session.flush((bytes) => this.writes.push(Buffer.from(bytes)));
    }
    return framesIn(Buffer.concat(this.writes.slice(from)));
  }

  static greeted(): Peer {
    const peer = new Peer();
    peer.send(GREETING);
    return peer;
  }
}
