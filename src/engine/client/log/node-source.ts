/**
 * Presents a node's own rows as a published log, for `log verify`: its stored tiles and entries,
 * the newest head that it published, cosigned or signed, and older heads by size. An error about a
 * damaged row also names its tile path.
 */

import { utf8 } from "../../base/bytes.ts";
import type { Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { proofText, storedReceiptKeys } from "../../log/api/reads.ts";
import { LogReader } from "../../log/format/reader.ts";
import { localLogSource } from "../../log/format/reader-source.ts";
import { RECEIPT_KEYS_FILE } from "../../log/format/receipt-keys.ts";
import type { LogSource } from "../../log/format/verify.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { withWitnessFlag } from "../../log/merge/publish/witness-policy.ts";
import { mergeRows } from "../../log/merge/records.ts";

export function nodeSource(snap: Snapshot, config: MergeConfig): LogSource {
  const head = newestHead(snap, config);
  const reader = new LogReader(snap, config.log);
  const tiles = localLogSource(reader, head ?? new Uint8Array(0));
  return {
    async read(path) {
      if (path === "checkpoint") return head;
      if (path === RECEIPT_KEYS_FILE) return storedReceiptKeys(snap);
      const size = /^proof\?index=0&size=([1-9][0-9]*)$/.exec(path)?.[1];
      try {
        if (size === undefined) return await tiles.read(path);
        const older = mergeRows.head(snap, config.log, Number(size));
        return older === null ? null : utf8(proofText(reader, 0, older));
      } catch (cause) {
        if (cause instanceof EngineError && cause.code === "STORE_CORRUPT")
          throw new EngineError(cause.code, `${path}: ${cause.message}`, { cause });
        throw cause;
      }
    },
  };
}

function newestHead(snap: Snapshot, { log }: MergeConfig): Uint8Array | null {
  const heads = [
    mergeRows.published(snap, log),
    mergeRows.cosigned(snap, log),
    mergeRows.register(snap, log)?.head ?? null,
  ];
  const [newest] = heads.filter((head) => head !== null).sort((a, b) => b.size - a.size);
  return newest === undefined ? null : withWitnessFlag(newest.note, false);
}
