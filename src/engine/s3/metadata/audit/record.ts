/**
 * The public formats of an audited bucket (docs/design/audit.md): the record of one change, the
 * signed leaf that commits the log to it, and the digest of an object's bytes.
 */
import { fromBase64, lenientText, utf8 } from "../../../base/bytes.ts";
import { signEd25519, verifyEd25519, verifyEd25519InPool } from "../../../base/ed25519.ts";
import type { Digest } from "../schema.ts";

/** The operations that change a bucket's set of versions. `adopt` records a version from before the audit. */
export const VERSION_OPS: readonly string[] = ["put", "adopt", "mark", "delete"];

export type AuditRecord = {
  readonly bucket: string;
  readonly seq: number;
  /** The hash of the record before, or the audit's ID in a `start`. */
  readonly prev: string;
  readonly timeMs: number;
  /** The author: an access key, `anonymous`, `lifecycle` or `cairn`. */
  readonly by: string;
  readonly op: string;
  readonly key?: string | undefined;
  readonly version?: string | undefined;
  /** The commit position of the write that made the version. It orders the versions of a key. */
  readonly stamp?: number | undefined;
  readonly size?: number | undefined;
  /** The version's ETag. A delete marker has none. */
  readonly etag?: string | undefined;
  /** The hash of the object's data, or of its list of parts if it is multipart. Absent under a customer key. */
  readonly sha256?: string | undefined;
  readonly parts?: number | undefined;
  /** A version's locks, the new ID in an `end`, or a human-readable setting or value. See also `withParent`. */
  readonly detail?: string | undefined;
  /** A salt, so that the record's public hash cannot confirm a guess at its other fields. */
  readonly salt: string;
};

/** The fields of a record, in the order of its text. */
const FIELD_TYPES: Readonly<Record<keyof AuditRecord, "string" | "number">> = {
  bucket: "string",
  seq: "number",
  prev: "string",
  timeMs: "number",
  by: "string",
  op: "string",
  key: "string",
  version: "string",
  stamp: "number",
  size: "number",
  etag: "string",
  sha256: "string",
  parts: "number",
  detail: "string",
  salt: "string",
};
const FIELDS = Object.keys(FIELD_TYPES) as (keyof AuditRecord)[];
const OF_ALL: readonly (keyof AuditRecord)[] = [
  "bucket",
  "seq",
  "prev",
  "timeMs",
  "by",
  "op",
  "salt",
];
const OF_VERSIONS: readonly (keyof AuditRecord)[] = [...OF_ALL, "key", "version", "stamp"];
/** The largest time that a Date can hold. */
const TIME_MS_MAX = 8.64e15;

export const isAuditId = (text: unknown): text is string =>
  typeof text === "string" && /^[0-9a-f]{64}$/.test(text);

export const auditHash = (text: string | Uint8Array): string => Bun.SHA256.hash(text, "hex");

/** Encodes a record as one line of JSON. */
export const recordText = (record: AuditRecord): string => JSON.stringify(record, FIELDS);

/**
 * Adds the parent of a service account to a record's `detail`. Earlier auditors refuse a new field, and
 * they look for a retention at the start of the detail, and for a legal hold at its end.
 */
export function withParent(detail: string | undefined, parent: string): string {
  const parts = detail ? detail.split(", ") : [];
  const at = parts.at(-1)?.startsWith("legal hold ") ? parts.length - 1 : parts.length;
  return parts.toSpliced(at, 0, `service account of ${parent}`).join(", ");
}

/** Parses a record. Returns null unless the text is exactly what `recordText` gives. */
export function parseRecord(text: string): AuditRecord | null {
  let record: AuditRecord;
  try {
    record = { ...JSON.parse(text) };
  } catch {
    return null;
  }
  const required = VERSION_OPS.includes(record.op) ? OF_VERSIONS : OF_ALL;
  const isValid = FIELDS.every((name) => {
    const value = record[name];
    if (value === undefined) return !required.includes(name);
    if (FIELD_TYPES[name] === "string") return typeof value === "string" && value.isWellFormed();
    return Number.isSafeInteger(value) && Number(value) >= 0;
  });
  return isValid && record.timeMs <= TIME_MS_MAX && recordText(record) === text ? record : null;
}

export const partsText = (parts: readonly Digest[]): string =>
  parts.map(({ size, sha256 }) => `${size} ${sha256}\n`).join("");

/** Parses a list of parts. Returns null unless it is the one that the record's digest covers. */
export function parseParts(text: string, record: Pick<AuditRecord, "sha256">): Digest[] | null {
  if (auditHash(text) !== record.sha256) return null;
  const parts = Array.from(text.matchAll(/^(\d{1,15}) ([0-9a-f]{64})$/gm), ([, size, sha256]) => ({
    size: Number(size),
    sha256: sha256 as string,
  }));
  return partsText(parts) === text ? parts : null;
}

/** Hashes a stream in pieces of the given sizes. The last piece takes whatever remains. */
export class PieceHasher {
  private readonly sizes: readonly number[];
  private readonly done: Digest[] = [];
  private hasher = new Bun.CryptoHasher("sha256");
  private size = 0;

  constructor(sizes: readonly number[] = []) {
    this.sizes = sizes;
  }

  update(data: Uint8Array): void {
    let rest = data;
    for (let room = this.room(); rest.length > room; room = this.room()) {
      this.take(rest.subarray(0, room));
      this.endPiece();
      rest = rest.subarray(room);
    }
    this.take(rest);
  }

  finish(): Digest[] {
    do this.endPiece();
    while (this.done.length < this.sizes.length);
    return this.done;
  }

  private room(): number {
    const isLast = this.done.length >= this.sizes.length - 1;
    return isLast ? Number.POSITIVE_INFINITY : (this.sizes[this.done.length] ?? 0) - this.size;
  }

  private take(data: Uint8Array): void {
    this.hasher.update(data);
    this.size += data.length;
  }

  private endPiece(): void {
    this.done.push({ size: this.size, sha256: this.hasher.digest("hex") });
    this.hasher = new Bun.CryptoHasher("sha256");
    this.size = 0;
  }
}

/** Computes an audit record's `sha256`: the data's hash, or for a multipart object the hash of its part list. */
export const objectDigest = (
  pieces: readonly Digest[],
  isMultipart: boolean,
): string | undefined =>
  isMultipart && pieces.length > 0 ? auditHash(partsText(pieces)) : pieces[0]?.sha256;

/** The log entry for one audit record. `id` is the public key of the bucket's audit, in hex. */
export type AuditLeaf = { readonly id: string; readonly seq: number; readonly hash: string };

const LEAF_START = "cairn/s3-audit@v1";
const LEAF_FORM = /^(\S+ ([0-9a-f]{64}) (0|[1-9]\d{0,14}) ([0-9a-f]{64})) (\S{88})$/;
const LEAF_BYTES_MAX = 256;
const ID_LENGTH = 64;

export function signLeaf(seed: Uint8Array, { id, seq, hash }: AuditLeaf): Uint8Array {
  const body = `${LEAF_START} ${id} ${seq} ${hash}`;
  return utf8(`${body} ${signEd25519(seed, utf8(body)).toBase64()}`);
}

/** Reads the audit ID from a log entry, without verifying that the entry is a signed audit leaf. */
export const claimedAuditId = (entry: Uint8Array): string =>
  lenientText(entry.subarray(LEAF_START.length + 1, LEAF_START.length + 1 + ID_LENGTH));

/** Reads the record number from a log entry, without verifying that the entry is a signed audit leaf. */
export const claimedSeq = (entry: Uint8Array): number =>
  Number.parseInt(
    lenientText(entry.subarray(LEAF_START.length + ID_LENGTH + 2, LEAF_BYTES_MAX)),
    10,
  );

type Claimed = readonly [leaf: AuditLeaf, ...signed: Parameters<typeof verifyEd25519>];

function claimedBy(entry: Uint8Array, wantedId: string): Claimed | null {
  const text = entry.length > LEAF_BYTES_MAX ? "" : lenientText(entry);
  if (!text.startsWith(`${LEAF_START} ${wantedId}`) || text.length !== entry.length) return null;
  const [, body = "", id = "", seq = "", hash = "", signed = ""] = LEAF_FORM.exec(text) ?? [];
  const signature = fromBase64(signed);
  if (body === "" || signature?.toBase64() !== signed) return null;
  return [{ id, seq: Number(seq), hash }, Uint8Array.fromHex(id), utf8(body), signature];
}

/** Parses an audit leaf and verifies its signature. Null if it is invalid, or not signed by a given `wantedId`. */
export function verifyAuditLeaf(entry: Uint8Array, wantedId = ""): AuditLeaf | null {
  const claimed = claimedBy(entry, wantedId);
  if (claimed === null) return null;
  const [leaf, ...signed] = claimed;
  return verifyEd25519(...signed) ? leaf : null;
}

/** Parses an audit leaf and verifies its signature on another thread. Returns null if it is invalid. */
export async function verifyLeafInPool(
  entry: Uint8Array,
  wantedId = "",
): Promise<AuditLeaf | null> {
  const claimed = claimedBy(entry, wantedId);
  if (claimed === null) return null;
  const [leaf, ...signed] = claimed;
  return (await verifyEd25519InPool(...signed)) ? leaf : null;
}
