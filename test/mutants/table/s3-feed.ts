/** Deliberate bugs in S3's feed of changes. */
import type { Edit, Mutant } from "../mutant.ts";

const seeded = (name: string, edit: Edit): Mutant => ({
  name: `feed.${name}`,
  area: "feed",
  edits: [edit],
});

const tested = (name: string, title: string, edit: Edit): Mutant => ({
  name: `feed.${name}`,
  test: ["s3/feed/feed", title],
  edits: [edit],
});

export const feedMutants: readonly Mutant[] = [
  seeded("deletion-not-recorded", [
    'recordChange(change, bucket, "s3:ObjectRemoved:Delete", key, found.version, found.version);',
    "",
  ]),
  seeded("failure-counts-as-taken", ["held.add(change.key, change.seq, failure);", ""]),
  seeded("cursor-passes-untaken", ["if («seq > this.front») return", "true"]),
  seeded("held-key-overtaken", ["held.failureOf(change.key)", "undefined"]),
  seeded("one-key-side-by-side", [
    "Map.groupBy(page, «({ key }) => key»)",
    "({ seq }) => String(seq)",
  ]),
  seeded("trimmed-for-the-fastest", [
    "«Math.min(head.count, ...subscribers.map(({ cursor }) => cursor))»;",
    "Math.max(0, ...subscribers.map(({ cursor }) => cursor))",
  ]),
  seeded("gap-not-told", ["if («cursor >= head.first») return changes;", "true"]),
  tested("gap-counts-as-taken", "the last dropped change", [
    "if («dropped.length === 0») return;",
    "true",
  ]),
  tested("skips-other-key", "a skip gives up", ["key !== skipped.key", "false"]),
  tested("skips-without-failure", "a skip gives up", [
    "named.find(({ failure }) => «isFailing(failure)»)",
    "true",
  ]),
  tested("skips-comparison", "no copy skips", ['isGap && stuck.type === "subscription"', "false"]),
  tested("successor-acknowledged", "an earlier subscriber", [
    "«found?.id === ref.id» ? found",
    "true",
  ]),
  tested("cursor-reset", "keeps its cursor", [
    "s3/metadata/feed/write",
    "...«kept», ...wanted",
    "null",
  ]),
  tested("restore-without-gap", "a restore", [
    "append(rows, feed, head, gapIn(head.bucket, feed, stamp, timeMs));",
    "",
  ]),
  {
    name: "feed.recovery-without-gap",
    test: ["node/recover", "a recovery ends each feed with a gap"],
    edits: [["markRestore(feeds, timeMs);", ""]],
  },
  tested("unlisted-key-shown", "may list", ['«!may("ListBucket")»)', "false"]),
  tested("unreadable-metadata-shown", "may list", ['may("GetObject")', "true"]),
  tested("old-rights-kept", "as they are now", [
    "call.caller = { ...call.caller, key: call.currentKey() };",
    "",
  ]),
];
