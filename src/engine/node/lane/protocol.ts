/**
 * What every lane is started with, the calls that concern a lane as a whole, and those of large reads.
 */

import type { ErrorCode } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Unapplied } from "../../paxos/services/large-read.ts";
import type { SnapshotLocation } from "../../store/types.ts";
import type { Answer, Request } from "../../wire/messages.ts";
import type { Member, NodeConfig } from "../config/config.ts";
import type { DiskUse } from "../host/lane-disks.ts";
import type { MovedChannel } from "../link/channel.ts";

export type LaneConfig = Pick<
  NodeConfig,
  "dir" | "clusterId" | "self" | "members" | "seed" | "s3" | "volumes" | "nbdAllowPlain" | "lanes"
>;

/** A lane works for one of these, so a disk that blocks it holds up no other. */
export type Duty = "volumes" | "chunks" | "reads";

export type LaneStart = {
  readonly duty: Duty;
  readonly number: number;
  readonly config: LaneConfig;
  readonly disks: readonly DiskUse[];
};

export type OfMain = {
  /** Asks the node's replica. */
  ask(request: Request, timeoutMs?: number): Promise<Answer>;
  mark(name: string, text?: string): void;
  halt(code: ErrorCode, detail: string): void;
  diskFailed(key: number, reason: string): void;
};

export type OfLane = {
  /** `changed` have new keys or addresses, or have left. */
  setMembers(members: readonly Member[], changed: readonly NodeId[]): void;
  setDisks(disks: readonly DiskUse[]): void;
  /** Ends when the link does. */
  takeLink(link: MovedChannel): Promise<void>;
  /** Closes every socket and file, and ends the thread. */
  close(): Promise<void>;
};

/** What some steps of a read gave. `bug` is the stack of an error that is no `EngineError`. */
export type ReadStep =
  | { readonly parts: readonly Uint8Array[]; readonly end: { readonly result: unknown } | null }
  | { readonly bug: string };

/** A lane works only during `begin` and `next`. It forgets a read that ends or fails. */
export type ReadsOfLane = {
  begin(
    id: number,
    name: string,
    ask: unknown,
    location: SnapshotLocation,
    unapplied: Unapplied,
  ): Promise<ReadStep>;
  next(id: number): ReadStep;
  drop(id: number): void;
};

export type ReadsOfMain = { damaged(detail: string): void };
