/**
 * Reads object data from the chunk stores, and decrypts it. This runs in a worker thread, unless the
 * range is small.
 */

import { toPromise } from "../../../host/task.ts";
import { ciphertextSpan, Decryptor } from "./cipher.ts";
import type { DataPath } from "./intake.ts";
import { allSpansOf, type ReadPlan } from "./plans.ts";

/** Gives the next piece of data, or null after the last. */
export type PieceReader = () => Promise<Uint8Array | null>;

export function openDataStream({ mover, transfers }: DataPath, plan: ReadPlan): PieceReader {
  const { key, firstSources } = plan;
  const spans = allSpansOf(plan);
  const reader = mover.openReader(key === null ? spans : spans.map(ciphertextSpan), firstSources);
  const decryptor = key && new Decryptor(key, spans);
  return async () => {
    const release = await transfers.takeRead();
    try {
      const piece = await toPromise(reader.next());
      return piece === null || decryptor === null ? piece : decryptor.open(piece);
    } finally {
      release();
    }
  };
}
