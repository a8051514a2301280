/**
 * Creates a new directory for a member whose disk is lost (docs/operations.md): another member's
 * config rewritten for this node, a new identity if the old one is lost too, and an empty store
 * with a new disk ID, which cannot vote until the cluster map names it. Existing files are kept. A
 * directory that has a store is rejected, unless the store or its journal is damaged, or a marker
 * file shows that an earlier run was interrupted.
 */

import { existsSync } from "node:fs";
import { mkdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { shellQuote } from "../../base/text.ts";
import {
  CONFIG_FILE,
  IDENTITY_FILE,
  initialVoters,
  LOG_KEY_FILE,
  loadNode,
  loadSettings,
  type NodeConfig,
  storedConfigText,
} from "../../config/config.ts";
import { createSeedFile, readSeedFile } from "../../config/identity-file.ts";
import { withMemberValues } from "../../config/member-text.ts";
import { markNotStarted } from "../../config/not-started.ts";
import { isSealed } from "../../config/seal/record.ts";
import { copyWitnessPolicy } from "../../config/witness-config.ts";
import { readEdge } from "../../log/merge/records.ts";
import { SEALING } from "../../operations/join/protection.ts";
import { lockFile } from "../../os/lock.ts";
import { CONFIG_LIMIT, readText } from "../../os/read-whole.ts";
import { replaceFile, rewriteFile } from "../../os/replace-file.ts";
import type { PaxosMember as Voter } from "../../paxos/cluster/cluster-map.ts";
import { auditDataFile } from "../../store/lmdb/audit.ts";
import { openEnvironment } from "../../store/lmdb/store.ts";
import { versionRangeOf } from "../../store/versions.ts";
import { publicKeysOf, publicKeyTexts } from "../../wire/identity.ts";
import { openDisk } from "../store/disk.ts";
import { JOURNAL_FILE, removeJournal } from "../store/journal.ts";
import { hasDamage, retireStore, storeFile } from "../store/store-repair.ts";
import { FIXED_PORTS } from "./cluster-folder.ts";
import { checkHostUsable, derivedConfig, endpointsOn } from "./derived-config.ts";
import { createStore, type NodeKeys } from "./init.ts";
import { withServicePorts } from "./service-ports.ts";

const MARK_FILE = "replacing";

export type ReplaceOptions = {
  /** The host of the replacement node, if it moves to another machine. */
  readonly host?: string | undefined;
  /** The voters in the cluster map. By default, those that a sibling's config lists. */
  readonly voters?: readonly Voter[];
};

export type Replacement = {
  /** The config with which the replacement node will start. */
  readonly node: NodeConfig;
  readonly birth: Uint8Array;
  readonly keys: Pick<NodeKeys, "key" | "cosignerKey" | "receiptKey">;
  /** Whether new keys were generated for the replacement node. */
  readonly isNewIdentity: boolean;
  /** Whether the node certainly has its old keys. False after an interrupted attempt, which may have made new ones. */
  readonly areKeysKnown: boolean;
  /** The node is the log's primary and will not sign until it has its entries back. */
  readonly lacksLog: boolean;
  /**
   * Call once the cluster map has the member's new disk; the directory is then an ordinary node
   * directory. `untold` lists the directories of members that could not be sent the keys, so the
   * keys are written there. A running member updates its own config.
   */
  done(untold: readonly string[]): Promise<void>;
};

export const hasConfig = (dir: string): boolean => existsSync(join(dir, CONFIG_FILE));

/** A dry run of `replaceNode`: throws whatever it would refuse. */
export async function checkReplaceable(
  dir: string,
  id: NodeId,
  siblings: readonly string[],
  { host }: ReplaceOptions = {},
): Promise<{ readonly isNewIdentity: boolean; readonly isDamaged: boolean }> {
  const isBegun = existsSync(join(dir, MARK_FILE));
  const hasStore = existsSync(storeFile(dir));
  const isDamaged = hasStore && (await hasDamage(dir));
  if (hasStore && !isDamaged && (!isBegun || (await wasStoreUsed(dir))))
    throw new EngineError(
      "NODE_EXISTS",
      `${join(dir, "store")} exists: if this is an old copy of the disk, move all of ${dir} aside`,
      {
        hint: `if it has survived a lost majority, \`cairn node rejoin ${shellQuote(dir)}\` keeps its data`,
      },
    );
  // The log's database is kept, so it is checked: damage would keep the node from starting.
  const log = join(dir, "log", "data.mdb");
  if (existsSync(log)) auditDataFile(log, [], "names");
  if (!hasConfig(dir) && siblings.length === 0)
    throw new EngineError(
      "NOT_FOUND",
      `${join(dir, CONFIG_FILE)} is missing, and there is no other member's directory here to recreate it from`,
    );
  const [sibling] = siblings;
  const { merge, ...known } = await loadSettings(sibling ?? dir);
  if (host !== undefined) {
    checkHostUsable(known, id, host);
    // Moving to another host requires a new identity, since members accept a new address only with new
    // keys.
    const isOwn = isBegun && (!hasConfig(dir) || (await loadNode(dir)).self.peer.host === host);
    if (!isOwn && (hasConfig(dir) || existsSync(join(dir, IDENTITY_FILE))))
      throw new EngineError(
        "BAD_OPTION",
        `--host ${host}: ${dir} has the config or the identity of the old machine; choose a new directory with --dir`,
      );
  }
  if (merge.primary === id && !existsSync(join(dir, LOG_KEY_FILE)))
    throw new EngineError(
      "NOT_FOUND",
      `${id} signs the log, but ${join(dir, LOG_KEY_FILE)} is missing: restore it first, as no other key can sign`,
    );
  return { isNewIdentity: !existsSync(join(dir, IDENTITY_FILE)), isDamaged };
}

/** Whether the store in this node directory has any committed version. */
export async function wasStoreUsed(dir: string): Promise<boolean> {
  const environment = await openEnvironment(join(dir, "store"), ["replicated"]);
  try {
    using snapshot = environment.snapshot();
    return versionRangeOf(snapshot.stores.replicated).last > 0;
  } finally {
    await environment.close();
  }
}

/** Whether the directory holds any log entries. */
async function hasLog({ dir, merge }: NodeConfig): Promise<boolean> {
  const disk = await openDisk(dir, { create: false });
  try {
    using snap = disk.snapshot();
    return readEdge(snap, merge.log).size > 0;
  } finally {
    await disk.close();
  }
}

/** Prepares the directory that replaces a member's lost disk. Throws NODE_RUNNING, or as `checkReplaceable` does. */
export async function replaceNode(
  dir: string,
  id: NodeId,
  siblings: readonly string[],
  options: ReplaceOptions = {},
): Promise<Replacement> {
  const { isNewIdentity, isDamaged } = await checkReplaceable(dir, id, siblings, options);
  await mkdir(dir, { recursive: true, mode: 0o700 });
  await using _lock = await lockFile(join(dir, "lock.node"), { busy: "NODE_RUNNING" });
  const areKeysKnown = !isNewIdentity && !existsSync(join(dir, MARK_FILE));
  await replaceFile(join(dir, MARK_FILE), `${id}\n`, 0o600);
  if (isDamaged) retireStore(dir);
  // The Paxos promises in the old journal do not apply to the new disk.
  if (!existsSync(join(dir, "store", "data.mdb"))) await removeJournal(join(dir, JOURNAL_FILE));
  const birth = await createStore(dir);
  const path = join(dir, IDENTITY_FILE);
  const keys = publicKeyTexts(
    publicKeysOf(isNewIdentity ? createSeedFile(path) : readSeedFile(path)),
  );
  const [sibling] = siblings;
  if (!hasConfig(dir) && sibling !== undefined) {
    await copyWitnessPolicy(await loadSettings(sibling), dir);
    if (isSealed(sibling)) await markNotStarted(dir, [SEALING]);
    await replaceFile(
      join(dir, CONFIG_FILE),
      storedConfigText(dir, await configFrom(sibling, id, options)),
      0o600,
    );
  }
  await writeMemberKeys(join(dir, CONFIG_FILE), id, keys);
  const text = await readText(join(dir, CONFIG_FILE), CONFIG_LIMIT);
  const served = await withServicePorts(dir, text);
  if (served !== null && served !== text) await rewriteFile(join(dir, CONFIG_FILE), served);
  // Validate now, so that a mistake does not surface only at the first start.
  const node = await loadNode(dir);
  const lacksLog = node.merge.primary === id && !(await hasLog(node));
  const done = async (untold: readonly string[]): Promise<void> => {
    // a failed write is harmless: that node takes the keys from the cluster, or reports why it
    // cannot
    await Promise.allSettled(
      untold.map((each) => writeMemberKeys(join(each, CONFIG_FILE), id, keys)),
    );
    await rm(join(dir, MARK_FILE), { force: true });
  };
  return { node, birth, keys, isNewIdentity, areKeysKnown, lacksLog, done };
}

/** Derives this node's config from another member's, which has its addresses unless it moves. */
async function configFrom(sibling: string, id: NodeId, options: ReplaceOptions): Promise<string> {
  const known = await loadSettings(sibling);
  const { members } = known;
  const own = members.find(({ name }) => name === id);
  if (own === undefined)
    throw new EngineError(
      "UNKNOWN_NODE",
      `${id} is not a member in ${join(sibling, CONFIG_FILE)}: ${members.map(({ name }) => name).join(", ")}`,
    );
  const { host, voters = initialVoters(known) } = options;
  const moved = host === undefined ? own : { ...own, ...endpointsOn(host, FIXED_PORTS) };
  return derivedConfig(known, moved, voters);
}

/**
 * Writes the member's keys into its section and leaves the rest of the hand-edited file alone.
 * Throws UNKNOWN_NODE.
 */
export async function writeMemberKeys(
  path: string,
  id: NodeId,
  keys: Readonly<Record<string, string>>,
): Promise<void> {
  const text = await readText(path, CONFIG_LIMIT);
  const next = withMemberValues(text, id, keys, path);
  if (next !== text) await rewriteFile(path, next);
}
