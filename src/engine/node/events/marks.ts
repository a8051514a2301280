/**
 * Receives the marks of a node's cores and links. Counts them for `/metrics`, and logs those that
 * matter to an operator.
 */
import type { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { EventLog } from "./event-log.ts";

/** A killed member also aborts a handshake, but not this many times in a row. */
const REFUSALS_TOLD = 3;

export class Marks {
  /** How often each mark occurred. */
  readonly counts = new Map<string, number>();
  private readonly self: NodeId;
  private readonly events: EventLog;
  /** Consecutive failed handshakes with each member. */
  private readonly refusals = new Map<NodeId, number>();

  constructor(self: NodeId, events: EventLog) {
    this.self = self;
    this.events = events;
  }

  mark(name: string, text?: string): void {
    this.counts.set(name, (this.counts.get(name) ?? 0) + 1);
    if (process.env["CAIRN_TRACE"] !== undefined)
      this.events.note(`${this.self}: ${text ?? ""} [${name}]`);
  }

  readonly linkLost = (peer: NodeId, reason: EngineError): void => {
    this.mark(`link.lost.${reason.code}`, `${peer}: ${reason.message}`);
    const refusals = reason.code === "HANDSHAKE_FAILED" ? (this.refusals.get(peer) ?? 0) + 1 : 0;
    this.refusals.set(peer, refusals);
    if (refusals === REFUSALS_TOLD)
      this.events.note(`${reason.message} (compare [cluster] and [[member]] of both config.toml)`);
  };
}
