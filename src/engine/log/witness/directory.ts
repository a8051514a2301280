/**
 * The files of a witness (docs/reference/witness.md): its state, which is replaced whole, and the
 * evidence of forks. Whatever a task here has stored is durable when it returns.
 */
import { createHash } from "node:crypto";
import { lenientText, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { type Files, parentFolder } from "../../host/files.ts";
import type { Task } from "../../host/task.ts";
import { addCheckpointBody } from "../format/witness.ts";
import { type CheckpointOffer, type ConflictKind, parseWitnessedTree } from "./decide.ts";

export const STATE_FILE = "state";
const STATE_FORMAT = 1;
const EVIDENCE = "evidence";
/** Limit on evidence cases per kind and log. At the limit, a new case replaces the last one. */
export const EVIDENCE_COUNT_MAX = 16;

export type WitnessState = {
  readonly vkey: string;
  /** The last cosigned checkpoint of each log, by the SHA-256 of its origin. None is ever dropped. */
  readonly logs: Readonly<Record<string, string>>;
};

export const witnessHash = (text: string): string =>
  createHash("sha256").update(text).digest("hex");

/** Reads the state, or null if there is no file. Throws WITNESS_STATE_LOST or STORE_FORMAT. */
export function readWitnessState(files: Files, dir: string): WitnessState | null {
  if (files.identity(STATE_FILE) === null) return null;
  const bytes = new Uint8Array(files.size(STATE_FILE));
  files.readNow(STATE_FILE, 0, bytes, 0, bytes.length);
  const [json = "", sum] = lenientText(bytes).split("\n");
  if (sum !== witnessHash(json))
    throw new EngineError("WITNESS_STATE_LOST", `${dir}/${STATE_FILE} does not match its checksum`);
  const { format, vkey, logs }: WitnessState & { readonly format: number } = JSON.parse(json);
  if (format !== STATE_FORMAT)
    throw new EngineError(
      "STORE_FORMAT",
      `${dir}/${STATE_FILE} has format ${format}, expected ${STATE_FORMAT}`,
    );
  return { vkey, logs };
}

export function writeWitnessState(files: Files, state: WitnessState): Task {
  const json = JSON.stringify({ format: STATE_FORMAT, ...state });
  return replace(files, STATE_FILE, utf8(`${json}\n${witnessHash(json)}\n`));
}

/** Saves the first evidence of each kind of conflict with a cosigned checkpoint, and returns its folder. */
export function* saveEvidence(
  files: Files,
  kind: ConflictKind,
  cosigned: string,
  offer: CheckpointOffer,
): Task<string> {
  const prefix = `${witnessHash(offer.checkpoint.origin).slice(0, 16)}-${kind}-`;
  const folder = `${EVIDENCE}/${prefix}${parseWitnessedTree(cosigned).size}`;
  const last = `${folder}/refused.checkpoint`;
  if (files.identity(last) === null) {
    const others = files
      .list(EVIDENCE)
      .filter((name) => name.startsWith(prefix) && /^\d+$/.test(name.slice(prefix.length)))
      .map((name) => `${EVIDENCE}/${name}`)
      .filter((other) => other !== folder)
      .sort((a, b) => a.length - b.length || (a < b ? -1 : 1));
    const request = addCheckpointBody(offer.oldSize, offer.path, offer.note);
    yield* replace(files, `${folder}/cosigned.checkpoint`, utf8(cosigned));
    yield* replace(files, `${folder}/request`, request);
    yield* replace(files, last, utf8(offer.note));
    for (const other of others.slice(EVIDENCE_COUNT_MAX - 1)) files.removeFolder(other);
  }
  yield* files.syncNames(folder); // a killed process may have left the last name unsynced
  return folder;
}

/** Replaces a file atomically. Throws STORE_FULL, which leaves the file unchanged. */
function* replace(files: Files, file: string, bytes: Uint8Array): Task {
  const draft = `${file}.tmp`;
  files.remove(draft); // an old draft may be longer, or hold pages whose sync failed
  const isWritten = (yield* files.write(draft, 0, bytes)) && (yield* files.syncData(draft));
  if (!isWritten || !(yield* files.rename(draft, file)))
    throw new EngineError("STORE_FULL", `the witness's disk has no room for ${file}`);
  yield* files.syncNames(parentFolder(file));
}
