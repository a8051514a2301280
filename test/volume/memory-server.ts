/**
 * The NBD handshake and session over a disk in memory, joined to a raw client without a socket.
 * The disk can fail blocks, and can hold its answers until a test releases them.
 */

import { type Task, until } from "../../src/engine/host/task.ts";
import type { Client, Disk, IoError, Write } from "../../src/engine/volume/disk.ts";
import {
  type Export,
  Handshake,
  type HandshakeHooks,
  type NegotiatedOptions,
} from "../../src/engine/volume/nbd/handshake.ts";
import type { Transport } from "../../src/engine/volume/nbd/output.ts";
import { NbdSession } from "../../src/engine/volume/nbd/session.ts";
import { addExtent } from "../../src/engine/volume/runs.ts";
import { DATA, HOLE, SUM_BYTES } from "../../src/engine/wire/volume-messages.ts";
import { BLOCK, MIB, RawNbd } from "./raw-nbd.ts";

export const SIZE_BYTES = 40 * MIB;
const EXPORTS: readonly Export[] = [
  { name: "disk", description: "a disk", sizeBytes: SIZE_BYTES, isReadOnly: false },
  { name: "view", description: "a view", sizeBytes: SIZE_BYTES, isReadOnly: true },
];

const given = <T>(value: T): Task<T> => until((done) => done(value));

export class MemoryServer {
  readonly client: RawNbd;
  /** What the disk was asked to do, in order. */
  readonly calls: string[] = [];
  readonly badBlocks = new Set<number>();
  /** While not null, the disk's answers collect here. */
  held: (() => void)[] | null = null;
  /** Whether the server reads the client's socket. */
  isClosedByClient: boolean | null = null;
  isReading = true;
  /** The client's bytes reach the server in pieces of at most this size. */
  pieceBytes = 64 * 1_024;
  takesLongWrites = false;
  private readonly bytes = new Uint8Array(SIZE_BYTES);
  private readonly kinds = new Uint8Array(SIZE_BYTES / BLOCK).fill(HOLE);
  private readonly transport: Transport;
  private served: { push(chunk: Uint8Array): void };
  session: NbdSession | null = null;
  private unread: Uint8Array[] | null = null;

  constructor(tls?: HandshakeHooks<Export>["tls"]) {
    this.client = new RawNbd({
      write: (bytes) => {
        for (let at = 0; at < bytes.length; at += this.pieceBytes)
          this.served.push(new Uint8Array(bytes.subarray(at, at + this.pieceBytes))); // a socket gives copies
      },
      setReading: (isOn) => {
        for (const bytes of this.unread ?? []) this.client.receive(bytes);
        this.unread = isOn ? null : [];
        this.session?.drained();
      },
      destroy: () => this.session?.close(),
    });
    this.transport = {
      write: (bytes) =>
        this.unread === null ? this.client.receive(bytes.slice()) : this.unread.push(bytes.slice()),
      unsentBytes: () => this.unreadBytes,
      setReading: (isOn) => {
        this.isReading = isOn;
      },
      close: () => this.client.end(),
    };
    let start: () => NbdSession;
    this.served = new Handshake<Export>({
      tls,
      write: this.transport.write,
      close: this.transport.close,
      list: () => given(EXPORTS),
      find: (name) =>
        given(
          EXPORTS.find((each) => [each.name, ""].includes(name)) ?? {
            refused: "no such",
            isTemporary: false,
          },
        ),
      open: (served, terms) => {
        start = () => this.open(served, terms);
        return given(served);
      },
      start: (rest) => start().push(rest),
    });
  }

  get unreadBytes(): number {
    return (this.unread ?? []).reduce((sum, { length }) => sum + length, 0);
  }

  release(): void {
    const held = this.held ?? [];
    this.held = null;
    for (const answer of held.reverse()) answer();
  }

  private open(served: Export, terms: NegotiatedOptions): NbdSession {
    const host = {
      timer: (_: number, __: string, work: () => void) => {
        const immediate = setImmediate(work);
        return () => clearImmediate(immediate);
      },
    };
    const connect = (client: Client): Disk => this.disk(client);
    this.session = new NbdSession({
      host,
      id: "1",
      transport: this.transport,
      served,
      terms,
      connect,
    });
    this.served = this.session;
    return this.session;
  }

  private disk(client: Client): Disk {
    return {
      read: ({ first, count }, target, at, done) => {
        this.calls.push("read");
        target.set(this.bytes.subarray(first * BLOCK, (first + count) * BLOCK), at);
        this.answer(() => done(this.errorIn(first, count)));
      },
      takesLongWrites: () => this.takesLongWrites,
      write: (write) => {
        this.calls.push("write");
        const error = this.errorIn(write.first, write.count);
        if (error === null) this.apply(write);
        this.answer(() => write.done(error));
        return true;
      },
      flush: (done) => {
        this.calls.push("flush");
        this.answer(() => done(null));
      },
      extents: ({ first, count }, done) => {
        const extents: { kind: number; count: number }[] = [];
        for (const kind of this.kinds.subarray(first, first + count)) addExtent(extents, kind, 1);
        this.answer(() => done(this.errorIn(first, count) === null ? extents : null));
      },
      close: (isClosedByClient = false) => {
        this.isClosedByClient = isClosedByClient;
        this.calls.push(`close ${client.id}`);
      },
    };
  }

  private apply({ kind, first, count, body, keepHead, keepTail }: Write): void {
    this.kinds.fill(kind, first, first + count);
    if (kind !== DATA) this.bytes.fill(0, first * BLOCK, (first + count) * BLOCK);
    else
      this.bytes.set(
        body.subarray(count * SUM_BYTES + keepHead, body.length - keepTail),
        first * BLOCK + keepHead,
      );
  }

  private errorIn(first: number, count: number): IoError | null {
    return [...this.badBlocks].some((bad) => bad >= first && bad < first + count) ? "EIO" : null;
  }

  private answer(work: () => void): void {
    if (this.held === null) work();
    else this.held.push(work);
  }
}
