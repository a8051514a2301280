/**
 * `GET /doctor` on the admin port (docs/http-api.md): the facts about a node's machine that `cairn
 * doctor` judges. To tell which members it can reach, the node opens a fresh link to each. The answer
 * holds no secret, so the read-only token may ask.
 */

import type { RouteResult } from "../../../admin/admin.ts";
import type { machineSchema } from "../../../admin/answers.ts";
import type { SentJson } from "../../../base/shape.ts";
import { REAL_CLOCK } from "../../../calls/task-deps.ts";
import type { NodeConfig } from "../../../config/config.ts";
import { exposedFiles } from "../../../config/key-files.ts";
import { waitAtMost } from "../../../host/host.ts";
import { futureOf, toPromise } from "../../../host/task.ts";
import { CLIENT_PORTS } from "../../../os/descriptors.ts";
import { endpointText, isLoopback } from "../../../os/endpoint.ts";
import { memoryLimit } from "../../../os/memory-limit.ts";
import { spaceOf } from "../../../store/os/file-system.ts";
import { sealGapsOf } from "../../directory/seal.ts";
import type { StartSettings } from "../../join/settings.ts";
import type { S3Host } from "../../s3/host.ts";
import { isNearlyFull } from "../../store/disk.ts";
import { type ProbedPeer, probePeer } from "../peer-probe.ts";

/** The timeout for checking files, so that a stalled disk does not hold up the response. */
const FILES_MS = 2_000;

export type RestartChecks = Pick<SentJson<typeof machineSchema>, "start" | "takeover">;
const NOT_KNOWN: RestartChecks = { start: undefined, takeover: undefined };

export type LongWaits = Pick<SentJson<typeof machineSchema>, "waiting" | "backlog">;

export function doctorRoute(
  node: NodeConfig,
  s3: Pick<S3Host, "accessFromSettings" | "providerProblems" | "consoleAt">,
  outlook: () => Promise<RestartChecks> = async () => NOT_KNOWN,
  logKind: () => SentJson<typeof machineSchema>["logKind"] = () => undefined,
  longWaits: () => Promise<LongWaits> = async () => ({ waiting: [], backlog: [] }),
  failingWebhooks: () => SentJson<typeof machineSchema>["failingWebhooks"] = () => [],
  start: Pick<StartSettings, "seal" | "presetFiles"> = {},
  settings: () => SentJson<typeof machineSchema>["settings"] = () => undefined,
  lostClaims: () => Promise<string[]> = async () => [],
): () => Promise<RouteResult<"GET /doctor">> {
  /** The probe in flight, which concurrent requests share so that they open no extra connections. */
  let probing: Promise<ProbedPeer[]> | null = null;
  let reading: Promise<RestartChecks> | null = null;
  return async () => {
    const receivedMs = Date.now();
    probing ??= probePeers(node).finally(() => {
      probing = null;
    });
    reading ??= outlook()
      .catch(() => NOT_KNOWN)
      .finally(() => {
        reading = null;
      });
    const read = futureOf(reading);
    const [peers, providers, waiting] = await Promise.all([
      probing,
      s3.providerProblems(),
      longWaits(),
      toPromise(waitAtMost(REAL_CLOCK, FILES_MS, read)),
    ]);
    const space = spaceOf(node.dir);
    return {
      id: node.self.name,
      receivedMs,
      peers,
      disk: {
        freeBytes: space.freeBytes,
        totalBytes: space.totalBytes,
        isLow: isNearlyFull(space),
      },
      exposedFiles: exposedFiles(node.dir, node),
      settings: settings(),
      failingWebhooks: failingWebhooks(),
      sealGaps: sealGapsOf({ ...node, presetFiles: start.presetFiles }, start.seal),
      openPorts: [...CLIENT_PORTS, "console" as const].flatMap((name) => {
        const at = name === "console" ? s3.consoleAt : node.listen[name];
        return at === null || isLoopback(at.host) ? [] : { name, address: endpointText(at) };
      }),
      hasTls: node.tls !== null,
      hasLogToken: node.logToken !== null,
      allowsPlainNbd: node.nbdAllowPlain,
      memoryLimit: memoryLimit(),
      transitBytes: node.s3.transitBytes,
      logKind: logKind(),
      access: await s3.accessFromSettings(),
      providers,
      lostClaims: await lostClaims().catch(() => undefined),
      ...waiting,
      ...(read.isDone ? read.result() : NOT_KNOWN),
      answeredMs: Date.now(),
    };
  };
}

const probePeers = (node: NodeConfig): Promise<ProbedPeer[]> =>
  Promise.all(
    node.members
      .filter(({ name }) => name !== node.self.name)
      .map((member) => probePeer(node, member)),
  );
