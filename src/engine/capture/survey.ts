/**
 * Turns what `cairn status` and `cairn doctor` find into the records of a capture
 * (docs/design/capture.md). No text of a node passes: a finding becomes its gist, and disks and
 * witnesses are numbered.
 */
import type { ImageDisk } from "../assembly/image.ts";
import { gistsOf } from "../health/findings.ts";
import type { Survey, Surveyed } from "../health/machines.ts";
import { DATA_FOLDERS } from "../host/disks.ts";
import { ITEMS_MAX, type RecordOf } from "./format.ts";

export const findingsRecord = (survey: Survey): RecordOf<"findings"> => ({
  kind: "findings",
  gists: gistsOf(survey).slice(0, ITEMS_MAX),
});

/** A node lists its own folders first. They keep their names. */
export const numberedDisks = (disks: readonly ImageDisk[]): ImageDisk[] =>
  disks.map(({ state, isSeparate }, at) => ({
    dir: DATA_FOLDERS[at] ?? `disk-${at + 1 - DATA_FOLDERS.length}`,
    state,
    isSeparate,
  }));

/** Null for a node that gave no report. */
export function faultsRecord(
  { status, facts }: Surveyed,
  survey: Survey,
): RecordOf<"faults"> | null {
  if (status === null) return null;
  const pinged = survey.reports.find((each) => each.status?.id === status.id)?.unreached ?? [];
  const probed = facts?.peers.filter(({ error }) => error !== null).map(({ id }) => id);
  // A link to a node that is down says nothing of the network.
  const isUp = (id: string): boolean => survey.nodes.some((each) => each.status?.id === id);
  const { witnesses = [], withheld = null } = status.log?.merge ?? {};
  return {
    kind: "faults",
    unreached: (probed ?? pinged).filter(isUp),
    disks: numberedDisks(status.disks ?? []),
    witnesses: witnesses.map(({ error }) => ({ isFailing: error !== null })),
    isWithheld: withheld !== null,
  };
}
