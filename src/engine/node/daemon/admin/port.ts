/**
 * The admin port of a node: connects the admin routes to the daemon's parts. The port opens before
 * the store, so each part is looked up when a request needs it.
 */

import type { AdminCall, AdminHandlers, RoutesBelow } from "../../../admin/admin.ts";
import { type AdminView, dispatchAdmin } from "../../../admin/admin.ts";
import type { nodeStatus } from "../../../admin/answers.ts";
import { digestLines } from "../../../admin/dumps.ts";
import { type ReplicaOperator, replicaHandlers } from "../../../admin/operate.ts";
import { requestHandlers } from "../../../admin/requests.ts";
import { serveChangedKeys } from "../../../admin/store-rows.ts";
import { jsonLinesResponse } from "../../../admin/store-trees.ts";
import { RELEASE_HEADER } from "../../../admin/table.ts";
import { serveTrace } from "../../../admin/trace.ts";
import { volumeHandlers } from "../../../admin/volumes.ts";
import { toHex } from "../../../base/bytes.ts";
import type { SentJson } from "../../../base/shape.ts";
import { fingerprintOf } from "../../../calls/fingerprint.ts";
import { REAL_CLOCK } from "../../../calls/task-deps.ts";
import { hasLogKey } from "../../../config/log-key.ts";
import { portableConfig } from "../../../config/portable.ts";
import { accessRulesOf, mustAskForCertificates } from "../../../config/security-config.ts";
import { settingOf } from "../../../config/settings/table.ts";
import { witnessPolicyBytes } from "../../../config/witness-config.ts";
import { volumesWithLostClaims } from "../../../csi/lost-claims.ts";
import { taskOf, toPromise } from "../../../host/task.ts";
import type { AdminAccess } from "../../../http/access.ts";
import { ALIVE, healthAnswer } from "../../../http/health.ts";
import { gauge, METRICS, type Metric, metric, metricsAnswer } from "../../../http/metrics.ts";
import { type HttpAnswer, type HttpHandler, jsonAnswer } from "../../../http/types.ts";
import { type CallReplica, handleKvRequest, KV_PATH } from "../../../kv/api/routes.ts";
import { recordStep, restoreStep } from "../../../kv/etcd/restore-routes.ts";
import {
  createToken,
  listTokens,
  revokeToken,
  rotateToken,
} from "../../../kv/etcd/token-routes.ts";
import { parseKeySeed } from "../../../log/api/promote.ts";
import { ScrubRoute } from "../../../log/api/scrub.ts";
import { logSizesIn } from "../../../operations/log/catch-up.ts";
import { resumeLog } from "../../../operations/log/resume.ts";
import { commitSettings, readMemberRoles } from "../../../operations/members/settings.ts";
import { Readiness } from "../../../operations/readiness.ts";
import { metricsOf, statusOf } from "../../../operations/report.ts";
import { installWayOf } from "../../../os/installation.ts";
import { memoryLimit } from "../../../os/memory-limit.ts";
import { random } from "../../../os/random.ts";
import { allMembers, nonVotersOf } from "../../../paxos/cluster/cluster-map.ts";
import { RELEASE_FORMAT } from "../../../paxos/cluster/finalized.ts";
import { readReducedAllowance, setReducedAllowance } from "../../../s3/admin/allow-reduced.ts";
import { readBucketClass, setBucketClass, setCoding } from "../../../s3/admin/coding.ts";
import {
  changeIdentities,
  checkIssuer,
  listIdentities,
  revokeSessions,
} from "../../../s3/admin/identities.ts";
import { createKey, listKeys, revokeKey, updateKey } from "../../../s3/admin/keys.ts";
import { bucketNames, readUsage, setQuota } from "../../../s3/api/usage.ts";
import { commit } from "../../../s3/chunks/deps.ts";
import { withoutObjectKeys } from "../../../s3/metadata/feed/failure.ts";
import { describeEvent } from "../../events/event.ts";
import { joinRoute } from "../../join/admission.ts";
import { JOIN_PATH } from "../../join/exchange.ts";
import { shortPeersText } from "../../join/settings.ts";
import { overviewMetrics } from "../../overview/metrics.ts";
import { findingsRoute, overviewRoute } from "../../overview/route.ts";
import { answerPage, isPageRequest } from "../../page/files.ts";
import type { S3Host } from "../../s3/host.ts";
import { settingsHandlers } from "../../settings/service.ts";
import { mustBeClearable } from "../../store/recheck.ts";
import { MemberProber } from "../member-reach.ts";
import { checkNextStart } from "../next-start.ts";
import type { DaemonState } from "../state.ts";
import { authorityHandlers } from "./authority-routes.ts";
import { BackupRoutes } from "./backup-routes.ts";
import { captureRoute } from "./capture-route.ts";
import { compactRoute } from "./compact-route.ts";
import { doctorRoute } from "./doctor-route.ts";
import { settingsPartsOf } from "./member-routes.ts";
import { siteMarkHandlers } from "./site-mark-routes.ts";
import { isTrial } from "./take-over-route.ts";
import { unfinishedHandlers } from "./unfinished-routes.ts";
import { listWaiting, longWaits } from "./waiting-route.ts";

type ProcessStatus = ReturnType<typeof statusOf> &
  SentJson<Pick<typeof nodeStatus, "pid" | "addresses" | "canTakeOver" | "runsMerge">>;
type NodeIdentity = { readonly id: string; readonly fingerprint: string };
type TimedCall = Pick<AdminCall, "timeoutMs">;

export function adminHandler(parts: DaemonState): HttpHandler {
  const view = adminView(parts);
  const join = joinRoute(parts);
  return (request) => {
    if (request.target.startsWith(KV_PATH))
      return parts.clients.times.timed("kv", () => dispatchAdmin(request, view));
    if (request.target === JOIN_PATH) return join(request);
    return isPageRequest(request) ? answerPage(request) : dispatchAdmin(request, view);
  };
}

/** The field of `/status`, which a node that lacks nothing leaves out. */
function missingSettingsOf({ isClosing, member }: DaemonState) {
  const missing = isClosing ? [] : (member?.traits.missing() ?? []);
  if (missing.length === 0) return undefined;
  return missing.map((each) => ({ ...each, option: settingOf(each.key)?.option?.name ?? "" }));
}

export function adminView(parts: DaemonState): AdminView {
  const { config, clients, s3 } = parts;
  const scrubs = new ScrubRoute(parts.boot);
  const backups = new BackupRoutes(parts);
  const capture = captureRoute(config.node.dir);
  const overview = overviewRoute(config.node, (request) => dispatchAdmin(request, view));
  const findings = findingsRoute(config.node, (request) => dispatchAdmin(request, view));
  const logToken =
    (change: string, grants?: string) =>
    <Token extends { readonly name: string }>(token: Token): Token => {
      parts.events.access.log("rights changed", { token: token.name, change, grants });
      return token;
    };
  const askFor = ({ timeoutMs }: TimedCall): CallReplica => {
    const { ask } = parts.requireMember().replica;
    return timeoutMs === undefined ? ask : (body) => ask(body, timeoutMs);
  };
  const keys = (
    call: Pick<AdminCall, "request" | "caller"> & TimedCall,
  ): HttpAnswer | Promise<HttpAnswer> => {
    const access = { caller: call.caller, revisions: view.revisions };
    return handleKvRequest(call.request, askFor(call), parts.requireMember().replica.store, access);
  };
  const volumes = volumeHandlers((call) =>
    parts.requireServices("volume service").volumes.answer(call),
  );
  const way = installWayOf(config.node.dir);
  const reach = new MemberProber(config.node);
  const readiness = new Readiness({
    ...REAL_CLOCK,
    self: config.node.self.name,
    isDown: (member) => s3.isDown(member),
    hasRefilled: () => s3.openTable().hasRefilled,
    logSizes: () => {
      const { log, disk } = parts.requireMember();
      return log.guard(() => {
        using snap = disk.snapshot();
        return logSizesIn(snap, config.node.merge);
      });
    },
    replica: () => parts.member?.replica ?? null,
    health: () => parts.health(),
    firstStart: () => parts.firstStart,
    reach: () => taskOf(reach.find()),
    callers: () => parts.callers,
    volumes: () => taskOf(parts.requireServices("volume service").volumes.list()),
  });
  const own: Omit<AdminView, keyof AdminAccess> = {
    cluster: toHex(config.node.clusterId),
    requests: parts.requests,
    health: () => parts.health(),
    readiness: () => toPromise(readiness.check()),
    status: () => ({
      ...processStatus(parts),
      ...clients.status(),
      secret: s3.secret.status(),
      backup: backups.status(),
      isTrial: isTrial(parts) || undefined,
      disks: parts.dataDisks.status(),
      isFinalized: parts.isClosing ? null : (parts.services?.finalizer.status() ?? null),
      run: parts.boot,
      missingSettings: missingSettingsOf(parts),
      knowsUnfinished: true,
      takesAttach: config.node.adminToken !== null,
      reserved: parts.isClosing ? null : (parts.services?.reservations.status() ?? null),
      stopWait: parts.services?.stopNotice.status() ?? undefined,
      scrubAgesMs: parts.isClosing ? {} : (parts.services?.scrubs.agesMs() ?? {}),
      timings: parts.sampler?.timings(),
      fingerprint: fingerprintOf(config.node),
      installation: {
        way,
        peers: parts.options.listed !== undefined ? shortPeersText(config.node.members) : null,
      },
    }),
    revisions: () => parts.requireServices().etcd.store,
    handlers: {
      "GET /kv/": keys,
      "GET /kv/*": keys,
      "PUT /kv/*": keys,
      "DELETE /kv/*": keys,
      "ANY /v3/*": ({ request }) =>
        parts.requireServices().etcd.forAdmin((etcd) => etcd.answerAdmin(request)),
      "GET /tokens": ({ request }) =>
        parts.requireServices().etcd.forAdmin(({ store }) => listTokens(store, request)),
      "POST /tokens": ({ body: { name, grants = [], certificate } }) => {
        if (certificate) mustAskForCertificates(config.node.tls, config.node.self.name);
        return parts
          .requireServices()
          .etcd.forAdmin(({ store }) =>
            createToken(store, name, grants, certificate ? null : random(32)),
          )
          .then(logToken("created", grants.join()));
      },
      "POST /tokens/rotate": ({ body: { name, finish } }) =>
        parts
          .requireServices()
          .etcd.forAdmin(({ store }) => rotateToken(store, name, finish ? null : random(32)))
          .then(logToken(finish ? "old secret ended" : "rotated")),
      "POST /store/record": ({ body }) =>
        parts.requireServices().etcd.forAdmin(({ store }) => recordStep(store, body)),
      "POST /store/restore": ({ body }) =>
        parts.requireServices().etcd.forAdmin(({ store }) => restoreStep(store, body.command)),
      "POST /tokens/revoke": ({ body }) =>
        parts
          .requireServices()
          .etcd.forAdmin(({ store }) => revokeToken(store, body.name))
          .then(logToken("deleted")),
      "GET /health": () => {
        const answer = healthAnswer(view.health());
        const headers = { ...answer.headers, [RELEASE_HEADER]: String(RELEASE_FORMAT) };
        return { ...answer, headers };
      },
      "GET /livez": () => healthAnswer(ALIVE),
      "GET /readyz": () => view.readiness().then(healthAnswer),
      "GET /status": () => view.status(),
      "GET /metrics": async () => {
        const ofVolumes = (await parts.services?.volumes.metrics()) ?? [];
        return metricsAnswer([
          ...metricsOf(parts.view()),
          ...processMetrics(parts),
          ...ofVolumes,
          ...s3.metrics(),
          ...(parts.isClosing ? [] : (parts.services?.etcd.metrics() ?? [])),
          ...clients.metrics(),
          ...parts.requests.metrics(),
          ...backups.metrics(),
          ...(parts.isClosing ? [] : (parts.services?.scrubs.metrics() ?? [])),
          ...parts.dataDisks.metrics(),
          ...(parts.isClosing ? [] : (parts.sampler?.metrics() ?? [])),
        ]);
      },
      "GET /events": () => ({
        events: parts.events.recent().map((each) => ({ ...each, text: describeEvent(each) })),
      }),
      "GET /peers": async () => ({ unreached: await s3.unreached() }),
      "GET /doctor": doctorRoute(
        config.node,
        s3,
        async () => ({
          start:
            parts.options.starting &&
            (await checkNextStart(config.node, parts.options.starting, clients)),
          takeover: parts.isClosing ? undefined : await parts.services?.terms.takeover(),
        }),
        () => (parts.isClosing ? undefined : parts.services?.logKinds.status()),
        () => longWaits(parts),
        () => parts.requests.failingWebhooks(),
        parts.options.starting?.settings,
        () => parts.services?.settings.problems(),
        async () => await toPromise(volumesWithLostClaims(parts.requireMember().nodeParts)),
      ),
      "GET /waiting": () => listWaiting(parts),
      "GET /overview": ({ request }) => overview(request),
      "GET /overview/findings": ({ request }) => findings(request),
      "GET /overview/metrics": async ({ request }) =>
        metricsAnswer([...overviewMetrics(await overview(request)), ...s3.bucketMetrics()]),
      "POST /capture": ({ body, request }) => capture(body, request.signal),
      "POST /drain": () => parts.drain().then(() => ({ id: config.node.self.name })),
      "POST /disks/use": ({ body }) => toPromise(parts.dataDisks.accept(body.dir)),
      "POST /drain/reserve": ({ body }) =>
        toPromise(parts.requireServices().reservations.reserve(body)),
      "POST /drain/cancel": ({ body }) =>
        toPromise(parts.requireServices().reservations.cancel(body)),
      "POST /drain/wait": ({ body }) => parts.requireServices().stopNotice.repeat(body),
      "POST /drain/let-go": () => parts.requireServices().stopNotice.letGo(),
      "GET /finalize": () => toPromise(parts.requireServices().finalizer.check()),
      "POST /finalize": () => toPromise(parts.requireServices().finalizer.finalize()),
      "GET /members/config": async () => ({
        config: await portableConfig(config.node),
        witnessPolicy: witnessPolicyBytes(config.node)?.toBase64() ?? null,
      }),
      "GET /members/roles": () => toPromise(readMemberRoles(settingsPartsOf(parts))),
      "POST /members/amend": ({ body }) => toPromise(commitSettings(settingsPartsOf(parts), body)),
      "POST /members/zone": ({ body }) =>
        toPromise(parts.requireServices().zones.set(body.id, body.zone)).then(() => body),
      "GET /sync/trace": ({ request }) => serveTrace(request, parts.requireMember().replica.trace),
      "GET /store/tree": ({ request }) => parts.requireMember().replica.trees.answerTree(request),
      "GET /store/digests": ({ request }) =>
        parts.requireMember().replica.trees.answerDigests(request),
      "GET /store/rows": ({ request }) => parts.requireMember().replica.trees.answerRows(request),
      "GET /store/digest": () => jsonLinesResponse(digestLines(parts.reads)),
      "GET /store/touched": ({ request }) =>
        serveChangedKeys(request, parts.requireMember().replica.store),
      "POST /store/compact": compactRoute(parts),
      "GET /log/scrub": ({ query }) => scrubs.result(query.get("ticket") ?? ""),
      "POST /log/scrub": ({ body }) =>
        jsonAnswer(202, {
          ticket: scrubs.start(parts.requireMember("log").log.scrubber, body.mode),
        }),
      "POST /log/receipt-keys": async ({ body }) => ({
        note: await parts.requireMember("log").receiptKeys.vouch(body.note),
      }),
      "POST /log/resume": ({ body }) =>
        toPromise(resumeLog(parts.requireMember().nodeParts, config.node.merge, body)),
      "POST /log/promote": ({ body: { epoch, backupquorum, key } }) =>
        parts.requireServices("log").terms.promote({ epoch, backupquorum, key: parseKeySeed(key) }),
      ...replicaHandlers((call) => operatorOf(parts, askFor(call))),
      ...volumes,
      ...siteMarkHandlers(volumes, () => parts.requireMember().nodeParts),
      ...s3Handlers(
        s3,
        { id: config.node.self.name, fingerprint: fingerprintOf(config.node) },
        () => s3.publicUrl,
      ),
      ...backups.handlers,
      ...settingsHandlers(() => parts.requireServices().settings),
      ...requestHandlers(parts.requests),
      ...authorityHandlers(config.node, parts, () => parts.requireMember().nodeParts),
      ...unfinishedHandlers(() => parts.requireMember().nodeParts),
    },
  };
  const view: AdminView = Object.assign(accessRulesOf(config.node, config.node.listen.admin), own);
  return view;
}

/** Builds the body of `/status`. The JSON keys keep their order, since scripts without a parser rely on it. */
function processStatus(parts: DaemonState): ProcessStatus {
  const { config, ready, services } = parts;
  const { admin, peer, log: logAddress, nbd, etcd, console, pid, dir } = ready;
  const { id, cluster, version, members, log, paxos, sync, ...state } = statusOf(parts.view());
  return {
    id,
    cluster,
    version,
    pid,
    dir,
    ...state,
    addresses: { admin, peer, log: logAddress, nbd, etcd, console },
    members,
    log,
    paxos,
    sync,
    canTakeOver: config.node.merge.failover === "auto" && hasLogKey(config.node),
    links: services?.listener.stats() ?? null,
    runsMerge: parts.options.merge,
  };
}

const processMetrics = ({ marks, damage }: DaemonState): Metric[] => [
  gauge(METRICS.memoryBytes, "Resident memory of the node's process.", process.memoryUsage.rss()),
  gauge("cairn_memory_limit_bytes", "The most memory that the node may use.", memoryLimit().bytes),
  ...damage.metrics(),
  metric(
    "counter",
    "cairn_marks_total",
    "How often each named trace event (mark) occurred.",
    [...marks.counts].map(([mark, value]) => ({ labels: { mark }, value })),
  ),
];

const s3Handlers = (
  { admin, signIn, secret }: S3Host,
  node: NodeIdentity,
  publicUrl: () => string | null,
): AdminHandlers<RoutesBelow<"/s3/">> => ({
  "GET /s3/status": ({ isReader }) =>
    isReader ? withoutObjectKeys(admin.status()) : admin.status(),
  "GET /s3/access": async () => ({
    ...(await admin.access()),
    node,
    publicUrl: publicUrl() ?? undefined,
  }),
  "GET /s3/keys": ({ query }) => toPromise(listKeys(admin, query.get("digests") !== null)),
  "POST /s3/keys": ({ body }) => toPromise(createKey(admin, body)),
  "POST /s3/add-key": ({ body }) => toPromise(createKey(admin, body)),
  "GET /s3/identities": () => toPromise(listIdentities(admin)),
  "POST /s3/identities": ({ body }) => toPromise(changeIdentities(admin, body)),
  "POST /s3/check-issuer": ({ body }) => checkIssuer(admin, signIn, body.name),
  "POST /s3/revoke-subject": ({ body }) => toPromise(revokeSessions(admin, body)),
  "POST /s3/update-key": ({ body }) => toPromise(updateKey(admin, body)),
  "POST /s3/revoke": ({ body }) => toPromise(revokeKey(admin, body)),
  "POST /s3/rotate-secret": async ({ body }) => {
    const rotated = await toPromise(secret.rotate(admin.table, body.acceptsLoss === true));
    admin.table.logAccess("rights changed", { secret: "cluster", change: "rotated" });
    return rotated;
  },
  "GET /s3/buckets": ({ query }) => toPromise(bucketNames(admin.table, query)),
  "GET /s3/usage": ({ query }) => toPromise(readUsage(admin.table, query)),
  "POST /s3/quota": ({ body }) => toPromise(setQuota(admin.table, body)),
  "POST /s3/coding": ({ body }) => toPromise(setCoding(admin.table, body)),
  "GET /s3/class": ({ query }) =>
    toPromise(readBucketClass(admin.table, query.get("bucket") ?? undefined)),
  "POST /s3/class": ({ body }) => toPromise(setBucketClass(admin.table, body)),
  "GET /s3/allow-reduced": ({ query }) =>
    toPromise(readReducedAllowance(admin.table, query.get("bucket") ?? undefined)),
  "POST /s3/allow-reduced": ({ body }) => toPromise(setReducedAllowance(admin.table, body)),
  "POST /s3/restart-audit": ({ body }) => toPromise(admin.restartAudit(body)),
  "POST /s3/release-gc": () =>
    toPromise(commit(admin.table.deps, { kind: "release-gc" })).then(() => ({ isGcHeld: false })),
  "GET /s3/job": () => admin.jobStatus(),
  "POST /s3/job": ({ body: { name, node, graceMs, isDryRun } }) =>
    admin.startJob({ name, node, graceMs, isDryRun }),
});

function operatorOf(parts: DaemonState, ask: CallReplica): ReplicaOperator {
  const { replica, disk } = parts.requireMember();
  const { config } = parts;
  return {
    ask,
    force: () => mustBeClearable(disk, () => parts.isClosing).then(() => replica.force()),
    changePause: replica.changePause,
    takeKeys: (reported, isDecided) => parts.members.takeKeys(reported, isDecided),
    checkAdded: (member) => config.checkAdded(member),
    checkRemoved: (id, mayLower) => {
      const members = allMembers(replica.map()).map((member) => member.id);
      return config.checkRemoved(id, members, mayLower);
    },
    nonVoters: () => nonVotersOf(replica.map()),
  };
}
