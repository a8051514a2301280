/**
 * The rules of a claimed volume, as pure functions of its map (docs/design/volume-clients.md). Only the
 * attachment that it is assigned to may write, and nobody while it has no assignment.
 */
import { toHex, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { sha256 } from "../../base/sha256.ts";
import {
  type Assignment,
  CLAIM_BYTES_MAX,
  type ClaimState,
  FORMER_MAX,
  type VolumeMap,
} from "../../wire/volume-messages.ts";
import { readySnapshots, storableTree, treeOf, updateTree } from "../layers/tree.ts";
import { IDENTITY_DIGITS, identityDigestOf } from "../owner/clients/generations.ts";
import { compareStamps, NO_STAMP, type Stamp } from "../stamp.ts";

/** What a new volume's request says about its claim. */
export type ClaimDraft = {
  readonly claim?: string | null | undefined;
  readonly claimOrigin?: string | null | undefined;
  readonly isNew?: boolean | undefined;
};

/** A compare-and-swap of a volume's assignment. `expected` names the present attachment. */
export type AssignRequest = {
  readonly expected: string | null;
  readonly attachment: string | null;
  readonly machine: string | null;
};

export type ClaimStatus = {
  /** Whether only the assigned attachment may write. */
  readonly needsAssignment: boolean;
  readonly assignment: Assignment | null;
  readonly isNew: boolean;
  readonly claim: string | null;
  readonly claimOrigin: string | null;
};

const UNASSIGNED: ClaimState = {
  name: null,
  origin: null,
  isNew: false,
  blankSnapshots: [],
  assignment: null,
  former: [],
  fence: NO_STAMP,
};

/** Hashes the name that `volume attach --identity` was given, as its connections send it. */
export const digestOfIdentity = (identity: string): string =>
  toHex(sha256(utf8(identity))).slice(0, IDENTITY_DIGITS);

/**
 * Decides whether an attachment may put a new file system on a volume. `answer` must be that of an
 * `assign` which this attempt to stage has sent itself. A status will not do, because a node that is
 * cut off may still call a volume new that has long held data.
 */
export function mayFormat(
  answer: {
    readonly isCommitted: boolean;
    readonly isNew?: boolean | undefined;
    readonly assignment?: { readonly attachment: string } | null | undefined;
  },
  attachment: string,
): boolean {
  const isOwn = answer.assignment?.attachment === attachment;
  return answer.isCommitted && isOwn && answer.isNew === true;
}

/** Throws BAD_OPTION unless a text is null, or fits its field of the map. */
function checkText(field: keyof typeof CLAIM_BYTES_MAX, value: string | null): void {
  const bytesMax = CLAIM_BYTES_MAX[field];
  if (value === null) return;
  if (value === "" || utf8(value).length > bytesMax || !value.isWellFormed())
    throw new EngineError(
      "BAD_OPTION",
      `"${field}" must be text of 1 to ${bytesMax} bytes, and has ${utf8(value).length}`,
    );
}

/** Builds the claim of a new volume, or returns undefined if it has none. Throws BAD_OPTION. */
export function newClaim(draft: ClaimDraft): ClaimState | undefined {
  const { claim: name = null, claimOrigin: origin = null, isNew = false } = draft;
  checkText("claim", name);
  checkText("claimOrigin", origin);
  if (name === null && origin === null && !isNew) return undefined;
  return { ...UNASSIGNED, name, origin, isNew };
}

/** Whether a snapshot was taken while its volume was new, and so holds nobody's data. */
export const isBlankSnapshot = ({ claim }: VolumeMap, snapshot: number): boolean =>
  claim !== undefined && (claim.isNew || claim.blankSnapshots.includes(snapshot));

/** Whether a volume's claim lets the connection with this ID write. */
export function claimAdmits({ claim }: VolumeMap, connectionId: string): boolean {
  if (claim === undefined) return true;
  const { assignment } = claim;
  if (assignment === null) return false;
  return identityDigestOf(connectionId) === digestOfIdentity(assignment.attachment);
}

/** Whether a write with this stamp was made before the assignment last changed. It is never replayed. */
export const isFenced = ({ claim }: VolumeMap, stamp: Stamp): boolean =>
  claim !== undefined && compareStamps(stamp, claim.fence) <= 0;

export const claimStatus = ({ claim }: VolumeMap): ClaimStatus => ({
  needsAssignment: claim !== undefined,
  assignment: claim?.assignment ?? null,
  isNew: claim?.isNew ?? false,
  claim: claim?.name ?? null,
  claimOrigin: claim?.origin ?? null,
});

/** Says to whom a volume is assigned, in words that follow its name. */
export function assignmentState({ claim }: VolumeMap): string {
  if (claim?.assignment == null) return "has no assignment";
  const { attachment, machine } = claim.assignment;
  return `is assigned to ${JSON.stringify(attachment)} on ${machine}`;
}

export const assignmentText = (map: VolumeMap): string => `${map.name} ${assignmentState(map)}`;

const attachmentIn = ({ claim }: VolumeMap): string | null => claim?.assignment?.attachment ?? null;

/** Whether a request that names `expected` may delete the volume. */
export const mayDelete = (map: VolumeMap, expected: string | null): boolean =>
  attachmentIn(map) === null || attachmentIn(map) === expected;

/** Throws BAD_OPTION unless the request's fields fit together. */
export function checkAssignRequest({ expected, attachment, machine }: AssignRequest): void {
  checkText("attachment", expected);
  checkText("attachment", attachment);
  checkText("machine", machine);
  if ((attachment === null) !== (machine === null))
    throw new EngineError("BAD_OPTION", 'give both "attachment" and "machine", or neither');
}

/** Throws VOLUME_CONFLICT if the volume is shared, or an ordinary client holds it. */
function checkUnused({ name, exclusive }: VolumeMap): void {
  if (exclusive === undefined)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${name} admits any number of hosts; first run \`cairn volume set ${name} --exclusive\``,
    );
  if (exclusive.holder !== "")
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${exclusive.holder} holds ${name}; stop its client, or run \`cairn volume detach ${name}\``,
    );
}

/** Raises the serial of the volume's tree. The mirrors store it, and so can expose an outdated map. */
const recordedOnMirrors = (map: VolumeMap): Pick<VolumeMap, "tree"> => ({
  tree: updateTree(treeOf(map), {}),
});

/**
 * Returns the claim of a map that is older than its mirrors, as after `node recover`. The volume may
 * have been formatted or given to another machine since, so it is neither new nor assigned.
 */
export function distrustedClaim({ claim, epoch }: VolumeMap): ClaimState | undefined {
  if (claim === undefined) return undefined;
  const fence = { epoch, seq: 0 };
  return { ...claim, isNew: false, assignment: null, former: formerAfter(claim), fence };
}

/** The digests of the former attachments, once the present one has lost the volume too. */
function formerAfter({ former, assignment }: ClaimState): readonly string[] {
  if (assignment === null) return former;
  return [...former, digestOfIdentity(assignment.attachment)].slice(-FORMER_MAX);
}

/**
 * Returns the map with a claim of this name, or for null without any, so that ordinary clients write
 * again. Throws BAD_OPTION, VOLUME_ASSIGNED, VOLUME_CONFLICT.
 */
export function withClaim(map: VolumeMap, { claim: name, claimOrigin }: ClaimDraft): VolumeMap {
  if (name === undefined && claimOrigin === undefined) return map;
  if (name === null) {
    if (attachmentIn(map) !== null) throw new EngineError("VOLUME_ASSIGNED", assignmentText(map));
    return { ...map, claim: undefined };
  }
  const { claim = UNASSIGNED } = map;
  checkText("claim", name ?? null);
  checkText("claimOrigin", claimOrigin ?? null);
  if (map.claim === undefined) checkUnused(map);
  const origin = claimOrigin === undefined ? claim.origin : claimOrigin;
  return { ...map, claim: { ...claim, name: name ?? claim.name, origin } };
}

/**
 * Returns the map with another assignment, or the same map if it has that one already. `newest` is the
 * volume's newest transaction. Throws VOLUME_ASSIGNED, VOLUME_CONFLICT.
 */
export function withAssignment(map: VolumeMap, request: AssignRequest, newest: Stamp): VolumeMap {
  const { expected, attachment, machine } = request;
  const { claim = UNASSIGNED } = map;
  const present = attachmentIn(map);
  const assignment = attachment === null || machine === null ? null : { attachment, machine };
  if (present === attachment && claim.assignment?.machine === assignment?.machine) return map;
  if (present !== expected) throw new EngineError("VOLUME_ASSIGNED", assignmentText(map));
  const former = formerAfter(claim);
  // A late copy of an old request must not let a machine back in that remembers the volume's old content.
  if (attachment !== null && former.includes(digestOfIdentity(attachment)))
    throw new EngineError(
      "VOLUME_ASSIGNED",
      `${JSON.stringify(attachment)} has had ${map.name} before; attach it under a new identity`,
    );
  if (map.claim === undefined) checkUnused(map);
  return {
    ...map,
    ...recordedOnMirrors(map),
    exclusive: { holder: "", detached: [] },
    claim: { ...claim, assignment, former, fence: newest },
  };
}

/** Returns the volume's claim. Throws VOLUME_ASSIGNED unless the volume is assigned to this attachment. */
export function checkAssigned(map: VolumeMap, attachment: string): ClaimState {
  if (map.claim?.assignment?.attachment === attachment) return map.claim;
  throw new EngineError("VOLUME_ASSIGNED", assignmentText(map));
}

/** Returns the map of a volume that is no longer new. Throws VOLUME_ASSIGNED for another attachment. */
export function asFormatted(map: VolumeMap, attachment: string): VolumeMap {
  const claim = checkAssigned(map, attachment);
  if (!claim.isNew) return map;
  const blankSnapshots = readySnapshots({ ...map, tree: map.tree && storableTree(map.tree) });
  return {
    ...map,
    ...recordedOnMirrors(map),
    claim: { ...claim, isNew: false, blankSnapshots: blankSnapshots.map(({ id }) => id) },
  };
}
