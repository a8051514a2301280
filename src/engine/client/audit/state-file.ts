/**
 * The auditor's own file: the last checkpoint, and what the records up to then add up to. Its first
 * line has the hash of the rest, so that damage to it is never blamed on the cluster.
 */
import { EngineError } from "../../base/errors.ts";
import { readText } from "../../os/read-whole.ts";
import { fileError, writeNamedFile } from "../../os/write-file.ts";
import type { AuditorState } from "../../s3/audit/auditor.ts";
import type { RecordedLock } from "../../s3/audit/retention.ts";
import type { RecordedVersion } from "../../s3/audit/versions.ts";
import { auditHash } from "../../s3/metadata/audit/record.ts";

const HEADER = "cairn/s3-audit-state@v1";
const STATE_LIMIT = { of: "a state file", bytesMax: 1_024 * 1_024 * 1_024 };

/** The state saved for a bucket's next audit. The oldest state files lack locks and changes, and have `timeMs` 0. */
export type SavedAudit = AuditorState & {
  readonly checkpoint: string;
  /** The identifiers of the findings that the auditor has accepted. */
  readonly accepted: readonly string[];
  /** Whether the versions have dates, which files of 0.4.0 and earlier lack. */
  readonly hasDates: boolean;
};

/** An object version as an array, as the state file stores it. A delete marker has nulls after `seq`. */
type Row = [
  string,
  string,
  number,
  number,
  number | null,
  string | null,
  string | null,
  number | null,
  RecordedLock?,
];

function toRow({
  key,
  version,
  stamp,
  seq,
  size,
  etag,
  sha256,
  parts,
  lock,
}: RecordedVersion): Row {
  const row: Row = [
    key,
    version,
    stamp,
    seq,
    size ?? null,
    etag ?? null,
    sha256 ?? null,
    parts ?? null,
  ];
  if (lock !== undefined) row.push(lock);
  return row;
}

const fromRow = (
  [key, version, stamp, seq, size, etag, sha256, parts, lock]: Row,
  dateS?: number | null,
): RecordedVersion => ({
  key,
  version,
  stamp,
  seq,
  size: size ?? undefined,
  etag: etag ?? undefined,
  sha256: sha256 ?? undefined,
  parts: parts ?? undefined,
  lock,
  dateS: dateS ?? undefined,
});

/** Reads the state file, or returns null if it does not exist. */
export async function readSavedAudit(file: string): Promise<SavedAudit | null> {
  let text: string;
  try {
    text = await readText(file, STATE_LIMIT);
  } catch (cause) {
    if (cause instanceof EngineError) throw cause;
    if (cause instanceof Error && "code" in cause && cause.code === "ENOENT") return null;
    throw fileError(file, cause);
  }
  const at = Math.max(0, text.indexOf("{"));
  const json = text.slice(at).trimEnd();
  if (text.slice(0, at).trim() !== `${HEADER} ${auditHash(json)}`)
    throw new EngineError("BAD_OPTION", `--state ${file}: not the state of an audit, or damaged`);
  const { dates, ...stored } = JSON.parse(json);
  const versions = stored.versions.map((row: Row, at: number) => fromRow(row, dates?.[at]));
  const hasDates = dates !== undefined;
  return { timeMs: 0, changes: [], accepted: [], ...stored, versions, hasDates };
}

/** Writes the state file. The dates are stored apart from the rows. */
export function writeSavedAudit(file: string, { hasDates, ...saved }: SavedAudit): Promise<void> {
  const dates = hasDates ? saved.versions.map(({ dateS }) => dateS ?? null) : undefined;
  const json = JSON.stringify({ ...saved, versions: saved.versions.map(toRow), dates });
  return writeNamedFile(file, `${HEADER} ${auditHash(json)}\n${json}\n`);
}
