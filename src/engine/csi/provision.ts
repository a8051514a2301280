/**
 * CreateVolume: an empty volume, a restored snapshot or a copy of a volume. Each step first looks
 * whether an earlier try has done it. The result needs no other volume, so its source can be deleted.
 */
import { type CsiCluster, findVolume } from "./cluster.ts";
import { CsiError, hasErrorCode, isFinalError, toCsiError, unlessRefused } from "./errors.ts";
import type { ContentSource, CsiRequests } from "./messages.ts";
import { isMadeBy, newOrigin, originOf, type Site } from "./ownership.ts";
import {
  type ClassSettings,
  claimOf,
  classSettingsOf,
  isInRange,
  refuseUnknownParameters,
  requireCapabilities,
  requireField,
  shortDigest,
  sizeInRange,
  volumeUseOf,
} from "./requests.ts";
import {
  cloningSnapshotName,
  ensureSnapshot,
  findSnapshot,
  parseSnapshotId,
  removeSnapshot,
  type SnapshotName,
} from "./snapshots.ts";

type Request = CsiRequests["CreateVolume"];
type Draft = ClassSettings & {
  readonly name: string;
  readonly claim: string | undefined;
  /** A digest of the request, by which a repeated one recognises its volume. */
  readonly claimOrigin: string;
};
/** The snapshot that a volume is cloned from. A temporary one is taken for that purpose. */
type Parent = SnapshotName & { readonly isTemporary: boolean };

const missingSnapshot = (id: string): CsiError =>
  new CsiError("NOT_FOUND", `no snapshot has the ID ${JSON.stringify(id)}`);

function parentOf({ snapshot, volume }: ContentSource, clone: string): Parent {
  if ((snapshot === null) === (volume === null))
    throw new CsiError(
      "INVALID_ARGUMENT",
      "a content source must be either a snapshot or a volume",
    );
  const id = requireField((snapshot ?? volume)?.id ?? "", "ID of its content source");
  if (volume !== null) return { name: id, snapshot: cloningSnapshotName(clone), isTemporary: true };
  const named = parseSnapshotId(id);
  if (named === null) throw missingSnapshot(id);
  return { ...named, isTemporary: false };
}

/** The token's grant has been checked by now, so NOT_ALLOWED means the cluster's limit on volumes. */
const withinLimit = <T>(creation: Promise<T>): Promise<T> =>
  creation.catch((error: unknown) => {
    if (!hasErrorCode(error, "NOT_ALLOWED")) throw error;
    throw new CsiError("RESOURCE_EXHAUSTED", toCsiError(error).message);
  });

/** Returns the size of the new clone. */
async function createClone(
  cluster: CsiCluster,
  { range }: Request,
  body: Draft,
  { isTemporary, ...parent }: Parent,
): Promise<number> {
  const found = await (isTemporary ? ensureSnapshot : findSnapshot)(cluster, parent);
  if (found === undefined) throw missingSnapshot(`${parent.name}:${parent.snapshot}`);
  sizeInRange(range, found.sizeBytes);
  const route = "POST /volumes/:name/snapshots/:snapshot/clone";
  return (await withinLimit(cluster.request(route, { ...parent, body }))).sizeBytes;
}

/** Removes what a copy has left. A failure is UNAVAILABLE, so that Kubernetes calls again. */
async function tidyUp(removal: Promise<void>): Promise<void> {
  await removal.catch((error: unknown) => {
    throw new CsiError("UNAVAILABLE", toCsiError(error).message);
  });
}

/** Deletes the clone of a refused copy, and its temporary snapshot. A flat volume stays, since Kubernetes may have it. */
async function removeCopy(cluster: CsiCluster, draft: Draft, parent: Parent): Promise<void> {
  const { name } = draft;
  const found = await findVolume(cluster, name);
  if (found?.origin != null && originOf(found).request === originOf(draft).request) {
    const request = cluster.request("DELETE /volumes/:name", {
      name,
      query: { snapshots: "true" },
    });
    await unlessRefused(request, "NOT_FOUND");
  }
  if (parent.isTemporary) await removeSnapshot(cluster, parent);
}

/** Grows a volume to at least this size, and returns its size. */
export async function growVolume(
  cluster: CsiCluster,
  { name, sizeBytes }: { readonly name: string; readonly sizeBytes: number },
  wantedBytes: number,
): Promise<number> {
  if (sizeBytes >= wantedBytes) return sizeBytes;
  const body = { sizeBytes: wantedBytes };
  return (await cluster.request("POST /volumes/:name/resize", { name, body })).sizeBytes;
}

/** Makes the volume that the request asks for, and returns its size. */
export async function provisionVolume(
  cluster: CsiCluster,
  name: string,
  request: Request,
  site: Site,
): Promise<number> {
  const { range, source, parameters } = request;
  for (const each of requireCapabilities(request.capabilities)) volumeUseOf(each);
  refuseUnknownParameters(request.mutableParameters, []);
  const settings = classSettingsOf(parameters);
  const parent = source && parentOf(source, name);
  // A clone that is too small may only be unfinished, so its size is part of the digest.
  const digest = shortDigest([request.name, settings, parent, parent && range?.requiredBytes]);
  const claimOrigin = newOrigin(digest, site);
  const draft = { ...settings, name, claim: claimOf(parameters), claimOrigin };
  const emptyBytes = parent === null ? sizeInRange(range) : 0;
  const found = await findVolume(cluster, name);
  if (found !== null && !isMadeBy(found, digest, site))
    throw new CsiError("ALREADY_EXISTS", `${name} exists, and was made by a different request`);
  if (parent === null) {
    if (found === null) {
      const body = { ...draft, sizeBytes: emptyBytes, isNew: true };
      await withinLimit(cluster.request("POST /volumes", { body }));
      return emptyBytes;
    }
    if (isInRange(found.sizeBytes, range)) return found.sizeBytes;
    throw new CsiError("ALREADY_EXISTS", `${name} exists with ${found.sizeBytes} bytes`);
  }
  try {
    const clonedBytes = found?.sizeBytes ?? (await createClone(cluster, request, draft, parent));
    const wantedBytes = sizeInRange(range, clonedBytes);
    const sizeBytes = await growVolume(cluster, { name, sizeBytes: clonedBytes }, wantedBytes);
    for (let isFlat = false; !isFlat;)
      ({ isFlat } = await cluster.request("POST /volumes/:name/flatten", { name }));
    if (parent.isTemporary) await tidyUp(removeSnapshot(cluster, parent));
    return sizeBytes;
  } catch (error) {
    // Kubernetes never deletes a volume that it was not given. A token without a grant has made nothing.
    const mayHaveLeftovers = isFinalError(error) && !hasErrorCode(error, "NOT_ALLOWED");
    if (mayHaveLeftovers) await tidyUp(removeCopy(cluster, draft, parent));
    throw error;
  }
}
