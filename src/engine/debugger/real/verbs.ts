/**
 * The verbs that only the world of a real cluster has, such as the recovery after most disks are lost.
 */

import { type PlannedRecovery, planRecovery } from "../../assembly/recovery.ts";
import { EngineError } from "../../base/errors.ts";
import { immediateTask, spawn } from "../../host/task.ts";
import {
  type RecoveryPeers,
  recoveryAffects,
  requireNewestDisk,
} from "../../operations/recover.ts";
import { lossLines, lossRefusal } from "../../operations/recover-loss.ts";
import { chunkAt, owedChunks } from "../../s3/metadata/chunk-table.ts";
import { S3Rows } from "../../s3/metadata/rows.ts";
import { chunkName } from "../../s3/metadata/schema.ts";
import { adminNodeOf } from "../../sim/operations/admin-transport.ts";
import { layoutText } from "../../sim/s3/layout-text.ts";
import { applyFlush } from "../../sim/world/disk.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import { runCommand } from "../operations/verbs.ts";
import type { Verb } from "../verbs/area.ts";
import type { RealSim } from "./simulation.ts";

const CHUNKS_SHOWN_MAX = 20;

function recover(sim: RealSim, words: VerbArgs): string[] {
  const { paxos, log } = sim;
  const rewindsLog = words.option("rewind-log");
  const acceptsLoss = words.option("accept-loss");
  words.option("yes");
  const id = nodeAmong(paxos.nodeIds, words.text("node"));
  words.done();
  if (paxos.isUp(id)) throw new EngineError("NODE_RUNNING", `${id} is running: \`crash ${id}\``);
  const { founders } = paxos.memberOf(id).settings;
  const survivor = {
    id,
    label: id,
    birth: paxos.birthOf(id),
    founders,
    merge: log.scenario.config(id),
    // A world has no `node rejoin`, so every other member comes back empty.
    others: [],
    isBackup: paxos.isBackup(id),
  };
  const recovery = planRecovery(survivor, paxos.snapOf(id), log.scenario.timeMs(id), rewindsLog);
  const { plan, loss, logGap, batch, logBatch, version } = recovery;
  spawn(requireNewestDisk(recovery, surroundingsOf(sim, recovery))).result();
  const refusal = acceptsLoss ? null : lossRefusal(loss);
  if (refusal !== null) throw refusal;
  paxos.world.changeDisk(id, (disk) =>
    applyFlush(disk, { change: "commit", db: "log", batch: logBatch }),
  );
  paxos.world.changeDisk(id, (disk) =>
    applyFlush(disk, { change: "commit", db: "replicated", batch }),
  );
  paxos.unmarked.add(id);
  const resumeLine = `log resume ${rewindsLog && logGap !== null ? "--accept-fork" : "--checkpoint FILE"}`;
  const outcome = rewindsLog ? "goes back to its checkpoint" : "cannot be extended";
  return [
    `${id} is the only member from version ${version} on`,
    ...lossLines(loss, id),
    ...(logGap === null
      ? []
      : [
          `${id} has ${logGap.heldSize ?? 0} of ${logGap.signedSize} signed entries, so the log ${outcome}`,
        ]),
    `next: ${[`start ${id}`, ...plan.leaving.map((other) => `node replace ${other}`), resumeLine].join("; ")}`,
  ];
}

/** A world reads no file, so it takes that of `--checkpoint` for the log's own head. */
function resume(sim: RealSim, words: VerbArgs): string[] {
  const { paxos, log, trial } = sim;
  const acceptsFork = words.option("accept-fork");
  const isShown = words.optionValue("checkpoint") !== null;
  words.option("yes");
  const id = paxos.nodeIds.find((each) => paxos.isUp(each));
  if (id === undefined) throw new EngineError("UNAVAILABLE", "no node is running");
  const checkpoint = isShown ? (log.scenario.newestCheckpoint() ?? "") : undefined;
  if (isShown) trial.gaps.push("whether the file of --checkpoint has the log's own head");
  return runCommand(sim, words, function* ({ admin, timeoutMs }) {
    const body = { checkpoint, acceptsFork };
    const { size } = yield* admin(adminNodeOf(id), "POST /log/resume", timeoutMs, { body });
    return [`the log goes on from size ${size}`];
  });
}

/** The other nodes as `node recover` sees them. It reaches every directory, and every daemon that is not paused. */
function surroundingsOf({ paxos, operations }: RealSim, recovery: PlannedRecovery): RecoveryPeers {
  const others = paxos.nodeIds.filter((id) => recoveryAffects(recovery, id));
  return {
    isBackup: paxos.isBackup(recovery.plan.id),
    running: others.flatMap((id) => {
      const node = paxos.world.node(id).paused ? null : operations.nodeAt(id);
      return node === null ? [] : { id, hasVote: node.replica.voteless() === null };
    }),
    disks: others.map((id) => ({
      id,
      label: `the disk of ${id}`,
      isBackup: paxos.isBackup(id),
      read: (_, work) => immediateTask(() => work(paxos.snapOf(id))),
    })),
  };
}

function chunkLines({ paxos }: RealSim): string[] {
  const { view, version } = paxos.known();
  const rows = new S3Rows(view, version);
  const owed = owedChunks(rows, CHUNKS_SHOWN_MAX + 1);
  const lines = owed
    .slice(0, CHUNKS_SHOWN_MAX)
    .map(
      (id) =>
        `${chunkName(id)}: listed ${layoutText(chunkAt(rows, id) ?? { holders: [], shards: [] })}`,
    );
  if (owed.length > CHUNKS_SHOWN_MAX) lines.push("… and more");
  return lines.length === 0 ? ["no chunk has too few copies"] : lines;
}

export const realVerbs: readonly Verb<RealSim>[] = [
  {
    name: "node recover",
    usages: ["NODE [--rewind-log] [--accept-loss]"],
    example: "node recover a",
    summary: "go on from one stopped survivor after most disks are lost, as the command does",
    run: recover,
  },
  {
    name: "log resume",
    usages: ["--checkpoint FILE", "--accept-fork"],
    example: "log resume --accept-fork",
    summary:
      "let a restored or recovered log sign again; FILE stands for the log's own head, and is not read",
    run: resume,
  },
  {
    name: "chunks",
    usages: [""],
    example: "chunks",
    summary: "show the chunks that have too few copies or shards, and their holders",
    isReading: true,
    run: chunkLines,
  },
  {
    name: "event-log",
    usages: ["NODE"],
    example: "event-log a",
    summary: "show the events that the real node had logged when it was captured",
    isReading: true,
    run({ paxos }, words) {
      const id = nodeAmong(paxos.nodeIds, words.text("node"));
      words.done();
      const { events } = paxos.memberOf(id);
      return events.length > 0
        ? [...events]
        : [`only a capture of ${id} while it ran has its events`];
    },
  },
];
