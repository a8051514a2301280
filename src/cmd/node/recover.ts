/**
 * `cairn node recover`: after a majority of disks is lost, continues the cluster from one survivor,
 * giving up whatever only the lost disks held (docs/operations.md). It refuses if a quorum is still
 * available or another survivor is further ahead. The other members are then rebuilt with `cairn
 * node replace`.
 */

import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import type { RecoveryPlan } from "../../engine/assembly/recovery.ts";
import { equalBytes } from "../../engine/base/bytes.ts";
import type { Db } from "../../engine/base/effects.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { majorityAmong } from "../../engine/base/majority.ts";
import { shellWord } from "../../engine/base/text.ts";
import { askStatuses, type ClientCluster, resolveCluster } from "../../engine/client/cluster.ts";
import type { Recovery } from "../../engine/node/directory/recover.ts";
import { startCommand } from "../../engine/node/os/start-command.ts";
import { isBackup } from "../../engine/node/store/backup-mark.ts";
import { acceptsKeys, localKeys } from "../../engine/store/keys.ts";
import { becomeOwnerOf } from "../../engine/store/os/owner.ts";
import type { StoreSnapshot } from "../../engine/store/types.ts";
import { command } from "../cli/spec.ts";
import { nodeFolder, withDatabases } from "../store/open.ts";
import { mirrorsIn } from "../volume/held-volumes.ts";

const FORK_WARNING =
  "The log may fork: if a newer checkpoint was signed, other entries will be signed at the same indexes, and clients that saw that checkpoint will reject the log.";

export const nodeRecover = command({
  name: "node recover",
  summary: "Restart a cluster from one survivor or a backup, after most disks are lost",
  details:
    "The survivor must be stopped. Writes that only the other nodes held are lost.\nVersion numbers jump to a value taken from the clock, so that none is reused. Earlier history is dropped, so watchers must scan again. S3 objects whose data has no copy on this node stay listed but cannot be read.",
  args: [{ name: "node", means: "the survivor with the newest data" }],
  options: [
    {
      name: "rewind-log",
      form: "flag",
      means: "give up signed log entries that the survivor lacks; this forks the log",
    },
  ],
  errors: [
    "PAXOS_QUORUM",
    "SYNC_BEHIND",
    "NODE_RUNNING",
    "NEEDS_ANSWER",
    "NOT_READY",
    "PAXOS_REGRESSED",
    "UNKNOWN_NODE",
    "NOT_FOUND",
  ],
  examples: ["cairn node recover ./cluster/a", "cairn node recover a --cluster ./cluster --yes"],
  async run(ctx) {
    const { loadNode } = await import("../../engine/node/config/config.ts");
    const { openRecovery } = await import("../../engine/node/directory/recover.ts");
    const dir = await nodeFolder(ctx.args.node, ctx.cluster);
    const node = await loadNode(dir);
    const cluster = await clusterOf(dir, ctx.cluster);
    // A directory that the owner cannot open would look like a lost one.
    const dirs = cluster.nodes.flatMap((each) => each.dir ?? []);
    becomeOwnerOf(dir, ...dirs.filter((each) => existsSync(join(each, "store"))));
    await using recovery = await openRecovery(node, ctx.options["rewind-log"]);
    const { plan } = recovery;
    const unseen = await mustBeNewest(dir, cluster, recovery, ctx.timeoutMs);
    const mirrors = mirrorsIn(dir);
    const volumes =
      mirrors === null
        ? ""
        : ` Its mirrors of ${mirrors} are kept, and each may need \`cairn volume recover VOLUME --accept-loss\` afterwards.`;
    const clock = recovery.isFromClock
      ? ""
      : ` The new version numbers cannot be taken from this machine's clock (${new Date().toISOString()}), so a second recovery from the same data would reuse them. If the clock is wrong, set it first.`;
    const log = gapText(recovery, ctx.options["rewind-log"]);
    if (
      !(await ctx.confirm(`${planText(plan, dir, unseen)}${volumes} ${FORK_WARNING}${log}${clock}`))
    )
      return;
    const version = await recovery.run();
    const text = `${plan.id} is the only member from version ${version} on. Start it${plan.leaving.length === 0 ? "" : ", then replace the others one at a time"}:`;
    const steps = [startCommand(dir), ...plan.leaving.flatMap((id) => stepsFor(id, cluster, dir))];
    await ctx.answer({ ...plan, version }, [text, ...steps].join("\n  "));
  },
});

/**
 * Commands to paste. They name the cluster, since no `cairn up` is running. An unknown directory is
 * created next to the survivor's.
 */
function stepsFor(id: string, { name, nodes }: ClientCluster, survivor: string): string[] {
  const known = nodes.find((node) => node.id === id)?.dir ?? null;
  const dir = known ?? join(dirname(survivor), id);
  return [
    `cairn node replace ${id} --cluster ${shellWord(name)}${known === null ? ` --dir ${shellWord(dir)}` : ""}`,
    startCommand(dir),
  ];
}

/**
 * The cluster given, or the one whose data directory contains `dir`. It knows the other nodes'
 * directories, which must be inspected before a majority is given up. Falls back to the node's own
 * config.
 */
async function clusterOf(dir: string, given: string | undefined): Promise<ClientCluster> {
  for (const each of [given, dirname(dir)]) {
    // The node's own directory is enough.
    const found = await resolveCluster(each).catch(() => null);
    if (found?.nodes.some((node) => node.dir === dir) === true) return found;
  }
  return resolveCluster(dir);
}

/**
 * Queries the other nodes, or inspects their directories if they are not running. Returns those
 * whose directory is unknown.
 */
async function mustBeNewest(
  dir: string,
  cluster: ClientCluster,
  recovery: Recovery,
  timeoutMs: number,
): Promise<readonly string[]> {
  const { plan, voters } = recovery;
  const { id, last, accepted, leaving } = plan;
  const birthOf = (other: string): Uint8Array | undefined =>
    voters.find((each) => each.id === other)?.birth;
  const others = {
    ...cluster,
    nodes: cluster.nodes.filter(
      (node) => birthOf(node.id) !== undefined || leaving.some((each) => each === node.id),
    ),
  };
  const answers = (await askStatuses(others, timeoutMs)).filter(({ error }) => error === null);
  const up = answers.map(({ node }) => node.id);
  const voting = answers.flatMap(({ node, value }) =>
    birthOf(node.id) === undefined || value?.paxos?.voteless != null ? [] : [node.id],
  );
  const majority = majorityAmong(voters.length + 1);
  if (voters.length > 0 && voting.length + 1 >= majority)
    throw new EngineError(
      "PAXOS_QUORUM",
      `${[...voting, id].join(" and ")} are ${voting.length + 1} of ${voters.length + 1}, a majority: start ${id}; if they elect no leader, stop them and try again`,
    );
  if (up.length > 0)
    throw new EngineError(
      "NODE_RUNNING",
      `${up.join(", ")} ${up.length === 1 ? "is running" : "are running"}: stop it, so that what it accepted can be compared`,
    );
  const reached = accepted.at(-1) ?? last;
  const whole: string[] = [];
  for (const { id: other, dir } of others.nodes) {
    const { top: theirs, isThere, contested, goesOn } = await foundIn(dir, recovery, reached);
    const votes = isThere && (await votesIn(dir, birthOf(other)));
    if (votes) whole.push(other);
    if (contested !== null)
      throw new EngineError(
        "SYNC_BEHIND",
        `${other} has a different version ${contested} than ${id}, committed later: recover that node instead`,
      );
    if (theirs > reached)
      throw new EngineError(
        "SYNC_BEHIND",
        `${other} has version ${theirs}, ${id} only ${reached}: recover that node instead`,
      );
    if (goesOn && !votes)
      throw new EngineError(
        "SYNC_BEHIND",
        `${other} has accepted version ${reached + 1}, ${id} only ${reached}, but cannot be recovered: to discard that version, move ${dir} aside`,
      );
  }
  if (voters.length > 0 && whole.length + (isBackup(dir) ? 0 : 1) >= majority)
    throw new EngineError(
      "PAXOS_QUORUM",
      `the disks of ${whole.join(", ")} and ${id} are intact, ${whole.length + 1} of ${voters.length + 1}: start them, they form a majority`,
    );
  return others.nodes.flatMap((node) => (node.dir === null ? [node.id] : []));
}

/**
 * For one database: its newest chosen version or its accepted versions, and the first of the
 * survivor's entries that a different, higher-priority entry there overrides.
 */
type Found = {
  readonly versions: readonly number[];
  readonly contested: number | null;
  readonly goesOn?: boolean;
};
const NOTHING: Found = { versions: [], contested: null };

/**
 * `top` is the version that a directory would reach if it were recovered. Entries accepted after a
 * gap, as a bystander may have, do not count. Nor do entries beyond `reached` that follow a version
 * other than the survivor's.
 */
async function foundIn(
  dir: string | null,
  { entries, hash: head }: Recovery,
  reached: number,
): Promise<{ top: number; isThere: boolean; contested: number | null; goesOn: boolean }> {
  if (dir === null) return { top: 0, isThere: false, contested: null, goesOn: false };
  const { batchOf, hashOf, historyOf } = await import("../../engine/store/versions.ts");
  const { entryOf, follows, readAccepted } = await import("../../engine/paxos/records.ts");
  const { compareBallots } = await import("../../engine/paxos/ballot.ts");
  const isOther = (hash: Uint8Array, batch: Uint8Array): boolean =>
    !equalBytes(hash, hashOf(batch));
  const chosen = await readOrLost(dir, "replicated", (rows) => {
    const outweighs = ({ version, hash }: Recovery["entries"][number]): boolean => {
      const batch = batchOf(rows, version);
      return batch !== undefined && isOther(hash, batch);
    };
    return {
      versions: [historyOf(rows).last],
      contested: entries.find(outweighs)?.version ?? null,
    };
  });
  const accepted = await readOrLost(dir, "accepts", (rows) => {
    const theirs = [
      ...rows.iterate(acceptsKeys.accepted(0), acceptsKeys.accepted(Number.MAX_SAFE_INTEGER)),
    ].map(([key, value]) => readAccepted(key, value));
    const outweighs = ({ version, ballot, hash }: Recovery["entries"][number]): boolean =>
      theirs.some(
        (each) =>
          each.version === version &&
          compareBallots(each.ballot, ballot) > 0 &&
          isOther(hash, each.batch),
      );
    const goesOn = theirs.some(
      ({ version, ballot, batch }) =>
        version === reached + 1 && follows(entryOf(version, ballot, batch), head),
    );
    return {
      versions: theirs.map(({ version }) => version),
      contested: entries.find(outweighs)?.version ?? null,
      goesOn,
    };
  });
  const counted = accepted.versions.filter(
    (version) => version <= reached || accepted.goesOn === true,
  );
  const top = counted.reduce(
    (upTo, version) => (version === upTo + 1 ? version : upTo),
    chosen.versions[0] ?? 0,
  );
  return {
    top,
    isThere: top > 0 || accepted.versions.length > 0,
    contested: chosen.contested ?? accepted.contested,
    goesOn: accepted.goesOn === true,
  };
}

/**
 * Whether a directory would vote if it were started: it is the disk with this birth id, and neither
 * damaged, an old copy nor a backup. An incomplete store would be synced first.
 */
async function votesIn(dir: string | null, birth: Uint8Array | undefined): Promise<boolean> {
  if (dir === null || birth === undefined || isBackup(dir)) return false;
  const { historyOf } = await import("../../engine/store/versions.ts");
  const { isOldCopy } = await import("../../engine/paxos/records.ts");
  try {
    return await withDatabases(dir, ["replicated", "local", "accepts"], async (databases) => {
      const get = (db: Db, key: Uint8Array): Uint8Array | undefined =>
        databases.find((each) => each.db === db)?.snapshot.get(key);
      const isHalf = get("local", localKeys.synchronizing()) !== undefined;
      const last = isHalf
        ? Number.POSITIVE_INFINITY
        : historyOf({ get: (key) => get("replicated", key) }).last;
      return (
        equalBytes(get("local", localKeys.birth()) ?? new Uint8Array(0), birth) &&
        !isOldCopy({ get }, last)
      );
    });
  } catch (error) {
    if (error instanceof EngineError) return false;
    throw error;
  }
}

/** A missing, truncated or damaged database counts as lost. The other database still counts. */
async function readOrLost(
  dir: string,
  db: "replicated" | "accepts",
  read: (rows: StoreSnapshot) => Found,
): Promise<Found> {
  try {
    return await withDatabases(dir, [db], async ([database]) =>
      database === undefined ? NOTHING : read(database.snapshot),
    );
  } catch (error) {
    if (error instanceof EngineError) return NOTHING;
    throw error;
  }
}

function gapText({ plan: { id }, logGap }: Recovery, rewinds: boolean): string {
  if (logGap === null) return "";
  const { signedSize, heldSize } = logGap;
  if (rewinds) return ` The log goes back from ${signedSize} signed entries to ${heldSize}.`;
  const rewind =
    heldSize === null
      ? ""
      : ` If no disk has them, answer no and add --rewind-log, to go on from size ${heldSize}.`;
  return ` ${signedSize} entries are signed, and ${id} lacks some of them: nothing more is signed until a member's log/ has them all.${rewind}`;
}

function planText(
  { id, last, accepted, leaving }: RecoveryPlan,
  dir: string,
  unseen: readonly string[],
): string {
  const range = accepted.length > 1 ? `${accepted[0]} to ${accepted.at(-1)}` : accepted[0];
  const kept = range === undefined ? "" : `, and ${range}, which it accepted but cannot confirm,`;
  if (leaving.length === 0)
    return `${id} in ${dir} continues with new version numbers. Versions up to ${last}${kept} are kept. Later writes are lost: never start another copy of this node again.`;
  return `${leaving.join(", ")} will be removed permanently, and ${id} in ${dir} continues alone. Versions up to ${last}${kept} are kept. Writes acknowledged only by the others are lost, even if their old disks still exist: never start those again.${unseen.length === 0 ? "" : ` Not checked, because their directories were not found: ${unseen.join(", ")}.`}`;
}
