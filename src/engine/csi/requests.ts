/**
 * Checks the fields of CSI requests, and turns them into names, sizes and settings of volumes.
 */
import { createHash } from "node:crypto";
import { isAbsolute } from "node:path";
import { parseSchedule } from "../volume/layers/schedule.ts";
import { checkNameAndSize, VOLUME_NAME } from "../volume/map.ts";
import { BLOCK_BYTES } from "../wire/volume-messages.ts";
import { CsiError, toCsiError } from "./errors.ts";
import type { CapacityRange, TextMap, VolumeCapability } from "./messages.ts";

const [MEGABYTE, MEBIBYTE] = [1_000 ** 2, 1_024 ** 2];
const DEFAULT_BYTES = 1_024 ** 3;
/** The smallest volume. It has room for ext4 and its journal. */
const SIZE_BYTES_MIN = 16 * MEBIBYTE;
const [SINGLE_NODE_WRITER, SINGLE_NODE_READER_ONLY] = [1, 2];
/** The sidecars add parameters with this prefix. */
const KUBERNETES_PREFIX = "csi.storage.k8s.io/";

const invalid = (text: string): CsiError => new CsiError("INVALID_ARGUMENT", text);

export function requireField<T>(value: T | null, field: string): T {
  if (value === null || value === "") throw invalid(`the request has no ${field}`);
  return value;
}

export function requirePath(path: string, field: string): string {
  if (isAbsolute(requireField(path, field)) && !path.includes("\0")) return path;
  throw invalid(`the ${field} ${JSON.stringify(path)} is no absolute path`);
}

export const shortDigest = (value: unknown): string =>
  createHash("sha256").update(JSON.stringify(value)).digest("hex").slice(0, 32);

/** A hashed name begins as those of Kubernetes do, so that one grant covers both. */
export const volumeNameOf = (name: string): string =>
  VOLUME_NAME.test(name) ? name : `pvc-${shortDigest(name)}`;

export type VolumeUse = {
  readonly isBlock: boolean;
  readonly isReadOnly: boolean;
  readonly mountFlags: readonly string[];
};

/** Throws INVALID_ARGUMENT unless a volume can be used in this way. */
export function volumeUseOf(capability: VolumeCapability | null): VolumeUse {
  const { block, mount, accessMode } = requireField(capability, "volume capability");
  if ((block === null) === (mount === null))
    throw invalid("a volume capability must ask for either a file system or raw blocks");
  const { mode } = requireField(accessMode, "access mode");
  if (mode !== SINGLE_NODE_WRITER && mode !== SINGLE_NODE_READER_ONLY)
    throw invalid(
      "a Cairn volume serves one machine at a time: use the access mode ReadWriteOnce or ReadWriteOncePod",
    );
  if (mount !== null && mount.fsType !== "" && mount.fsType !== "ext4")
    throw invalid(
      `the file system ${JSON.stringify(mount.fsType)} is not offered: use ext4, or volumeMode Block`,
    );
  return {
    isBlock: block !== null,
    isReadOnly: mode === SINGLE_NODE_READER_ONLY,
    mountFlags: mount?.mountFlags ?? [],
  };
}

export function refuseUnknownParameters(parameters: TextMap, known: readonly string[]): void {
  const unknown = Object.keys(parameters).find(
    (key) => !key.startsWith(KUBERNETES_PREFIX) && !known.includes(key),
  );
  if (unknown === undefined) return;
  const choice = known.length === 0 ? "this class takes none" : `use ${known.join(", ")}`;
  throw invalid(`unknown parameter ${JSON.stringify(unknown)}: ${choice}`);
}

export type ClassSettings = {
  readonly mirrors: number | undefined;
  readonly writeQuorum: number | undefined;
  readonly answer: string | undefined;
  readonly snapshotSchedule: string | undefined;
};

/** Reads the parameters of a StorageClass. The cluster checks the values that depend on it. */
export function classSettingsOf(parameters: TextMap): ClassSettings {
  refuseUnknownParameters(parameters, ["mirrors", "writeQuorum", "answer", "snapshotSchedule"]);
  const count = (key: string): number | undefined => {
    const text = parameters[key];
    if (text === undefined) return undefined;
    if (/^\d{1,3}$/.test(text)) return Number(text);
    throw invalid(`the parameter ${key} is ${JSON.stringify(text)}, expected a small number`);
  };
  const { answer, snapshotSchedule } = parameters;
  try {
    if (snapshotSchedule !== undefined) parseSchedule(snapshotSchedule);
  } catch (error) {
    throw invalid(toCsiError(error).message);
  }
  return { mirrors: count("mirrors"), writeQuorum: count("writeQuorum"), answer, snapshotSchedule };
}

/** The claim as `namespace/name`, which the provisioner sends with `--extra-create-metadata`. */
export function claimOf(parameters: TextMap): string | undefined {
  const name = parameters[`${KUBERNETES_PREFIX}pvc/name`];
  return name && `${parameters[`${KUBERNETES_PREFIX}pvc/namespace`] ?? ""}/${name}`;
}

export const isInRange = (bytes: number, range: CapacityRange | null): boolean =>
  range === null || (bytes >= range.requiredBytes && bytes <= (range.limitBytes || bytes));

/** The size of a volume for a range, which must also hold `contentBytes`. Throws OUT_OF_RANGE. */
export function sizeInRange(range: CapacityRange | null, contentBytes = 0): number {
  const { requiredBytes = 0, limitBytes = 0 } = range ?? {};
  if (requiredBytes < 0 || limitBytes < 0) throw invalid("a capacity must not be negative");
  const mostBytes = limitBytes === 0 ? DEFAULT_BYTES : limitBytes - (limitBytes % BLOCK_BYTES);
  const askedBytes = requiredBytes || contentBytes || Math.min(DEFAULT_BYTES, mostBytes);
  const leastBytes = Math.max(askedBytes, contentBytes || SIZE_BYTES_MIN);
  const sizeBytes = Math.ceil(leastBytes / BLOCK_BYTES) * BLOCK_BYTES;
  if (!isInRange(sizeBytes, range))
    throw new CsiError(
      "OUT_OF_RANGE",
      `the volume needs ${sizeBytes} bytes, and the limit is ${limitBytes}`,
    );
  try {
    checkNameAndSize({ name: "any", sizeBytes });
  } catch (error) {
    throw new CsiError("OUT_OF_RANGE", toCsiError(error).message);
  }
  return sizeBytes;
}

/**
 * The size that a volume's claim has probably asked for. A decimal one such as `1G` was rounded up to
 * whole blocks. A request for the result gives a volume of `sizeBytes` again.
 */
export function claimedBytesOf(sizeBytes: number): number {
  const excessBytes = sizeBytes % MEGABYTE;
  const isRounded = excessBytes < BLOCK_BYTES && sizeBytes % MEBIBYTE !== 0;
  return isRounded ? sizeBytes - excessBytes : sizeBytes;
}

export const requireCapabilities = (
  all: readonly VolumeCapability[],
): readonly VolumeCapability[] =>
  requireField(all.length === 0 ? null : all, "volume capabilities");
