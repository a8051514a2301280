/**
 * The admin port of a node: connects the admin routes to the daemon's parts. The port opens before
 * the store, so each part is looked up when a request needs it.
 */

import { type AdminReplica, type AdminView, answerAdmin } from "../../admin/admin.ts";
import { toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Health } from "../../http/health.ts";
import { readEmptyBody } from "../../http/json-body.ts";
import { metricsAnswer } from "../../http/metrics.ts";
import {
  type HttpAnswer,
  type HttpHandler,
  type HttpRequest,
  jsonAnswer,
  methodRefused,
} from "../../http/types.ts";
import { KV_PATH } from "../../kv/api/routes.ts";
import { answerPromote, type Promoter } from "../../log/api/promote.ts";
import { ScrubRoute } from "../../log/api/scrub.ts";
import { allMembers, nonVotersOf } from "../../paxos/cluster-map.ts";
import type { LiveConfig } from "../config/live-config.ts";
import { accessOf } from "../config/security-config.ts";
import type { Disk } from "../disk/disk.ts";
import { mustBeClearable } from "../disk/recheck.ts";
import { describeEvent } from "../events/event.ts";
import type { EventLog } from "../events/event-log.ts";
import type { ClientPorts } from "../http/client-ports.ts";
import type { HttpServer } from "../http/server.ts";
import type { EtcdHost } from "../kv/host.ts";
import type { LogHost } from "../log/log-host.ts";
import { overviewMetrics } from "../overview/metrics.ts";
import { overviewRoute } from "../overview/route.ts";
import { answerPage, isPage } from "../page/files.ts";
import type { DecidedMembers } from "../replica/decided-members.ts";
import type { Replica } from "../replica/replica.ts";
import { metricsOf, type NodeView, statusOf } from "../report.ts";
import type { S3Host } from "../s3/host.ts";
import type { Volumes } from "../volume/volumes.ts";
import { BackupRoutes } from "./backup-routes.ts";
import { compactRoute } from "./compact-route.ts";
import { doctorRoute } from "./doctor-route.ts";
import { formatObstacle, memberRoutes } from "./member-routes.ts";
import type { Monitor } from "./monitor.ts";

/** What the admin port needs of the daemon. Null parts are not open yet. */
export type AdminParts = {
  readonly config: LiveConfig;
  readonly s3: S3Host;
  readonly clients: ClientPorts;
  readonly boot: string;
  readonly disk: Disk | null;
  readonly log: LogHost | null;
  readonly terms: Promoter | null;
  readonly replica: Replica | null;
  readonly volumes: Volumes | null;
  readonly etcd: EtcdHost | null;
  readonly decided: DecidedMembers | null;
  readonly events: EventLog;
  readonly monitor: Monitor | null;
  readonly isClosing: boolean;
  health(): Health;
  view(): NodeView;
  drain(): Promise<void>;
  relink(taking: Promise<readonly NodeId[]>): Promise<readonly NodeId[]>;
};

export function listenAdmin(parts: AdminParts): Promise<HttpServer> {
  let asked: AdminReplica | null = null;
  const scrubs = new ScrubRoute(parts.boot);
  const backups = new BackupRoutes(parts);
  const overview = overviewRoute(parts.config.node, (request) => answerAdmin(request, view));
  const view: AdminView = {
    cluster: toHex(parts.config.node.clusterId),
    ...accessOf(parts.config.node, parts.config.node.listen.admin),
    health: () => parts.health(),
    status: () => ({
      ...statusOf(parts.view()),
      ...parts.clients.status(),
      secret: parts.s3.secret.status(),
      backup: backups.status(),
    }),
    metrics: () => [
      ...metricsOf(parts.view()),
      ...(parts.volumes?.metrics() ?? []),
      ...parts.s3.metrics(),
      ...parts.clients.metrics(),
      ...backups.metrics(),
      ...(parts.isClosing ? [] : (parts.monitor?.metrics() ?? [])),
    ],
    events: () => ({
      events: parts.events.recent().map((each) => ({ ...each, text: describeEvent(each) })),
    }),
    overview,
    volumes: () => (parts.isClosing ? null : (parts.volumes?.node ?? null)),
    scrub: (request) => scrubs.answer(request, parts.isClosing ? null : (parts.log?.care ?? null)),
    own: new Map([
      ["/store/compact", compactRoute(parts)],
      ["/peers", readOnly(async () => jsonAnswer(200, { unreached: await parts.s3.unreached() }))],
      [
        "/overview/metrics",
        readOnly(async (request) => metricsAnswer(overviewMetrics(await overview(request)))),
      ],
      ["/drain", (request) => answerDrain(request, parts)],
      ...memberRoutes(parts),
      ...backups.routes(),
      ["/doctor", doctorRoute(parts.config.node)],
    ]),
    promote: (request) => answerPromote(request, parts.isClosing ? null : parts.terms),
    etcd: () => (parts.isClosing ? null : parts.etcd),
    s3: (request) => parts.s3.answerAdmin(request),
    replica: () => {
      const { replica, disk } = parts;
      if (replica === null || disk === null || parts.isClosing) return null;
      asked ??= adminReplica(parts, replica, disk);
      return asked;
    },
  };
  return parts.clients.listen("admin", (request) => {
    if (request.target.startsWith(KV_PATH))
      return parts.clients.times.timed("kv", () => answerAdmin(request, view));
    return isPage(request) ? answerPage(request) : answerAdmin(request, view);
  });
}

const readOnly =
  (answer: HttpHandler): HttpHandler =>
  (request) =>
    ["GET", "HEAD"].includes(request.method)
      ? answer(request)
      : methodRefused(request.method, "GET, HEAD");

async function answerDrain(request: HttpRequest, parts: AdminParts): Promise<HttpAnswer> {
  if (request.method !== "POST") return methodRefused(request.method, "POST");
  await readEmptyBody(request);
  await parts.drain();
  return jsonAnswer(200, { id: parts.config.node.self.name });
}

function adminReplica(parts: AdminParts, replica: Replica, disk: Disk): AdminReplica {
  const { config } = parts;
  const { ask, store, trees, trace } = replica;
  return {
    ask,
    force: () => mustBeClearable(disk, () => parts.isClosing).then(() => replica.force()),
    takeKeys: async (told, isDecided) => {
      const changed = await parts.relink(config.takeKeys(told));
      if (told !== null) parts.decided?.told(told.id, isDecided);
      return changed;
    },
    checkAdded: (member) => config.checkAdded(member),
    checkRemoved: (id, mayLower) => {
      const members = allMembers(replica.map()).map((member) => member.id);
      return config.checkRemoved(id, members, mayLower);
    },
    checkMoved: async (member) => {
      const obstacle = await formatObstacle(parts, member.id);
      if (obstacle !== null) throw new EngineError("NOT_READY", obstacle);
      await config.checkAdded(member);
    },
    nonVoters: () => nonVotersOf(replica.map()),
    store,
    trees,
    trace,
  };
}
