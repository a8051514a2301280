/**
 * Verifies the demo's log as an outsider who has only its public keys and trusts no node: a full
 * check over HTTP at every frontend, a proof for each entry, the cosignatures, and consistency with
 * checkpoints saved earlier.
 */

import { equalBytes, toHex } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { requestLog, urlSource } from "../../engine/client/log/client.ts";
import { type Checkpoint, openCheckpoint } from "../../engine/log/format/checkpoint.ts";
import { cosignedAt } from "../../engine/log/format/cosignature.ts";
import { leafHash } from "../../engine/log/format/merkle.ts";
import { noteText, type Vkey } from "../../engine/log/format/note.ts";
import { parseProof, verifyProofFile } from "../../engine/log/format/proof-file.ts";
import { type VerifyReport, verifyLog } from "../../engine/log/format/verify.ts";
import { PATIENCE_MS } from "./patience.ts";

const NOTE_BYTES_MAX = 128 * 1_024;
const PROOFS_IN_FLIGHT = 8;

export type Frontend = { readonly id: string; readonly log: string };
type Keys = {
  readonly vkey: Vkey;
  readonly cosigners: readonly Vkey[];
  readonly backupquorum: number;
};

/** Fetches and verifies a frontend's current checkpoint. `note` has its bytes, for later consistency checks. */
export async function fetchSignedHead(
  { log }: Frontend,
  vkey: Vkey,
  signal: AbortSignal,
): Promise<Checkpoint & { readonly note: Uint8Array }> {
  const { body } = await requestLog(`${log}/checkpoint`, {
    timeoutMs: PATIENCE_MS,
    bytesMax: NOTE_BYTES_MAX,
    signal,
  });
  return { ...openCheckpoint(body, { origin: vkey.name, publicKey: vkey.publicKey }), note: body };
}

/** Verifies the whole log on each frontend. All must serve the same head. */
export async function verifyFrontends(
  frontends: readonly Frontend[],
  keys: Keys,
  old: readonly Uint8Array[],
  signal: AbortSignal,
): Promise<VerifyReport[]> {
  const reports: VerifyReport[] = [];
  for (const { id, log } of frontends) {
    signal.throwIfAborted();
    const report = await verifyLog(urlSource(log, PATIENCE_MS), { vkey: keys.vkey, old });
    const first = reports[0]?.checkpoint ?? report.checkpoint;
    if (!sameHead(first, report.checkpoint))
      throw new EngineError(
        "LOG_HEAD_FORK",
        `${frontends[0]?.id} serves ${headText(first)}, ${id} serves ${headText(report.checkpoint)}`,
      );
    reports.push(report);
  }
  return reports;
}

/** The names of the checkpoint's cosigners. Throws if there are fewer than backupquorum. */
export function cosignersOf(note: Uint8Array, { vkey, cosigners, backupquorum }: Keys): string[] {
  const names = cosigners
    .filter((cosigner) => cosignedAt(noteText(note), cosigner) !== null)
    .map(({ name }) => name);
  if (names.length < backupquorum)
    throw new EngineError(
      "LOG_SIGNATURE",
      `the checkpoint of ${vkey.name} has ${names.length} cosignatures, backupquorum is ${backupquorum}`,
    );
  return names;
}

/**
 * Fetches and checks a proof for each entry, from the frontends in turn. Each must lead to `head`.
 */
export async function proveEntries(
  entries: readonly Uint8Array[],
  frontends: readonly Frontend[],
  {
    vkey,
    head,
    signal,
  }: { readonly vkey: Vkey; readonly head: Checkpoint; readonly signal: AbortSignal },
): Promise<number> {
  const indexes = new Set<number>();
  let next = 0;
  const lane = async (): Promise<void> => {
    for (let at = next++; at < entries.length; at = next++) {
      const frontend = frontends[at % frontends.length];
      const leaf = leafHash(entries[at] ?? new Uint8Array(0));
      const { body } = await requestLog(`${frontend?.log}/proof?hash=${toHex(leaf)}`, {
        timeoutMs: PATIENCE_MS,
        bytesMax: NOTE_BYTES_MAX,
        signal,
      });
      const proof = parseProof(noteText(body));
      const checkpoint = verifyProofFile(proof, { vkey, leaf });
      if (!sameHead(checkpoint, head))
        throw new EngineError(
          "LOG_PROOF",
          `${frontend?.id} proves entry ${at} in ${headText(checkpoint)}, not in ${headText(head)}`,
        );
      indexes.add(proof.index);
    }
  };
  await Promise.all(Array.from({ length: PROOFS_IN_FLIGHT }, lane));
  if (indexes.size !== entries.length)
    throw new EngineError(
      "LOG_PROOF",
      `${entries.length} entries were proved at ${indexes.size} places`,
    );
  return indexes.size;
}

const sameHead = (a: Checkpoint, b: Checkpoint): boolean =>
  a.size === b.size && equalBytes(a.root, b.root);
const headText = ({ size, root }: Checkpoint): string => `size ${size} with root ${toHex(root)}`;
