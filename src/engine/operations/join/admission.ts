/**
 * How a member has an empty disk admitted, in the place of a lost one or as a new member
 * (docs/design/founding.md).
 */

import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Task } from "../../host/task.ts";
import { expectKind } from "../../kv/api/routes.ts";
import {
  allMembers,
  anyMemberOf,
  type ClusterMap,
  findVoter,
  invitationRow,
  memberAddressRow,
  type PaxosMember,
  settingsOf,
} from "../../paxos/cluster/cluster-map.ts";
import type { FounderReport } from "../../paxos/cluster/founding.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { Answer, RequestOf, WireRequest } from "../../wire/messages.ts";
import { mustReadFormat } from "../floor.ts";
import { CHANGEABLE_ROLES } from "../members/roles.ts";
import { commitSettings, type SettingsParts } from "../members/settings.ts";
import { mustBeProtected, type Protected } from "./protection.ts";

export type Applicant = Omit<RequestOf<"cluster.invite">, "kind" | "rank"> & {
  /** The number of its release. Those below the floor do not tell it. */
  readonly release: number | undefined;
  readonly protection: Protected;
};
type Address = Pick<Applicant["address"], "peer" | "admin">;

/** The member that handles a join request. */
export type Admitter = {
  mark(name: string, text?: string): void;
  readonly name: NodeId;
  /** Returns the newest cluster map that this member knows to be chosen. */
  map(): ClusterMap;
  /** Reads a row from the same state as `map`. */
  row(key: Uint8Array): Uint8Array | null;
  /** Returns a node's address from this member's config, which lags slightly behind the store. */
  listed(id: string): Address | null;
  /** Whether this member still has the disk with which its config lists it as a voter. */
  readonly isFounder: boolean;
  /** Whether this member's config names `id` as the log's primary. */
  isPrimary(id: string): boolean;
  hasLogKey(): boolean;
  /** Lists every protection that a member has, from the same state as `map`. */
  protections(): readonly string[];
  /** Sends a request to this member's replica. */
  ask(body: WireRequest): Task<Answer>;
  /** Asks the node at this admin address to identify itself. */
  askBack(admin: string): Task<FounderReport>;
  /** Checks that the config stays valid with the joining node, and assigns that node's roles unless it has them. */
  makeRoom(hasRoles: boolean): Task;
};

type Admission = "known" | "renewed" | "invited";

function invitedDisk(admitter: Admitter, id: string): Uint8Array | null {
  const row = admitter.row(replicatedKeys.invitation(id));
  return row && invitationRow.decode(row).birth;
}

/** Whether the joining disk is already a member or invited. It has never voted, so a local read is enough. */
function isAdmitted(admitter: Admitter, { id, birth }: Applicant): boolean {
  const known = anyMemberOf(admitter.map(), id)?.birth ?? invitedDisk(admitter, id);
  return known !== null && equalBytes(known, birth);
}

/** The applicant's recorded address, or null. Throws BAD_CONFIG if it now claims another. */
function knownAddress(admitter: Admitter, { id, address }: Applicant): Address | null {
  const row = admitter.row(replicatedKeys.memberAddress(id));
  const decided = row && memberAddressRow.decode(row).address;
  const known = admitter.listed(id) ?? decided;
  if (known === null || known.peer === address.peer) return known;
  throw new EngineError(
    "BAD_CONFIG",
    `the cluster has ${id} at ${known.peer}, but its --peers say ${address.peer}; to move it, run \`cairn node replace ${id} --host HOST\``,
  );
}

function* decide(admitter: Admitter, body: WireRequest): Task {
  expectKind(yield* admitter.ask(body), "cluster.is");
}

const diskText = ({ id, birth }: Applicant): string => `disk ${birth.toHex()} of ${id}`;

/** Admits an empty node as a new member, or in place of a lost disk. Throws an EngineError if it is refused. */
export function* admitApplicant(admitter: Admitter, applicant: Applicant): Task<Admission> {
  const { id } = applicant;
  try {
    // This comes first, since a known disk gets the secrets too.
    mustBeProtected(id, applicant.protection, admitter.protections());
    if (isAdmitted(admitter, applicant)) {
      admitter.mark("founding.known", `knows ${diskText(applicant)}`);
      return "known";
    }
    if (admitter.isPrimary(id) && !admitter.hasLogKey())
      throw new EngineError(
        "NOT_READY",
        `${id} signs the log, and ${admitter.name} does not have its key: promote a secondary`,
      );
    return yield* changeMembers(admitter, applicant);
  } catch (error) {
    if (error instanceof EngineError)
      admitter.mark("founding.refuses", `refuses ${id}: ${error.message}`);
    throw error;
  }
}

/**
 * Commits the membership change. Each change names the disk that it replaces, which was read before a
 * different disk replied from that address. That disk is therefore really lost, however long any
 * message is delayed.
 */
function* changeMembers(admitter: Admitter, applicant: Applicant): Task<Admission> {
  const { address, release, protection, ...disk } = applicant;
  const { id } = disk;
  knownAddress(admitter, applicant); // Validated first, so that the error needs no majority.
  yield* decide(admitter, { kind: "cluster.read" });
  mustBeProtected(id, protection, admitter.protections());
  if (isAdmitted(admitter, applicant)) return "known";
  mustReadFormat(id, release, admitter.row(replicatedKeys.serviceFormat("cluster"))?.[0] ?? 0);
  const map = admitter.map();
  const member = anyMemberOf(map, id);
  const invited = invitedDisk(admitter, id);
  const known = knownAddress(admitter, applicant);
  admitter.mark("founding.asks-back", `asks whether ${diskText(applicant)} is at its address`);
  const found = yield* admitter.askBack((known ?? address).admin);
  mustBeApplicant(admitter, applicant, found);
  const rank = member?.rank ?? Math.max(...allMembers(map).map((each) => each.rank)) + 1;
  if (member !== null || (known !== null && invited === null)) {
    const was = member?.birth ?? null;
    yield* decide(admitter, { kind: "cluster.renew", ...disk, rank, was });
    admitter.mark("founding.renews", `had ${diskText(applicant)} decided`);
    return "renewed";
  }
  yield* admitter.makeRoom(invited !== null);
  if (invited !== null)
    yield* decide(admitter, { kind: "cluster.change", what: "cancel", id, rank, birth: invited });
  yield* decide(admitter, { kind: "cluster.invite", ...disk, rank, address });
  admitter.mark("founding.invites", `has invited ${diskText(applicant)}`);
  return "invited";
}

/** Throws unless the joining node is the one at the member's address, so that a namesake cannot take its place. */
function mustBeApplicant({ name }: Admitter, { id, birth }: Applicant, found: FounderReport): void {
  if ("detail" in found)
    throw new EngineError("UNAVAILABLE", `${name} cannot ask back: ${id} ${found.detail}`);
  if (found.kind !== "empty" || found.birth !== birth.toHex())
    throw new EngineError(
      "NODE_RUNNING",
      `another node, called ${found.name}, runs at the address of ${id}`,
    );
}

/**
 * Returns the voters for a joining node's config. Unless that node is a founder, its own entry gets the
 * dummy disk ID `unusedBirth`, so that it cannot vote before it has copied the store.
 */
export function votersForJoiner(
  admitter: Admitter,
  id: string,
  unusedBirth: Uint8Array,
): PaxosMember[] {
  const map = admitter.map();
  const isFirstMap = map.version === 0 && admitter.isFounder;
  const own = isFirstMap ? null : findVoter(map, id);
  return map.members.map((each) => (each === own ? { ...each, birth: unusedBirth } : each));
}

/** Whether a joining node gets the log's signing key: it is the primary, or may become it by failover. */
export function getsLogKey(
  admitter: Admitter,
  { name, votes }: { readonly name: string; readonly votes: boolean },
  failover: string | undefined,
): boolean {
  const mayTakeOver = failover === "auto" && votes && settingsOf(admitter.map(), name).votes;
  return (admitter.isPrimary(name) || mayTakeOver) && admitter.hasLogKey();
}

/** Assigns a joining node's log roles. A voter gets all, since a load balancer sends entries to any node. */
export function* assignJoinerRoles(parts: SettingsParts, id: string, votes: boolean): Task {
  const roles = votes ? [...CHANGEABLE_ROLES] : ["frontend" as const];
  yield* commitSettings(parts, { id, votes, roles });
}
