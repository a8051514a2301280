/**
 * The NBD exports of a node: every volume by its name, `NAME:SNAPSHOT`, and `NAME@MIRROR` for one
 * mirror alone.
 * Opening a volume waits for its owner, through a takeover if there is one. This node's gateway then
 * serves the client.
 */

import type { NodeId } from "../../base/ids.ts";
import { Countdown } from "../../host/countdown.ts";
import { sleep } from "../../host/host.ts";
import { allOf, type Task, TaskScope, taskOf, until } from "../../host/task.ts";
import type { ClientSocket, NbdClientHandler } from "../../os/client-socket.ts";
import { isLoopback } from "../../os/endpoint.ts";
import { hostAliasesOf } from "../../os/own-name.ts";
import { admitsWriter, resolveAlias, type VolumeCaller } from "../../volume/access.ts";
import { claimAdmits } from "../../volume/assignment/rules.ts";
import type { Connection } from "../../volume/attach/connection.ts";
import { lineageOf } from "../../volume/attach/lineage.ts";
import type { Disk } from "../../volume/disk.ts";
import { requestExtents, snapshotDisk } from "../../volume/layers/snapshot-disk.ts";
import { readySnapshots } from "../../volume/layers/tree.ts";
import { mirrorDisk } from "../../volume/mirror-disk.ts";
import { isRetired, volumeNamed } from "../../volume/names.ts";
import type { FetchChanges } from "../../volume/nbd/block-status.ts";
import type { Export, ExportRefusal, NegotiatedOptions } from "../../volume/nbd/handshake.ts";
import { NbdSession, type SessionOptions } from "../../volume/nbd/session.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { CompleteVolumes, unfinishedText } from "../../volume/operator/restoring.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";

/** How long an NBD client waits for a volume to get an owner: enough for an election and a takeover. */
const OPEN_MS = 15_000;
const RETRY_MS = 20;
const REFRESH_MS = 250;
const ID_CHARS_MAX = 128;

/** The prefix of the NBD metadata context for changed blocks, as qemu and its backup tools expect it. */
const CHANGES = "qemu:dirty-bitmap:";

export type VolumeExport = Export & {
  readonly map: VolumeMap;
  readonly mirror: NodeId | null;
  /** The ID of the exported snapshot, or 0 for the volume itself. */
  readonly snapshot: number;
  /** For an exclusive volume, the name and the addresses of each member's machine. */
  readonly machines?: readonly (readonly string[])[];
};
/** An NBD export that was opened for a client. `serve` starts the session once the handshake has ended. */
export type OpenedExport = {
  readonly served: Export;
  serve(client: ClientSocket): NbdClientHandler;
  cancel(): void;
};

const unknown = (refused: string): ExportRefusal => ({ refused, isTemporary: false });
const notNow = (refused: string): ExportRefusal => ({ refused, isTemporary: true });
const STOPPING = notNow("this node is stopping");

export class NbdExports {
  private readonly node: VolumeNode;
  private readonly addressOf: (node: NodeId) => string;
  private readonly complete: CompleteVolumes;

  constructor(node: VolumeNode, addressOf: (node: NodeId) => string) {
    this.node = node;
    this.complete = new CompleteVolumes(node);
    this.addressOf = addressOf;
  }

  get isStopping(): boolean {
    return this.node.isStopping;
  }

  /** Whether this worker thread hosts the volume. */
  isHere({ name }: VolumeMap): boolean {
    return this.node.host.lane.has(name);
  }

  *list(): Task<VolumeExport[]> {
    yield* until((done) => this.node.refresh(done));
    const maps = this.node.maps();
    const refusals = yield* allOf(maps.map((map) => this.refusalOfUnfinished(map)));
    return maps.filter((_, at) => refusals[at] === null).map((map) => exportOf(map, null));
  }

  /** Looks up an NBD export. The empty name means the only volume, unless a default volume was ever deleted. */
  *find(name: string): Task<VolumeExport | ExportRefusal> {
    const { node } = this;
    using wait = new Countdown(node.host, OPEN_MS / 2);
    while (!this.isStopping) {
      yield* until((done) => node.refresh(done));
      const { isCurrent } = node;
      const found = yield* this.lookUp(name, isCurrent);
      if (!("refused" in found)) return yield* this.withMachines(found);
      // Without a quorum, a refusal may come from a replica that is behind or is being synchronised.
      if (isCurrent || wait.isOver) return found;
      yield* sleep(node.host, REFRESH_MS, "export");
    }
    return STOPPING;
  }

  /** Adds the members' addresses, since a client on a member is known by name there, and by IP address elsewhere. */
  private *withMachines(served: VolumeExport): Task<VolumeExport> {
    if (served.map.exclusive === undefined || served.isReadOnly) return served;
    const { host } = this.node;
    const hosts = host.members().map((member) => this.addressOf(member));
    return { ...served, machines: yield* taskOf(hostAliasesOf(this.addressOf(host.self), hosts)) };
  }

  private *lookUp(name: string, isCurrent: boolean): Task<VolumeExport | ExportRefusal> {
    const [path = "", mirror = null, ...rest] = name.split("@");
    const [, volume = "", snapshot] = /^([^:]*)(?::(.*))?$/s.exec(path) ?? [];
    const map = volumeNamed(this.node.maps(), volume);
    if (map === "ambiguous")
      return unknown(
        "no volume was named, and there are several; put the name after the port, as in nbd://HOST:PORT/NAME, and see `cairn volume list`",
      );
    if (map === undefined || rest.length > 0)
      return isCurrent || rest.length > 0
        ? unknown("no such volume; `cairn volume list` shows them")
        : notNow("this node does not know the volume, and has no Paxos quorum to ask");
    // A deletion retires the default name before it removes the volume, so check that after reading the
    // maps.
    if (volume === "" && (yield* isRetired(this.node, "")))
      return unknown("the default volume was deleted; name the volume that you want");
    const refusal = yield* this.refusalOfUnfinished(map);
    if (refusal !== null) return refusal;
    if (snapshot !== undefined)
      return mirror === null
        ? snapshotExport(map, snapshot, isCurrent)
        : unknown("a snapshot cannot be read from one mirror alone");
    const isKnown = mirror === null || map.mirrors.some(({ node }) => node === mirror);
    return isKnown
      ? exportOf(map, mirror as NodeId | null)
      : unknown(`${map.name} has mirrors on ${map.mirrors.map(({ node }) => node).join(", ")}`);
  }

  /** Describes an export from the volume map alone, so that a query neither wakes a volume nor awaits its owner. */
  describe(served: VolumeExport, terms: NegotiatedOptions, client: ClientSocket): Export {
    const caller = this.callerOf(served, client, terms);
    const isAdmitted =
      claimAdmits(served.map, caller.id) && admitsWriter(served.map.exclusive, caller);
    return { ...served, isReadOnly: served.isReadOnly || !isAdmitted };
  }

  *open(
    served: VolumeExport,
    terms: NegotiatedOptions,
    client: ClientSocket,
  ): Task<OpenedExport | ExportRefusal> {
    const { node } = this;
    const { host } = node;
    const { id, name } = served.map;
    if (this.isStopping) return STOPPING;
    if (served.isReadOnly) {
      const openDisk = (): Disk =>
        served.mirror === null
          ? snapshotDisk(node, id, served.snapshot)
          : mirrorDisk(node, () => node.mapOf(id) ?? served.map, served.mirror);
      const serve = (socket: ClientSocket): NbdClientHandler =>
        this.session(socket, served, terms, openDisk);
      return { served, serve, cancel() {} };
    }
    const gateway = node.gatewayOf(served.map);
    const caller = this.callerOf(served, client, terms);
    const connection = gateway.join(caller.id, caller.host);
    using wait = new Countdown(host, OPEN_MS);
    for (let waitMs = 1; connection.state === "joining"; waitMs = Math.min(2 * waitMs, RETRY_MS)) {
      if (node.mapOf(id) === undefined || this.isStopping || client.isClosing || wait.isOver) break;
      yield* sleep(host, waitMs, "export");
      gateway.uplink.open();
    }
    if (connection.state === "open") {
      const lineage = terms.tag && {
        lineage: lineageOf(node.mapOf(id) ?? served.map, gateway.history, connection),
      };
      // Keep the read-only flag from `INFO`, even if the exclusive writer has changed. The owner checks
      // each write.
      const isReadOnly = terms.isReadOnly ?? connection.isReadOnly;
      const granted = { ...served, isReadOnly, ...lineage };
      const serve = (socket: ClientSocket): NbdClientHandler =>
        this.session(socket, granted, terms, attachTo(connection));
      return { served: granted, serve, cancel: () => connection.close() };
    }
    const hasOwner = gateway.uplink.stream !== null;
    connection.close();
    if (node.mapOf(id) === undefined) return unknown(`${name} was deleted`);
    if (this.isStopping) return STOPPING;
    const why = !hasOwner
      ? "is suspended, or its owner cannot be reached"
      : served.map.exclusive === undefined
        ? "its owner has not admitted this client yet"
        : "its owner has not admitted this client yet: another process with the same identity may hold it";
    return notNow(`${name} exists, but ${why}; see \`cairn volume status ${name}\``);
  }

  private *refusalOfUnfinished(map: VolumeMap): Task<ExportRefusal | null> {
    const isComplete = yield* this.complete.has(map);
    if (isComplete === null) return notNow("this node cannot read its store now");
    return isComplete ? null : notNow(`${unfinishedText(map.name)}; see \`cairn doctor\``);
  }

  private callerOf(
    served: VolumeExport,
    { id }: ClientSocket,
    { tag = "" }: NegotiatedOptions,
  ): VolumeCaller {
    const caller = { id: id + tag, host: this.hostOf(id) };
    const aliases = served.machines?.find((names) => names.includes(caller.host));
    const { exclusive } = served.map;
    return aliases && exclusive ? resolveAlias(exclusive, caller, aliases) : caller;
  }

  /** Identifies a client's machine. A loopback address means a different host on each gateway. */
  private hostOf(clientId: string): string {
    const address = clientId.slice(0, clientId.lastIndexOf(":")).replace(/^::ffff:/, "");
    const machine = this.addressOf(this.node.host.self);
    return isLoopback(address) && !isLoopback(machine) ? machine.slice(0, ID_CHARS_MAX) : address;
  }

  private session(
    socket: ClientSocket,
    served: VolumeExport,
    terms: NegotiatedOptions,
    connect: SessionOptions["connect"],
  ): NbdSession {
    const { node } = this;
    const { map, snapshot } = served;
    const changes: FetchChanges = (context, range, done) => {
      const since = readySnapshots(map).find(({ name }) => CHANGES + name === context);
      if (since === undefined) done(null);
      else
        new TaskScope().run(
          requestExtents(node, { volume: map.id, snapshot, range }, since.id),
          done,
        );
    };
    const { id } = socket;
    return new NbdSession({
      host: node.host,
      id,
      transport: socket,
      served,
      terms,
      changes,
      connect,
    });
  }
}

const attachTo =
  (connection: Connection): SessionOptions["connect"] =>
  (client) => {
    connection.client = client;
    return connection;
  };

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
    hasOneWriter: map.exclusive !== undefined,
    changeContexts: mirror === null ? readySnapshots(map).map(({ name }) => CHANGES + name) : [],
    map,
    mirror,
    snapshot: 0,
  };
}

function snapshotExport(
  map: VolumeMap,
  name: string,
  isCurrent: boolean,
): VolumeExport | ExportRefusal {
  const found = readySnapshots(map).find((each) => each.name === name);
  if (found === undefined)
    return isCurrent
      ? unknown(`no such snapshot; \`cairn volume snapshot list ${map.name}\` shows them`)
      : notNow("this node does not know the snapshot, and has no Paxos quorum to ask");
  return {
    ...exportOf(map, null),
    name: `${map.name}:${name}`,
    description: `snapshot of ${new Date(found.takenMs).toISOString()}`,
    sizeBytes: found.sizeBytes,
    isReadOnly: true,
    snapshot: found.id,
  };
}
