/**
 * The entry point of a worker thread (docs/design/lanes.md). It connects the worker's service to the
 * main thread, and serves the peers' links that it is handed.
 */

import { type MessagePort, parentPort, workerData } from "node:worker_threads";
import { EngineError } from "../../base/errors.ts";
import { LANES_MAX } from "../../config/lanes-config.ts";
import { toPromise } from "../../host/task.ts";
import { refused } from "../../wire/messages.ts";
import type { LaneHostOptions } from "../host/host.ts";
import { LaneDisks } from "../host/lane-disks.ts";
import { shareWriteBuffers } from "../host/write-buffers.ts";
import { joinClientMemory } from "../http/client-memory.ts";
import { logRefusedCertificates, trustClients } from "../http/tls-sessions.ts";
import { Connections } from "../link/listener.ts";
import { allowedPeersOf, identityOf } from "../link/member-links.ts";
import { IDLE_CHECK_MS, idleHeapShrinker, REAL_IDLE_DEPS } from "./idle.ts";
import type { LaneCalls, LaneConfig, LaneStart, MainThreadCalls } from "./protocol.ts";
import { ThreadChannel } from "./thread-channel.ts";

const start = workerData as LaneStart & { readonly memory: BigInt64Array };
joinClientMemory(start.memory);
const config = { ...start.config };
shareWriteBuffers(start.duty === "chunks" ? config.chunkLanes : config.lanes);
// Each worker loads only its own code. Messages wait in the port until `ThreadChannel` listens.
const ofVolumes = start.duty === "volumes" ? await import("../volume/lane.ts") : null;
const ofChunks = start.duty === "chunks" ? await import("../s3/lane.ts") : null;
const ofReads = start.duty === "reads" ? await import("./reader.ts") : null;
const channel = new ThreadChannel(parentPort as MessagePort);
const main = channel.pipe<MainThreadCalls>("lane");
let allowed = allowedPeersOf(config.members);
logRefusedCertificates((message, fields) => main.notify("logAccess", message, fields));

const hosting: LaneHostOptions & { config: LaneConfig } = {
  config,
  disks: new LaneDisks(start.duty, start.disks, (...failure) =>
    main.notify("diskFailed", ...failure),
  ),
  request: (_, body, timeoutMs) => toPromise(main.call("ask", body, timeoutMs)),
  mark: (name, text) => main.notify("mark", name, text),
  halt: ({ code, message }) => main.notify("halt", code, message),
};
const volumes = ofVolumes && new ofVolumes.VolumeLane(channel.pipe("volumes"), hosting);
const s3 = ofChunks && new ofChunks.S3Lane(channel, hosting, start.number);
ofReads?.serveReads(channel.pipe("reads"));
const links = new Connections({
  identity: identityOf(config),
  allow: () => allowed,
  onRequest: async (_, body) =>
    s3?.request(body) ?? refused("NOT_READY", "this lane has no chunks"),
  onStream: (from, lane, stream) => volumes?.accept(from, lane, stream) ?? null,
  limits: { peerCountMax: LANES_MAX + 2 },
  onRefused: ({ code, message }) => hosting.mark(`link.refused.${code}`, message),
});

main.serve<LaneCalls>({
  setMembers(members, changed) {
    config.members = members;
    allowed = allowedPeersOf(members);
    volumes?.cutLinks(changed);
    s3?.cutLinks(changed);
  },
  setSettings(s3Settings, volumeSettings) {
    Object.assign(config.s3, s3Settings);
    Object.assign(config.volumes, volumeSettings);
    volumes?.takeSettings(volumeSettings);
  },
  trustClients,
  setDisks: (disks) => hosting.disks.take(disks),
  takeLink: (link) => links.adopt(link),
  async close() {
    volumes?.end();
    await Promise.all([s3?.end(), links.close()]);
    end();
  },
});

setInterval(idleHeapShrinker(REAL_IDLE_DEPS), IDLE_CHECK_MS).unref();

/** Flushes pending messages and ends this worker. In a worker, `process.exit` ends only the thread. */
function end(): never {
  channel.flush();
  process.exit();
}

/** Handles a fatal error. The worker's state is uncertain, so it acknowledges nothing more. */
function fail(error: unknown): void {
  const detail = error instanceof Error ? (error.stack ?? error.message) : String(error);
  hosting.halt(error instanceof EngineError ? error : new EngineError("FAILED", detail));
  end();
}
process.on("uncaughtException", fail).on("unhandledRejection", fail);
