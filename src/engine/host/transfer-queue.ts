/**
 * A send window that several tasks share (docs/design/progress.md). Their transfers start in the order
 * of arrival, so a long list of them fills a link without building a queue in it.
 */
import { newSendWindow, recordBulkAck, windowBytes } from "../base/progress.ts";
import type { Host } from "./host.ts";
import { Future, spawn, type Task } from "./task.ts";

export class TransferQueue {
  private readonly host: Pick<Host, "upMs">;
  private readonly bytesMax: number;
  private readonly window = newSendWindow();
  private readonly waiting: (() => void)[] = [];
  private heldBytes = 0;
  private isAdmitting = false;

  constructor(host: Pick<Host, "upMs">, bytesMax: number) {
    this.host = host;
    this.bytesMax = bytesMax;
  }

  /** Waits for room, and starts work that moves so many bytes. The work runs even if its caller is stopped. */
  *start<T>(bytes: number, work: Task<T>): Task<Future<T>> {
    const started = new Future<Future<T>>();
    this.waiting.push(() => {
      this.heldBytes += bytes;
      const result = spawn(work);
      result.onDone(() => this.release(bytes));
      started.resolve(result);
    });
    this.admit();
    return yield* started;
  }

  private release(bytes: number): void {
    this.heldBytes -= bytes;
    recordBulkAck(this.window, bytes, this.host.upMs());
    this.admit();
  }

  private admit(): void {
    // Work that ends at once must not start the next from within.
    if (this.isAdmitting) return;
    this.isAdmitting = true;
    const limitBytes = Math.min(windowBytes(this.window, this.host.upMs()), this.bytesMax);
    while (this.waiting.length > 0 && this.heldBytes < limitBytes) this.waiting.shift()?.();
    this.isAdmitting = false;
  }
}
