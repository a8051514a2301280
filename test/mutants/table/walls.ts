/** Deliberate bugs in what lets backups and the log's filters go beyond their memory and time. */
import type { Mutant } from "../mutant.ts";

const HELD = "node/replica/held-snapshot";
const SCRATCH = "backup/repository/scratch";
const FILTER = "log/format/hash-filter";
const HELD_TEST = "node/held-snapshot";
const FILTER_TEST = "log/format/hash-filter";
const BEYOND_MEMORY = ["backup/scratch", "an index beyond its share"] as const;

export const wallMutants: readonly Mutant[] = [
  {
    name: "walls.snapshot-not-renewed",
    test: [HELD_TEST, "while it makes progress"],
    edits: [[HELD, "if (limits.isRenewed) sinceMs = nowMs;", ""]],
  },
  {
    name: "walls.snapshot-fills-the-disk",
    test: [HELD_TEST, "half of the free space"],
    edits: [[HELD, "grownBytes > limits.growthBytes()", "false"]],
  },
  {
    name: "walls.tables-stay-in-memory",
    test: BEYOND_MEMORY,
    edits: [[SCRATCH, "this.memoryBytes + bytes <= this.memoryBytesMax", "true"]],
  },
  {
    name: "walls.scratch-file-stays",
    test: BEYOND_MEMORY,
    edits: [[SCRATCH, "unlinkSync(path);", ""]],
  },
  {
    name: "walls.garbage-piles-up",
    test: ["backup/scratch", "garbage does not pile up"],
    edits: [[SCRATCH, "++this.viewCount % COLLECT_VIEWS === 0", "false"]],
  },
  {
    name: "walls.filter-piece-not-checked",
    test: [FILTER_TEST, "a damaged piece"],
    edits: [[FILTER, "sumOf(piece) === sum", "true"]],
  },
  {
    name: "walls.filter-rows-read-whole",
    test: [FILTER_TEST, "less than a kibibyte"],
    edits: [[FILTER, "sum === 0", "true"]],
  },
  {
    name: "walls.dead-filters-stay",
    test: [FILTER_TEST, "no longer used"],
    edits: [[FILTER, "this.filters.size > FILTER_COUNT_MAX", "false"]],
  },
];
