/**
 * The interfaces between the etcd API (api.ts) and its node, its transports, and the lock and election
 * services.
 */

import type { AdminAccess } from "../../http/access.ts";
import type { Metric } from "../../http/metrics.ts";
import type { RequestSink } from "../../requests/line.ts";
import type { EtcdLimits } from "../settings.ts";
import type { KvCredentials } from "./access.ts";
import type { EtcdError } from "./errors.ts";
import type { Encoding } from "./pieces.ts";
import type { EtcdMessage, Int64 } from "./proto.ts";
import type { RevisionStore, WaitingClient } from "./store.ts";

type NodeFacts = {
  readonly leader: string | null;
  readonly term: number;
  readonly version: number;
  readonly isLearner: boolean;
};

export type ApiDeps = {
  readonly store: RevisionStore;
  readonly access: AdminAccess;
  readonly limits: EtcdLimits;
  readonly clusterId: Uint8Array;
  readonly self: string;
  readonly requests?: RequestSink;
  facts(): NodeFacts;
  /** The members, with the URLs of their etcd ports, as far as they are known. */
  members(): Promise<readonly { name: string; peer: string; url: string; votes: boolean }[]>;
  /** Returns the size of the store's file, the bytes in use within it, and the disk space left for it. */
  storeBytes(): { fileBytes: number; liveBytes: number; roomBytes: number };
  isFull(): boolean;
  /** Rewrites the store's file without its free pages. */
  defragment(): Promise<unknown>;
  /** The node's metrics, under etcd's names. */
  metrics(): readonly Metric[];
  isReady(): boolean;
  /** Whether the node has known no leader for longer than an election takes. */
  isCutOff(): boolean;
  /** Whether the local store is usable. If not, clients should ask the other nodes. */
  canServe(): boolean;
  /** Waits a moment for a leader or a copy of the store. False if the node will not serve again by itself. */
  mayRecover(signal: AbortSignal): Promise<boolean>;
};

/** Where the responses of a stream go. */
export type ResponseSink = {
  readonly encoding: Encoding;
  /** Sends a response. A long one is passed already serialised, as an `EncodedResponse`. */
  send(response: object): void;
  isFull(): boolean;
  /** Ends the stream. The transport then calls `close`. */
  fail(error: EtcdError): void;
};

export type ApiStream = {
  /** Handles up to `RENEWALS_MAX` requests. The caller must await them before passing more. */
  receive(requests: readonly EtcdMessage[]): Promise<void>;
  /** Called when backpressure has ended and the stream may send again. */
  resume(): void;
  close(): void;
};

export type EtcdService = {
  readonly deps: ApiDeps;
  call(
    name: "grant" | "range" | "txn",
    request: EtcdMessage,
    credentials: KvCredentials,
    client: WaitingClient,
    encoding: Encoding,
  ): Promise<object>;
  stream(
    name: "watch",
    credentials: KvCredentials,
    outlet: ResponseSink,
    needsLeader: boolean,
  ): ApiStream;
  header(revision?: number): object;
  memberId(name: string): Int64;
};
