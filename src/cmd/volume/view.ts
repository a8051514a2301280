/**
 * Volume status and progress as text for people.
 */

import type { VolumeAnswer } from "../../engine/admin/answers.ts";
import { escapeLine, sizeText } from "../../engine/base/text.ts";
import { formatDuration } from "../../engine/base/units.ts";
import { originOf } from "../../engine/csi/ownership.ts";
import { mirrorShortage, overdueText } from "../../engine/health/volumes.ts";
import type { ProgressDisplay } from "../../engine/operations/waiting.ts";
import { NO_SCHEDULE, parseSchedule } from "../../engine/volume/layers/schedule.ts";
import { LiveBlock } from "../cli/live-block.ts";
import { slowWorkReporter } from "../cli/long-work.ts";
import { formatTable } from "../cli/table.ts";

/** Formats a size, or a dash if it is unknown. */
export const sizeOrDash = (bytes: number | null): string =>
  bytes === null ? "-" : sizeText(bytes);

export function volumeListText(volumes: readonly VolumeAnswer[]): string {
  const hasClaims = volumes.some(({ needsAssignment }) => needsAssignment);
  const rows = volumes.map(
    ({
      name,
      sizeBytes,
      allocatedBytes,
      owner,
      state,
      mirrors,
      isUnfinished,
      claim,
      assignment,
    }) => [
      name,
      sizeText(sizeBytes),
      sizeOrDash(allocatedBytes),
      isUnfinished ? "unfinished" : state,
      owner,
      mirrors
        .map((mirror) => (mirror.state === "clean" ? mirror.id : `${mirror.id}(${mirror.state})`))
        .join(" "),
      ...(hasClaims ? [claim ?? "-", assignment?.machine ?? "-"].map(escapeLine) : []),
    ],
  );
  const head = ["NAME", "SIZE", "USED", "STATE", "OWNER", "MIRRORS"];
  return formatTable([[...head, ...(hasClaims ? ["CLAIM", "MACHINE"] : [])], ...rows]);
}

/** Says what a volume is claimed for, and who may write to it. */
export function claimText(status: VolumeAnswer): string {
  const { needsAssignment, claim, assignment, isNew } = status;
  const { site } = originOf(status);
  if (needsAssignment !== true) return "it has no claim";
  const parts = [
    ...(claim == null ? [] : [`claimed by ${claim}`]),
    ...(site === null ? [] : [`belongs to the Kubernetes ${site}`]),
    assignment == null
      ? "not assigned, so nobody can write"
      : `assigned to ${assignment.attachment} on ${assignment.machine}`,
    ...(isNew === true ? ["not formatted yet"] : []),
  ];
  return escapeLine(parts.join("; "));
}

/** Says who may write to a volume, or returns null if every client may. */
export function writerText(status: VolumeAnswer): string | null {
  if (status.needsAssignment === true) return claimText(status);
  return status.exclusive == null ? null : exclusiveText(status.exclusive);
}

const exclusiveText = ({
  holder,
  detached,
  heir: successor,
}: NonNullable<VolumeAnswer["exclusive"]>): string =>
  `exclusive: ${holder || "no host"} writes${successor ? `, and ${successor} is next` : ""}${detached.length === 0 ? "" : `; detached: ${detached.join(", ")}`}`;

/** Says what a volume's snapshot schedule is, and what it has done. */
export function scheduleLine(status: VolumeAnswer): string {
  const { snapshotSchedule, scheduledSnapshotCount = 0, overdueSnapshot } = status;
  const schedule = parseSchedule(snapshotSchedule ?? NO_SCHEDULE);
  const rule = schedule && `every ${formatDuration(schedule.everyMs)}, keep ${schedule.keep}`;
  const overdue = overdueSnapshot == null ? "" : `; the next is ${overdueText(overdueSnapshot)}`;
  return `snapshot schedule: ${rule ?? NO_SCHEDULE}; ${scheduledSnapshotCount} kept now${overdue}`;
}

export function volumeStatusText(status: VolumeAnswer): string {
  const { name, state, reason, window, clients, counters } = status;
  const mirrors = status.mirrors.map((mirror) => [
    mirror.id,
    mirror.state,
    mirror.prefix,
    sizeOrDash(mirror.dirtyBytes),
    mirror.pending,
    mirror.reads,
    mirror.reason ?? "",
  ]);
  const shortage = mirrorShortage(status);
  const writer = writerText(status);
  return [
    `${name}: ${state}${reason === null ? "" : `: ${reason}`}`,
    `size ${sizeText(status.sizeBytes)}, ${sizeOrDash(status.allocatedBytes)} used; owner ${status.owner}, epoch ${status.epoch}; write quorum ${status.writeQuorum}, answer mode ${status.answer}`,
    ...(shortage === null ? [] : [`${shortage.text}: ${shortage.fix}`]),
    ...(status.isUnfinished ? ["its restore has not finished, so it is not served"] : []),
    ...(status.origin == null ? [] : [`a clone of ${status.origin}`]),
    ...(status.snapshotCount ? [`snapshots: ${status.snapshotCount}`] : []),
    ...(status.snapshotSchedule || status.scheduledSnapshotCount ? [scheduleLine(status)] : []),
    ...(writer === null ? [] : [writer]),
    formatTable([["MIRROR", "STATE", "PREFIX", "DIRTY", "PENDING", "READS", "REASON"], ...mirrors]),
    `window: ${window.count} transactions, ${sizeText(window.bytes)} of ${sizeText(window.bytesMax)}; ${sizeText(window.notDurableBytes)} not durable yet`,
    `this epoch: ${counters.transactions} transactions, ${counters.resent} resent, ${counters.repaired} blocks repaired, ${sizeText(counters.resyncBytes)} resynced`,
    ...clients.map(
      ({ id, bytes, unreadBytes, slowed }) =>
        `client ${id}: ${sizeText(bytes)} in the window, ${sizeText(unreadBytes)} unread${slowed ? ", slowed" : ""}`,
    ),
  ].join("\n");
}

/** Shows progress as one redrawn line on a terminal, and otherwise as a line on stderr every few seconds. */
export function createProgressLine(logLine: (text: string) => void): ProgressDisplay {
  const block = new LiveBlock(process.stderr);
  const now = slowWorkReporter(logLine);
  return {
    show(what, doneBytes, totalBytes) {
      const percent =
        totalBytes === 0
          ? ""
          : `: ${Math.floor((100 * doneBytes) / totalBytes)} % (${sizeText(doneBytes)} of ${sizeText(totalBytes)})`;
      if (block.isTerminal) block.show([`${what}${percent}`]);
      else now(() => `${what}${percent}`);
    },
    [Symbol.dispose]() {
      block.clear();
    },
  };
}
