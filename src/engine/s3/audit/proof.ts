/**
 * The proof of one object (docs/design/audit.md): its record, its parts if it has any, the record's
 * leaf, and a C2SP tlog-proof of that leaf.
 */
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { type LogProof, parseProof } from "../../log/format/proof-file.ts";
import {
  type AuditRecord,
  auditHash,
  parseParts,
  parseRecord,
  verifyAuditLeaf,
} from "../metadata/audit/record.ts";
import type { Digest } from "../metadata/schema.ts";

const HEADER = "cairn/s3-proof@v1";

type Texts = Readonly<Record<"record" | "parts" | "leaf" | "proof", string>>;

export const objectProofText = ({ record, parts, leaf, proof }: Texts): string =>
  `${HEADER}\n${record}\n${parts}${leaf}\n\n${proof}`;

export type ObjectProof = {
  readonly id: string;
  readonly record: AuditRecord;
  /** The digest of each part of the object, or a single digest if it has no parts. */
  readonly pieces: readonly Digest[];
  readonly leaf: Uint8Array;
  readonly proof: LogProof;
};

const wrong = (detail: string): EngineError => new EngineError("S3_PROOF", detail);

/** Parses and checks an object's proof. The caller must still verify the tlog-proof and the object's bytes. */
export function openObjectProof(text: string): ObjectProof {
  const gap = text.indexOf("\n\n");
  const [header, recordLine = "", ...rest] = text.slice(0, Math.max(0, gap)).split("\n");
  if (header !== HEADER) throw wrong(`not the proof of an object, which begins with ${HEADER}`);
  const entry = utf8(rest.pop() ?? "");
  const record = parseRecord(recordLine);
  const leaf = verifyAuditLeaf(entry);
  if (record === null) throw wrong("its record is not valid");
  if (leaf === null) throw wrong("its leaf is not signed by the key that it names");
  if (leaf.hash !== auditHash(recordLine) || leaf.seq !== record.seq)
    throw wrong("its leaf is that of another record");
  const { op, size, sha256 } = record;
  if ((op !== "put" && op !== "adopt") || size === undefined || sha256 === undefined)
    throw wrong("its record is not that of an object's bytes");
  const listed = rest.map((line) => `${line}\n`).join("");
  const whole = listed === "" ? [{ size, sha256 }] : null;
  const pieces = record.parts === undefined ? whole : parseParts(listed, record);
  if (pieces === null) throw wrong("its list of parts is not the one in its record");
  return { id: leaf.id, record, pieces, leaf: entry, proof: parseProof(text.slice(gap + 2)) };
}
