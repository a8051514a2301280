/**
 * Serves `log.find`: looks up entries by leaf hash. Any node answers it from its own index and heads.
 * Read-only.
 */
import type { Snapshot } from "../../base/effects.ts";
import type { AnswerOf } from "../../wire/messages.ts";
import { findHashes } from "../format/hash-index.ts";
import { LogReader } from "../format/reader.ts";
import type { MergeConfig } from "./config.ts";
import { mergeRows, readEdge } from "./records.ts";

/** Looks up each leaf hash's log index, or null. Also returns the log's current and published sizes. */
export function findEntries(
  snap: Snapshot,
  config: MergeConfig,
  hashes: Uint8Array,
): AnswerOf<"log.found"> {
  const reader = new LogReader(snap, config.log);
  const indexes = findHashes(snap, config.log, "i", hashes, (index) =>
    reader.orderHashes(index, index + 1),
  );
  return {
    kind: "log.found",
    indexes: Array.from(indexes, (index) => (index < 0 ? null : index)),
    currentSize: readEdge(snap, config.log).size,
    signedSize: mergeRows.published(snap, config.log)?.size ?? 0,
  };
}

/** Counts the leading hashes that this node has published, and also returns the first hash's index. */
export function publishedCount(
  snap: Snapshot,
  config: MergeConfig,
  hashes: Uint8Array,
): { count: number; index: number } {
  const { indexes, signedSize } = findEntries(snap, config, hashes);
  const lacking = indexes.findIndex((index) => index === null || index >= signedSize);
  return { count: lacking < 0 ? indexes.length : lacking, index: indexes[0] ?? 0 };
}
