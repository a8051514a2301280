/**
 * The log as a subject of `whatif`. Its sizes leave out the entries of probes.
 */
import { joinBytes } from "../../base/bytes.ts";
import { unlessDamaged } from "../../base/errors.ts";
import { HASH_BYTES, type NodeId } from "../../base/ids.ts";
import { logBacklog } from "../../log/api/backlog.ts";
import { mergeRows, readEdge } from "../../log/merge/records.ts";
import { receiptOf } from "../../sim/log/adds.ts";
import type { ScriptedLog } from "../../sim/log/scripted.ts";
import { indexesAt, missingCounter, ReceiptProbe, SigningProbe } from "../../sim/probes/log.ts";
import { DAEMON } from "../../sim/world/process.ts";
import { MERGE_DESIGN } from "../steps/designs.ts";
import { type Fact, factsOf } from "./facts.ts";
import { clusterFact } from "./store-subjects.ts";
import type { NodeWork, Subject } from "./subject.ts";

const fact = factsOf("log");

const orderSizeAt = (log: ScriptedLog, id: NodeId): number =>
  unlessDamaged(() => readEdge(log.snapOf(id), log.config(id).log).size) ?? 0;

function sizeFacts(log: ScriptedLog): Fact[] {
  const { log: name } = log.config(log.primary);
  const signedSize = log.signedSize ?? 0;
  const source = [log.primary, ...log.nodeIds].find((id) => orderSizeAt(log, id) >= signedSize);
  const probed = indexesAt(log, source ?? log.primary, joinBytes(log.probeHashes));
  const counted = (read: () => number | undefined): number => {
    const size = unlessDamaged(read) ?? 0;
    return size - new Set(probed.filter((index) => index !== null && index < size)).size;
  };
  const sequenced = counted(() => orderSizeAt(log, log.primary));
  const signed = counted(() => signedSize);
  const verifiedAt = (id: NodeId): number =>
    counted(() => mergeRows.copy(log.snapOf(id), name).verifiedSize);
  const servedAt = (id: NodeId): number =>
    counted(() => mergeRows.published(log.snapOf(id), name)?.size);
  const { secondaries, frontends } = log.shape;
  return [
    fact("size", "sequenced", sequenced),
    fact("size", "signed", signed),
    fact("size", "published", Math.max(0, ...frontends.map(servedAt))),
    ...secondaries.map((id) =>
      fact("backup", id, verifiedAt(id) < sequenced ? "behind" : "current"),
    ),
    ...frontends.map((id) => fact("frontend", id, servedAt(id) < signed ? "behind" : "current")),
  ];
}

function addFacts(log: ScriptedLog): Fact[] {
  const missingCount = missingCounter(log);
  return log.sentAdds.map(({ hashes, call }) => {
    const others = hashes.length / HASH_BYTES - 1;
    const name = `leaf ${hashes.subarray(0, 4).toHex()}${others === 0 ? "" : ` (+${others})`}`;
    const isWhole = missingCount(hashes) === 0;
    if (!isWhole && call.state === "waiting") return fact("write", name, "open");
    if (receiptOf(call) === null) return fact("write", name, isWhole ? "stored-anyway" : "absent");
    return fact("write", name, isWhole ? "stored" : "lost");
  });
}

function nodeFact({ world }: ScriptedLog, id: NodeId): Fact {
  if (world.running(id, DAEMON) === null) return clusterFact("node", id, "down");
  return clusterFact("node", id, world.node(id).paused ? "paused" : "up");
}

export const logsBacklog = (log: ScriptedLog): NodeWork[] =>
  log.nodeIds
    .filter((id) => log.world.running(id, DAEMON) !== null)
    .flatMap((node) => logBacklog(log.statusOf(node)).map((work) => ({ node, work })));

/** Probes can wait for signatures only while the log merges by itself. */
export const logSubject = (log: ScriptedLog, isAutomatic = (): boolean => false): Subject => ({
  design: MERGE_DESIGN,
  roles: () => ({
    primary: log.primary,
    secondary: log.shape.secondaries[0],
    storage: log.shape.storages.find((id) => id !== log.primary) ?? log.primary,
    frontend: log.shape.frontends.findLast((id) => id !== log.primary) ?? log.primary,
  }),
  probes() {
    if (log.signedSize === null) return [];
    return [new ReceiptProbe(log), ...(isAutomatic() ? [new SigningProbe(log)] : [])];
  },
  work: () => [
    "log add count=1",
    "round",
    ...["fetch", "backup", "dist"].flatMap((step) => [`merge ${step}`, `merge ${step} start`]),
  ],
  isSettled: () => true,
  backlog: () => logsBacklog(log),
  facts: () => [...log.nodeIds.map((id) => nodeFact(log, id)), ...sizeFacts(log), ...addFacts(log)],
  sumsUp: ({ kind }) => kind === "size",
  manualWork() {
    if (isAutomatic() || log.signedSize === null) return null;
    return {
      service: "log signing",
      verb: "round",
      watch() {
        const before = log.signedSize ?? 0;
        return (hasFailed) =>
          (log.signedSize ?? 0) > before ||
          (!hasFailed && before === orderSizeAt(log, log.primary));
      },
    };
  },
});
