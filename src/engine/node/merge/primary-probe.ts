/**
 * Asks the log's primary once a second whether it is there, for automatic failover. Paxos cannot
 * tell: two followers never talk to each other. Any answer counts, also a refusal.
 */
import type { NodeId } from "../../base/ids.ts";
import type { MergeConfig } from "../../merge/config.ts";
import { PIECE } from "../../merge/copy/pieces.ts";
import { scope } from "../../merge/copy/sender.ts";
import type { Answer, Request } from "../../wire/messages.ts";
import type { Connect } from "../driver.ts";

const EVERY_MS = 1_000;

export class PrimaryProbe {
  private readonly transport: ReturnType<Connect<Answer, Request>>;
  private primary: NodeId | null = null;
  private requestId = 0;
  private askedMs = Number.NEGATIVE_INFINITY;
  private isInFlight = false;
  /** When the first request since the last answer was sent. */
  private unansweredMs: number | null = null;

  constructor(connect: Connect<Answer, Request>) {
    this.transport = connect({
      message: (from) => {
        if (from !== this.primary) return;
        this.isInFlight = false;
        this.unansweredMs = null;
      },
      lost: (peer) => {
        if (peer === this.primary) this.isInFlight = false;
      },
    });
  }

  /** Asks again if it is time. True once a request has gone unanswered for a second. */
  isSilent(config: MergeConfig, upMs: number): boolean {
    if (config.primary !== this.primary) {
      this.primary = config.primary;
      this.isInFlight = false;
      this.unansweredMs = null;
    }
    if (!this.isInFlight && upMs - this.askedMs >= EVERY_MS) {
      this.isInFlight = true;
      this.askedMs = upMs;
      this.unansweredMs ??= upMs;
      const asked = { what: PIECE.summary, level: 0, from: 0, to: 0 };
      this.transport.send(config.primary, ++this.requestId, {
        kind: "copy.read",
        ...scope(config),
        ...asked,
      });
    }
    return this.unansweredMs !== null && upMs - this.unansweredMs >= EVERY_MS;
  }

  close(): void {
    this.transport.close();
  }
}
