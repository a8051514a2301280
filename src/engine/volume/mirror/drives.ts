/**
 * The disks of a worker thread as its mirrors see them (docs/design/disks.md). A mirror lives on one of
 * them, and gets a host whose files are that disk's.
 */

import { type DataDisk, isLowOnInodes } from "../../host/disks.ts";
import type { Files } from "../../host/files.ts";
import { Future, whenAny } from "../../host/task.ts";
import type { MirrorHost, VolumeHost } from "../host.ts";
import { MirrorBudget } from "./budget.ts";

/** A data disk that can hold mirrors. */
export type MirrorDrive = {
  readonly disk: DataDisk;
  readonly host: MirrorHost;
  readonly budget: MirrorBudget;
  /** Resolves when the disk is taken out of use. */
  readonly lost: Future<void>;
};

export const hostWithFiles = (host: Omit<MirrorHost, "files">, files: Files): MirrorHost => ({
  files,
  self: host.self,
  limits: host.limits,
  lane: host.lane,
  get isTracing() {
    return host.isTracing;
  },
  monotonicMs: () => host.monotonicMs(),
  random: () => host.random(),
  timer: (ms, name, work) => host.timer(ms, name, work),
  mark: (name, text) => host.mark(name, text),
  send: (to, message) => host.send(to, message),
  release: (message) => host.release(message),
});

/** Resolves when `work` does, or when one of its disks is lost, since it may then never end. */
export function raceDiskLoss(
  work: Future<unknown>,
  ...homes: readonly MirrorDrive[]
): Future<unknown> {
  const apart = homes.filter(({ disk }) => disk.isApart);
  return apart.length === 0 ? work : whenAny([work, ...apart.map(({ lost }) => lost)]);
}

export class MirrorDrives {
  all: readonly MirrorDrive[] = [];
  private readonly host: VolumeHost;
  private readonly budgets: MirrorBudget[] = [];

  constructor(host: VolumeHost) {
    this.host = host;
  }

  /** Updates the list of disks from the host, and returns the new ones. `close` must close a removed disk's mirrors. */
  follow(close: (home: MirrorDrive) => void): MirrorDrive[] {
    const { host, budgets, all: before } = this;
    const disks = host.disks.all;
    const gone = before.filter(({ disk }) => !disks.includes(disk));
    this.all = before.filter((home) => !gone.includes(home));
    for (const home of gone) {
      close(home);
      home.budget.close();
    }
    const added = disks
      .filter((disk) => !before.some((home) => home.disk === disk))
      .map((disk): MirrorDrive => {
        const own = hostWithFiles(host, disk.files);
        const budget = new MirrorBudget(own, disk.slot, budgets);
        return { disk, host: own, budget, lost: new Future() };
      });
    this.all = [...this.all, ...added];
    for (const { lost } of gone) lost.resolve();
    return added;
  }

  /** Picks the disk where a new mirror gets the most free space. Volumes are thin, so no size helps. */
  best(roomBytesMin = Number.NEGATIVE_INFINITY): MirrorDrive | undefined {
    const taking = this.all.filter(({ disk }) => disk.takesNew);
    const shareOf = ({ budget }: MirrorDrive): number =>
      budget.roomBytes() / (budget.mirrorCount + 1);
    const lowOf = ({ disk }: MirrorDrive): number => Number(isLowOnInodes(disk.files.space()));
    return taking
      .filter(({ budget }) => budget.roomBytes() >= roomBytesMin)
      .sort((a, b) => lowOf(a) - lowOf(b) || shareOf(b) - shareOf(a))[0];
  }
}
