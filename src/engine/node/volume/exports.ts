/**
 * The NBD exports of a node: every volume by its name, and `NAME@MIRROR` for one mirror alone.
 * Opening a volume waits for its owner, through a takeover if there is one, and then serves the
 * client here or relays it.
 */
import type { NodeId } from "../../base/ids.ts";
import { mirrorDisk } from "../../volume/mirror-disk.ts";
import type { Export, Terms } from "../../volume/nbd/handshake.ts";
import type { Transport } from "../../volume/nbd/output.ts";
import { Session, type SessionOptions } from "../../volume/nbd/session.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { sleep, type Task, until } from "../../volume/task.ts";
import type { Request, RequestOf } from "../../wire/messages.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import type { Channel } from "../link/channel.ts";
import type { StreamHooks } from "../link/listener.ts";
import type { ClientSocket, Served } from "./client-socket.ts";
import { RELAY_ACCEPTED, Relay, relayTransport } from "./relay.ts";

/** A client waits this long for an owner: enough for an election and a takeover after it. */
export const OPEN_MS = 15_000;
const RETRY_MS = 20;
const REFRESH_MS = 250;
/** Clients that other nodes relay to this one. */
const RELAYED_MAX = 256;

export type VolumeExport = Export & { readonly map: VolumeMap; readonly mirror: NodeId | null };
/** Starts serving a client whose handshake has ended. */
export type Opened = { serve(client: ClientSocket): Served; cancel(): void };
export type Dial = (to: NodeId, first: Request, hooks: StreamHooks) => Channel | null;

export class Exports {
  private readonly node: VolumeNode;
  private readonly dial: Dial;
  /** By the id of their volume. */
  private readonly relays = new Map<Relay, number>();
  private relayedCount = 0;

  constructor(node: VolumeNode, dial: Dial) {
    this.node = node;
    this.dial = dial;
  }

  *list(): Task<VolumeExport[]> {
    yield* until((done) => this.node.refresh(done));
    return this.node.maps().map((map) => exportOf(map, null));
  }

  /** The empty name is the oldest volume. Returns why not, if there is no such export. */
  *find(name: string): Task<VolumeExport | string> {
    const [volume = "", mirror = null, ...rest] = name.split("@");
    const { host } = this.node;
    const untilMs = host.nowMs() + OPEN_MS / 2;
    for (;;) {
      yield* until((done) => this.node.refresh(done));
      const map = this.node.maps().find((each) => volume === "" || each.name === volume);
      if (map !== undefined && rest.length === 0) {
        const isKnown = mirror === null || map.mirrors.some(({ node }) => node === mirror);
        return isKnown
          ? exportOf(map, mirror as NodeId | null)
          : `${map.name} has mirrors on ${map.mirrors.map(({ node }) => node).join(", ")}`;
      }
      if (this.node.isCurrent || rest.length > 0)
        return "no such volume; `cairn volume list` shows them";
      if (host.nowMs() >= untilMs)
        return "this node does not know the volume, and has no Paxos quorum to ask";
      yield* sleep(host, REFRESH_MS, "export");
    }
  }

  /** Returns why not, if the volume has no owner in time. */
  *open(served: VolumeExport, terms: Terms, client: ClientSocket): Task<Opened | string> {
    const { node } = this;
    const { host } = node;
    const { id, name } = served.map;
    const mapNow = (): VolumeMap | undefined => node.watches.get(id)?.map;
    if (served.mirror !== null) {
      const disk = mirrorDisk(node.calls, () => mapNow() ?? served.map, served.mirror);
      return this.local(served, terms, () => disk);
    }
    let refreshMs = 0;
    for (const untilMs = host.nowMs() + OPEN_MS; host.nowMs() < untilMs && !node.isStopping; ) {
      const map = mapNow();
      if (map === undefined) return `${name} was deleted`;
      const owner = node.owners.get(id);
      if (owner?.state.phase === "active")
        return this.local(served, terms, (session) => owner.connect(session));
      if (host.nowMs() >= refreshMs) {
        refreshMs = host.nowMs() + REFRESH_MS;
        node.wake(map);
        node.refresh();
      }
      const relay =
        map.epoch > 0 && map.owner !== host.self
          ? yield* this.relay(map, terms, client, untilMs)
          : null;
      if (relay !== null) return relay;
      yield* sleep(
        host,
        map.owner === host.self || map.epoch === 0 ? RETRY_MS : 5 * RETRY_MS,
        "export",
      );
    }
    return node.isStopping
      ? "this node is stopping"
      : `${name} is suspended, or its owner takes no more clients; see \`cairn volume status ${name}\``;
  }

  /** Serves a client that another node relays. Closes the link if this node is not the owner. */
  accept(
    from: NodeId,
    { volume, client, isStructured, hasContext }: RequestOf<"volume.relay">,
    channel: Channel,
  ): StreamHooks {
    const owner = this.node.owners.get(volume);
    if (
      owner?.state.phase !== "active" ||
      this.node.isStopping ||
      this.relayedCount >= RELAYED_MAX
    ) {
      channel.close();
      return { frame() {}, drained() {}, closed() {} };
    }
    this.relayedCount++;
    channel.send([RELAY_ACCEPTED]);
    const drained = (): void => session.drained();
    const transport = relayTransport(channel, { drained, closed: () => this.relayedCount-- });
    const served = exportOf(owner.state.map, null);
    const session = this.session(
      `${client} via ${from}`,
      transport,
      served,
      { isStructured, hasContext },
      (each) => owner.connect(each),
    );
    return { frame: (payload) => session.push(payload), drained, closed: () => session.close() };
  }

  /** Ends the relays to an owner that has been replaced: a paused one would never close them. */
  review(): void {
    for (const [relay, id] of this.relays) {
      if (this.node.watches.get(id)?.map.epoch !== relay.epoch) relay.close();
      if (relay.state === "closed") this.relays.delete(relay);
    }
  }

  private local(served: VolumeExport, terms: Terms, connect: SessionOptions["connect"]): Opened {
    return {
      serve: (client) => this.session(client.id, client, served, terms, connect),
      cancel() {},
    };
  }

  private session(
    id: string,
    transport: Transport,
    served: Export,
    terms: Terms,
    connect: SessionOptions["connect"],
  ): Session {
    return new Session({ host: this.node.host, id, transport, served, terms, connect });
  }

  private *relay(
    map: VolumeMap,
    terms: Terms,
    client: ClientSocket,
    untilMs: number,
  ): Task<Opened | null> {
    const { host } = this.node;
    const first = { kind: "volume.relay", volume: map.id, client: client.id, ...terms } as const;
    const relay = new Relay(map.epoch, (hooks) => this.dial(map.owner as NodeId, first, hooks));
    this.relays.set(relay, map.id);
    for (
      let waitMs = 1;
      relay.state === "opening" && host.nowMs() < untilMs && !client.isClosing;
      waitMs = Math.min(2 * waitMs, RETRY_MS)
    )
      yield* sleep(host, waitMs, "export");
    if (relay.state !== "open") {
      relay.close();
      return null;
    }
    return {
      serve(socket) {
        relay.attach(socket);
        return relay;
      },
      cancel: () => relay.close(),
    };
  }
}

function exportOf(map: VolumeMap, mirror: NodeId | null): VolumeExport {
  const nodes = map.mirrors.map(({ node }) => node).join(", ");
  return {
    name: mirror === null ? map.name : `${map.name}@${mirror}`,
    description:
      mirror === null
        ? `Cairn volume with mirrors on ${nodes}`
        : `read-only view of the mirror on ${mirror}`,
    sizeBytes: map.sizeBytes,
    isReadOnly: mirror !== null,
    map,
    mirror,
  };
}
