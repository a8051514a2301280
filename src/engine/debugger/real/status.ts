/**
 * `status` in the world of a real cluster: where each service stands, and then the real assessment. It
 * also works before any node has run, when only the disks can tell.
 */

import { pluralized } from "../../base/text.ts";
import { STATUS_ROWS_MAX } from "../../s3/admin/routes.ts";
import { backlogOf } from "../../s3/audit/backlog.ts";
import { S3Rows } from "../../s3/metadata/rows.ts";
import { prefixes } from "../../s3/metadata/schema.ts";
import { allMaps } from "../../volume/service.ts";
import { mapStatus, ownerStatus } from "../../volume/status.ts";
import { healthLines, problemLine } from "../operations/health-verbs.ts";
import { faultLines, unreproducedLines } from "./faults.ts";
import { diskProblems, pendingLogWork, problemsAtRest } from "./on-disk.ts";
import type { RealSim } from "./simulation.ts";
import type { NewestStore } from "./store.ts";

const NO_RELAY =
  "this world does not carry the changes of audited buckets into the log, as real nodes do";

export function realStatus(sim: RealSim): string[] {
  const { paxos, operations } = sim;
  const known = paxos.known();
  const isAllDown = !paxos.nodeIds.some((id) => paxos.isUp(id));
  // The nodes of a capture are up from the start, but nothing has happened to them yet.
  const isStarting = !isAllDown && paxos.world.eventCount === 0;
  const isAtRest = isAllDown || isStarting;
  const unseen = paxos.nodeIds.filter((id) => isAtRest || !paxos.isUp(id));
  return [
    paxos.statusLine(),
    logLine(sim),
    ...volumeLines(sim, known),
    s3Line(sim, known),
    ...(isAtRest ? problemsAtRest(sim, known).map(problemLine) : healthLines(operations)),
    ...[...diskProblems(paxos, unseen, known), ...pendingLogWork(sim)].map(problemLine),
    ...(backlogOf(new S3Rows(known.view, known.version)).auditBacklog > 0 ? [NO_RELAY] : []),
    ...(paxos.world.eventCount === 0 ? faultLines(paxos, sim.log.scenario) : []),
    ...unreproducedLines(sim.unreproduced),
    ...(isAllDown ? ["no node runs; `start all` or `start NODE…` starts them"] : []),
    ...(isStarting
      ? ["the nodes that were running are starting; `run 3s` lets them elect a leader"]
      : []),
  ];
}

function logLine({ log: { scenario } }: RealSim): string {
  const { primary } = scenario.shape;
  const head = scenario.register()?.head ?? null;
  const signed = head === null ? "nothing" : `${head.size}, root ${head.root.toHex()}`;
  return `log: primary ${primary}, epoch ${scenario.epochOf(primary)}, signed ${signed}`;
}

function volumeLines({ volumes: { scenario } }: RealSim, { view }: NewestStore): string[] {
  return allMaps(view).map((map) => {
    const [running] = scenario.cluster.ownersOf(map.id);
    const { name, epoch, owner, mirrors } =
      running === undefined
        ? mapStatus(map, scenario.cluster.limits, null)
        : ownerStatus(running.state);
    const states = mirrors.map((mirror) => `${mirror.node} ${mirror.state}`).join(", ");
    return `volume ${name}: epoch ${epoch}, owner ${owner || "none"}; ${states}`;
  });
}

function s3Line({ s3: { cluster } }: RealSim, { view, version }: NewestStore): string {
  const buckets = new S3Rows(view, version).page(prefixes.bucket, prefixes.bucket, STATUS_ROWS_MAX);
  const open = cluster.ids.filter((id) => cluster.isGateOpen(id));
  return `s3: ${pluralized(buckets.length, "bucket")}, ${open.join(" ") || "no node"} serving`;
}
