/**
 * How a member has an empty disk admitted, in the place of a lost one or as a new member
 * (docs/design/founding.md). The real driver and the simulator make the calls that `admit` yields.
 */
import { equalBytes } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { replicatedKeys } from "../store/keys.ts";
import type { Request, RequestOf } from "../wire/messages.ts";
import {
  allMembers,
  anyMemberOf,
  type ClusterMap,
  invitationRow,
  type Member,
  memberAddressRow,
  memberOf,
} from "./cluster-map.ts";
import type { Report } from "./founding.ts";

export type Applicant = Omit<RequestOf<"cluster.invite">, "kind" | "rank">;
type Address = Pick<Applicant["address"], "peer" | "admin">;

/** The member that is asked. */
export type Admitter = {
  readonly name: NodeId;
  /** The newest map that it knows to be chosen. */
  map(): ClusterMap;
  /** A row of the same state. */
  row(key: Uint8Array): Uint8Array | null;
  /** A node's address in its config, which follows the store a little later. */
  listed(id: string): Address | null;
  /** Whether the voters in its config have its own disk. */
  readonly isFounder: boolean;
};

/** A call that fails ends the admission. */
export type AdmissionCall =
  /** To the member's own replica, which must answer `cluster.is`. */
  | { readonly kind: "ask"; readonly body: Request }
  /** Only this call has a result: what the node at this address says of itself. */
  | { readonly kind: "ask-back"; readonly admin: string }
  /** Checks that the config can take the node, and gives it roles unless it has them. */
  | { readonly kind: "make-room"; readonly hasRoles: boolean };
export type Admission = "known" | "renewed" | "invited";

function invitedDisk(admitter: Admitter, id: string): Uint8Array | null {
  const row = admitter.row(replicatedKeys.invitation(id));
  return row && invitationRow.decode(row).birth;
}

/** A disk that has no config has never voted, so this needs no majority. Its first answer was lost, or it is a founder. */
export function isAdmitted(admitter: Admitter, { id, birth }: Applicant): boolean {
  const known = anyMemberOf(admitter.map(), id)?.birth ?? invitedDisk(admitter, id);
  return known !== null && equalBytes(known, birth);
}

/** Null for a name that the cluster does not have. Throws BAD_CONFIG if the applicant is elsewhere. */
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

/**
 * Each change names the disk that it deposes, and that disk was read before the address answered with
 * another. So it is lost, however long a request or a change is delayed.
 */
export function* admit(
  admitter: Admitter,
  applicant: Applicant,
): Generator<AdmissionCall, Admission, Report | null> {
  const { address, ...disk } = applicant;
  const { id } = disk;
  knownAddress(admitter, applicant); // This mistake is named without a majority too.
  yield { kind: "ask", body: { kind: "cluster.read" } };
  if (isAdmitted(admitter, applicant)) return "known";
  const map = admitter.map();
  const member = anyMemberOf(map, id);
  const invited = invitedDisk(admitter, id);
  const known = knownAddress(admitter, applicant);
  const found = yield { kind: "ask-back", admin: (known ?? address).admin };
  mustBeApplicant(admitter, applicant, found as Report);
  const rank = member?.rank ?? Math.max(...allMembers(map).map((each) => each.rank)) + 1;
  if (member !== null || (known !== null && invited === null)) {
    const was = member?.birth ?? null;
    yield { kind: "ask", body: { kind: "cluster.renew", ...disk, rank, was } };
    return "renewed";
  }
  yield { kind: "make-room", hasRoles: invited !== null };
  if (invited !== null)
    yield {
      kind: "ask",
      body: { kind: "cluster.change", what: "cancel", id, rank, birth: invited },
    };
  yield { kind: "ask", body: { kind: "cluster.invite", ...disk, rank, address } };
  return "invited";
}

/** Otherwise a second node with a member's name could take its place. */
function mustBeApplicant({ name }: Admitter, { id, birth }: Applicant, found: Report): void {
  if ("detail" in found)
    throw new EngineError("UNAVAILABLE", `${name} cannot ask back: ${id} ${found.detail}`);
  if (found.kind !== "empty" || found.birth !== birth.toHex())
    throw new EngineError(
      "NODE_RUNNING",
      `another node, called ${found.name}, runs at the address of ${id}`,
    );
}

/**
 * The voters for the config of an admitted disk. Only a founder votes before it has the store, whose
 * map then names its disk. Any other is listed with `unusedBirth`.
 */
export function votersFor(admitter: Admitter, id: string, unusedBirth: Uint8Array): Member[] {
  const map = admitter.map();
  const isFirstMap = map.version === 0 && admitter.isFounder;
  const own = isFirstMap ? null : memberOf(map, id);
  return map.members.map((each) => (each === own ? { ...each, birth: unusedBirth } : each));
}
