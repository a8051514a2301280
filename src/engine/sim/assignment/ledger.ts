/**
 * What the machines of an assignment seed were told and have written, and the invariants over that.
 * Each write has a value of its own, by which a block shows who wrote it.
 */
import { type BlockRange, dataOffset } from "../../volume/runs.ts";
import { BLOCK_BYTES, type BlockRun, DATA } from "../../wire/volume-messages.ts";

/** The blocks that formatting writes. The users' data follows them. */
export const FORMAT_BLOCKS = 2;
/** The Kubernetes that the volume belongs to. */
export const OWN_SITE = "east";
export const USED: BlockRange = { first: 0, count: 6 };

/** What an attachment knows of the content that it was given. */
export type Inheritance = {
  /** The attachments that had the volume before. */
  readonly predecessors: ReadonlySet<string>;
  /** The value that each block had from them, once it has been read. */
  readonly values: Map<number, number>;
};

const valueAt = (data: Uint8Array, offset: number): number =>
  new DataView(data.buffer, data.byteOffset).getUint32(offset, true);

export class AssignmentLedger {
  /** Whether some attachment has begun to store a user's data. */
  hasUserData = false;
  readonly report: (invariant: string) => void;
  /** The author of each value. The value 0 is that of a block which nobody wrote. */
  private readonly authors = [""];
  /** For each attachment that must not write any more, the epoch of the answer that said so. */
  private readonly barred = new Map<string, number>();
  /** The Kubernetes of each attachment, or null for an operator's. */
  private readonly sites = new Map<string, string | null>();
  /** The attachments that have had the volume, in order. */
  private readonly assigned: string[] = [];

  constructor(report: (invariant: string) => void) {
    this.report = report;
  }

  newValue(author: string): number {
    return this.authors.push(author) - 1;
  }

  newIdentity(site: string | null, nameOf: (number: number) => string): string {
    const identity = nameOf(this.sites.size + 1);
    this.sites.set(identity, site);
    return identity;
  }

  /** Notes the assignment in an owner's map. */
  sees(attachment: string | undefined): void {
    if (attachment !== undefined && !this.assigned.includes(attachment))
      this.assigned.push(attachment);
  }

  /** Judges an assignment that the cluster has confirmed. */
  took(attachment: string, expected: string | null): void {
    const site = this.sites.get(attachment);
    if (site === null) return;
    if (site !== OWN_SITE) this.report(`V23 ${attachment} gets the volume of another Kubernetes`);
    else if (expected !== null && this.sites.get(expected) === null)
      this.report(`V23 ${attachment} takes the volume from the operator's ${expected}`);
  }

  /** Judges a read of `USED` on a device, whose kernel has cached what the volume was under this attachment. */
  readOnDevice(attachment: string, data: Uint8Array): void {
    for (let block = 0; block < USED.count; block++) {
      const author = this.authors[valueAt(data, block * BLOCK_BYTES)] ?? "";
      if (this.assigned.indexOf(author) > this.assigned.indexOf(attachment))
        this.report(`V24 the device of ${attachment} reads a write of its successor ${author}`);
    }
  }

  bar(author: string, epoch: number): void {
    this.barred.set(author, Math.min(epoch, this.barred.get(author) ?? epoch));
  }

  /** Starts the inheritance of an attachment that is about to ask for the place of `expected`. */
  inheritanceFrom(expected: string | null): Inheritance {
    return {
      predecessors: new Set(["", expected ?? "", ...this.barred.keys()]),
      values: new Map(),
    };
  }

  /** Judges a write that an owner has admitted. One of an earlier epoch can no longer land. */
  admitted(run: BlockRun): void {
    if (run.kind !== DATA) return;
    const author = this.authors[valueAt(run.body, dataOffset(run, 0))] ?? "";
    if (run.epoch >= (this.barred.get(author) ?? Number.POSITIVE_INFINITY))
      this.report(`V21 a write of ${author} lands, although the volume is not assigned to it`);
  }

  /** Judges a read of `USED` from a volume that was not to be formatted. */
  read({ predecessors, values }: Inheritance, data: Uint8Array): void {
    for (let block = 0; block < USED.count; block++) {
      const value = valueAt(data, block * BLOCK_BYTES);
      if (block < FORMAT_BLOCKS && value === 0)
        this.report("V22 a volume that is no longer new has no file system");
      if (!predecessors.has(this.authors[value] ?? "")) continue;
      if ((values.get(block) ?? value) !== value)
        this.report(`V21 block ${block} changes under the assigned attachment`);
      values.set(block, value);
    }
  }
}
