/**
 * Creates a new directory for a member whose disk is lost (docs/operations.md): another member's
 * config rewritten for this node, a new identity if the old one is lost too, and an empty store
 * with a new disk ID, which cannot vote until the cluster map names it. Existing files are kept. A
 * directory that has a store is rejected, unless a marker file shows that an earlier run was
 * interrupted.
 */

import { existsSync } from "node:fs";
import { mkdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { readEdge } from "../../merge/records.ts";
import { openEnvironment } from "../../store/lmdb.ts";
import { checkDataFile } from "../../store/lmdb-file.ts";
import { historyOf } from "../../store/versions.ts";
import { publicKeysOf, publicKeyTexts } from "../../wire/identity.ts";
import {
  CONFIG_FILE,
  IDENTITY_FILE,
  LOG_KEY_FILE,
  loadNode,
  type NodeConfig,
} from "../config/config.ts";
import { createSeedFile, readSeedFile } from "../config/identity-file.ts";
import { textFor, withKeys } from "../config/member-text.ts";
import { openDisk } from "../disk/disk.ts";
import { JOURNAL_FILE, removeJournal } from "../disk/journal.ts";
import { lockFile } from "../os/lock.ts";
import { replaceFile, rewriteFile } from "../os/replace-file.ts";
import { createStore, type NodeKeys } from "./init.ts";
import { withServicePorts } from "./service-ports.ts";

const MARK_FILE = "replacing";

export type Replacement = {
  readonly birth: Uint8Array;
  readonly keys: Pick<NodeKeys, "key" | "cosignerKey" | "receiptKey">;
  /** This run made these keys. */
  readonly isNewIdentity: boolean;
  /** They are those of before. Of a run that follows one that was cut off nobody can tell: that one may have made them. */
  readonly areKeysKnown: boolean;
  /** It signs the log, and will not before it has its entries again. */
  readonly lacksLog: boolean;
  /**
   * The member is in the cluster map with the new disk: from here on the folder is a node's like any other. `untold`: folders of
   * members that could not be told its keys, and get them written. One that runs writes its config itself.
   */
  done(untold: readonly string[]): Promise<void>;
};

export const hasConfig = (dir: string): boolean => existsSync(join(dir, CONFIG_FILE));

/** What `replaceNode` would find; throws what it would refuse. */
export async function checkReplaceable(
  dir: string,
  id: NodeId,
  siblings: readonly string[],
): Promise<{ readonly isNewIdentity: boolean }> {
  const isBegun = existsSync(join(dir, MARK_FILE));
  if (existsSync(join(dir, "store", "data.mdb")) && (!isBegun || (await wasUsed(dir))))
    throw new EngineError(
      "NODE_EXISTS",
      `${join(dir, "store")} exists: move it aside if it is an old copy or damaged`,
    );
  const log = join(dir, "log", "data.mdb"); // it stays, and would keep the node from starting
  if (existsSync(log)) checkDataFile(log);
  if (!hasConfig(dir) && siblings.length === 0)
    throw new EngineError(
      "NOT_FOUND",
      `${join(dir, CONFIG_FILE)} is missing, and there is no other member's directory here to recreate it from`,
    );
  const [sibling] = siblings;
  const { merge } = await loadNode(sibling ?? dir);
  if (merge.primary === id && !existsSync(join(dir, LOG_KEY_FILE)))
    throw new EngineError(
      "NOT_FOUND",
      `${id} signs the log, but ${join(dir, LOG_KEY_FILE)} is missing: restore it first, as no other key can sign`,
    );
  return { isNewIdentity: !existsSync(join(dir, IDENTITY_FILE)) };
}

/** The mark of a run whose last answer was lost stays, and its node may have been started since: then the store is one like any other. */
export async function wasUsed(dir: string): Promise<boolean> {
  const environment = await openEnvironment(join(dir, "store"), ["replicated"]);
  try {
    using snapshot = environment.snapshot();
    return historyOf(snapshot.stores.replicated).last > 0;
  } finally {
    await environment.close();
  }
}

/** Whether the folder has entries of the log. */
async function hasLog({ dir, merge }: NodeConfig): Promise<boolean> {
  const disk = await openDisk(dir, { create: false });
  try {
    using snap = disk.snapshot();
    return readEdge(snap, merge.log).size > 0;
  } finally {
    await disk.close();
  }
}

/** Throws NODE_RUNNING, and what `checkReplaceable` does. */
export async function replaceNode(
  dir: string,
  id: NodeId,
  siblings: readonly string[],
): Promise<Replacement> {
  const { isNewIdentity } = await checkReplaceable(dir, id, siblings);
  await mkdir(dir, { recursive: true, mode: 0o700 });
  await using _lock = await lockFile(join(dir, "lock.node"), { busy: "NODE_RUNNING" });
  const areKeysKnown = !isNewIdentity && !existsSync(join(dir, MARK_FILE));
  await replaceFile(join(dir, MARK_FILE), `${id}\n`, 0o600);
  // what the lost disk promised is not this one's
  if (!existsSync(join(dir, "store", "data.mdb"))) await removeJournal(join(dir, JOURNAL_FILE));
  const birth = await createStore(dir);
  const path = join(dir, IDENTITY_FILE);
  const keys = publicKeyTexts(
    publicKeysOf(isNewIdentity ? createSeedFile(path) : readSeedFile(path)),
  );
  const [sibling] = siblings;
  if (!hasConfig(dir) && sibling !== undefined)
    await replaceFile(join(dir, CONFIG_FILE), await configFrom(sibling, id), 0o600);
  await putKeys(join(dir, CONFIG_FILE), id, keys);
  const text = await readFile(join(dir, CONFIG_FILE), "utf8");
  const served = await withServicePorts(dir, text);
  if (served !== null && served !== text) await rewriteFile(join(dir, CONFIG_FILE), served);
  const node = await loadNode(dir); // whoever starts it later should not be the first to hear of a mistake
  const lacksLog = node.merge.primary === id && !(await hasLog(node));
  const done = async (untold: readonly string[]): Promise<void> => {
    // one that cannot be written undoes nothing: its node takes them from the cluster, or says why not
    await Promise.allSettled(untold.map((each) => putKeys(join(each, CONFIG_FILE), id, keys)));
    await rm(join(dir, MARK_FILE), { force: true });
  };
  return { birth, keys, isNewIdentity, areKeysKnown, lacksLog, done };
}

/** Another member's file, where this one listens as that file says it is reached. */
async function configFrom(sibling: string, id: NodeId): Promise<string> {
  const { members } = await loadNode(sibling);
  if (!members.some(({ name }) => name === id))
    throw new EngineError(
      "UNKNOWN_NODE",
      `${id} is not a member in ${join(sibling, CONFIG_FILE)}: ${members.map(({ name }) => name).join(", ")}`,
    );
  return textFor(await readFile(join(sibling, CONFIG_FILE), "utf8"), id);
}

/** The member's keys into its section, and nothing else of a file that people write in. Throws UNKNOWN_NODE. */
export async function putKeys(
  path: string,
  id: NodeId,
  keys: Readonly<Record<string, string>>,
): Promise<void> {
  const text = await readFile(path, "utf8");
  const next = withKeys(text, id, keys, path);
  if (next !== text) await rewriteFile(path, next);
}
