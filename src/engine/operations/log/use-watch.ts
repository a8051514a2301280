/**
 * Decides whether a primary needs its merge loop, which an unused log does not (docs/design/log.md).
 * Until the first entry, it polls the storage nodes and the frontends in the loop's place.
 */
import type { NodeId } from "../../base/ids.ts";
import type { Host } from "../../host/host.ts";
import type { Future } from "../../host/task.ts";
import type { LogStatus } from "../../log/api/status.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { decodeSummary, PIECE_KIND } from "../../log/merge/copy/pieces.ts";
import { logAndEpoch } from "../../log/merge/copy/sender.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";

export const LOG_USE_CHECK_MS = 1_000;

export class LogUseWatch {
  /** Whether any node is known to have received a log entry. */
  isUsed = false;
  private readonly members: Pick<Host, "call">;
  /** The log's status, or null while the log cannot be read. */
  private readonly status: () => LogStatus | null;
  /** The latest poll for each member and request kind, and whether the previous poll found work for the merge. */
  private readonly polls = new Map<string, { answer: Future<Answer>; hasWork: boolean }>();

  constructor(members: Pick<Host, "call">, status: () => LogStatus | null) {
    this.members = members;
    this.status = status;
  }

  /** Whether earlier polls show work for the merge loop. `hasOutsiders` means witnesses or publish targets. */
  needsLoop(config: MergeConfig, hasOutsiders: boolean): boolean {
    if (this.isUsed || hasOutsiders) return true;
    const status = this.status();
    this.isUsed = status !== null && status.orderSize > 0;
    // Keep the loop running until it has passed its startup check and written its files, so the status
    // looks normal.
    if (status?.merge?.gate?.open !== true || status.needsWitnesses) return true;
    if (status.merge.currentSize !== 0 || status.merge.signedSize !== 0) return true;
    const list: WireRequest = {
      kind: "storage.list",
      ...logAndEpoch(config),
      fromSeq: 0,
      limit: 0,
    };
    const summary = { what: PIECE_KIND.summary, level: 0, from: 0, to: 0 };
    const read: WireRequest = { kind: "copy.read", ...logAndEpoch(config), ...summary };
    const entries = config.storages.map((id) => this.poll(id, list));
    const heads = config.frontends.map((id) => this.poll(id, read));
    return entries.includes(true) || heads.includes(true);
  }

  private poll(member: NodeId, request: WireRequest): boolean {
    const key = `${member} ${request.kind}`;
    const last = this.polls.get(key);
    if (last?.answer.isDone === false) return last.hasWork;
    const hasWork = last === undefined || showsWork(last.answer.result());
    this.polls.set(key, { answer: this.members.call(member, request), hasWork });
    return hasWork;
  }
}

/** Whether a poll's reply shows work. A silent or refusing member has none that the loop could do. */
function showsWork(answer: Answer): boolean {
  if (answer.kind === "storage.listed") return answer.lastSeq > 0;
  return answer.kind === "copy.piece" && decodeSummary(answer.bytes).published === null;
}
