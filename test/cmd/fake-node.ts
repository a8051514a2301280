/** A node that is only a socket, for clients whose node hangs or breaks off: what it says to each request, and what it was asked. */
import type { ClientCluster, ClientNode } from "../../src/engine/client/cluster.ts";

/** Written as it is; null cuts the connection, an empty text leaves the client waiting. */
export type Reply = (head: string) => string | null | Promise<string | null>;

export class FakeNode implements Disposable {
  /** `PUT /kv/%6b` */
  readonly asked: string[] = [];
  /** Connections that the network has forgotten: what arrives on them is lost. */
  private readonly forgotten = new Set<object>();
  private readonly accepted: object[] = [];
  readonly client: ClientNode;
  private readonly server: Bun.TCPSocketListener;

  constructor(id: string, reply: Reply) {
    this.server = Bun.listen({
      hostname: "127.0.0.1",
      port: 0,
      socket: {
        open: (socket) => void this.accepted.push(socket),
        data: async (socket, data) => {
          if (this.forgotten.has(socket)) return;
          const head = data.toString("latin1");
          const [, request] = /^([A-Z]+ \S+) HTTP/.exec(head) ?? [];
          if (request === undefined) return; // a body on its own
          this.asked.push(request);
          const said = await reply(head);
          if (said === null) socket.terminate();
          else socket.write(said);
        },
      },
    });
    this.client = {
      id,
      admin: `http://127.0.0.1:${this.server.port}`,
      log: null,
      dir: null,
      token: null,
    };
  }

  /** The open connections go silent, as behind a router that has restarted. New ones work. */
  forgetConnections(): void {
    for (const socket of this.accepted) this.forgotten.add(socket);
  }

  /** New connections are refused; those that are there stay. */
  stopListening(): void {
    this.server.stop();
  }

  [Symbol.dispose](): void {
    this.server.stop(true);
  }
}

export const clusterOf = (...nodes: readonly FakeNode[]): ClientCluster => ({
  name: "made-up",
  vkey: null,
  nodes: nodes.map(({ client }) => client),
});

export const answer = (
  body: string,
  headers: Readonly<Record<string, string | number>> = {},
): string =>
  [
    "HTTP/1.1 200 OK",
    `content-length: ${body.length}`,
    ...Object.entries(headers).map(([name, value]) => `${name}: ${value}`),
    "",
    body,
  ].join("\r\n");

/** Answers with the JSON for the request's method and path, or else with an empty object. */
export const routed =
  (bodies: () => Readonly<Record<string, object>>): Reply =>
  (head) =>
    answer(JSON.stringify(bodies()[/^\S+ [^\s?]+/.exec(head)?.[0] ?? ""] ?? {}));
