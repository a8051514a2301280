/**
 * A witness's decision on an `add-checkpoint` request (C2SP tlog-witness), for `cairn witness` and
 * for the simulator. A request is untrusted input. The caller stores an accepted checkpoint before
 * it cosigns, and decides nothing else for that log in between.
 */
import { equalBytes, fromBase64, joinBytes, lenientText } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES } from "../../base/ids.ts";
import { type Checkpoint, parseCheckpoint } from "../format/checkpoint.ts";
import { type LogKey, verifyCheckpoint } from "../format/log-key.ts";
import { EMPTY_ROOT } from "../format/merkle.ts";
import {
  NOTE_BYTES_MAX,
  noteText,
  parseNote,
  signatureLine,
  signaturesOf,
} from "../format/note.ts";
import { rootsFromProof } from "../format/proof.ts";

const PROOF_LINES_MAX = 63;
/** The size limit of a request. The lines before its checkpoint take less than 3 KiB. */
export const ADD_CHECKPOINT_BYTES_MAX = NOTE_BYTES_MAX + 4_096;

export type WitnessedTree = Pick<Checkpoint, "size" | "root">;
/** A request whose checkpoint a watched log has signed. `note` has only the verified signatures. */
export type CheckpointOffer = {
  readonly oldSize: number;
  readonly path: Uint8Array;
  readonly checkpoint: Checkpoint;
  readonly note: string;
};
/**
 * `fork` proves that the log has signed two histories. `unproven` is a wrong consistency proof,
 * which anyone can attach to an honest checkpoint.
 */
export type ConflictKind = "fork" | "unproven";
export type OfferRefusal = {
  readonly status: 400 | 403 | 404 | 409 | 422;
  readonly text: string;
  readonly conflict?: ConflictKind;
};

const INCONSISTENT: OfferRefusal = { status: 422, text: "bad consistency proof\n" };

export const originOf = (key: LogKey): string => key.origin ?? key.name;

/** Parses an `add-checkpoint` request, and runs the checks that need no stored state. */
export function parseAddCheckpoint(
  body: Uint8Array,
  logs: readonly LogKey[],
): CheckpointOffer | OfferRefusal {
  try {
    return verified(body, logs);
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return { status: error.code === "LOG_SIGNATURE" ? 403 : 400, text: `${error.message}\n` };
  }
}

function verified(body: Uint8Array, logs: readonly LogKey[]): CheckpointOffer | OfferRefusal {
  const [head, old, proof = ""] =
    /^old (0|[1-9][0-9]*)\n((?:[!-~]+\n)*)\n/.exec(lenientText(body)) ?? [];
  const hashes = proof.split("\n").slice(0, -1).map(fromBase64);
  const isHash = (hash: Uint8Array | null): hash is Uint8Array => hash?.length === HASH_BYTES;
  if (head === undefined || hashes.length > PROOF_LINES_MAX || !hashes.every(isHash)) {
    const lines = `"old SIZE", at most ${PROOF_LINES_MAX} hashes in base64, an empty line`;
    return { status: 400, text: `expected ${lines} and a checkpoint\n` };
  }
  const signed = body.subarray(head.length);
  const parsed = parseNote(noteText(signed));
  const checkpoint = parseCheckpoint(parsed.body);
  const keys = logs.filter((key) => originOf(key) === checkpoint.origin);
  if (keys.length === 0) return { status: 404, text: "this witness does not watch that log\n" };
  const lines = keys.flatMap((key) => {
    const [first] = signaturesOf(parsed, key);
    if (first !== undefined) verifyCheckpoint(signed, key);
    return first === undefined ? [] : [signatureLine(first)];
  });
  if (lines.length === 0) return { status: 403, text: "no signature by a key of that log\n" };
  const note = `${parsed.body}\n${lines.join("")}`;
  return { oldSize: Number(old), path: joinBytes(hashes), checkpoint, note };
}

/** Returns why a checkpoint is refused, or null to cosign it. `known` is the last cosigned tree, or an empty one. */
export function checkOffer(offer: CheckpointOffer, known: WitnessedTree): OfferRefusal | null {
  const { oldSize, checkpoint } = offer;
  const isTwin = checkpoint.size === known.size && !equalBytes(checkpoint.root, known.root);
  // Two roots of one size are a fork, whatever else is wrong with the request.
  const found: Pick<OfferRefusal, "conflict"> =
    isTwin && known.size > 0 ? { conflict: "fork" } : {};
  if (oldSize > checkpoint.size)
    return { status: 400, text: "the old size exceeds the checkpoint's size\n", ...found };
  if (oldSize !== known.size) return { status: 409, text: `${known.size}\n`, ...found };
  if (isTwin) return { ...INCONSISTENT, ...found };
  if (oldSize === 0 || oldSize === checkpoint.size)
    return offer.path.length === 0 ? null : INCONSISTENT;
  const conflict = conflictOf(offer, known);
  return conflict === null ? null : { ...INCONSISTENT, conflict };
}

/** Checks a consistency proof. If it leads to the new root but not the known one, it proves a fork. */
function conflictOf(
  { checkpoint, path }: CheckpointOffer,
  known: WitnessedTree,
): ConflictKind | null {
  const sizes = { oldSize: known.size, newSize: checkpoint.size };
  try {
    const roots = { oldRoot: known.root, newRoot: checkpoint.root };
    const [oldNode, newNode] = rootsFromProof({ ...sizes, ...roots, path });
    if (!equalBytes(newNode, checkpoint.root)) return "unproven";
    return equalBytes(oldNode, known.root) ? null : "fork";
  } catch (error) {
    if (error instanceof EngineError) return "unproven";
    throw error;
  }
}

export const parseWitnessedTree = (note: string | undefined): WitnessedTree =>
  note === undefined ? { size: 0, root: EMPTY_ROOT } : parseCheckpoint(parseNote(note).body);
