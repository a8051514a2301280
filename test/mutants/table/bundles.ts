/** Deliberate bugs in the handling of large adds. */
import type { Mutant } from "../mutant.ts";

export const bundleMutants: readonly Mutant[] = [
  {
    name: "bundles.spare-released-early",
    test: ["log/merge/spares", "drops nothing"],
    edits: [["spare.isReleased ||= «spare.endSeq <= body.settledSeq»", "true"]],
  },
  {
    name: "bundles.spare-released-by-another-run",
    test: ["log/merge/spares", "drops nothing"],
    edits: [["if («spare.sender !== senderOf(from, body)») continue;", "false"]],
  },
  {
    name: "bundles.spare-waits-for-ever",
    test: ["log/merge/spares", "a tenth of the promise"],
    edits: [["«Math.min(dueMs, lastDueMs)» <= state.monotonicMs", "dueMs"]],
  },
  {
    name: "bundles.spares-forgotten-at-start",
    test: ["log/merge/spares", "a start adopts"],
    edits: [["...armKeep(state), ...«loadSpares(state, snap)»]", "[]"]],
  },
  {
    name: "bundles.spare-overwritten",
    test: ["log/merge/spares", "a start adopts"],
    edits: [["«state.lastSpare = number;»", ""]],
  },
  {
    name: "bundles.spare-lost-on-full-disk",
    test: ["log/merge/spares", "a full disk refuses"],
    edits: [["«afterSpareWrite(state, group.spares, false);»", ""]],
  },
  {
    name: "bundles.spare-without-secondaries",
    test: ["log/merge/spares", "no spare is sent"],
    edits: [["boot !== null && «backupquorum > 0» &&", "true"]],
  },
  {
    name: "bundles.spare-sent-in-format-1",
    test: ["log/merge/spares", "no spare is sent"],
    edits: [["isLargeBatch(config, count) && «hasBundleFormat(snap)»", "true"]],
  },
  {
    name: "bundles.spare-kept-in-format-1",
    test: ["log/merge/spares", "still has format 1"],
    edits: [["leave === null && «hasBundleFormat(snap)»", "true"]],
  },
  {
    name: "bundles.spare-not-salvaged",
    test: ["log/merge/repair", "keeps its spares"],
    edits: [['if («keyTagOf(key) === "w"») return', "false"]],
  },
  {
    name: "bundles.hash-unchecked",
    test: ["log/merge/bundles", "other entries than the line names"],
    edits: [["«!equalBytes(lineHash(came.hashes), bundle.hash)»", "false"]],
  },
  {
    name: "bundles.other-disk-accepted",
    test: ["log/merge/bundles", "another disk"],
    edits: [["«body.born !== source.born» ||", "false"]],
  },
  {
    name: "bundles.cursor-passes-missing",
    test: ["log/merge/bundles", "the cursor waits"],
    edits: [["isWhole && «slice.candidates !== null»", "true"]],
  },
  {
    name: "bundles.lines-not-withdrawn",
    test: ["log/merge/bundles", "the cursor waits"],
    edits: [["...«withdrawBundles(state, snap)»,", "[]"]],
  },
  {
    name: "bundles.single-overtakes",
    test: ["log/merge/bundles", "keep their node"],
    edits: [["«!batch.bundles.some(({ slice }) => slice.source === source)»", "true"]],
  },
  {
    name: "bundles.batch-unbounded",
    test: ["log/merge/bundles", "never make a batch longer"],
    edits: [["batch.bundledCount + bundledCount <= «QUEUE_BATCH_COUNT_MAX»", "Infinity"]],
  },
  {
    name: "bundles.passed-entries-again",
    test: ["log/merge/bundles", "stops inside a bundle"],
    edits: [["Float64Array.of(«Math.max(firstSeq, source.seq)»)", "firstSeq"]],
  },
  {
    name: "bundles.old-sent-again",
    test: ["log/merge/bundles", "an old bundle"],
    edits: [["batch.row.timeMs >= «HASHES_ONLY_AGE_MS»", "Infinity"]],
  },
  {
    name: "bundles.signed-pulled-again",
    test: ["log/merge/bundles", "signed entries are listed"],
    edits: [["«firstSeq >= listed.oldestPendingSeq» &&", "true"]],
  },
  {
    name: "bundles.tail-table-stale",
    test: ["log/format/hash-tail", "two logs in one process"],
    edits: [["hashes === null || «crc32(hashes, this.sum) !== sum»", "false"]],
  },
  {
    name: "bundles.tail-ignores-cut",
    test: ["log/format/hash-tail", "two logs in one process"],
    edits: [["«Math.min(tail?.from ?? firstIndex, firstIndex)»", "tail?.from ?? firstIndex"]],
  },
  {
    name: "bundles.verified-replaced-unhashed",
    test: ["log/merge/receiver", "never replace verified"],
    edits: [["«start === sizes.storedSize» && isLargeBatch", "true"]],
  },
  {
    name: "bundles.unverified-not-hashed",
    test: ["scenarios", "merge/large-unverified.txt"],
    edits: [["«stage.counted.length > 0» && isLargeBatch", "true"]],
  },
  {
    name: "bundles.consistency-unchecked",
    test: ["scenarios", "merge/large-inconsistent.txt"],
    edits: [["«equalBytes(oldRoot, head.root) && equalBytes(newRoot, stage.root)»", "true"]],
  },
  {
    name: "bundles.all-asked-at-once",
    test: ["log/merge/bundles", "a slow node gives"],
    edits: [["askedCount <= «Math.min(servedCount, 2 * IN_FLIGHT_MAX)»", "Infinity"]],
  },
  {
    name: "bundles.slow-node-paces-all",
    test: ["log/merge/bundles", "a slow node gives"],
    edits: [["readMs > «SOURCE_BUDGET_MS»", "Infinity"]],
  },
  {
    name: "bundles.slow-gets-pace-all",
    test: ["log/merge/bundles", "old entries come"],
    edits: [["source.servedCount > 0 && «isPullOverdue(state, batch)»", "false"]],
  },
];
