/**
 * Creates the directory of a node that joins a running cluster (docs/operations.md): a new
 * identity, an empty store with a disk ID, and a member's config rewritten for this node. The
 * config gives it no vote; it asks for one after it has copied the store. The config is written
 * last, so rerunning after an interruption finishes with the same identity and disk ID.
 */

import { existsSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import type { NewMember } from "../../admin/operate.ts";
import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { putClusterNode } from "../../config/cluster-file.ts";
import {
  CONFIG_FILE,
  IDENTITY_FILE,
  loadNode,
  loadSettings,
  type MemberConfig,
} from "../../config/config.ts";
import { memberTextOf } from "../../config/member-text.ts";
import { markNotStarted } from "../../config/not-started.ts";
import { isSealed } from "../../config/seal/record.ts";
import { copyWitnessPolicy } from "../../config/witness-config.ts";
import { SEALING } from "../../operations/join/protection.ts";
import { INVITEE_ROLES } from "../../operations/members/roles.ts";
import { isLoopback } from "../../os/endpoint.ts";
import { lockFile } from "../../os/lock.ts";
import { replaceFile } from "../../os/replace-file.ts";
import type { PaxosMember as Voter } from "../../paxos/cluster/cluster-map.ts";
import { publicKeysOf } from "../../wire/identity.ts";
import { FIXED_PORTS, findFreePorts, readOrCreateSeed } from "./cluster-folder.ts";
import { checkHostUsable, derivedConfig, endpointsOn } from "./derived-config.ts";
import { createStore } from "./init.ts";
import { wasStoreUsed } from "./replace.ts";
import { takenServicePorts, withServicePorts } from "./service-ports.ts";

export type NewNodePlan = {
  readonly id: NodeId;
  readonly dir: string;
  /** The directory of an existing member, from which the cluster's settings are copied. */
  readonly sibling: string;
  /** The machine that the node will run on; null for this machine, next to the other nodes. */
  readonly host: string | null;
};

/** Plans a new node's directory. Throws if it holds another or a used node, or if the host is unsuitable. */
export async function planAddedNode(
  id: NodeId,
  dir: string,
  sibling: string,
  host: string | undefined,
): Promise<NewNodePlan> {
  const { clusterId, self, members } = await loadSettings(sibling);
  if (existsSync(join(dir, CONFIG_FILE))) {
    const found = await loadNode(dir);
    if (
      found.self.name !== id ||
      !equalBytes(found.clusterId, clusterId) ||
      found.self.voter !== null ||
      (await wasStoreUsed(dir))
    )
      throw new EngineError(
        "NODE_EXISTS",
        `${dir} already belongs to node ${found.self.name}: move it aside, or choose another with --dir`,
      );
    const madeFor = found.self.peer.host;
    if (host !== undefined && host !== madeFor)
      throw new EngineError(
        "BAD_OPTION",
        `--host ${host}: ${dir} was created for ${madeFor} and never used: delete it, or omit --host`,
      );
    return { id, dir, sibling, host: host ?? (isLoopback(madeFor) ? null : madeFor) };
  }
  if (existsSync(join(dir, "store", "data.mdb")) && (await wasStoreUsed(dir)))
    throw new EngineError(
      "NODE_EXISTS",
      `${dir} already contains a node's store: choose another directory with --dir`,
    );
  const isHere = isLoopback(self.peer.host);
  if (host === undefined && !isHere)
    throw new EngineError(
      "BAD_OPTION",
      `${self.name} runs on ${self.peer.host}, others elsewhere: name the machine of ${id} with --host`,
    );
  if (host !== undefined) checkHostUsable({ self, members }, id, host);
  return { id, dir, sibling, host: host ?? null };
}

export type AddedNodeDir = {
  readonly member: NewMember;
  readonly birth: Uint8Array;
  /** Adds a local node to `cluster.json`, so that `cairn up` runs it. Call it once the cluster has invited the node. */
  done(): Promise<void>;
};

/**
 * Creates the new node's store, identity and config where they are missing. `voters` are the current
 * members. Throws NODE_RUNNING, and whatever planning or starting would throw.
 */
export async function createAddedNode(
  { id, dir, sibling, host }: NewNodePlan,
  voters: readonly Voter[],
): Promise<AddedNodeDir> {
  await mkdir(dir, { recursive: true, mode: 0o700 });
  await using _lock = await lockFile(join(dir, "lock.node"), { busy: "NODE_RUNNING" });
  // Plan again under the lock, since another process may have created the directory meanwhile.
  const now = await planAddedNode(id, dir, sibling, host ?? undefined);
  if (now.host !== host)
    throw new EngineError(
      "NODE_EXISTS",
      `${dir} has since been created for ${now.host}, not for this machine: choose another directory with --dir`,
    );
  const birth = await createStore(dir);
  const keys = publicKeysOf(readOrCreateSeed(join(dir, IDENTITY_FILE)));
  if (!existsSync(join(dir, CONFIG_FILE))) {
    const known = await loadSettings(sibling);
    const taken = known.members.flatMap(({ peer, admin, log }) => [
      peer.port,
      admin.port,
      log.port,
    ]);
    taken.push(...(await takenServicePorts(sibling)));
    const addresses =
      host === null
        ? endpointsOn(known.self.peer.host, await findFreePorts(FIXED_PORTS.length, taken))
        : endpointsOn(host, FIXED_PORTS);
    const own: MemberConfig = {
      name: id,
      roles: INVITEE_ROLES,
      ...addresses,
      ...keys,
      voter: null,
    };
    const text = await derivedConfig(known, own, voters);
    // Validate now, so that a mistake does not surface only at the first start.
    const served = await withServicePorts(dir, text);
    await copyWitnessPolicy(known, dir);
    if (isSealed(sibling)) await markNotStarted(dir, [SEALING]);
    await replaceFile(join(dir, CONFIG_FILE), served ?? text, 0o600);
  }
  const { self } = await loadNode(dir);
  const { peer, log, admin, key, cosignerKey, receiptKey } = memberTextOf(self);
  const done = async (): Promise<void> => {
    if (host === null) await putClusterNode(sibling, id, { ...self, id, dir });
  };
  return { member: { id, peer, log, admin, key, cosignerKey, receiptKey }, birth, done };
}
