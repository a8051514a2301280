/**
 * The merge's small hand-over files (docs/design/log.md): `currentsize`, `position.<secondary>`,
 * `sth`, `latch` and `elsewhere`. Each is one line of JSON that a shell script can read. LMDB is authoritative,
 * and each file can be rebuilt. A reader never throws or guesses: a line is exactly what the writer
 * produces, or it counts as torn. The two append-only files are in `merge/queue/file.ts` and
 * `merge/queue/order-file.ts`.
 */
import { fromHex, fromUtf8, toHex, utf8 } from "../../base/bytes.ts";
import type { FileChange, Snapshot } from "../../base/effects.ts";
import type { Hash } from "../../base/ids.ts";
import type { MergeConfig } from "./config.ts";

/** The size limit of a hand-over file. The largest is `sth`, with an escaped note of up to 64 KiB. */
const FILE_BYTES_MAX = 256 * 1_024;

/** Why a file gave no value. `why` is a message for the operator. */
type Absent<Kind extends string> = { readonly kind: Kind; readonly why: string };
/** The result of reading a merge file: its value, or that it is missing, torn, or from another log. */
export type FileRead<T> =
  | { readonly kind: "ok"; readonly value: T }
  | Absent<"missing">
  | Absent<"torn">
  | Absent<"foreign">;

/** The index and leaf hash of the last sequenced entry, with which a reader can match a file to the log. */
export type LastEntry = { readonly index: number; readonly hash: Hash };
export type CurrentSize = {
  readonly epoch: number;
  readonly size: number;
  readonly last: LastEntry | null;
  readonly root: Hash;
  readonly timeMs: number;
};
export type BackupPosition = {
  readonly epoch: number;
  readonly secondary: string;
  readonly size: number;
  readonly root: Hash;
  readonly timeMs: number;
};
export type Sth = {
  readonly epoch: number;
  readonly size: number;
  readonly root: Hash;
  /** Secondaries that had verified this size. */
  readonly counted: readonly string[];
  readonly timeMs: number;
  /** The signed checkpoint. */
  readonly note: string;
};
export type SignerLatch = {
  readonly code: string;
  readonly detail: string;
  readonly timeMs: number;
};

/** The path of a file that the merge steps share, relative to the node's folder. */
export const mergeFilePath = (config: Pick<MergeConfig, "folder">, name: string): string =>
  `${config.folder}/${name}`;

export function currentSizeFile(
  config: MergeConfig,
  { epoch, size, last, root, timeMs }: CurrentSize,
): FileChange {
  const lastLine = last === null ? null : { index: last.index, hash: toHex(last.hash) };
  return replaceFile(config, "currentsize", {
    format: 1,
    log: config.origin,
    epoch,
    size,
    last: lastLine,
    root: toHex(root),
    timeMs,
  });
}

export function positionFile(
  config: MergeConfig,
  { epoch, secondary, size, root, timeMs }: BackupPosition,
): FileChange {
  return replaceFile(config, `position.${secondary}`, {
    format: 1,
    log: config.origin,
    epoch,
    secondary,
    size,
    root: toHex(root),
    timeMs,
  });
}

export function sthFile(
  config: MergeConfig,
  { epoch, size, root, counted, timeMs, note }: Sth,
): FileChange {
  return replaceFile(config, "sth", {
    format: 1,
    log: config.origin,
    epoch,
    size,
    root: toHex(root),
    counted,
    timeMs,
    note,
  });
}

export function latchFile(config: MergeConfig, { code, detail, timeMs }: SignerLatch): FileChange {
  return replaceFile(config, "latch", { format: 1, code, detail, timeMs });
}

/** The daemon's file of members in other zones, one of which must verify a size before it is signed. */
export const OTHER_ZONES_FILE = "elsewhere";

export const otherZonesLine = (members: readonly string[]): string =>
  `${JSON.stringify({ format: 1, members })}\n`;

export function readOtherZones(snap: Snapshot, config: MergeConfig): readonly string[] {
  const file = readMergeFile(snap, config, OTHER_ZONES_FILE, ({ members }) =>
    isTextList(members) ? members : null,
  );
  return file.kind === "ok" ? file.value : [];
}

export function readCurrentSize(snap: Snapshot, config: MergeConfig): FileRead<CurrentSize> {
  return readMergeFile(snap, config, "currentsize", (fields) => {
    const { epoch, size, last, root, timeMs } = fields;
    const lastEntry = last === null ? null : parseLast(last);
    const rootHash = hashOf(root);
    const whole =
      isCount(epoch) &&
      isCount(size) &&
      lastEntry !== undefined &&
      rootHash !== null &&
      isCount(timeMs);
    if (!whole || (lastEntry === null ? 0 : lastEntry.index + 1) !== size) return null;
    return { epoch, size, last: lastEntry, root: rootHash, timeMs };
  });
}

export function readPosition(
  snap: Snapshot,
  config: MergeConfig,
  secondary: string,
): FileRead<BackupPosition> {
  return readMergeFile(snap, config, `position.${secondary}`, (fields) => {
    const { epoch, size, root, timeMs } = fields;
    const rootHash = hashOf(root);
    if (
      !isCount(epoch) ||
      fields["secondary"] !== secondary ||
      !isCount(size) ||
      rootHash === null ||
      !isCount(timeMs)
    )
      return null;
    return { epoch, secondary, size, root: rootHash, timeMs };
  });
}

export function readSth(snap: Snapshot, config: MergeConfig): FileRead<Sth> {
  return readMergeFile(snap, config, "sth", (fields) => {
    const { epoch, size, root, counted, timeMs, note } = fields;
    const rootHash = hashOf(root);
    if (
      !isCount(epoch) ||
      !isCount(size) ||
      rootHash === null ||
      !isCount(timeMs) ||
      typeof note !== "string" ||
      !isTextList(counted)
    )
      return null;
    return { epoch, size, root: rootHash, counted, timeMs, note };
  });
}

/**
 * Reads the latch, the signer's persistent halt. While the file exists, readable or not, `queue`
 * and `dist` do nothing. A torn one is reported as torn, not as absent.
 */
export function readLatch(snap: Snapshot, config: MergeConfig): FileRead<SignerLatch> {
  return readMergeFile(snap, config, "latch", ({ code, detail, timeMs }) => {
    if (typeof code !== "string" || typeof detail !== "string" || !isCount(timeMs)) return null;
    return { code, detail, timeMs };
  });
}

type Fields = { readonly [name: string]: unknown };

export const replaceFile = (config: MergeConfig, name: string, fields: Fields): FileChange => ({
  change: "replace",
  file: mergeFilePath(config, name),
  bytes: utf8(`${JSON.stringify(fields)}\n`),
});

/**
 * Reads a one-line file. The line must be exactly what `JSON.stringify` produces, so nothing can
 * hide in duplicate keys, spaces or escapes.
 */
export function readMergeFile<T>(
  snap: Snapshot,
  config: MergeConfig,
  name: string,
  parse: (fields: Fields) => T | null,
): FileRead<T> {
  const raw = snap.fileRead(mergeFilePath(config, name), 0, FILE_BYTES_MAX);
  if (raw === null) return { kind: "missing", why: `${name} is missing` };
  const fields = parseLine(raw);
  if (fields === null || fields["format"] !== 1)
    return { kind: "torn", why: `${name} is not one complete line of format 1` };
  if (fields["log"] !== undefined && fields["log"] !== config.origin)
    return {
      kind: "foreign",
      why: `${name} is of log ${JSON.stringify(fields["log"])}, ours is ${JSON.stringify(config.origin)}`,
    };
  const value = parse(fields);
  return value === null
    ? { kind: "torn", why: `${name} has a missing or invalid field` }
    : { kind: "ok", value };
}

/** The one JSON object of a whole canonical line, or null. */
export function parseLine(raw: Uint8Array): Fields | null {
  try {
    const text = fromUtf8(raw);
    const value: unknown = JSON.parse(text);
    return isJsonRecord(value) && `${JSON.stringify(value)}\n` === text ? value : null;
  } catch {
    return null; // not UTF-8 or not JSON, so not a line of ours
  }
}

export const isJsonRecord = (value: unknown): value is Fields =>
  typeof value === "object" && value !== null && !Array.isArray(value);
const isTextList = (value: unknown): value is string[] =>
  Array.isArray(value) && value.every((each) => typeof each === "string");

export const isCount = (value: unknown): value is number =>
  typeof value === "number" && Number.isSafeInteger(value) && value >= 0;

function hashOf(value: unknown): Hash | null {
  return typeof value === "string" && value.length === 64 ? fromHex(value) : null;
}

/** Parses `last`, or returns undefined if it is invalid. Null there means an empty log. */
function parseLast(value: unknown): LastEntry | undefined {
  if (!isJsonRecord(value) || !isCount(value["index"])) return undefined;
  const hash = hashOf(value["hash"]);
  return hash === null ? undefined : { index: value["index"], hash };
}
