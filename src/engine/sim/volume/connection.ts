/**
 * A connection straight to a volume's owner, for one epoch. It uses the `Disk` as gateways' clients do:
 * requests start in order, none starts while a write waits for admission, and FUA is a flush after the
 * write. It records every request and response in the history.
 */
import type { NodeId } from "../../base/ids.ts";
import { invariant, unreachable } from "../../base/invariant.ts";
import type { Client, Disk, IoDone, IoError, Write } from "../../volume/disk.ts";
import type { Owner } from "../../volume/owner/owner.ts";
import { type BlockRange, dataOffset, type Extent } from "../../volume/runs.ts";
import { BLOCK_BYTES, bodyBytes, DATA, HOLE, ZERO } from "../../wire/volume-messages.ts";
import { SECTOR_BYTES } from "../host/files.ts";
import type { VolumeCluster } from "./cluster.ts";
import type { RankedWrite, Sectors, VolumeHistory } from "./history.ts";

export type WriteRequest = {
  readonly kind: "write";
  /** `DATA`, `ZERO` or `HOLE`. Only data may cover a part of a block. */
  readonly content: number;
  readonly sectors: Sectors;
  /** The 32-bit value that fills the sectors. 0 without data. */
  readonly value: number;
  readonly isFua: boolean;
};
export type IoRequest =
  | WriteRequest
  | { readonly kind: "read" | "extents"; readonly range: BlockRange }
  | { readonly kind: "flush" };

export type IoOutcome = {
  readonly error: IoError | "closed" | null;
  readonly data?: Uint8Array;
  readonly extents?: readonly Extent[];
};
export type Io = { readonly request: IoRequest; outcome: IoOutcome | null; onEnd: () => void };

export const BLOCK_SECTORS = BLOCK_BYTES / SECTOR_BYTES;
export const sectorsOf = ({ first, count }: BlockRange): Sectors => ({
  from: first * BLOCK_SECTORS,
  to: (first + count) * BLOCK_SECTORS,
});

export function blocksOf({ from, to }: Sectors): BlockRange {
  const first = Math.floor(from / BLOCK_SECTORS);
  return { first, count: Math.ceil(to / BLOCK_SECTORS) - first };
}

export function toDiskWrite(
  { content, sectors, value }: WriteRequest,
  done: IoDone,
  disk?: Disk,
): Write {
  const range = blocksOf(sectors);
  const keepHead = (sectors.from - sectorsOf(range).from) * SECTOR_BYTES;
  const keepTail = (sectorsOf(range).to - sectors.to) * SECTOR_BYTES;
  const bytes = bodyBytes(content, range.count);
  const body = disk?.newBody?.(bytes) ?? new Uint8Array(bytes);
  if (content === DATA)
    new Uint32Array(body.buffer).fill(
      value,
      (dataOffset(range, 0) + keepHead) / 4,
      (body.length - keepTail) / 4,
    );
  return { kind: content, ...range, body, keepHead, keepTail, done };
}

export type ConnectionOptions = {
  readonly id: string;
  readonly cluster: VolumeCluster;
  readonly history: VolumeHistory;
  readonly owner: Owner;
  /** Whether a write must be durable once it is acknowledged, without a flush. */
  readonly keepsAnswered: boolean;
};

export class OwnerConnection implements Client {
  readonly id: string;
  readonly node: NodeId;
  readonly epoch: number;
  /** The requests in flight. */
  readonly open = new Set<Io>();
  private readonly options: ConnectionOptions;
  private readonly queue: Io[] = [];
  private disk: Disk | null = null;
  private isClosed = false;
  /** What to do once the waiting write is admitted. */
  private onAdmitted: (() => void) | null = null;

  constructor(options: ConnectionOptions) {
    const { host, epoch } = options.owner.state;
    this.options = options;
    this.id = options.id;
    this.node = host.self;
    this.epoch = epoch;
  }

  /** False once the connection was closed, or the owner's epoch or process has ended. */
  get isAlive(): boolean {
    const { cluster, owner } = this.options;
    return !this.isClosed && cluster.ownerOn(this.node, owner.state.map.id) === owner;
  }

  submit(request: IoRequest): Io {
    const io: Io = { request, outcome: null, onEnd: () => {} };
    this.open.add(io);
    this.queue.push(io);
    this.options.cluster.act(this.node, () => this.pump());
    return io;
  }

  unreadBytes(): number {
    return 0;
  }

  resume(): void {
    const { onAdmitted } = this;
    invariant(onAdmitted !== null, `V7 client ${this.id} is resumed only while a write waits`);
    this.onAdmitted = null;
    onAdmitted();
    this.pump();
  }

  /** Closes the connection and fails its open requests. It must be called within a simulator step. */
  close(): void {
    this.isClosed = true;
    this.disk?.close();
    for (const io of this.open) this.end(io, { error: "closed" });
  }

  private pump(): void {
    if (!this.isAlive) this.close();
    while (!this.isClosed && this.onAdmitted === null) {
      const io = this.queue.shift();
      if (io === undefined) return;
      this.disk ??= this.options.owner.connect(this);
      this.begin(this.disk, io);
    }
  }

  private begin(disk: Disk, io: Io): void {
    const { history } = this.options;
    const { request } = io;
    switch (request.kind) {
      case "write":
        this.write(disk, io, request);
        return;
      case "flush":
        this.flush(disk, (error) => this.end(io, { error }));
        return;
      case "read": {
        const bounds = history.boundsNow(this.epoch, sectorsOf(request.range));
        const data = new Uint8Array(request.range.count * BLOCK_BYTES).fill(0xee);
        const done = this.once((error) => {
          if (error === null) history.read(bounds, data);
          this.end(io, { error, data });
        });
        disk.read(request.range, data, 0, done);
        return;
      }
      case "extents":
        this.extents(disk, io, request.range);
        return;
      default:
        unreachable(request);
    }
  }

  private write(disk: Disk, io: Io, request: WriteRequest): void {
    const { sectors, value, isFua } = request;
    const { history, keepsAnswered } = this.options;
    let written: RankedWrite | null = null;
    const entered = (): RankedWrite => {
      written ??= history.admitted(this.epoch, sectors, value);
      return written;
    };
    let left = isFua ? 2 : 1;
    let failure: IoError | null = null;
    const finish: IoDone = (error) => {
      failure ??= error;
      if (--left > 0) return;
      if (failure === null && isFua) history.flushed([entered()]);
      this.end(io, { error: failure });
    };
    const done = this.once((error) => {
      if (error === null) history.wrote(entered(), keepsAnswered);
      finish(error);
    });
    const onAdmitted = (): void => {
      entered();
      if (isFua) this.flush(disk, finish);
    };
    if (disk.write(toDiskWrite(request, done, disk))) onAdmitted();
    else this.onAdmitted = onAdmitted;
  }

  private flush(disk: Disk, done: IoDone): void {
    const { history } = this.options;
    const covered = history.toFlush(this.epoch);
    disk.flush(
      this.once((error) => {
        if (error === null) history.flushed(covered);
        done(error);
      }),
    );
  }

  private extents(disk: Disk, io: Io, range: BlockRange): void {
    const { history } = this.options;
    const bounds = history.boundsNow(this.epoch, sectorsOf(range));
    let extents: readonly Extent[] = [];
    const done = this.once((error) => {
      let { first } = range;
      for (const { kind, count } of extents) {
        if (kind === HOLE || kind === ZERO)
          history.readsAsZero(bounds, sectorsOf({ first, count }));
        first += count;
      }
      this.end(io, { error, extents });
    });
    disk.extents(range, (found) => {
      extents = found ?? [];
      done(found === null ? "EIO" : null);
    });
  }

  /** Wraps a request's callback: checks that it runs only once, and drops the answer if the connection has closed. */
  private once(done: IoDone): IoDone {
    let isAnswered = false;
    return (error) => {
      invariant(!isAnswered, `V7 a request of client ${this.id} is answered once`);
      isAnswered = true;
      if (this.isClosed) return;
      if (error === null) this.options.history.answered(this.epoch);
      done(error);
    };
  }

  private end(io: Io, outcome: IoOutcome): void {
    this.open.delete(io);
    io.outcome = outcome;
    io.onEnd();
  }
}
