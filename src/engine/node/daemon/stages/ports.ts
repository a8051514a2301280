/**
 * The first stage of a daemon's start. It locks the directory, starts the worker threads, and opens the
 * ports that answer while the node waits: the admin port, S3, the console and websites.
 */

import { join } from "node:path";
import { CLIENT } from "../../../base/ids.ts";
import { withFingerprint } from "../../../calls/fingerprint.ts";
import { removeRunning } from "../../../config/running.ts";
import { lockFile } from "../../../os/lock.ts";
import { makeDataPrivate } from "../../directory/private-data.ts";
import type { HttpServer } from "../../http/server.ts";
import { claimedDiskOf } from "../../join/deps.ts";
import { Lanes } from "../../lane/lanes.ts";
import type { LaneKind } from "../../lane/protocol.ts";
import { rejectDuplicateNode } from "../../replica/twin.ts";
import { adminHandler } from "../admin/port.ts";
import { withRelay } from "../admin/relay-route.ts";
import type { OpenLanes } from "../opened.ts";
import { checkLoopbackNames } from "../own-names.ts";
import { type DaemonState, notOpenError } from "../state.ts";
import { reportToSupervisor } from "../supervisor.ts";
import { watchTokens } from "../token-watch.ts";
import { warnOfWeakFlush } from "../weak-flush.ts";

/** Requests that are open when the node is told to stop get this long to finish. */
const GRACE_MS = 2_000;

export type OpenPorts = {
  readonly adminPort: number;
  readonly lanes: OpenLanes;
  /** Whether a previous node directory has claimed a data disk. The data disks are then still closed. */
  readonly hasMarkedDisk: boolean;
};

export async function openPorts(daemon: DaemonState): Promise<OpenPorts> {
  const { node, options, lifecycle, clients, events, s3 } = daemon;
  const lock = await lockFile(join(node.dir, "lock.node"), { busy: "NODE_RUNNING" });
  lifecycle.defer(() => lock.release());
  lifecycle.defer(reportToSupervisor(() => daemon.health()));
  makeDataPrivate(node);
  daemon.requests.open();
  lifecycle.defer(() => daemon.requests.close());
  await removeRunning(node.dir); // left by a run that was killed
  lifecycle.defer(await clients.open());
  lifecycle.defer(await watchTokens(daemon.config, events));
  await rejectDuplicateNode(node);
  await checkLoopbackNames(node, events);
  daemon.members.checkPeerList();
  warnOfWeakFlush(process.platform, events);

  const answerAdmin = adminHandler(daemon);
  const relaying = withRelay(node, clients.entrance("admin").slots, answerAdmin);
  const takeNbd = (socket: Bun.Socket<unknown>): void =>
    daemon.services === null ? socket.terminate() : daemon.services.volumes.takeFromAdmin(socket);
  const admin = await clients.listen("admin", withFingerprint(node, relaying), takeNbd);
  serve(daemon, admin);

  // A claimed data disk is opened only after `startPrepared` has seen its marker file.
  const hasMarkedDisk = (await claimedDiskOf(node)) !== null;
  if (!hasMarkedDisk) lifecycle.defer(await daemon.dataDisks.follow(node.data));
  const lanes = {
    chunks: openLanes(daemon, "chunks"),
    volumes: openLanes(daemon, "volumes"),
    reads: openLanes(daemon, "reads"),
  };
  lifecycle.defer(() => s3.close());
  await s3.listen(lanes.chunks);
  const consoleAt = node.listen.console ?? options.console ?? null;
  if (consoleAt !== null) s3.listenConsole(consoleAt, clients.consoleEntrance(), answerAdmin);
  if (node.listen.website !== null)
    s3.listenWebsite(node.listen.website, clients.websiteEntrance());
  return { adminPort: admin.port, lanes, hasMarkedDisk };
}

/** Keeps a server open until the node stops. */
export function serve({ lifecycle }: DaemonState, server: HttpServer): void {
  lifecycle.defer(() => server.close(GRACE_MS));
}

function openLanes(daemon: DaemonState, duty: LaneKind): Lanes {
  const { node, lifecycle } = daemon;
  const lanes = new Lanes(duty, node, {
    ask: (body, timeoutMs) => {
      if (daemon.member === null) throw notOpenError("store");
      return daemon.member.replica.request(CLIENT, body, timeoutMs);
    },
    mark: daemon.mark,
    logAccess: daemon.events.access.log,
    halt: (error) => lifecycle.stopWith(error),
    dataDisks: daemon.dataDisks,
  });
  daemon.clients.onTrust((trust) => lanes.trustClients(trust));
  lifecycle.defer(() => lanes.close());
  return lanes;
}
