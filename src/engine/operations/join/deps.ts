/**
 * What a node needs from its driver at its first start, before it has a replica
 * (docs/design/founding.md).
 */
import type { Host } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { Events } from "../deps.ts";

/** A data disk's ownership marker: the name of its node, or null if it has no marker. */
export type DiskMark = { readonly node: string } | "unreadable" | null;

export type DataDiskDeps = {
  readonly name: string;
  /** The directories of `[data] dirs`. */
  dataDirs(): readonly string[];
  /** Whether the node's own directory lists any data disk. */
  knowsDataDisks(): Task<boolean>;
  /** Reads a disk's ownership marker. A damaged marker and a stalled disk are both `unreadable`. */
  readMark(dir: string): Task<DiskMark>;
};

export type FirstStartDeps = DataDiskDeps &
  Pick<Host, "monotonicMs"> & {
    mark(name: string, text?: string): void;
    /** How long the node listens for members before it may found a cluster. */
    readonly listenMs: number;
    /** Sleeps, and wakes early if the node is stopping. */
    pause(ms: number): Task;
    isStopping(): boolean;
    readonly events: Events;
  };
