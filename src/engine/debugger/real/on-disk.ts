/**
 * What the disks of a real cluster show, where no node runs that could report it. The health model
 * needs reports, so only its parts that judge stored facts apply here.
 */

import { equalBytes } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { pluralized } from "../../base/text.ts";
import { fewCopiesText, NO_LEADER_TEXT } from "../../health/assess.ts";
import { clockProblems } from "../../health/clocks.ts";
import type { SigningState } from "../../health/signing.ts";
import { assessSigning } from "../../health/signing.ts";
import { volumeProblems } from "../../health/volumes.ts";
import { edgeRoot } from "../../log/format/merkle.ts";
import { readLatch } from "../../log/merge/files.ts";
import { mergeRows as logRows, mergeRows, readEdge } from "../../log/merge/records.ts";
import { allMembers, majorityOf } from "../../paxos/cluster/cluster-map.ts";
import { isOldCopy } from "../../paxos/records.ts";
import { STATUS_ROWS_MAX } from "../../s3/admin/routes.ts";
import { S3Rows } from "../../s3/metadata/rows.ts";
import { prefixes } from "../../s3/metadata/schema.ts";
import { NODE_DOWN_TEXT } from "../../sim/operations/assessment.ts";
import { versionsIn } from "../../store/versions.ts";
import { membershipOf } from "../../volume/placement.ts";
import { allMaps } from "../../volume/service.ts";
import { judgedStatus, mapStatus } from "../../volume/status.ts";
import type { RealSim } from "./simulation.ts";
import type { NewestStore, RealStore } from "./store.ts";

/** The services' problems as read from the disks, for when no node runs or none has taken a step. */
export function problemsAtRest(sim: RealSim, known: NewestStore): string[] {
  const { paxos, volumes } = sim;
  const up = paxos.nodeIds.filter((id) => paxos.isUp(id));
  // With every node down, what counts is whether they could serve once they are started.
  const down = up.length === 0 ? [] : paxos.nodeIds.filter((id) => !up.includes(id));
  const map = paxos.mapIn(known);
  const voting = map.members.filter(
    ({ id }) => up.includes(id) && troubleOf(paxos, id, known) === null,
  );
  const hasQuorum = up.length === 0 || voting.length >= majorityOf(map);
  const clocks = up.map((id) => ({
    id,
    clock: { aheadMs: paxos.world.node(id).clockSkewMs, errorMs: 0 },
  }));
  const cannotSign = signingAtRest(sim, down, hasQuorum).reason;
  const statuses = allMaps(known.view).map((each) => {
    const status = mapStatus(each, volumes.scenario.cluster.limits, null);
    const isWhole = each.mirrors.every(({ isClean }) => isClean);
    return judgedStatus(status, each, membershipOf(map), isWhole);
  });
  const owed = new S3Rows(known.view, known.version).page(
    prefixes.owed,
    prefixes.owed,
    STATUS_ROWS_MAX,
  );
  return [
    ...down.map((id) => `node ${id} is down: ${NODE_DOWN_TEXT}`),
    ...clockProblems(clocks).map(({ text }) => text),
    ...(hasQuorum ? [] : [NO_LEADER_TEXT]),
    ...(cannotSign === null ? [] : [`the log cannot sign: ${cannotSign}`]),
    ...volumeProblems(statuses).map(({ text }) => text),
    ...(owed.length === 0 ? [] : [fewCopiesText(owed.length)]),
  ];
}

/** What is wrong with the stores of these nodes, and what the image lacks of any node. */
export const diskProblems = (
  paxos: RealStore,
  ids: readonly NodeId[],
  known: NewestStore,
): string[] =>
  paxos.nodeIds.flatMap((id) => {
    const trouble = ids.includes(id) ? troubleOf(paxos, id, known) : null;
    return [
      ...(trouble === null ? [] : [`node ${id} ${trouble}`]),
      ...paxos.memberOf(id).notes.map((note) => `node ${id}: ${note}`),
    ];
  });

function troubleOf(paxos: RealStore, id: NodeId, known: NewestStore): string | null {
  const snap = paxos.snapOf(id);
  const { last } = versionsIn(snap);
  const member = allMembers(paxos.mapIn(known)).find((each) => each.id === id);
  if (last === 0 && !paxos.isUp(id) && !paxos.memberOf(id).hasImage)
    return "has no directory here, and would start with an empty one";
  if (paxos.isCopying(id)) return "is syncing: its store is incomplete";
  if (paxos.isBackup(id)) return `is a backup; \`node recover ${id}\` puts it into service`;
  if (member === undefined) return `is not in the cluster map; see \`help node replace\``;
  if (!equalBytes(member.birth, paxos.birthOf(id)))
    return "has no vote: its disk is not the one in the cluster map; see `help node replace`";
  if (isOldCopy(snap, last)) return "has no vote: its disk is an old copy; see `help node replace`";
  const { first } = versionsIn(paxos.snapOf(known.id));
  const { version } = paxos.knownAt(id);
  if (version + 1 >= first) return null;
  return `is behind the trimmed history: it has version ${version}, and ${known.id} keeps ${first} to ${known.version}, so it must copy a store`;
}

function signingAtRest(
  { log: { scenario } }: RealSim,
  down: readonly NodeId[],
  hasQuorum: boolean,
): SigningState {
  const { primary } = scenario.shape;
  const config = scenario.config(primary);
  const latch = readLatch(scenario.snapOf(primary), config);
  return assessSigning({
    ...config,
    down,
    hasQuorum,
    needsInit: (scenario.register()?.head ?? null) === null,
    latch: latch.kind === "missing" ? null : latch.kind === "ok" ? latch.value.code : latch.why,
    isHeld:
      mergeRows.isHeld(scenario.snapOf(primary)) && (scenario.register()?.head?.size ?? 0) > 0,
    isStalled: false,
  });
}

/** Describes the log's pending work, which a simulation does only on request or with `auto on`. */
export function pendingLogWork(sim: RealSim): string[] {
  const { paxos } = sim;
  const { scenario } = sim.log;
  const { primary, secondaries } = scenario.shape;
  const { backupquorum, log } = scenario.config(primary);
  const register = scenario.register();
  const edge = readEdge(scenario.snapOf(primary), log);
  const unsigned = Math.max(0, edge.size - (register?.head?.size ?? 0));
  const isAnyUp = paxos.nodeIds.some((id) => paxos.isUp(id));
  const down = paxos.nodeIds.filter((id) => isAnyUp && !paxos.isUp(id));
  const chores: string[] = [];
  if (unsigned > 0 && signingAtRest(sim, down, true).state === "ok") {
    const verifiers = secondaries.filter((id) => {
      const { verifiedSize, verifiedRoot } = logRows.copy(scenario.snapOf(id), log);
      return verifiedSize === edge.size && equalBytes(verifiedRoot, edgeRoot(edge));
    });
    const why =
      verifiers.length < backupquorum
        ? `backupquorum is ${backupquorum}, and only ${verifiers.length} of ${secondaries.length} secondaries have verified them; `
        : "";
    chores.push(
      `the log has ${pluralized(unsigned, "unsigned entry", "unsigned entries")}: ${why}\`merge run\` runs a round`,
    );
  }
  const holdsKey = (id: NodeId): boolean => scenario.keyHolders.has(id);
  if (down.includes(primary) && secondaries.length > 0 && !secondaries.some(holdsKey))
    chores.push("no secondary holds log.key, which a real promotion needs");
  const late = scenario.nodeIds.filter((id) => scenario.epochOf(id) < (register?.epoch ?? 0));
  if (late.length > 0)
    chores.push(`the log is in epoch ${register?.epoch}; \`follow\` tells ${late.join(" ")}`);
  return chores;
}
