/** Deliberate bugs in the threads of a node. */
import type { Mutant } from "../mutant.ts";

const READS = "node/large-reads";
const BODIES = "s3/body-owner";

export const laneMutants: readonly Mutant[] = [
  {
    name: "lanes.failed-write-counted",
    test: ["wire/copies", "a failed or closed socket"],
    edits: [
      [
        "Math.max(0, Number(libc?.sendmsg(fd, message, 0) ?? 0))",
        "Number(libc?.sendmsg(fd, message, 0))",
      ],
    ],
  },
  {
    name: "lanes.ended-job-runs",
    test: ["node/beat", "ends in the same beat"],
    edits: [["repeated.has(each)", "true"]],
  },
  {
    name: "lanes.body-taken-away",
    test: [BODIES, "can be read from its start"],
    edits: [["this.wasPeeked = true;", "$& pieces.length = 0;"]],
  },
  {
    name: "lanes.body-offset-unchecked",
    test: [BODIES, "has missed a piece"],
    edits: [["offset === this.givenBytes", "true"]],
  },
  {
    name: "lanes.body-stored-uncounted",
    test: [BODIES, "as many bytes were stored"],
    edits: [["storedBytes === wantedBytes", "true"]],
  },
  {
    name: "lanes.used-link-moved",
    test: ["wire/moved-link", "is never moved"],
    edits: [
      ["else this.fail(null); «this.session = null;»", ";"],
      ["«this.session = null;» for (const piece of", ";"],
    ],
  },
  {
    name: "lanes.read-ahead-dropped",
    test: ["wire/moved-link", "loses none of the frames"],
    edits: [["node/link/channel", "this.take(rest);", ";"]],
  },
  {
    name: "lanes.bytes-not-copied",
    test: ["host/pipe", "bytes arrive as they were"],
    edits: [["topic, «this.copyOf(message)»", "message"]],
  },
  {
    name: "lanes.unapplied-rows-missed",
    test: [READS, "not in the store yet"],
    edits: [["paxos/services/large-read", "rows.length === 0", "true"]],
  },
  {
    name: "lanes.older-unapplied-row-read",
    test: [READS, "not in the store yet"],
    edits: [["overlayRowAt(each, row.key, name) === undefined", "true"]],
  },
  {
    name: "lanes.unnamed-row-read",
    test: [READS, "did not name"],
    edits: [["mustBeNamed(from, to);", ";"]],
  },
  {
    name: "lanes.damage-unreported",
    test: [READS, "is reported to the main thread"],
    edits: [['main.notify("damaged", message)', "undefined"]],
  },
  {
    name: "lanes.reads-starve-compaction",
    test: [READS, "a compaction succeeds"],
    edits: [["disk.switching !== null", "false"]],
  },
  {
    name: "lanes.busy-disk-stalled",
    test: ["node/stall-watch", "finishes some"],
    edits: [["progress === each.progress", "true"]],
  },
  {
    name: "lanes.limit-for-each-lane",
    test: ["volume/lanes", "owe"],
    edits: [["this.host.lane.total(SHARED_COUNTER.pendingBlocks + this.slot, own)", "own"]],
  },
  {
    name: "lanes.journal-grows-on-the-loop",
    test: ["sim/volume-stalls", "only in the background"],
    edits: [["this.journal.isPrepared(bytesMaxOf(runs))", "true"]],
  },
  {
    name: "lanes.quick-write-after-late-sync",
    test: ["host/real", "a sync that does not end"],
    edits: [["!isSyncLate", "true"]],
  },
  {
    name: "lanes.write-into-punched-page",
    test: ["sim/volume-stalls", "being punched"],
    edits: [["pageNumberOf(block) === this.swept?.page", "false"]],
  },
  {
    name: "lanes.checkpoint-into-punched-page",
    test: ["sim/volume-stalls", "being punched"],
    edits: [["extents.swept?.page === number", "false"]],
  },
  {
    name: "lanes.reply-stays",
    test: ["volume/lanes", "reply"],
    edits: [["Math.floor(message.call / CALLS_PER_LANE) % this.count", "this.number"]],
  },
  {
    name: "lanes.flusher-overwrites-open-job",
    test: ["node/flusher", "writes of any size"],
    edits: [["node/store/flusher", "this.waiting.length > 0", "false"]],
  },
];
