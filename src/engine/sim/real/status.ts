/**
 * `status` in the world of a real cluster: where each service stands, and then its problems, in the
 * words of `cairn status`. It reads the disks, so it also works while every node is down.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { counted } from "../../base/text.ts";
import { clockProblems } from "../../health/clocks.ts";
import { signingOf } from "../../health/signing.ts";
import { edgeRoot } from "../../log/format/merkle.ts";
import { readLatch } from "../../log/merge/files.ts";
import { rows as logRows, readEdge } from "../../log/merge/records.ts";
import { allMembers, type Member, majorityOf } from "../../paxos/cluster-map.ts";
import { isOldCopy } from "../../paxos/records.ts";
import { Rows } from "../../s3/metadata/rows.ts";
import { prefixes } from "../../s3/metadata/schema.ts";
import { endOf, replicatedKeys } from "../../store/keys.ts";
import { historyIn } from "../../store/versions.ts";
import { mapStatus, ownerStatus } from "../../volume/status.ts";
import { mapRow } from "../../volume/stored-map.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import type { RealScene } from "./scene.ts";
import type { Known, RealStore } from "./store.ts";

type Part = { readonly lines: readonly string[]; readonly problems: readonly string[] };

/** As in `cairn status`. */
const COUNTED_MAX = 10_000;

export function realStatus(scene: RealScene): string[] {
  const { paxos } = scene;
  const known = paxos.known();
  const parts = [storePart, logPart, volumesPart, s3Part].map((part) => part(scene, known));
  const isAllDown = !paxos.nodeIds.some((id) => paxos.isUp(id));
  return [
    ...parts.flatMap(({ lines }) => lines),
    ...parts.flatMap(({ problems }) => problems.map((text) => `problem: ${text}`)),
    ...(isAllDown ? ["no node runs; `start all` or `start NODE…` starts them"] : []),
    ...(isStarting(paxos)
      ? ["the nodes that were running are starting; `run 3s` lets them elect a leader"]
      : []),
  ];
}

/** The nodes of a capture are up from the start, but nothing has happened to them yet. */
const isStarting = (paxos: RealStore): boolean =>
  paxos.world.eventCount === 0 && paxos.nodeIds.some((id) => paxos.isUp(id));

function hasQuorum(paxos: RealStore, known: Known): boolean {
  if (!isStarting(paxos)) return paxos.leader() !== null;
  const map = paxos.mapIn(known);
  const isVoting = ({ id }: Member): boolean =>
    paxos.nodeIds.includes(id) && paxos.isUp(id) && troubleOf(paxos, id, known) === null;
  return map.members.filter(isVoting).length >= majorityOf(map);
}

function storePart({ paxos }: RealScene, known: Known): Part {
  const { nodeIds } = paxos;
  const isAnyUp = nodeIds.some((id) => paxos.isUp(id));
  const problems = nodeIds.flatMap((id) => {
    const trouble = troubleOf(paxos, id, known);
    return [
      ...(isAnyUp && !paxos.isUp(id) ? [`node ${id} is down`] : []),
      ...(trouble === null ? [] : [`node ${id} ${trouble}`]),
      ...paxos.memberOf(id).notes.map((note) => `node ${id}: ${note}`),
    ];
  });
  if (isAnyUp && !hasQuorum(paxos, known))
    problems.push("no leader has a majority of the nodes behind it");
  const clocks = nodeIds
    .filter((id) => paxos.isUp(id))
    .map((id) => ({ id, clock: { aheadMs: paxos.world.node(id).clockSkewMs, errorMs: 0 } }));
  problems.push(...clockProblems(clocks).map(({ text }) => text));
  return { lines: [paxos.statusLine()], problems };
}

function troubleOf(paxos: RealStore, id: NodeId, known: Known): string | null {
  const snap = paxos.snapOf(id);
  const { last } = historyIn(snap);
  const member = allMembers(paxos.mapIn(known)).find((each) => each.id === id);
  if (last === 0 && !paxos.isUp(id) && !paxos.memberOf(id).hasImage)
    return "has no directory here, and would start with an empty one";
  if (paxos.isCopying(id)) return "is syncing: its store is incomplete";
  if (paxos.isBackup(id)) return `is a backup; \`node recover ${id}\` puts it into service`;
  if (member === undefined) return `is not in the cluster map; see \`help node replace\``;
  if (!equalBytes(member.birth, paxos.birthOf(id)))
    return "has no vote: its disk is not the one in the cluster map; see `help node replace`";
  if (isOldCopy(snap, last)) return "has no vote: its disk is an old copy; see `help node replace`";
  const { first } = historyIn(paxos.snapOf(known.id));
  const { version } = paxos.knownAt(id);
  if (version + 1 >= first) return null;
  return `is behind the trimmed history: it has version ${version}, and ${known.id} keeps ${first} to ${known.version}, so it must copy a store`;
}

function logPart({ paxos, log: { story } }: RealScene, known: Known): Part {
  const { primary, secondaries } = story.shape;
  const config = story.config(primary);
  const { backupquorum, log, epoch } = config;
  const register = story.register();
  const head = register?.head ?? null;
  const snap = story.snapOf(primary);
  const edge = readEdge(snap, log);
  const unsigned = Math.max(0, edge.size - (head?.size ?? 0));
  const latch = readLatch(snap, config);
  const down = paxos.nodeIds.filter((id) => !paxos.isUp(id));
  const isAllDown = down.length === paxos.nodeIds.length;
  const { reason } = signingOf({
    primary,
    backupquorum,
    secondaries,
    down: isAllDown ? [] : down,
    hasQuorum: isAllDown || hasQuorum(paxos, known),
    needsInit: head === null,
    latch: latch.kind === "missing" ? null : latch.kind === "ok" ? latch.value.code : latch.why,
    isStalled: false,
  });
  const problems = reason === null ? [] : [`the log cannot sign: ${reason}`];
  const verifiers = secondaries.filter((id) => {
    const { verifiedSize, verifiedRoot } = logRows.copy(story.snapOf(id), log);
    return verifiedSize === edge.size && equalBytes(verifiedRoot, edgeRoot(edge));
  });
  if (reason === null && unsigned > 0) {
    const why =
      verifiers.length < backupquorum
        ? `backupquorum is ${backupquorum}, and only ${verifiers.length} of ${secondaries.length} secondaries have verified them; `
        : "";
    problems.push(
      `the log has ${counted(unsigned, "unsigned entry", "unsigned entries")}: ${why}\`merge run\` runs a round`,
    );
  }
  const holdsKey = (id: NodeId): boolean => paxos.memberOf(id).hasLogKey;
  const isPrimaryGone = !isAllDown && down.includes(primary);
  if (isPrimaryGone && secondaries.length > 0 && !secondaries.some(holdsKey))
    problems.push("no secondary holds log.key, which a real promotion needs");
  const late = story.nodeIds.filter((id) => story.epochOf(id) < (register?.epoch ?? 0));
  if (late.length > 0)
    problems.push(`the log is in epoch ${register?.epoch}; \`follow\` tells ${late.join(" ")}`);
  const signed = head === null ? "nothing" : `${head.size}, root ${head.root.toHex()}`;
  return { lines: [`log: primary ${primary}, epoch ${epoch}, signed ${signed}`], problems };
}

export function volumeMapsIn({ view }: Known): VolumeMap[] {
  const from = replicatedKeys.volumeMap("");
  return Array.from(view.range(from, endOf(from)), ({ value }) => mapRow.decode(value).map);
}

function volumesPart({ paxos, volumes: { story } }: RealScene, known: Known): Part {
  const { cluster } = story;
  const isAnyUp = paxos.nodeIds.some((id) => paxos.isUp(id));
  const lines: string[] = [];
  const problems: string[] = [];
  for (const map of volumeMapsIn(known)) {
    const [owner] = cluster.ownersOf(map.id);
    const isAwaited = isStarting(paxos) && hasQuorum(paxos, known);
    const isOrphan = isAnyUp && map.epoch > 0 && !isAwaited;
    const { name, state, reason, epoch, mirrors, ...status } =
      owner === undefined
        ? mapStatus(map, cluster.limits, isOrphan ? "it has no owner now" : null)
        : ownerStatus(owner.state);
    const states = mirrors.map((mirror) => `${mirror.node} ${mirror.state}`).join(", ");
    lines.push(`volume ${name}: epoch ${epoch}, owner ${status.owner || "none"}; ${states}`);
    const unclean = mirrors
      .filter((mirror) => mirror.state !== "clean")
      .map((mirror) => `the mirror on ${mirror.node} is ${mirror.state}`);
    if (state === "ok" && unclean.length === 0) continue;
    const why = reason ?? (unclean.join(", ") || "a mirror does not answer");
    problems.push(`volume ${name} is ${state === "ok" ? "degraded" : state}: ${why}`);
  }
  return { lines, problems };
}

function s3Part({ s3: { cluster } }: RealScene, { view, version }: Known): Part {
  const rows = new Rows(view, version);
  const countOf = (prefix: Uint8Array): number => rows.page(prefix, prefix, COUNTED_MAX).length;
  const open = cluster.ids.filter((id) => cluster.isGateOpen(id));
  const failures = (isLost: boolean): number[] =>
    cluster.ids.map((id) => cluster.nodeAt(id)?.table.repairer.failures(isLost).length ?? 0);
  const lost = Math.max(...failures(true));
  const owed = countOf(prefixes.owed);
  const missing = failures(false).reduce((sum, count) => sum + count);
  const problems = [
    lost > 0 && `S3 has lost objects: no intact copy is left of at least ${counted(lost, "chunk")}`,
    owed > 0 && `S3 has ${counted(owed, "chunk")} with too few copies`,
    missing > 0 && `S3 could not restore ${counted(missing, "copy", "copies")} of its chunks`,
  ];
  const buckets = counted(countOf(prefixes.bucket), "bucket");
  return {
    lines: [`s3: ${buckets}, ${open.join(" ") || "no node"} serving`],
    problems: problems.filter((text) => text !== false),
  };
}
