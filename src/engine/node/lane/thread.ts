/**
 * The entry point of a lane's thread (docs/design/lanes.md). It connects the services' parts to the
 * main thread, and serves the peers' links that it is handed.
 */

import { type MessagePort, parentPort, workerData } from "node:worker_threads";
import { EngineError } from "../../base/errors.ts";
import { promised } from "../../host/task.ts";
import { LANES_MAX } from "../config/lanes-config.ts";
import { Activity } from "../disk/activity.ts";
import type { HostOptions } from "../host/host.ts";
import { Connections } from "../link/listener.ts";
import { allowedOf, identityOf } from "../link/member-links.ts";
import { S3Lane } from "../s3/lane.ts";
import { VolumeLane } from "../volume/lane.ts";
import { Mail } from "./mail.ts";
import type { LaneStart, OfLane, OfMain } from "./protocol.ts";
import { serveReads } from "./reader.ts";

const start = workerData as LaneStart;
const config = { ...start.config };
const mail = new Mail(parentPort as MessagePort);
const main = mail.pipe<OfMain>("lane");
let allowed = allowedOf(config.members);

const hosting: Omit<HostOptions, "folder"> = {
  config,
  request: (_, body, timeoutMs) => promised(main.call("ask", body, timeoutMs)),
  mark: (name, text) => main.tell("mark", name, text),
  halt: ({ code, message }) => main.tell("halt", code, message),
};
const hostingIn = (folder: keyof LaneStart["counts"]) => ({
  ...hosting,
  config,
  activity: new Activity(start.counts[folder]),
});
const volumes = new VolumeLane(mail.pipe("volumes"), hostingIn("volumes"));
const s3 = new S3Lane(mail, hostingIn("chunks"), start.number);
serveReads(mail.pipe("reads"));
const links = new Connections({
  identity: identityOf(config),
  allow: () => allowed,
  onRequest: (_, body) => s3.request(body),
  onStream: (from, body, channel) => volumes.accept(from, body, channel),
  limits: { peerCountMax: LANES_MAX + 2 },
  onRefused: ({ code, message }) => hosting.mark(`link.refused.${code}`, message),
});

main.serve<OfLane>({
  setMembers(members, changed) {
    config.members = members;
    allowed = allowedOf(members);
    volumes.cutLinks(changed);
    s3.cutLinks(changed);
  },
  takeLink: (link) => links.adopt(link),
  async close() {
    volumes.end();
    await Promise.all([s3.end(), links.close()]);
    end();
  },
});

/** In a worker, this ends only its thread. */
function end(): never {
  mail.flush();
  process.exit();
}

/** The lane's state is in doubt, so it acknowledges nothing more. */
function fail(error: unknown): void {
  const detail = error instanceof Error ? (error.stack ?? error.message) : String(error);
  hosting.halt(error instanceof EngineError ? error : new EngineError("FAILED", detail));
  end();
}
process.on("uncaughtException", fail).on("unhandledRejection", fail);
