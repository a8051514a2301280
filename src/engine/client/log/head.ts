/**
 * Fetches a log's head and verifies its signature, and its cosignatures if the cosigners are known.
 */

import { EngineError } from "../../base/errors.ts";
import type { Checkpoint } from "../../log/format/checkpoint.ts";
import { cosignedAt } from "../../log/format/cosignature.ts";
import { type LogKey, verifyCheckpoint } from "../../log/format/log-key.ts";
import { noteText, parseNote, signaturesOf, type Vkey } from "../../log/format/note.ts";
import { parseProof } from "../../log/format/proof-file.ts";
import { openReceiptKeys, RECEIPT_KEYS_FILE } from "../../log/format/receipt-keys.ts";
import type { LogSource } from "../../log/format/verify.ts";
import {
  failoverLogSource,
  type LogAccess,
  mostInformativeError,
  urlSource,
  withAddressFirst,
} from "./client.ts";

type FoundHead = VerifiedHead & { readonly address: string };
export type VerifiedHead = { readonly checkpoint: Checkpoint; readonly note: Uint8Array };

/** How long to wait for other frontends' checkpoints after the first, which may come from a lagging one. */
const LATER_MS = 500;

/**
 * Reads a log's files from a cluster, taking the newest checkpoint of any frontend and then preferring
 * that frontend.
 */
export function freshestLogSource(access: LogAccess, signal?: AbortSignal): LogSource {
  const { addresses } = access;
  let files = failoverLogSource(access, signal);
  return {
    async read(path) {
      if (path !== "checkpoint") return files.read(path);
      const newest = await newestHead(access, signal);
      if (newest === null) return null;
      files = failoverLogSource(
        { ...access, addresses: withAddressFirst(newest.address, addresses) },
        signal,
      );
      return newest.note;
    },
  };
}

/** Reads the log's list of receipt keys, and verifies it. Returns null if the source has no valid one. */
export async function readReceiptKeys(source: LogSource, vkey: Vkey): Promise<string | null> {
  try {
    const bytes = await source.read(RECEIPT_KEYS_FILE);
    if (bytes === null) return null;
    openReceiptKeys(noteText(bytes), vkey);
    return noteText(bytes);
  } catch (error) {
    if (error instanceof EngineError) return null;
    throw error;
  }
}

/** Fetches the largest valid checkpoint from all frontends in parallel, waiting only briefly for slow ones. */
async function newestHead(
  { addresses, timeoutMs, vkey, cluster }: LogAccess,
  signal?: AbortSignal,
): Promise<FoundHead | null> {
  const over = new AbortController();
  const until = signal === undefined ? over.signal : AbortSignal.any([signal, over.signal]);
  const later = Promise.withResolvers<void>();
  const found: FoundHead[] = [];
  const failures: EngineError[] = [];
  const ask = async (address: string): Promise<void> => {
    try {
      const note = await urlSource(address, timeoutMs, until, cluster.trust).read("checkpoint");
      if (note === null) return;
      found.push({
        address,
        note,
        checkpoint: verifyCheckpoint(note, vkey),
      });
      setTimeout(later.resolve, LATER_MS).unref();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      failures.push(error);
    }
  };
  await Promise.race([Promise.all(addresses.map(ask)), later.promise]);
  over.abort();
  const [newest] = found.sort((a, b) => b.checkpoint.size - a.checkpoint.size);
  if (newest === undefined && failures.length > 0) throw mostInformativeError(failures);
  return newest ?? null;
}

/** Reads and verifies the log's newest checkpoint or, with `size`, the published checkpoint of exactly that size. */
export async function readHead(
  source: LogSource,
  vkey: Vkey,
  size?: number,
): Promise<VerifiedHead> {
  const newest = await source.read("checkpoint");
  if (newest === null)
    throw new EngineError("NOT_FOUND", `there is no checkpoint of ${vkey.name} here`);
  return headOfSize(source, { newest, vkey, size });
}

/** Verifies the checkpoint `newest`. With a smaller `size`, fetches and verifies the checkpoint of that size. */
export async function headOfSize(
  source: LogSource,
  {
    newest,
    vkey,
    size,
  }: { readonly newest: Uint8Array; readonly vkey: LogKey; readonly size: number | undefined },
): Promise<VerifiedHead> {
  const verified = (note: Uint8Array): VerifiedHead => ({
    note,
    checkpoint: verifyCheckpoint(note, vkey),
  });
  const head = verified(newest);
  if (size === undefined || size === head.checkpoint.size) return head;
  if (size > head.checkpoint.size)
    throw new EngineError("LOG_RANGE", `size ${size}: the newest head has ${head.checkpoint.size}`);
  // The only way to get an older head is through a proof, which includes it.
  const proof = size === 0 ? null : await source.read(`proof?index=0&size=${size}`);
  if (proof === null)
    throw new EngineError(
      "LOG_RANGE",
      `no head of size ${size} is known here; the newest has ${head.checkpoint.size}`,
    );
  const older = verified(
    new TextEncoder().encode(parseProof(new TextDecoder().decode(proof)).checkpoint),
  );
  mustHaveSize(older.checkpoint, size);
  return older;
}

/** Throws unless a checkpoint has the requested size. Its signature alone would let any older checkpoint pass. */
export function mustHaveSize({ size }: Checkpoint, wanted: number | undefined): void {
  if (wanted !== undefined && size !== wanted)
    throw new EngineError(
      "LOG_PROOF",
      `requested the head of size ${wanted}, but the response is for size ${size}`,
    );
}

/**
 * The known cosigners that signed this head. Throws LOG_SIGNATURE if a cosignature does not verify.
 */
export function cosignedBy(
  note: Uint8Array,
  known: readonly Vkey[],
): { readonly name: string; readonly timeSeconds: number }[] {
  const text = noteText(note);
  const parsed = parseNote(text);
  return known.flatMap((vkey) => {
    const timeSeconds = signaturesOf(parsed, vkey).length === 0 ? null : cosignedAt(text, vkey);
    return timeSeconds === null ? [] : [{ name: vkey.name, timeSeconds }];
  });
}
