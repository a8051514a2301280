/**
 * The fourth stage of a daemon's start. It opens the peer port and the four services, and starts their
 * periodic jobs. The order matters at shutdown, which reverses it.
 */

import type { DaemonAnswer, DaemonRequest } from "../../../assembly/assemble.ts";
import { CLIENT } from "../../../base/ids.ts";
import { withFingerprint } from "../../../calls/fingerprint.ts";
import { toPromise } from "../../../host/task.ts";
import type { HttpHandler } from "../../../http/types.ts";
import type { Compactor } from "../../../operations/compaction.ts";
import { stepAside } from "../../../operations/drain.ts";
import { Finalizer } from "../../../operations/finalize.ts";
import type { LogKind } from "../../../operations/log/kind-watch.ts";
import { logAddRefusal } from "../../../operations/members/settings.ts";
import { Reservations } from "../../../operations/reservations.ts";
import { StopNotice } from "../../../operations/stop-notice.ts";
import { Zones } from "../../../operations/zones.ts";
import { EtcdHost } from "../../kv/host.ts";
import { logKindWatchOf, startLogKindChore } from "../../log/kind-chore.ts";
import { answerLog } from "../../log/log-routes.ts";
import { TermDriver } from "../../log/term-driver.ts";
import { SettingsService } from "../../settings/service.ts";
import { Volumes } from "../../volume/volumes.ts";
import { startAuthorityChore } from "../admin/authority-routes.ts";
import { startTakeOverChore } from "../admin/take-over-route.ts";
import { volumeTokenJudge } from "../admin/volume-tokens.ts";
import { startFormatChores, startUpkeepChores } from "../cluster-chores.ts";
import { compactorOf, startCompactionChore } from "../compaction-chore.ts";
import type { OpenMember, OpenServices } from "../opened.ts";
import { listenOnPeerPort } from "../peer-port.ts";
import { Scrubs } from "../scrubs.ts";
import type { DaemonState } from "../state.ts";
import { startZoneChores } from "../zone-chores.ts";
import { serve } from "./ports.ts";

export async function openServices(
  daemon: DaemonState,
  member: OpenMember,
  adminPort: number,
): Promise<OpenServices> {
  const { node, config, lifecycle, events, mark, halt, fail, s3 } = daemon;
  const { disk, log, replica, nodeParts } = member;
  s3.open(disk, replica);
  const others = { log: log.schedule, s3: s3.openTable().scrubber.schedule };

  // The volumes open after the peer port, so that they still receive acks while they stop.
  let volumes: Volumes | null = null;
  const listener = await listenOnPeerPort(daemon, member, () => volumes);
  lifecycle.defer(() => listener.close());
  daemon.finishStep("cluster");
  // At shutdown, resign after the volumes stop (they need a leader) and before the peer port closes.
  lifecycle.defer(() => lifecycle.isGraceful && toPromise(stepAside(nodeParts)));
  const finalizer = new Finalizer(nodeParts);
  const live = config.settings;
  const settings = new SettingsService({
    ...nodeParts,
    node,
    live,
    secret: s3.secret,
    events,
    renewCertificate: () => daemon.clients.renew(),
  });
  lifecycle.defer(() => settings.close());
  config.stateBackupQuorum = (quorum) => settings.change({ "merge.backupquorum": String(quorum) });
  const compactor = compactorOf(node.dir, member);
  lifecycle.defer(startCompactionChore(compactor, events));
  const etcd = await openEtcd(daemon, member, finalizer, compactor);
  volumes = openVolumes(daemon, member);
  const upkeep = followCluster(daemon, member, volumes);
  const { port, ...logParts } = await listenLog(daemon, member);
  lifecycle.defer(() => s3.close()); // S3 requests must end while the replica still runs

  const scrubs = new Scrubs({ ...nodeParts, node, disk, volumes, others, mark, fail });
  lifecycle.defer(() => scrubs.close());
  lifecycle.defer(daemon.members.follow(disk, replica));
  log.scrubber.start(log.schedule);
  const terms = new TermDriver({ config, disk, log, events, replica, halt });
  lifecycle.defer(() => terms.close());
  const ports = { peer: listener.port, admin: adminPort, log: port };
  return {
    ports,
    listener,
    etcd,
    finalizer,
    settings,
    volumes,
    ...upkeep,
    ...logParts,
    scrubs,
    terms,
  };
}

async function openEtcd(
  daemon: DaemonState,
  { disk, replica }: OpenMember,
  finalizer: Finalizer,
  compactor: Compactor,
): Promise<EtcdHost> {
  const { node, reads, clients, lifecycle } = daemon;
  const etcd = new EtcdHost({
    node,
    disk,
    replica,
    reads,
    clients,
    requests: daemon.requests,
    keepsLeases: daemon.options.keepsLeases === true,
    isReady: () => daemon.health().ready,
    defragment: () => toPromise(compactor.defragment()),
  });
  lifecycle.defer(() => etcd.close());
  lifecycle.defer(startFormatChores(finalizer, daemon.events));
  await etcd.open();
  return etcd;
}

function openVolumes(daemon: DaemonState, { disk, lanes }: OpenMember): Volumes {
  const { node, clients, lifecycle } = daemon;
  const volumes = new Volumes(node, disk, lanes.volumes);
  lifecycle.defer(() => volumes.close());
  const entrance = clients.entrance("nbd");
  volumes.listen(entrance);
  const { certificate } = clients.entrance("admin");
  volumes.admitTokens({ ...entrance, certificate }, volumeTokenJudge(daemon));
  return volumes;
}

function followCluster(
  daemon: DaemonState,
  { replica, log, nodeParts, traits }: OpenMember,
  volumes: Volumes,
): Pick<OpenServices, "zones" | "reservations" | "stopNotice"> {
  const { node, events, lifecycle } = daemon;
  const zones = new Zones(nodeParts);
  const zone = node.zone ?? (daemon.options.leavesZone === true ? "" : null);
  lifecycle.defer(startZoneChores({ node, zone, zones, replica, log, volumes, events }));
  const reservations = new Reservations({ ...nodeParts, isReady: () => daemon.health().ready });
  const stopNotice = new StopNotice(nodeParts);
  lifecycle.defer(startAuthorityChore(daemon, nodeParts, events));
  lifecycle.defer(startTakeOverChore(daemon, nodeParts));
  lifecycle.defer(startUpkeepChores(reservations, traits, log, events));
  return { zones, reservations, stopNotice };
}

async function listenLog(
  daemon: DaemonState,
  { disk, log, replica, nodeParts }: OpenMember,
): Promise<Pick<OpenServices, "logPort" | "logKinds"> & { readonly port: number }> {
  const { node, clients } = daemon;
  const { guard, growth } = log;
  const kinds = logKindWatchOf(node, disk, log, nodeParts);
  daemon.lifecycle.defer(startLogKindChore(kinds, daemon.events));
  const ask = async (body: DaemonRequest, kind: LogKind = "plain"): Promise<DaemonAnswer> => {
    if (body.kind === "add") {
      const refusal = logAddRefusal(replica, node.self.name);
      if (refusal) throw refusal;
      kinds.mustTake(kind);
    }
    return log.request(CLIENT, body);
  };
  const logPort = { node, disk, kinds, ask, growth, guard };
  const answer = answerLog(logPort);
  const timed: HttpHandler = (request) => clients.times.timed("log", () => answer(request));
  const server = await clients.listen("log", withFingerprint(node, timed));
  serve(daemon, server);
  return { logPort, logKinds: kinds, port: server.port };
}
