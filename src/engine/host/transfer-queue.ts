/**
 * A send window that several tasks share (docs/design/progress.md). Their transfers start in the order
 * of their tickets, so a long list of them fills a link without building a queue in it.
 */
import { newSendWindow, recordBulkAck, windowBytes } from "../base/progress.ts";
import type { Host } from "./host.ts";
import { Future, spawn, type Task } from "./task.ts";

export class TransferQueue {
  private readonly host: Pick<Host, "monotonicMs">;
  private readonly bytesMax: number;
  private readonly window = newSendWindow();
  private readonly waiting: { readonly ticket: number; begin(): void }[] = [];
  private lastTicket = 0;
  private heldBytes = 0;
  private isAdmitting = false;

  constructor(host: Pick<Host, "monotonicMs">, bytesMax: number) {
    this.host = host;
    this.bytesMax = bytesMax;
  }

  /** Returns a place at the end of the queue, which several transfers may use. */
  takeTicket(): number {
    return ++this.lastTicket;
  }

  /** Waits until the window admits `bytes`, and starts `work`. The work runs even if its caller is stopped. */
  *start<T>(bytes: number, work: Task<T>, ticket = this.takeTicket()): Task<Future<T>> {
    const started = new Future<Future<T>>();
    const begin = (): void => {
      this.heldBytes += bytes;
      const result = spawn(work);
      result.onDone(() => this.release(bytes));
      started.resolve(result);
    };
    const at = this.waiting.findLastIndex((other) => other.ticket <= ticket) + 1;
    this.waiting.splice(at, 0, { ticket, begin });
    this.admit();
    return yield* started;
  }

  private release(bytes: number): void {
    this.heldBytes -= bytes;
    recordBulkAck(this.window, bytes, this.host.monotonicMs());
    this.admit();
  }

  private admit(): void {
    // Prevents re-entry when a transfer completes synchronously.
    if (this.isAdmitting) return;
    this.isAdmitting = true;
    const limitBytes = Math.min(windowBytes(this.window, this.host.monotonicMs()), this.bytesMax);
    while (this.waiting.length > 0 && this.heldBytes < limitBytes) this.waiting.shift()?.begin();
    this.isAdmitting = false;
  }
}
