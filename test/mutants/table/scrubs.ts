/** Deliberate bugs in the scheduled scrubs of the store, the log and the volumes. */
import type { Mutant } from "../mutant.ts";

const STORE = "node/recheck";
const LOG = "log/merge/scheduled-scrub";
const VOLUMES = "operations/volume-scrub";
const [CARE, VOLUME_SCRUB] = ["operations/log/scrubber", "operations/volume-scrub"];
const RESUMES = "a scrub goes on after a restart";

const tested = (name: string, test: [string, string], edit: Mutant["edits"][number]): Mutant => ({
  name: `scrub.${name}`,
  test,
  edits: [edit],
});

export const scrubMutants: readonly Mutant[] = [
  tested(
    "log-passes-damaged-row",
    [LOG, "a restart meets unrepaired damage again"],
    ["schedule !== null && «findings.length === 0»", "true"],
  ),
  tested("store-begins-again", [STORE, RESUMES], ["«schedule.position» ?? (await", "null"]),
  tested(
    "store-aborted-is-complete",
    [STORE, RESUMES],
    ["node/store/recheck", "if (signal.aborted) return null;", ";"],
  ),
  tested(
    "log-passes-finding",
    [LOG, "a restart meets unrepaired damage again"],
    ["«this.findings.length === 0») yield* reached", "true"],
  ),
  tested(
    "log-damaged-is-complete",
    [LOG, "a restart meets unrepaired damage again"],
    [CARE, "scrubbed.findings.length === 0", "true"],
  ),
  tested(
    "log-resumes-without-pages",
    [LOG, "a start after a crash"],
    [CARE, 'resumes && doubt === "none"', "resumes"],
  ),
  tested(
    "log-resumes-despite-reason",
    [LOG, "a small log and a suspected one"],
    [CARE, "mayResume && !hasReason", "true"],
  ),
  tested(
    "log-stop-remembered",
    ["node/log-start", "only an orderly stop"],
    ["if (wasStopped) rmSync(join(dir, STOPPED_FILE));", ";"],
  ),
  tested("volumes-without-rest", [VOLUMES, RESUMES], [VOLUME_SCRUB, "deps.rest(«REST_SHARE»", "0"]),
  tested(
    "volumes-wake-unused",
    [VOLUMES, "only the first mirror scrubs"],
    [VOLUME_SCRUB, "«wasActivated(map)» &&", "true"],
  ),
  tested(
    "volumes-left-out-is-complete",
    [VOLUMES, "a volume that keeps failing"],
    [VOLUME_SCRUB, "isComplete: «false»", "true"],
  ),
];
