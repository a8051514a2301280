/**
 * A node's part in `cairn node drain --stopping`. It shows operators and the other nodes that its stop
 * is waiting, and passes on an operator's word to go ahead.
 */

import type { AnswerTo, BodyOf } from "../admin/table.ts";
import type { NodeParts } from "./deps.ts";

/** A notice ends after this long unless it is repeated, since its command may have been killed. */
const NOTICE_MS = 60_000;
const REASON_LENGTH_MAX = 1_000;

export class StopNotice {
  private readonly parts: Pick<NodeParts, "monotonicMs" | "events">;
  private reason = "";
  private untilMs = -Infinity;
  private isLetGo = false;

  constructor(parts: Pick<NodeParts, "monotonicMs" | "events">) {
    this.parts = parts;
  }

  /** Returns why the node's stop waits, or null if none does. */
  status(): string | null {
    return this.parts.monotonicMs() < this.untilMs ? this.reason : null;
  }

  repeat(body: BodyOf<"POST /drain/wait">): AnswerTo<"POST /drain/wait"> {
    const [before, reason] = [this.status(), body.reason.slice(0, REASON_LENGTH_MAX)];
    if (before === null) this.isLetGo = false;
    if (reason !== before) this.parts.events.warn("a stop waits", { reason });
    this.reason = reason;
    this.untilMs = this.parts.monotonicMs() + NOTICE_MS;
    return { isLetGo: this.isLetGo };
  }

  letGo(): AnswerTo<"POST /drain/let-go"> {
    this.isLetGo = this.status() !== null;
    return { wasWaiting: this.isLetGo };
  }
}
