/**
 * The listener of an S3 port with TLS. It does the handshakes and hands the connections to a plain
 * HTTP server. The runtime's `node:https` can neither change its certificate nor bound the
 * connections that have not finished their handshake.
 */
import type { Server as HttpServer, IncomingMessage, ServerResponse } from "node:http";
import type { Server, Socket } from "node:net";
import { createServer } from "node:tls";
import type { Certificate } from "../http/certificate.ts";

export type TlsListener = {
  readonly listener: Server;
  /** To be called for every request. */
  serving(req: IncomingMessage, res: ServerResponse): void;
};

export function tlsListener(
  http: HttpServer,
  certificate: () => Certificate,
  { headMs, keepAliveMs }: { readonly headMs: number; readonly keepAliveMs: number },
): TlsListener {
  let current = certificate();
  const listener = createServer({ ...current.pem, handshakeTimeout: headMs, noDelay: true });
  listener.prependListener("connection", () => {
    if (certificate() === current) return;
    current = certificate();
    listener.setSecureContext(current.pem);
  });
  listener.on("tlsClientError", (_, socket) => socket.destroy());

  // The HTTP server has no deadline for the head on a connection that it did not accept itself.
  const states = new WeakMap<Socket, { openCount: number; timer?: Timer }>();
  listener.on("secureConnection", (socket) => {
    const state = { openCount: 0, timer: setTimeout(() => socket.destroy(), headMs) };
    states.set(socket, state);
    socket.once("close", () => clearTimeout(state.timer));
    http.emit("connection", socket);
  });
  const serving = ({ socket }: IncomingMessage, res: ServerResponse): void => {
    const state = states.get(socket);
    if (state === undefined) return;
    clearTimeout(state.timer);
    state.openCount++;
    res.once("close", () => {
      if (--state.openCount === 0 && !socket.destroyed)
        state.timer = setTimeout(() => socket.destroy(), keepAliveMs + headMs);
    });
  };
  return { listener, serving };
}
