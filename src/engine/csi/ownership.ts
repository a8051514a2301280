/**
 * Decides what a CSI driver may do to a volume (docs/design/csi.md#whose-volume-it-is). A volume belongs
 * to one Kubernetes, its site, and a driver takes it only from that site's own machines. The seeds of the
 * area `assign` run these rules.
 */
import type { VolumeAnswer } from "../admin/answers.ts";
import { shellQuote } from "../base/text.ts";
import { digestOfIdentity } from "../volume/assignment/rules.ts";
import { identityDigestOf } from "../volume/owner/clients/generations.ts";
import { CsiError } from "./errors.ts";

export const OUT_OF_SERVICE = "node.kubernetes.io/out-of-service";
export const ATTACHMENT_DIGITS = 24;
/** The length of the digest of an API server's authority, with which the attachments of 0.9.0 begin. */
export const AUTHORITY_DIGITS = 8;
/** A site's mark is a count of ten digits, and eight random ones that settle a tie. Marks compare as texts. */
export const SITE_MARK = /^\d{10}[0-9a-f]{8}$/;

const DRIVER_ATTACHMENT = new RegExp(`^(.+)-[0-9a-f]{${ATTACHMENT_DIGITS}}$`);
const DRIVER_REQUEST = "csi:";
const ORIGIN = /^(.*);site=([^;]+)(;unused)?$/s;

/** One Kubernetes. Its name is the UID of its namespace kube-system. */
export type Site = { readonly name: string; readonly authority: string };
/** What is known of the machine that a volume is assigned to. `restarted` is what a machine knows of itself. */
export type MachineFate = "kept" | "deleted" | "out-of-service" | "restarted";
export type ClaimedVolume = Pick<VolumeAnswer, "name" | "state" | "assignment" | "claimOrigin"> & {
  readonly clients: readonly { readonly id: string }[];
};

/** The parts of a volume's `claimOrigin`. Maps and backups of every release keep that text. */
type Origin = {
  /** What its creator has stored. A driver stores a digest of its request. */
  readonly request: string;
  readonly site: string | null;
  /** Whether its site has not staged it since a transfer or a restore. */
  readonly isUnused: boolean;
};

export function originOf({ claimOrigin }: Pick<ClaimedVolume, "claimOrigin">): Origin {
  const [, request = claimOrigin ?? "", site = null, unused] = ORIGIN.exec(claimOrigin ?? "") ?? [];
  return { request, site, isUnused: unused !== undefined };
}

const originText = (request: string, site: string): string => `${request};site=${site}`;
const refusal = (text: string): CsiError => new CsiError("FAILED_PRECONDITION", text);
const transferLine = ({ name }: ClaimedVolume, site: Site): string =>
  `\`cairn csi transfer ${name} --to ${site.name}\``;

export const newAttachment = (site: Site, digits: string): string => `${site.name}-${digits}`;

export const markAfter = (mark: string, digits: string): string =>
  String(Number(mark.slice(0, 10)) + 1).padStart(10, "0") + digits.slice(-8);

export const newOrigin = (digest: string, site: Site): string =>
  originText(DRIVER_REQUEST + digest, site.name);

const unusedOrigin = (request: string, site: string): string =>
  `${originText(request, site)};unused`;

export const transferredOrigin = (volume: ClaimedVolume, site: string): string =>
  unusedOrigin(originOf(volume).request, site);

/** The origin of a volume that comes back from a backup. Its site may still be asking to delete it. */
export function restoredOrigin(claimOrigin: string | null): string | null {
  const { request, site } = originOf({ claimOrigin });
  return site === null ? claimOrigin : unusedOrigin(request, site);
}

const isForeign = (volume: ClaimedVolume, site: Site): boolean =>
  (originOf(volume).site ?? site.name) !== site.name;

/** Whether the request with this digest has made the volume. */
export const isMadeBy = (volume: ClaimedVolume, digest: string, site: Site): boolean =>
  originOf(volume).request === DRIVER_REQUEST + digest && !isForeign(volume, site);

/** Whether a driver has made the volume without recording its site. */
export function isUnmarked(volume: ClaimedVolume): boolean {
  const { request, site } = originOf(volume);
  return request.startsWith(DRIVER_REQUEST) && site === null;
}

/** The origin that says that this site uses the volume. It is null if the volume has it, or is foreign. */
export function originInUseBy(volume: ClaimedVolume, site: Site): string | null {
  const wanted = originText(originOf(volume).request, site.name);
  return wanted === volume.claimOrigin || isForeign(volume, site) ? null : wanted;
}

/** What the volume's attachment says of its site, or null if no driver has assigned the volume. */
export const assigningSite = ({ assignment }: ClaimedVolume): string | null =>
  DRIVER_ATTACHMENT.exec(assignment?.attachment ?? "")?.[1] ?? null;

/** Whether this site's driver has made the volume's present assignment. */
export function isAssignedBy(volume: ClaimedVolume, site: Site): boolean {
  const assigner = assigningSite(volume);
  if (assigner?.length !== AUTHORITY_DIGITS) return assigner === site.name;
  // The authority may have changed since, but then the volume was marked under this attachment.
  const origin = originOf(volume);
  if (origin.site === null) return assigner === site.authority;
  return origin.site === site.name && !origin.isUnused;
}

/** Whether the assigned attachment may still be at work. A suspended volume does not know its clients. */
export function mayHaveWriter({ assignment, clients, state }: ClaimedVolume): boolean {
  if (assignment == null) return false;
  const digest = digestOfIdentity(assignment.attachment);
  return state === "suspended" || clients.some(({ id }) => identityDigestOf(id) === digest);
}

/** Throws FAILED_PRECONDITION if the volume belongs to another Kubernetes. */
export function checkNotForeign(volume: ClaimedVolume, site: Site): void {
  if (!isForeign(volume, site)) return;
  throw refusal(
    `${volume.name} belongs to another Kubernetes, ${originOf(volume).site}; for a drill, clone its claim; if that Kubernetes is gone for good, run ${transferLine(volume, site)}`,
  );
}

/**
 * Returns the machine of this site that the volume is assigned to, or null if the volume is free. Throws
 * FAILED_PRECONDITION if another Kubernetes or an operator has it.
 */
export function holdingMachine(volume: ClaimedVolume, site: Site): string | null {
  const { name, assignment } = volume;
  checkNotForeign(volume, site);
  if (assignment == null) return null;
  if (isAssignedBy(volume, site)) return assignment.machine;
  if (assigningSite(volume) !== null)
    throw refusal(
      `${name} is in use on ${assignment.machine} of another Kubernetes; if that Kubernetes is gone for good, run ${transferLine(volume, site)}`,
    );
  throw refusal(
    `${name} was assigned by hand to ${JSON.stringify(assignment.attachment)} on ${assignment.machine}; it is free once whoever did that has assigned it to none`,
  );
}

/**
 * Throws unless the volume's machine has lost its pods. Only the taint, which an operator sets, outweighs
 * a writer that is still connected.
 */
export function checkGivenUp(volume: ClaimedVolume, fate: MachineFate): void {
  const { name, assignment, state } = volume;
  if (assignment == null || fate === "out-of-service") return;
  const { attachment, machine } = assignment;
  if (fate === "kept")
    throw refusal(
      `${name} is in use on ${machine}; it is free once its pods there have ended; if that machine is dead, delete its Node or give it the taint ${OUT_OF_SERVICE}`,
    );
  if (!mayHaveWriter(volume)) return;
  if (state === "suspended")
    throw new CsiError(
      "UNAVAILABLE",
      `${name} is suspended, and may still be in use on ${machine}`,
    );
  throw refusal(
    `${machine} is still connected to ${name}; a dead connection ends within a minute; if that machine runs on, stop it, or run \`cairn volume assign ${name} none --expected ${shellQuote(attachment)}\``,
  );
}

/** Says why this site may delete nothing of the volume, in words that follow its name, or returns null. */
function whyNotInUseBy(volume: ClaimedVolume, site: Site): string | null {
  const origin = originOf(volume);
  if (isForeign(volume, site)) return `belongs to another Kubernetes, ${origin.site}`;
  // A deletion that a drill or an accident has left pending must not succeed after the rescue.
  return origin.isUnused ? "was transferred or restored, and no pod has used it since" : null;
}

function whyKept(volume: ClaimedVolume, site: Site): string | null {
  if (!originOf(volume).request.startsWith(DRIVER_REQUEST))
    return "was released from its claim, or was not made for one";
  return isUnmarked(volume)
    ? "is not known to belong to this Kubernetes"
    : whyNotInUseBy(volume, site);
}

/** Throws FAILED_PRECONDITION unless a driver has made the volume, this site uses it, and no writer is connected. */
export function checkMayDelete(volume: ClaimedVolume, site: Site): void {
  const { name, assignment, state } = volume;
  const why = whyKept(volume, site);
  if (why !== null)
    throw refusal(
      `${name} ${why}, so it is not deleted; to remove only the PersistentVolume, set its reclaim policy to Retain and delete it`,
    );
  if (!mayHaveWriter(volume)) return;
  const use = state === "suspended" ? "is suspended, and may be" : "is";
  throw refusal(`${name} ${use} in use on ${assignment?.machine}, so it is not deleted yet`);
}

/** Throws FAILED_PRECONDITION unless this site may delete the volume's snapshots. */
export function checkMayDeleteSnapshot(volume: ClaimedVolume, site: Site): void {
  const why = whyNotInUseBy(volume, site);
  if (why === null) return;
  throw refusal(
    `${volume.name} ${why}, so its snapshot is not deleted; to remove only the VolumeSnapshotContent, set its deletion policy to Retain`,
  );
}
