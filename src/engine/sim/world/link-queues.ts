/**
 * The queues of simulated links that have a rate. Each connection sends its frames in order, as TCP
 * does. The connections that are sending when a frame is queued share the rate equally.
 */
import { linkPurposeOf } from "../../wire/paxos-messages.ts";

/** What a queue needs to know of a frame. */
type Frame = Readonly<Record<"from" | "to" | "toward" | "kind", string>> & {
  readonly client: number;
  readonly bytes: Uint8Array;
};

/** A frame waits at most this long behind the packets of other connections. */
const SHARED_QUEUE_MS = 50;
const BYTES_PER_MS_AT_ONE_MBIT = 125;

/** Names a frame's connection. A real node has separate ones for volumes, for chunks and for each `LinkPurpose`. */
export const connectionKindOf = (kind: string): string =>
  /^(volume|chunk)\./.exec(kind)?.[1] ?? linkPurposeOf(kind);

const connectionOf = ({ client, toward, kind }: Frame): string =>
  `${client} ${toward} ${connectionKindOf(kind)}`;

export class LinkQueues {
  /** The total bytes of the frames sent over rate-limited links. */
  sentBytes = 0;
  /** For each route, the time at which each of its busy connections has sent everything. */
  private readonly routes = new Map<string, Map<string, number>>();

  /** Queues the frame, and returns how long it takes until its last byte is sent. */
  add(frame: Frame, mbitPerSecond: number, nowMs: number): number {
    const busy = this.routes.getOrInsertComputed(`${frame.from} ${frame.to}`, () => new Map());
    for (const [connection, untilMs] of busy) if (untilMs <= nowMs) busy.delete(connection);
    const own = connectionOf(frame);
    const startMs =
      busy.get(own) ?? Math.min(nowMs + SHARED_QUEUE_MS, Math.max(nowMs, ...busy.values()));
    const sharerCount = 1 + [...busy.values()].filter((untilMs) => untilMs > startMs).length;
    const bytesPerMs = (mbitPerSecond * BYTES_PER_MS_AT_ONE_MBIT) / sharerCount;
    const endMs = startMs + frame.bytes.length / bytesPerMs;
    busy.set(own, endMs);
    this.sentBytes += frame.bytes.length;
    return Math.floor(endMs - nowMs);
  }
}
