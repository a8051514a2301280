/**
 * Keeps track of who calls the peer port. Members keep trying to open a link to a node, so a call shows
 * that they run even if the node does not list them or cannot reach them (docs/design/founding.md).
 */
import { HELLO_BYTES } from "../../wire/handshake.ts";
import { type Endpoint, listenError } from "../os/endpoint.ts";

/** Members try again at least every two seconds. */
export const LISTEN_MS = 3_000;
/** A caller counts for this long, so that a busy one is not taken for stopped. */
const RECENT_MS = 5_000;
const CALLER_COUNT_MAX = 256;

/** The recent callers of a port that has just been opened. */
export class Callers {
  private readonly sinceMs = performance.now();
  private readonly lastCallMs = new Map<string, number>();

  heard(caller: string): void {
    if (this.lastCallMs.size >= CALLER_COUNT_MAX) this.lastCallMs.clear();
    this.lastCallMs.set(caller, performance.now());
  }

  get wasCalled(): boolean {
    return this.lastCallMs.size > 0;
  }

  /** Null until every member has had time to call. */
  recent(withinMs = RECENT_MS): string[] | null {
    const nowMs = performance.now();
    if (nowMs - this.sinceMs < LISTEN_MS) return null;
    return [...this.lastCallMs].flatMap(([caller, atMs]) =>
      nowMs - atMs < withinMs ? caller : [],
    );
  }
}

export type CallWatch = { readonly callers: Callers; close(): void };

/** For a node without links: notes the address of whoever begins a handshake. Throws CANNOT_LISTEN. */
export function watchCalls(peer: Endpoint): CallWatch {
  const callers = new Callers();
  const data = (socket: Bun.Socket, bytes: Uint8Array): void => {
    if (bytes.length === HELLO_BYTES) callers.heard(socket.remoteAddress);
    socket.terminate();
  };
  try {
    const listener = Bun.listen({ hostname: peer.host, port: peer.port, socket: { data } });
    return { callers, close: () => listener.stop(true) };
  } catch (cause) {
    throw listenError(peer, cause);
  }
}
