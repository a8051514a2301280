/**
 * Builds the world of a real cluster from its image (docs/design/simulator.md). No event has happened
 * in it yet, so each node is at the version where it stopped.
 */

import type { ClusterImage, NodeImage } from "../../assembly/image.ts";
import { EngineError } from "../../base/errors.ts";
import { sizeText } from "../../base/text.ts";
import { DATA_FOLDERS } from "../../host/disks.ts";
import { reservationIn } from "../../paxos/cluster/reservation.ts";
import { LogAutomation } from "../../sim/operations/log-automation.ts";
import { SimMembership } from "../../sim/operations/members.ts";
import { Operations } from "../../sim/operations/operations.ts";
import { SimulatedAudit } from "../../sim/s3/audit.ts";
import { S3Sim } from "../../sim/s3/simulation.ts";
import { ScriptedVolumes } from "../../sim/volume/scripted.ts";
import type { NodeSim } from "../node/area.ts";
import { RehearsalState } from "../rehearse/verbs.ts";
import { SCENARIO_LIMITS } from "../volume/area.ts";
import { findUnreproduced, injectImageFaults, startWorkingWitnesses } from "./faults.ts";
import { RealLog } from "./log.ts";
import { membersOfImage } from "./members.ts";
import { RealStore } from "./store.ts";

export type RealSim = NodeSim & {
  readonly paxos: RealStore;
  readonly log: { readonly scenario: RealLog };
  readonly isMasked: ClusterImage["isMasked"];
  /** The findings of the real cluster that its world lacks. Null if the image cannot tell. */
  readonly unreproduced: readonly string[] | null;
};

/** The limit on the rows and pages that all simulated nodes write together. */
export const WRITTEN_BYTES_MAX = 1_024 ** 3;
const EVENTS_PER_COUNT = 256;

/** Builds the simulation of a cluster from its image. Throws USAGE or STORE_CORRUPT. */
export function realSimOf(
  { nodes, findings, isMasked }: Omit<ClusterImage, keyof Disposable>,
  seed: number,
  bytesMax: number,
): RealSim {
  const needsTrial = findings !== null && findings.length > 0;
  const unreproduced = needsTrial
    ? findUnreproduced(simOf(nodes, seed, bytesMax), findings)
    : findings;
  const sim = simOf(nodes, seed, bytesMax);
  return { ...sim, isMasked, unreproduced };
}

function simOf(
  nodes: readonly NodeImage[],
  seed: number,
  bytesMax: number,
): Omit<RealSim, "isMasked" | "unreproduced"> {
  const paxos = new RealStore(membersOfImage(nodes), nodes, seed);
  const { world, real } = paxos;
  const s3 = new S3Sim({ paxos, settings: real.newest.s3 });
  const limits = { ...SCENARIO_LIMITS, ...real.newest.volumes };
  const volumes = new ScriptedVolumes({ paxos, limits }, { isBooted: false });
  const log = new RealLog(paxos, nodes, seed);
  const operations = new Operations({ paxos, s3: s3.cluster, volumes: volumes.cluster, log });
  paxos.dropCheckers();
  world.guard = () => {
    if (world.eventCount % EVENTS_PER_COUNT === 0) mustFit(paxos, bytesMax);
  };
  injectImageFaults(paxos, nodes);
  for (const { id, disks } of nodes) if (disks.length > 0) operations.watchDrives(id);
  startWorkingWitnesses(paxos, log);
  const known = paxos.known();
  const reserved = reservationIn(known.view, paxos.mapIn(known));
  for (const { id } of nodes.filter(({ wasRunning }) => wasRunning)) {
    // Keep the run ID, or the drained process would count as restarted. A node that was down has none.
    if (reserved?.id === id && reserved.run !== "") operations.nextRuns.set(id, reserved.run);
    world.startNode(id);
  }
  if (reserved !== null) operations.endReservations();
  const auto = new LogAutomation(operations);
  return {
    world,
    paxos,
    s3,
    audit: new SimulatedAudit(s3, log),
    auto,
    members: new SimMembership(operations, auto, []),
    operations,
    trial: new RehearsalState(),
    store: { world, scenario: paxos },
    log: { world, scenario: log },
    volumes: { world: volumes.cluster.world, scenario: volumes },
  };
}

function mustFit({ world, nodeIds }: RealStore, bytesMax: number): void {
  let bytes = world.writes.committedBytes;
  for (const id of nodeIds)
    for (const files of DATA_FOLDERS.flatMap((folder) => world.allFilesOf(id, folder)))
      bytes += files.heldBytes();
  if (bytes > bytesMax)
    throw new EngineError(
      "INPUT_TOO_LARGE",
      `the nodes have written ${sizeText(bytes)}, and this world keeps at most ${sizeText(bytesMax)} in memory; \`undo\` goes back, and \`memory=\` in the \`world\` line allows more`,
    );
}
