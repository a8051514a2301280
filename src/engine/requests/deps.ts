/**
 * What the record of requests needs of its node. `node/requests` provides the real files and links.
 */
import type { NodeId } from "../base/ids.ts";
import type { Answer, WireRequest } from "../wire/messages.ts";

export type RecordClock = {
  timeMs(): number;
  monotonicMs(): number;
  /** A pause of background work, which does not keep a stopped node's process alive. */
  sleep(ms: number): Promise<void>;
  /** Returns a function that cancels the timer. */
  timer(ms: number, name: string, work: () => void): () => void;
};

export type RecordFile = {
  readonly name: string;
  readonly bytes: number;
  readonly modifiedMs: number;
};

/** The record's folder. Any call may fail, or hang with its disk. */
export type RecordFiles = {
  list(): Promise<RecordFile[]>;
  read(name: string): Promise<Uint8Array>;
  /** Appends to a file, which it creates if need be. It does not sync. */
  append(name: string, bytes: Uint8Array): Promise<void>;
  /** Replaces a file atomically and durably. */
  replace(name: string, bytes: Uint8Array): Promise<void>;
  remove(name: string): Promise<void>;
  /** Whether the record may take more of the disk, which other data needs more. */
  hasRoom(): Promise<boolean>;
};

export type RecordLinks = {
  members(): readonly NodeId[];
  /** Sends a request to a member, which may be this node. A failure is a `refused` answer. */
  call(to: NodeId, request: WireRequest): Promise<Answer>;
};

/** Waits for some work, but no longer than `ms`. Returns undefined if it is late. */
export function within<T>(
  clock: RecordClock,
  ms: number,
  work: Promise<T>,
): Promise<T | undefined> {
  const late = Promise.withResolvers<undefined>();
  const cancel = clock.timer(ms, "timeout", () => late.resolve(undefined));
  return Promise.race([work, late.promise]).finally(cancel);
}
