/**
 * The requests of a recorded world's clients that have no answer yet, whichever service they are for.
 */
import type { NodeId } from "../../base/ids.ts";
import type { Wait } from "../../base/waits.ts";

/** A wait, and the process that waits. Without a process, that is the node's daemon. */
export type NodeWait = { readonly node: NodeId; readonly process?: number; readonly wait: Wait };

/** The blocks that the client on a host writes, in the volume with this ID. */
type BlockWrite = {
  readonly volume: number;
  readonly host: string;
  readonly first: number;
  readonly count: number;
};

export type OpenRequest = {
  /** The number of the event at which the request was made. It identifies the request, also in a replay. */
  readonly event: number;
  readonly text: string;
  readonly node: NodeId;
  readonly blocks?: BlockWrite | undefined;
  /** The ID of the call to its node's replica that the request's task now waits for. */
  replicaCall?(): number | undefined;
  isOpen(): boolean;
  /** What it waits for at its node, and then at each node that it was passed on to. */
  waits(): readonly NodeWait[];
};

/** The answered requests are dropped whenever the list has grown by this many. */
const PRUNED_EVERY = 256;

export class OpenRequests {
  private made: OpenRequest[] = [];

  add(request: OpenRequest): void {
    if (this.made.push(request) % PRUNED_EVERY === 0) this.made = this.list();
  }

  /** The open requests, oldest first. */
  list(): OpenRequest[] {
    return this.made.filter((request) => request.isOpen());
  }
}
