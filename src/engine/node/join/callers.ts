/**
 * Finds a cluster that counts on an empty node although the node's list of peers names none of its
 * members. They keep trying to open a link to it (docs/design/founding.md).
 */
import { HELLO_BYTES } from "../../wire/handshake.ts";
import { type Endpoint, listenError } from "../os/endpoint.ts";
import { pause } from "../os/pause.ts";

/** Members try again at least every two seconds. */
export const LISTEN_MS = 3_000;

/** The address of someone who began a link's handshake at `peer`, or null. Throws CANNOT_LISTEN. */
export async function callerAt(peer: Endpoint, signal: AbortSignal): Promise<string | null> {
  const heard = new AbortController();
  let caller: string | null = null;
  const data = (socket: Bun.Socket, bytes: Uint8Array): void => {
    if (bytes.length === HELLO_BYTES) {
      caller = socket.remoteAddress;
      heard.abort();
    }
    socket.terminate();
  };
  let listener: Bun.TCPSocketListener;
  try {
    listener = Bun.listen({ hostname: peer.host, port: peer.port, socket: { data } });
  } catch (cause) {
    throw listenError(peer, cause);
  }
  await pause(LISTEN_MS, AbortSignal.any([signal, heard.signal]));
  listener.stop(true);
  return caller;
}
