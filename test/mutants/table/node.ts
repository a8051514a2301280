/** One bug of each service again, for the seeds of whole nodes: they prove that each service's checkers run there. */
import type { Mutant } from "../mutant.ts";
import { mergeMutants } from "./merge.ts";
import { paxosMutants } from "./paxos.ts";
import { s3Mutants } from "./s3.ts";
import { syncMutants } from "./sync.ts";
import { volumeMutants } from "./volume.ts";

const NAMES = [
  "promotion.signed-dropped",
  "paxos.minority-commit",
  "sync.cover-gap",
  "table.old-chunk-kept",
  "volume.read-skips-window",
];

const repeated: readonly Mutant[] = [
  mergeMutants,
  paxosMutants,
  syncMutants,
  s3Mutants,
  volumeMutants,
]
  .flat()
  .filter(({ name }) => NAMES.includes(name))
  .map(({ name, edits }) => ({ name: `node.${name}`, area: "node", edits }));

/** Of the log that runs by itself. */
const automatic: readonly Mutant[] = [
  {
    name: "node.log.answer-ends-no-silence",
    area: "node",
    edits: [["{ isInFlight: false, unansweredMs: null }", "{ isInFlight: false }"]],
  },
  {
    name: "node.log.new-term-not-followed",
    area: "node",
    edits: [["term !== null", "term?.primary === config.self"]],
  },
];

/** Of the operator's commands. */
const operated: readonly Mutant[] = [
  {
    name: "node.removal-drops-promised-volume",
    test: ["scenarios", "node/remove-accepts-only-its-plan.txt"],
    edits: [["operations/members/remove", "unplanned !== null", "false"]],
  },
  {
    name: "node.drain.counts-itself",
    area: "node",
    edits: [["available.filter((each) => «each !== id»).length", "true"]],
  },
  {
    name: "node.drain.ignores-reservation",
    area: "node",
    edits: [["return «held.id === this.id» ? null", "true"]],
  },
  {
    name: "node.disks.mount-point-filled",
    area: "node",
    edits: [
      ["known?.isMounted === true", "false"],
      ["mark === null && known !== null", "false"],
    ],
  },
  {
    name: "node.disks.forgotten-with-data",
    area: "node",
    edits: [["«event.hasData» ? 0", "false"]],
  },
  {
    name: "node.remove.drops-last-mirror",
    test: ["node/last-copy", "may hold the last copy"],
    edits: [["epoch > 0 && «isAlone» && clean", "false"]],
  },
  {
    name: "node.recovery-hides-lost-objects",
    test: ["node/recovery-loss", "objects are named"],
    edits: [["«lost.length === 0» ? fates.returning", "true"]],
  },
  {
    name: "node.recovery-hides-lost-volume",
    test: ["node/recovery-loss", "a volume returns"],
    edits: [["assembly/recovery-loss", "kept.length === 0", "false"]],
  },
];

export const nodeMutants: readonly Mutant[] = [...repeated, ...automatic, ...operated];
