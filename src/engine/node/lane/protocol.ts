/**
 * The protocol between the main thread and a worker thread: startup data, control calls and large
 * reads.
 */

import type { ErrorCode } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { MemberConfig, NodeConfig } from "../../config/config.ts";
import type { MarkText } from "../../host/mark.ts";
import type { LogAccess } from "../../http/access.ts";
import type { UnappliedChanges } from "../../paxos/services/large-read.ts";
import type { SnapshotLocation } from "../../store/types.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import type { AssignedDisk } from "../host/lane-disks.ts";
import type { ClientTrust } from "../http/tls-sessions.ts";
import type { MovedChannel } from "../link/channel.ts";

export type LaneConfig = Pick<
  NodeConfig,
  | "dir"
  | "clusterId"
  | "self"
  | "members"
  | "seed"
  | "s3"
  | "volumes"
  | "nbdAllowPlain"
  | "lanes"
  | "chunkLanes"
>;

/** The kind of work that a worker thread does. Each has only one, so a blocked disk does not stall the others. */
export type LaneKind = "volumes" | "chunks" | "reads";

export type LaneStart = {
  readonly duty: LaneKind;
  readonly number: number;
  readonly config: LaneConfig;
  readonly disks: readonly AssignedDisk[];
};

export type MainThreadCalls = {
  /** Sends a request to the node's replica. */
  ask(request: WireRequest, timeoutMs?: number): Promise<Answer>;
  mark(name: string, text?: MarkText): void;
  readonly logAccess: LogAccess;
  halt(code: ErrorCode, detail: string): void;
  diskFailed(key: number, reason: string): void;
};

export type LaneCalls = {
  setSettings(s3: LaneConfig["s3"], volumes: LaneConfig["volumes"]): void;
  /** Updates the member list. The members in `changed` have new keys or addresses, or have left. */
  setMembers(members: readonly MemberConfig[], changed: readonly NodeId[]): void;
  trustClients(trust: ClientTrust): void;
  setDisks(disks: readonly AssignedDisk[]): void;
  /** Takes over a peer connection. Resolves when the connection ends. */
  takeLink(link: MovedChannel): Promise<void>;
  /** Closes every socket and file, and ends the thread. */
  close(): Promise<void>;
};

/** The output of one time slice of a large read, or in `bug` the stack trace of an unexpected error. */
export type ReadStep =
  | { readonly parts: readonly Uint8Array[]; readonly end: { readonly result: unknown } | null }
  | { readonly bug: string };

/** A worker's calls for large reads. A read runs only during `begin` and `next`, and is dropped when it ends. */
export type LaneReadCalls = {
  begin(
    id: number,
    name: string,
    request: unknown,
    location: SnapshotLocation,
    unapplied: UnappliedChanges,
  ): Promise<ReadStep>;
  next(id: number): ReadStep;
  drop(id: number): void;
};

export type MainReadCalls = { damaged(detail: string): void };
