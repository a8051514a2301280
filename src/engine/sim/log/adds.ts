/**
 * Tracks clients' unanswered adds for scenarios, seed runs and the crash grid. Each receipt is
 * checked against the disks at the moment when it arrives (invariant I6 of the merge).
 */
import type { AddAnswer } from "../../log/merge/config.ts";
import type { ClientCall } from "../world/process.ts";
import type { MergeCheckers } from "./checkers.ts";
import type { MergeReply } from "./world.ts";

export class AddTracker {
  private readonly checkers: MergeCheckers;
  private readonly open: ClientCall<MergeReply>[] = [];

  constructor(checkers: MergeCheckers) {
    this.checkers = checkers;
  }

  follow(call: ClientCall<MergeReply>): void {
    this.open.push(call);
  }

  /** Stops tracking the requests made so far. */
  forget(): void {
    this.open.length = 0;
  }

  check(): string | null {
    for (let i = 0; i < this.open.length;) {
      const call = this.open[i] as ClientCall<MergeReply>;
      if (call.state === "waiting") {
        i++;
        continue;
      }
      this.open.splice(i, 1);
      const receipt = receiptOf(call);
      const wrong = receipt === null ? null : this.checkers.receiptIssued(receipt);
      if (wrong !== null) return wrong;
    }
    return null;
  }
}

/** The receipts in the answer, or null. */
export function receiptOf({ body }: ClientCall<MergeReply>): AddAnswer | null {
  return body !== null && "kind" in body && body.kind === "added" ? (body as AddAnswer) : null;
}
