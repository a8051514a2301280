/**
 * The state of clients' requests, from their arrival to their answer.
 */
import type { Hash, NodeId } from "../../base/ids.ts";
import type { ReadQueues } from "../core/reads.ts";
import type { CallOutcome, PaxosCommand } from "../services/command.ts";

export type ClientState = ReadQueues & {
  /** Identifies this process to a leader: the wall clock at its start. */
  run: number;
  /** Commands that are neither proposed nor forwarded yet. */
  queue: PaxosCommand[];
  queueBytes: number;
  /**
   * Forwarded calls that this process has taken, by sender, so that a duplicate is never executed,
   * whoever leads by then.
   */
  readonly calls: Map<
    NodeId,
    { readonly run: number; readonly numbers: Set<number>; forgottenUpTo: number }[]
  >;
  /** Commands forwarded to a leader, by request ID. */
  readonly forwards: Map<number, { readonly command: PaxosCommand; readonly to: NodeId }>;
  /** The replies that wait for a version to be chosen, by version, with the hash that its batch must have. */
  readonly outcomes: Map<number, { readonly hash: Hash; readonly list: readonly CallOutcome[] }>;
  isSweeping: boolean;
  /** This step reached its read limit; a timer resumes the reads. */
  isReadingLater: boolean;
};

export const newClientState = (): ClientState => ({
  run: 0,
  queue: [],
  queueBytes: 0,
  calls: new Map(),
  forwards: new Map(),
  outcomes: new Map(),
  isSweeping: false,
  isReadingLater: false,
  reads: [],
  versionRequest: null,
  due: [],
});
