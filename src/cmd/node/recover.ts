/**
 * `cairn node recover`: after a majority of disks is lost, continues the cluster from one survivor,
 * giving up whatever only the lost disks held (docs/operations.md). It refuses if a quorum is still
 * available or another survivor is further ahead. The other members are then rebuilt with `cairn
 * node replace`.
 */

import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import type { RecoveryPlan } from "../../engine/assembly/recovery.ts";
import type { Db } from "../../engine/base/effects.ts";
import { shellQuote } from "../../engine/base/text.ts";
import { type ClientCluster, fetchStatuses, resolveCluster } from "../../engine/client/cluster.ts";
import { replaceAdvice } from "../../engine/health/installation.ts";
import { taskOf, toPromise } from "../../engine/host/task.ts";
import type { Recovery } from "../../engine/node/directory/recover.ts";
import { isBackup } from "../../engine/node/store/backup-mark.ts";
import { SETTINGS_DIR } from "../../engine/operations/install/choices.ts";
import type { OtherDisk } from "../../engine/operations/recover.ts";
import { serviceDir } from "../../engine/os/installation.ts";
import { CONFIG_LIMIT, readText } from "../../engine/os/read-whole.ts";
import { startCommand } from "../../engine/os/start-command.ts";
import { becomeOwnerOf } from "../../engine/store/os/owner.ts";
import { command } from "../cli/spec.ts";
import { resolveNodeDir, withDatabases } from "../store/open.ts";
import { mirrorNamesIn } from "../volume/held-volumes.ts";
import { variablesIn } from "./variables-file.ts";

const HOLD_TEXT =
  "The log takes no entries until you run `cairn log resume`, since a newer checkpoint may have been signed.";

const CHUNKS_TEXT =
  "If another node still has its folder `chunks`, keep that in its new directory: its shards may bring objects back.";

export const nodeRecover = command({
  name: "node recover",
  summary: "Restart a cluster from one survivor or a backup, after most disks are lost",
  details:
    "The survivor must be stopped. Writes that only the other nodes held are lost. The log takes no entries until `cairn log resume`.\nVersion numbers jump to a value taken from the clock, so that none is reused. Earlier history is dropped, so watchers must scan again. S3 objects whose data has no copy on this node stay listed but cannot be read. One node cannot read an erasure-coded object, so a cluster that has any needs --accept-loss.",
  args: [{ name: "node", description: "the survivor with the newest data" }],
  options: [
    {
      name: "rewind-log",
      type: "flag",
      description: "give up signed log entries that the survivor lacks; this forks the log",
    },
    {
      name: "accept-loss",
      type: "flag",
      description: "give up the erasure-coded S3 objects, of which the survivor has too few shards",
    },
  ],
  errors: [
    "PAXOS_QUORUM",
    "SYNC_BEHIND",
    "NODE_RUNNING",
    "NODE_HAS_DATA",
    "NEEDS_ANSWER",
    "NOT_READY",
    "PAXOS_REGRESSED",
    "UNKNOWN_NODE",
    "NOT_FOUND",
  ],
  examples: ["cairn node recover ./cluster/a", "cairn node recover a --cluster ./cluster --yes"],
  async run(ctx) {
    const { loadNode } = await import("../../engine/config/config.ts");
    const { openRecovery } = await import("../../engine/node/directory/recover.ts");
    const { acceptedLossText } = await import("../../engine/operations/recover.ts");
    const dir = await resolveNodeDir(ctx.args.node, ctx.cluster);
    const node = await loadNode(dir);
    const cluster = await clusterOf(dir, ctx.cluster);
    const peers = await installedPeers(dir);
    // Check access to the other nodes' directories too: one that the owner cannot open would look lost.
    const dirs = cluster.nodes.flatMap((each) => each.dir ?? []);
    becomeOwnerOf(dir, ...dirs.filter((each) => existsSync(join(each, "store"))));
    await using recovery = await openRecovery(node, ctx.options["rewind-log"]);
    const { plan } = recovery;
    const unseen = await inspectOthers(dir, cluster, recovery, ctx.timeoutMs);
    const loss = acceptedLossText(recovery, ctx.options["accept-loss"]);
    const objects =
      loss === null ? "" : ` WARNING: ${loss}, so those objects are lost. ${CHUNKS_TEXT}`;
    const mirrors = mirrorNamesIn(dir);
    const volumes =
      mirrors === null
        ? ""
        : ` Its mirrors of ${mirrors} are kept, and each may need \`cairn volume recover VOLUME --accept-loss\` afterwards.`;
    const clock = recovery.isFromClock
      ? ""
      : ` The new version numbers cannot be taken from this machine's clock (${new Date().toISOString()}), so a second recovery from the same data would reuse them. If the clock is wrong, set it first.`;
    const log = gapText(recovery, ctx.options["rewind-log"]);
    const losses = `${planText(plan, dir, unseen)}${objects}${volumes}`;
    if (!(await ctx.confirm(`${losses} ${HOLD_TEXT}${log}${clock}`))) return;
    const version = await recovery.run();
    const text = `${plan.id} is the only member from version ${version} on. Start it${plan.leaving.length === 0 ? "" : ", then replace the others one at a time"}:`;
    const steps =
      peers === undefined
        ? [startCommand(dir), ...plan.leaving.flatMap((id) => stepsFor(id, cluster, dir))]
        : ["sudo systemctl start cairn", ...plan.leaving.map((id) => installStepFor(id, peers))];
    const isRewound = ctx.options["rewind-log"] && recovery.logGap !== null;
    const line = isRewound
      ? "cairn log resume --accept-fork"
      : "cairn log resume --checkpoint FILE";
    const resume = peers === undefined ? `${line} --cluster ${shellQuote(cluster.name)}` : line;
    const last = `If you use the log, resume it${isRewound ? "" : " with its newest checkpoint from before the loss"}:\n  ${resume}`;
    await ctx.answer({ ...plan, version }, `${[text, ...steps].join("\n  ")}\n${last}`);
  },
});

/** The `--peers` with which `node install` has set up the node in `dir`, if any. Only root can read them. */
async function installedPeers(dir: string): Promise<string | undefined> {
  if (serviceDir() !== dir) return undefined;
  const text = await readText(`${SETTINGS_DIR}/env`, CONFIG_LIMIT).catch(() => "");
  return variablesIn(text)["CAIRN_PEERS"] || undefined;
}

const installStepFor = (id: string, peers: string): string =>
  `for ${id}: ${replaceAdvice(id, { way: "systemd", peers })}`;

/**
 * The commands that rebuild a member. They name the cluster, since no `cairn up` is running. An unknown
 * directory is created next to the survivor's.
 */
function stepsFor(id: string, { name, nodes }: ClientCluster, survivor: string): string[] {
  const known = nodes.find((node) => node.id === id)?.dir ?? null;
  const dir = known ?? join(dirname(survivor), id);
  return [
    `cairn node replace ${id} --cluster ${shellQuote(name)}${known === null ? ` --dir ${shellQuote(dir)}` : ""}`,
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
    // If the cluster cannot be resolved, the node's own directory is enough.
    const found = await resolveCluster(each).catch(() => null);
    if (found?.nodes.some((node) => node.dir === dir) === true) return found;
  }
  return resolveCluster(dir);
}

/** Throws if another node or its disk rules out this recovery. Returns the nodes whose directory is unknown. */
async function inspectOthers(
  dir: string,
  cluster: ClientCluster,
  recovery: Recovery,
  timeoutMs: number,
): Promise<readonly string[]> {
  const { recoveryAffects, requireNewestDisk } = await import("../../engine/operations/recover.ts");
  const nodes = cluster.nodes.filter(({ id }) => recoveryAffects(recovery, id));
  const answers = await fetchStatuses({ ...cluster, nodes }, timeoutMs);
  const running = answers.flatMap(({ node, value }) =>
    value === null ? [] : { id: node.id, hasVote: value.paxos?.voteless == null },
  );
  const disks = nodes.flatMap((node) => (node.dir === null ? [] : diskIn(node.id, node.dir)));
  await toPromise(requireNewestDisk(recovery, { isBackup: isBackup(dir), running, disks }));
  return nodes.flatMap((node) => (node.dir === null ? [node.id] : []));
}

const diskIn = (id: string, dir: string): OtherDisk => ({
  id,
  label: dir,
  isBackup: isBackup(dir),
  read: (dbs, work) =>
    taskOf(
      withDatabases(dir, dbs, async (databases) => {
        const rowsOf = (db: Db) => databases.find((each) => each.db === db)?.snapshot;
        return work({
          get: (db, key) => rowsOf(db)?.get(key),
          range: (db, from, to) => rowsOf(db)?.iterate(from, to) ?? [],
        });
      }),
    ),
});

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
  return `The disks of ${leaving.join(", ")} will be removed permanently, and ${id} in ${dir} continues alone. Versions up to ${last}${kept} are kept. Writes acknowledged only by the others are lost, even if their old disks still exist: never start those again.${unseen.length === 0 ? "" : ` Not checked, because their directories were not found: ${unseen.join(", ")}.`}`;
}
