/** Deliberate bugs in the queues, the check and the walk of S3's chunks. */
import type { Mutant } from "../mutant.ts";

type Edit = Mutant["edits"][number];
const [QUEUE, WALK] = ["s3/garbage-queue.test.ts", "s3/walk.long.test.ts"];
const [SAMPLE, DISKS] = ["s3/sample.test.ts", "s3/chunk-disks.test.ts"];

const seeded = (name: string, edit: Edit): Mutant => ({
  name: `table.${name}`,
  area: "table",
  edits: [edit],
});
const tested = (name: string, file: string, title: string, edit: Edit): Mutant => ({
  name: `table.${name}`,
  test: [file, title],
  edits: [edit],
});

export const backgroundMutants: readonly Mutant[] = [
  seeded("queue-removal-not-synced", [
    "s3/chunks/garbage-queue",
    'yield* this.store.lane.call("syncRemovals");',
    ";",
  ]),
  seeded("queue-passes-kept-chunk", [
    "s3/chunks/garbage-queue",
    "Math.min(from, ...kept.map(({ stamp }) => stamp))",
    "from",
  ]),
  seeded("queue-never-erased", ["s3/metadata/garbage", "«stamp < slowest» ||", "false"]),
  tested("lifecycle-rests-past-midnight", "s3/expiry-rests.test.ts", "again at midnight", [
    "s3/chunks/expiry-rests",
    "daysAfter(nowMs + 1, 0)",
    "Infinity",
  ]),
  tested("sample-without-landmarks", WALK, "a node that has lost all its files", [
    "s3/chunks/check",
    "this.landmarks.chunks()",
    "[]",
  ]),
  tested("sample-never-changes", SAMPLE, "each sample is another", [
    "s3/chunks/chunk-rows",
    "ports.random()",
    "1",
  ]),
  tested("missing-copy-begins-no-check", SAMPLE, "one missing copy", [
    "s3/chunks/check",
    "|| «this.hasSeenLoss»;",
    "false",
  ]),
  tested("row-removed-without-file", DISKS, "keeps its row", [
    "s3/chunks/store",
    'if (!this.takesRows) { «yield* this.laneOf(chunk).call("copy", chunk, sources);»',
    'try { yield* this.laneOf(chunk).call("copy", chunk, sources); } catch {}',
  ]),
  tested("chunks-take-last-inodes", DISKS, "low on inodes", [
    "s3/chunks/room",
    "this.leftFiles--;",
    ";",
  ]),
  tested("resent-part-is-invalid", "s3/slow-answer.test.ts", "a part overtakes", [
    "s3/api/multipart",
    'asRace("InvalidPart")',
    'asRace("NoSuchKey")',
  ]),
  seeded("walk-without-sweep", ["s3/chunks/node", "yield* this.collector.sweepSoon();", ";"]),
  tested("queue-erased-early", QUEUE, "for a node that is down", [
    "s3/metadata/garbage",
    "«stamp < slowest» ||",
    "true",
  ]),
  tested("queue-before-format", QUEUE, "from before the queue", [
    "s3/metadata/change",
    "formatOf(this.rows) >= QUEUE_FORMAT",
    "true",
  ]),
  tested("earlier-garbage-stays", QUEUE, "from before the queue", [
    "s3/chunks/collector",
    "this.heldBelow(), «isQueued»]",
    "0",
  ]),
  tested("queue-gap-ignored", QUEUE, "missed erased rows", [
    "s3/chunks/collector",
    "|| «this.queue.hasGap»",
    "false",
  ]),
  tested("queue-ignores-backup", QUEUE, "its grace period", [
    "s3/chunks/collector",
    "hold.sinceMs <= sinceMs",
    "false",
  ]),
  tested("orphan-not-watched", QUEUE, "a refused write", [
    "s3/chunks/collector",
    "this.watch({ id, sinceMs: null });",
    ";",
  ]),
  tested("sample-ignored", WALK, "looks at a sample", [
    "s3/chunks/check",
    "(yield* repairer.newlyMissing(passed)).length > 0",
    "false",
  ]),
  tested("sample-lacks-newest", WALK, "looks at a sample", [
    "s3/chunks/chunk-rows",
    "oldest.length < WHOLE_COUNT",
    "true",
  ]),
  tested("refill-begins-again", WALK, "a refill tells", [
    "s3/chunks/check",
    "yield* note.advance({ pass: { ...pass, from: batch[0].id } });",
    ";",
  ]),
  tested("refilled-part-not-sampled", WALK, "a refill begins again", [
    "s3/chunks/check",
    "id < pass.from",
    "false",
  ]),
  tested("ready-before-owed", WALK, "the others rest", [
    "s3/chunks/node",
    "this.owed.hasPaid",
    "true",
  ]),
  tested("walk-begins-again", WALK, "due by the date", [
    "s3/chunks/walk",
    "position.toHex() || FIRST_CHUNK",
    "FIRST_CHUNK",
  ]),
  tested("small-file-before-format", "s3/chunk-disks.test.ts", "small chunks go", [
    "s3/chunks/store",
    "this.ports.read(formatOf) >= QUEUE_FORMAT",
    "true",
  ]),
];
