/**
 * Pings a member of the log once a second, for automatic failover and zones. Paxos cannot detect these
 * failures, since two followers never exchange messages. Any reply counts, even a refusal.
 */
import type { NodeId } from "../../base/ids.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { PIECE_KIND } from "../../log/merge/copy/pieces.ts";
import { logAndEpoch } from "../../log/merge/copy/sender.ts";
import type { WireRequest } from "../../wire/messages.ts";

const EVERY_MS = 1_000;

/** The probe's dedicated connections. Any message from a member counts as a reply. */
export type ProbeLinks = {
  send(to: NodeId, requestId: number, body: WireRequest): void;
  close(): void;
};
export type ProbeHooks = { message(from: NodeId): void; lost(peer: NodeId): void };

type Probed = {
  sentMs: number;
  isInFlight: boolean;
  /** When the first request since the last answer was sent. */
  unansweredMs: number | null;
};

export class MemberProbe {
  private readonly transport: ProbeLinks;
  private readonly members = new Map<NodeId, Probed>();
  private requestId = 0;

  constructor(connect: (hooks: ProbeHooks) => ProbeLinks) {
    this.transport = connect({
      message: (from) =>
        Object.assign(this.probed(from), { isInFlight: false, unansweredMs: null }),
      lost: (peer) => Object.assign(this.probed(peer), { isInFlight: false }),
    });
  }

  /** Sends the next ping if one is due. Returns true once a ping has gone unanswered for a second. */
  isSilent(config: MergeConfig, member: NodeId, monotonicMs: number): boolean {
    const probed = this.probed(member);
    if (!probed.isInFlight && monotonicMs - probed.sentMs >= EVERY_MS) {
      probed.isInFlight = true;
      probed.sentMs = monotonicMs;
      probed.unansweredMs ??= monotonicMs;
      const request = { what: PIECE_KIND.summary, level: 0, from: 0, to: 0 };
      this.transport.send(member, ++this.requestId, {
        kind: "copy.read",
        ...logAndEpoch(config),
        ...request,
      });
    }
    return probed.unansweredMs !== null && monotonicMs - probed.unansweredMs >= EVERY_MS;
  }

  close(): void {
    this.transport.close();
  }

  private probed(member: NodeId): Probed {
    return this.members.getOrInsertComputed(member, () => ({
      sentMs: Number.NEGATIVE_INFINITY,
      isInFlight: false,
      unansweredMs: null,
    }));
  }
}
