/**
 * Changes of members in a world of whole nodes (docs/design/operations.md). The commands are the program's
 * tasks. This does what a real operator does with directories and processes, and what a real node does
 * with its config.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { immediateTask, type Task } from "../../host/task.ts";
import type { CommandDeps } from "../../operations/deps.ts";
import { addMember, membersBeforeAdd } from "../../operations/members/add.ts";
import {
  changedRoles,
  MEMBER_CHECK_MS,
  removedMembersIn,
} from "../../operations/members/decided.ts";
import { toPaxosVoters } from "../../operations/members/members-now.ts";
import type { RemovalRequest } from "../../operations/members/removal-plan.ts";
import { removeMember } from "../../operations/members/remove.ts";
import {
  commitReplacement,
  confirmReplacement,
  planReplacement,
} from "../../operations/members/replace.ts";
import { INVITEE_ROLES, idsWithRole, QUORUMS, type Role } from "../../operations/members/roles.ts";
import { statusesOf } from "../../operations/statuses.ts";
import { invitedNodes } from "../../paxos/services/cluster.ts";
import { publicKeysOf, publicKeyTexts } from "../../wire/identity.ts";
import { sha256OfText } from "../paxos/world.ts";
import { adminNodeOf } from "./admin-transport.ts";
import type { LogAutomation } from "./log-automation.ts";
import { memberRoutes } from "./member-routes.ts";
import type { Operations } from "./operations.ts";
import { requestAdmission } from "./rejoin.ts";
import { membersOf } from "./reports.ts";
import type { RunningNode, SimServices } from "./running-node.ts";

/** A checker that must be notified before a disk is lost. */
type Checker = { diskReplaced(id: NodeId): void };

const keysOf = (birth: Uint8Array) => publicKeyTexts(publicKeysOf(sha256OfText(birth.toHex())));

export class SimMembership {
  /** The nodes whose disks are lost, until they are replaced or admitted again. */
  readonly emptied = new Set<NodeId>();
  /** The nodes that run on an empty directory, and wait to be admitted. */
  private readonly applicants = new Set<NodeId>();
  private readonly services: SimServices;
  private readonly auto: LogAutomation;
  private readonly checkers: readonly Checker[];
  /** The IDs of the disks that `node add` has prepared, until their nodes are invited. */
  private readonly prepared = new Map<NodeId, Uint8Array>();

  constructor(operations: Operations, auto: LogAutomation, checkers: readonly Checker[]) {
    this.services = operations.services;
    this.auto = auto;
    this.checkers = checkers;
    const chore = (node: RunningNode): Task => immediateTask(() => followDecided(node));
    const onChange = (): void => operations.repeat("members", MEMBER_CHECK_MS, chore);
    operations.transport.serve(memberRoutes(onChange));
    const { world } = this.services.paxos;
    world.beforeStart.push((id) => {
      const { startedFrom, startRefusal } = world.setupOf(id);
      const refusal = `exits with ${startRefusal}, as the real node would`;
      if (startRefusal) return { kind: "start-refused", text: refusal };
      if (!this.emptied.has(id)) return null;
      if (startedFrom === "directory")
        return { kind: "start-refused", text: "exits, since its directory is empty" };
      if (startedFrom !== "peers") return null;
      operations.operator.start(`${id} joins`, this.rejoin(operations, id));
      const text = "starts on an empty directory, and asks the members to admit it";
      return { kind: "rejoin", text };
    });
  }

  /** Gives the machine empty disks. Only a node that starts from settings keeps its list of data directories. */
  loseAllDisks(id: NodeId): void {
    const { world } = this.services.paxos;
    const old = world.drivesOf(id);
    this.loseDisk(id, null);
    this.emptied.add(id);
    if (world.setupOf(id).startedFrom !== "peers") return;
    const drives = Object.assign(world.drivesOf(id), {
      config: old.config,
      dirsByKey: old.dirsByKey,
    });
    for (const dir of old.config.dirs) drives.plug(dir);
  }

  private *rejoin(operations: Operations, id: NodeId): Task {
    const { world } = this.services.paxos;
    this.applicants.add(id);
    const welcome = yield* requestAdmission(operations, id);
    this.applicants.delete(id);
    if (welcome === null) return;
    const setup = world.setupOf(id);
    if (setup.policySource !== "kept")
      setup.hasWitnessPolicy =
        setup.policySource !== "none" && world.setupOf(welcome.from).hasWitnessPolicy;
    this.startEmpty(id, welcome.hasLogKey);
  }

  /** Runs `node add`, and starts the node on a new machine. */
  *add(deps: CommandDeps, id: NodeId, votes: boolean): Task {
    const { paxos, log, s3 } = this.services;
    const isTaken = (): boolean => paxos.world.nodes.get(id)?.hasDirectory === true;
    const members = yield* membersBeforeAdd(deps, id);
    if (isTaken()) throw new EngineError("NODE_EXISTS", `./${id} already belongs to node ${id}`);
    const birth = this.prepared.get(id) ?? paxos.freshBirth(id);
    this.prepared.set(id, birth);
    const { admin } = adminNodeOf(id);
    const member = { id, ...keysOf(birth), peer: admin, log: admin, admin };
    const newcomer = { id, votes, dir: `./${id}`, host: null };
    const invited = yield* addMember(deps, members, newcomer, () =>
      immediateTask(() => ({ member, birth })),
    );
    if (invited === null || isTaken()) return;
    this.prepared.delete(id);
    const sibling = s3.newest();
    paxos.addMachine(id, toPaxosVoters(members));
    log.addMachine(id, sibling);
    const { hasWitnessPolicy } = paxos.world.setupOf(sibling);
    paxos.world.setups.set(id, { startedFrom: "directory", hasWitnessPolicy });
    this.startPrepared(id, birth);
  }

  /** Runs `node replace` as if the node's directory were moved aside, and starts the node. */
  *replace(deps: CommandDeps, id: NodeId): Task {
    // The command needs the directory, which a waiting node has locked.
    if (this.applicants.has(id)) this.services.paxos.world.crashNode(id);
    const plan = yield* planReplacement(deps, id);
    if (!(yield* confirmReplacement(deps, plan, { dir: `./${id}`, isNewIdentity: true }))) return;
    const birth = this.services.paxos.freshBirth(id);
    yield* commitReplacement(deps, plan, { birth: birth.toHex(), ...keysOf(birth) });
    this.startPrepared(id, birth);
  }

  private startPrepared(id: NodeId, birth: Uint8Array): void {
    const { paxos, log } = this.services;
    this.loseDisk(id, birth);
    paxos.world.setupOf(id).startRefusal = null;
    this.startEmpty(id, log.register()?.primary === id);
  }

  private startEmpty(id: NodeId, hasLogKey: boolean): void {
    const { paxos, log } = this.services;
    this.emptied.delete(id);
    if (hasLogKey) log.keyHolders.add(id);
    else log.keyHolders.delete(id);
    this.auto.replaced.add(id);
    paxos.world.node(id).hasDirectory = true;
    paxos.world.startNode(id);
  }

  /** Runs `node remove`, stops the node and deletes its directory. */
  *remove(deps: CommandDeps, request: RemovalRequest & { readonly id: NodeId }): Task {
    const { paxos, log } = this.services;
    // A node that waits on an empty directory would join again as a new member.
    if (this.applicants.has(request.id)) paxos.world.crashNode(request.id);
    const answers = yield* statusesOf(deps, deps.cluster.nodes, deps.timeoutMs);
    const removed = yield* this.auto.during(removeMember(deps, answers, request));
    if (removed === null || !paxos.nodeIds.includes(request.id)) return;
    this.deleteDirectory(request.id);
    for (const ids of [paxos.nodeIds, log.nodeIds]) ids.splice(ids.indexOf(request.id), 1);
  }

  deleteDirectory(id: NodeId): void {
    this.loseDisk(id, null);
    this.emptied.delete(id);
    this.services.paxos.world.node(id).hasDirectory = false;
  }

  private loseDisk(id: NodeId, next: Uint8Array | null): void {
    for (const checker of this.checkers) checker.diskReplaced(id);
    this.services.paxos.loseDisk(id, next);
  }
}

/** Writes the decided roles into a node's config. A quorum that equals its default is treated as unset. */
function followDecided(node: RunningNode): void {
  const { self, services } = node;
  const { paxos, log } = services;
  if (paxos.isCopying(self)) return;
  const map = node.replica.map();
  const removed = removedMembersIn(paxos.snapOf(self), map, self, node.configured());
  const known = membersOf(node);
  const invited = node.replica
    .chosen(invitedNodes)
    .filter((id) => !known.some((member) => member.id === id));
  const before = [...known, ...invited.map((id) => ({ id, roles: INVITEE_ROLES }))];
  const changed = changedRoles(map, before);
  if (invited.length + changed.length + removed.length === 0) return;
  const after = before
    .filter(({ id }) => !removed.includes(id as NodeId))
    .map((member) => changed.find(({ id }) => id === member.id) ?? member);
  const config = log.config(self);
  const having = (role: Role) => idsWithRole(after, role) as NodeId[];
  const quorumOf = ({ role, setting, usual }: (typeof QUORUMS)[number]): number => {
    const isDefault = config[setting] === Math.min(usual, idsWithRole(before, role).length);
    return Math.min(isDefault ? usual : config[setting], having(role).length);
  };
  log.takeRoster(self, {
    primary: config.primary,
    secondaries: having("secondary"),
    storages: having("storage"),
    frontends: having("frontend"),
    backupquorum: quorumOf(QUORUMS[0]),
    storagequorum: quorumOf(QUORUMS[1]),
  });
}
