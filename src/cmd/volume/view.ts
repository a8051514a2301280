/**
 * Volume status and progress as text for people.
 */
import type { VolumeStatus } from "../../engine/volume/status.ts";
import { LiveBlock } from "../cli/live-block.ts";
import { longWork } from "../cli/long-work.ts";
import { formatTable } from "../cli/table.ts";

/** Rounded, in powers of 1,024: `1.5G`. */
export function roundSize(bytes: number | null): string {
  if (bytes === null) return "-";
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${Number((bytes / 1_024 ** power).toFixed(1))}${"BKMGT"[power]}`;
}

export function listText(volumes: readonly VolumeStatus[]): string {
  const rows = volumes.map(({ name, sizeBytes, allocatedBytes, owner, state, mirrors }) => [
    name,
    roundSize(sizeBytes),
    roundSize(allocatedBytes),
    state,
    owner,
    mirrors
      .map((mirror) => (mirror.state === "clean" ? mirror.id : `${mirror.id}(${mirror.state})`))
      .join(" "),
  ]);
  return formatTable([["NAME", "SIZE", "USED", "STATE", "OWNER", "MIRRORS"], ...rows]);
}

export const exclusiveText = ({
  holder,
  detached,
}: NonNullable<VolumeStatus["exclusive"]>): string =>
  `exclusive: ${holder || "no host"} writes${detached.length === 0 ? "" : `; detached: ${detached.join(", ")}`}`;

export function statusText(status: VolumeStatus): string {
  const { name, state, reason, window, clients, counters } = status;
  const mirrors = status.mirrors.map((mirror) => [
    mirror.id,
    mirror.state,
    mirror.prefix,
    roundSize(mirror.dirtyBytes),
    mirror.pending,
    mirror.reads,
    mirror.reason ?? "",
  ]);
  return [
    `${name}: ${state}${reason === null ? "" : `: ${reason}`}`,
    `size ${roundSize(status.sizeBytes)}, ${roundSize(status.allocatedBytes)} used; owner ${status.owner}, epoch ${status.epoch}; write quorum ${status.writeQuorum}, answer mode ${status.answer}`,
    ...(status.exclusive == null ? [] : [exclusiveText(status.exclusive)]),
    formatTable([["MIRROR", "STATE", "PREFIX", "DIRTY", "PENDING", "READS", "REASON"], ...mirrors]),
    `window: ${window.count} transactions, ${roundSize(window.bytes)} of ${roundSize(window.bytesMax)}; ${roundSize(window.notDurableBytes)} not durable yet`,
    `this epoch: ${counters.transactions} transactions, ${counters.resent} resent, ${counters.repaired} blocks repaired, ${roundSize(counters.resyncBytes)} resynced`,
    ...clients.map(
      ({ id, bytes, unreadBytes, slowed }) =>
        `client ${id}: ${roundSize(bytes)} in the window, ${roundSize(unreadBytes)} unread${slowed ? ", slowed" : ""}`,
    ),
  ].join("\n");
}

export type Progress = Disposable & {
  show(what: string, doneBytes: number, totalBytes: number): void;
};

/** One line that is redrawn on a terminal. Elsewhere, a line on stderr every few seconds. */
export function progress(note: (text: string) => void): Progress {
  const block = new LiveBlock(process.stderr);
  const now = longWork(note);
  return {
    show(what, doneBytes, totalBytes) {
      const percent =
        totalBytes === 0
          ? ""
          : `: ${Math.floor((100 * doneBytes) / totalBytes)} % (${roundSize(doneBytes)} of ${roundSize(totalBytes)})`;
      if (block.isTerminal) block.show([`${what}${percent}`]);
      else now(() => `${what}${percent}`);
    },
    [Symbol.dispose]() {
      block.clear();
    },
  };
}
