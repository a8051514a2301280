/**
 * A router that forgets its connections, as after a restart. Those that were open drop every frame in
 * silence, and new ones work. A connection is replaced only when its client finds it dead: by the real
 * `LinkWatch` if it sends, and otherwise by TCP's keepalive. Healing the network does not help.
 */
import type { NodeId } from "../../base/ids.ts";
import { DEAD_LINK_MS, IDLE_LINK_MS, LinkWatch } from "../../host/link-watch.ts";
import { connectionKindOf } from "./link-queues.ts";
import type { Frame } from "./network.ts";

/** What the router needs of its world. A client is a process instance. */
type RouterHost = {
  nowMs(): number;
  /** Runs `work` as a timer of the client. Returns a function that cancels it. */
  after(client: number, ms: number, work: () => void): () => void;
  lose(client: number, server: NodeId): void;
};

/** The forgotten connections from one client to one server, by their kind. */
type Forgotten = {
  /** Those on which the client has sent since. Null once it has dialled again. */
  readonly used: Map<string, LinkWatch | null>;
  hasIdleOnes: boolean;
};

export class Router {
  private readonly host: RouterHost;
  private readonly forgotten = new Map<string, Forgotten>();

  constructor(host: RouterHost) {
    this.host = host;
  }

  forget(client: number, server: NodeId): void {
    const key = `${client} ${server}`;
    const stillDead = [...(this.forgotten.get(key)?.used ?? [])].filter(([, watch]) => watch);
    const links = { used: new Map(stillDead), hasIdleOnes: true };
    this.forgotten.set(key, links);
    this.host.after(client, IDLE_LINK_MS + DEAD_LINK_MS, () => {
      links.hasIdleOnes = false;
      this.host.lose(client, server);
    });
  }

  /** Whether the frame is on a forgotten connection, and so never arrives. */
  drops({ client, server, toward, kind, requestId }: Frame): boolean {
    const links = this.forgotten.size === 0 ? undefined : this.forgotten.get(`${client} ${server}`);
    if (links === undefined) return false;
    const connection = connectionKindOf(kind);
    if (!links.used.has(connection) && links.hasIdleOnes) {
      if (toward === "client") return true;
      links.used.set(connection, this.watch(client, server, connection));
    }
    const watch = links.used.get(connection) ?? null;
    if (toward === "server" && connection === "volume") watch?.sentOneWay();
    else if (toward === "server") watch?.sentRequest(requestId);
    return watch !== null;
  }

  private watch(client: number, server: NodeId, connection: string): LinkWatch {
    const { host } = this;
    const timer = (ms: number, _name: string, work: () => void) => host.after(client, ms, work);
    return new LinkWatch({ monotonicMs: () => host.nowMs(), timer }, () => {
      this.forgotten.get(`${client} ${server}`)?.used.set(connection, null);
      host.lose(client, server);
    });
  }
}
