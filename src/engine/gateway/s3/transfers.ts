/**
 * Bounds the uploads and downloads that a gateway runs at one time, and with that its memory.
 * Further requests wait in order of arrival, without their bodies being read.
 */
import type { TableNode } from "../../table/data/node.ts";
import { S3Error } from "./errors.ts";

const RUNNING_MAX = 512;
const WAITING_MAX = 1_024;

export class Transfers {
  private readonly table: TableNode;
  private readonly waiting: (() => void)[] = [];

  constructor(table: TableNode) {
    this.table = table;
  }

  /** Returns a function that must be called once when the transfer ends. Throws SlowDown. */
  async admit(): Promise<() => void> {
    if (this.table.transferCount < RUNNING_MAX) this.table.transferCount++;
    else if (this.waiting.length >= WAITING_MAX)
      throw new S3Error("SlowDown", undefined, { headers: { "retry-after": "1" } });
    else await new Promise<void>((resolve) => this.waiting.push(resolve));
    return this.release;
  }

  private readonly release = (): void => {
    const next = this.waiting.shift();
    if (next === undefined) this.table.transferCount--;
    else next();
  };
}
