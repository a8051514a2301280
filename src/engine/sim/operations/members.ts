/**
 * Changes of members in a world of whole nodes (docs/design/operations.md). The commands are the program's
 * tasks. This does what a real operator does with directories and processes, and what a real node does
 * with its config.
 */
import type { NodeId } from "../../base/ids.ts";
import { atOnce, type Task } from "../../host/task.ts";
import { changedRoles, LOOK_EVERY_MS, removedIn } from "../../operations/members/decided.ts";
import type { RemovalRequest } from "../../operations/members/removal-plan.ts";
import { removeMember } from "../../operations/members/remove.ts";
import {
  commitReplacement,
  confirmReplacement,
  planReplacement,
} from "../../operations/members/replace.ts";
import { QUORUMS, type Role, withRole } from "../../operations/members/roles.ts";
import type { CommandPorts } from "../../operations/ports.ts";
import { statusesOf } from "../../operations/statuses.ts";
import { publicKeysOf, publicKeyTexts } from "../../wire/identity.ts";
import type { LogAutomation } from "../log/automation.ts";
import { digest } from "../paxos/world.ts";
import { memberRoutes } from "./member-routes.ts";
import type { Operations } from "./operations.ts";
import { membersOf } from "./reports.ts";
import type { RunningNode, Services } from "./running-node.ts";

/** It must learn of a disk's loss before that happens. */
type Checker = { diskReplaced(id: NodeId): void };

export class Members {
  private readonly services: Services;
  private readonly auto: LogAutomation;
  private readonly checkers: readonly Checker[];

  constructor(operations: Operations, auto: LogAutomation, checkers: readonly Checker[]) {
    this.services = operations.services;
    this.auto = auto;
    this.checkers = checkers;
    const chore = (node: RunningNode): Task => atOnce(() => followDecided(node));
    const onChange = (): void => operations.repeat("members", LOOK_EVERY_MS, chore);
    operations.transport.serve(memberRoutes(onChange));
  }

  /** Runs `node replace` as if the node's directory were moved aside, and starts the node. */
  *replace(ports: CommandPorts, id: NodeId): Task {
    const { paxos, log } = this.services;
    const plan = yield* planReplacement(ports, id);
    if (!(yield* confirmReplacement(ports, plan, { dir: `./${id}`, isNewIdentity: true }))) return;
    const birth = paxos.freshBirth(id);
    const keys = publicKeyTexts(publicKeysOf(digest(birth.toHex())));
    yield* commitReplacement(ports, plan, { birth: birth.toHex(), ...keys });
    this.loseDisk(id, birth);
    if (log.register()?.primary === id) log.keyHolders.add(id);
    else log.keyHolders.delete(id);
    this.auto.replaced.add(id);
    paxos.world.node(id).hasDirectory = true;
    paxos.world.startNode(id);
  }

  /** Runs `node remove`, stops the node and deletes its directory. */
  *remove(ports: CommandPorts, asked: RemovalRequest & { readonly id: NodeId }): Task {
    const { paxos, log } = this.services;
    const answers = yield* statusesOf(ports, ports.cluster.nodes, ports.timeoutMs);
    const removed = yield* this.auto.during(removeMember(ports, answers, asked));
    if (removed === null || !paxos.nodeIds.includes(asked.id)) return;
    this.deleteDirectory(asked.id);
    for (const ids of [paxos.nodeIds, log.nodeIds]) ids.splice(ids.indexOf(asked.id), 1);
  }

  deleteDirectory(id: NodeId): void {
    this.loseDisk(id, null);
    this.services.paxos.world.node(id).hasDirectory = false;
  }

  private loseDisk(id: NodeId, next: Uint8Array | null): void {
    for (const checker of this.checkers) checker.diskReplaced(id);
    this.services.paxos.loseDisk(id, next);
  }
}

/** Writes the decided roles into a node's config. A quorum at its default counts as not set there. */
function followDecided(node: RunningNode): void {
  const { self, services } = node;
  const { paxos, log } = services;
  if (paxos.isCopying(self)) return;
  const map = node.replica.map();
  const removed = removedIn(paxos.snapOf(self), map, self, node.configured());
  const before = membersOf(node);
  const changed = changedRoles(map, before);
  if (changed.length + removed.length === 0) return;
  const after = before
    .filter(({ id }) => !removed.includes(id as NodeId))
    .map((member) => changed.find(({ id }) => id === member.id) ?? member);
  const config = log.config(self);
  const having = (role: Role) => withRole(after, role) as NodeId[];
  const quorumOf = ({ role, setting, usual }: (typeof QUORUMS)[number]): number => {
    const isDefault = config[setting] === Math.min(usual, withRole(before, role).length);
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
