/** Bugs that let a rehearsal overlook an outage or a loss. */
import type { Mutant } from "../mutant.ts";

const REPORTS = "sim/rehearsal-report";
const RUNS = "sim/rehearse";
const REPORT = "debugger/rehearse/report";

export const rehearseMutants: readonly Mutant[] = [
  {
    name: "rehearse.first-run-decides",
    test: [REPORTS, "the first of the worst runs"],
    edits: [[REPORT, "rankOf(run) > rankOf(first)", "false"]],
  },
  {
    name: "rehearse.invariants-ignored",
    test: [REPORTS, "a broken invariant"],
    edits: [[REPORT, "verdict.violations", "[]"]],
  },
  {
    name: "rehearse.earlier-loss-excuses-more",
    test: [REPORTS, "an earlier loss"],
    edits: [[REPORT, "old.count >= count", "true"]],
  },
  {
    name: "rehearse.slow-part-forgotten",
    test: ["sim/rehearse-facts", "a slow part"],
    edits: [["trial.hasSlowPart = hasSlowPart;", ""]],
  },
  {
    name: "rehearse.older-blocks-pass",
    test: [RUNS, "read as older data"],
    edits: [["sim/probes/volume", "if («number === undefined»)", "true"]],
  },
  {
    name: "rehearse.unreadable-chunks-pass",
    test: [RUNS, "only on a stopped node"],
    edits: [["isReadable(servedOf(chunk))", "true"]],
  },
  {
    name: "rehearse.lost-chunks-pass",
    test: [RUNS, "only on a stopped node"],
    edits: [["(chunk) => this.isLost(chunk)", "() => false"]],
  },
  {
    name: "rehearse.guess-is-ok",
    test: [REPORTS, "an assumption withholds"],
    edits: [["debugger/rehearse/report", "assumptions.length > 0", "false"]],
  },
  {
    name: "rehearse.long-pause-passes",
    test: [REPORTS, "a pause is an outage"],
    edits: [["debugger/rehearse/report", "longestMs > outageMsMax", "false"]],
  },
  {
    name: "rehearse.one-disk-has-all",
    test: ["sim/rehearse-facts", "a mirror is lost with"],
    edits: [["debugger/real/disks", "key !== undefined && disk.key === key", "false"]],
  },
  {
    name: "rehearse.disks-are-large",
    test: ["sim/rehearse-facts", "only the room"],
    edits: [["debugger/real/disks", "realBytes < held.space().freeBytes", "false"]],
  },
  {
    name: "rehearse.policy-is-assumed",
    test: ["sim/rehearse-facts", "a step fails as"],
    edits: [["sim/operations/running-node", "hasWitnessPolicy !== false", "true"]],
  },
  {
    name: "rehearse.start-is-assumed",
    test: ["sim/rehearse-facts", "a missing fact counts"],
    edits: [["debugger/real/assumptions", "startRefusal === undefined", "false"]],
  },
  {
    name: "rehearse.problem-is-advice",
    test: ["sim/rehearse-facts", "every plan depends"],
    edits: [["debugger/real/assumptions", "!advice.includes(gist)", "false"]],
  },
  {
    name: "rehearse.status-is-dropped",
    test: ["repl/statuses", "a verb has a status"],
    edits: [["sim/world/trace", "code !== null", "false"]],
  },
  {
    name: "rehearse.script-goes-on",
    test: ["repl/statuses", "a simulated script ends"],
    edits: [["debugger/scenario/script", "this.host.bails === true", "false"]],
  },
  {
    name: "rehearse.swap-goes-unnoticed",
    test: ["sim/rehearse-facts", "whose swap"],
    edits: [
      [
        "operations/disks/disk-set",
        "disk.use !== null && (yield* waitAtMost(this.deps, ANSWER_MS, disk.check()))",
        "false",
      ],
    ],
  },
  {
    name: "rehearse.unreadable-journal-passes",
    test: ["node/next-start", "a journal that it cannot open"],
    edits: [["node/daemon/next-start", "!isFileMissing(cause)", "false"]],
  },
];
