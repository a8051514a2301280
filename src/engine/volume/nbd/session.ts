/**
 * The transmission phase of one NBD connection. Long requests are cut into pieces of whole blocks.
 * The socket is not read while a write waits, too many requests are open, or the client leaves its
 * replies unread, so a client can slow only itself and holds a bounded amount of memory. Hot path.
 */

import { readU32be, writeU32be, writeU64be } from "../../base/bytes.ts";
import {
  BLOCK_BYTES,
  bodyBytes,
  DATA,
  DATA_BLOCKS_MAX,
  EMPTY_BLOCKS_MAX,
  HOLE,
  NO_BODY,
  SUM_BYTES,
  ZERO,
} from "../../wire/volume-messages.ts";
import type { GatewayClient } from "../attach/connection.ts";
import {
  type Disk,
  type IoError,
  LONG_WRITE_BLOCKS_MAX,
  WRITE_BLOCKS_MAX,
  type Write,
} from "../disk.ts";
import type { VolumeHost } from "../host.ts";
import { attachmentOf } from "../owner/clients/generations.ts";
import type { BlockRange } from "../runs.ts";
import { blockStatus, type FetchChanges } from "./block-status.ts";
import { confirmClient, READ_AHEAD_BYTES } from "./confirm.ts";
import type { Export, NegotiatedOptions } from "./handshake.ts";
import { NbdInput } from "./input.ts";
import { NbdOutput, type Transport } from "./output.ts";
import {
  COMMAND,
  COMMAND_FLAG,
  DATA_HEAD_BYTES,
  ERRNO,
  endChunk,
  holeChunk,
  PAYLOAD_BYTES_MAX,
  putDataChunk,
  putSimpleReply,
  REQUEST_BYTES,
  REQUEST_MAGIC,
  SIMPLE_REPLY_BYTES,
  STAMP_BYTES,
} from "./protocol.ts";
import { type NbdRequest, parseRequest, requestErrno } from "./request.ts";

const OPEN_REQUESTS_MAX = 128;
/** No read starts while the client has more than this many bytes of replies left to read. */
const UNREAD_BYTES_MAX = 1_024 * 1_024;
const READING_BYTES_MAX = 2 * 1_024 * 1_024;
/** A client may have this much in reads however full the node's memory is. */
const SMALL_READ_BYTES = 64 * 1_024;
/** Other connections and Paxos get their turn after this much work, counted in bytes. */
const TURN_BYTES = 1_024 * 1_024;
const REQUEST_COST_BYTES = 1_024;
const READ_BLOCKS_MAX = 64;

export type SessionOptions = {
  readonly host: Pick<VolumeHost, "timer">;
  readonly id: string;
  readonly transport: Transport;
  readonly served: Export;
  readonly terms: NegotiatedOptions;
  readonly changes?: FetchChanges | undefined;
  /** The blocks in one piece of a long read. Each piece waits for the one before. */
  readonly readBlocksMax?: number;
  connect(client: GatewayClient): Disk;
};

export class NbdSession implements GatewayClient {
  readonly id: string;
  private readonly options: SessionOptions;
  private readonly disk: Disk;
  private readonly input = new NbdInput();
  private readonly output: NbdOutput;
  private readonly header = new Uint8Array(REQUEST_BYTES);
  /** The request whose pieces are being started. */
  private current: NbdRequest | null = null;
  /** A write piece whose payload is arriving, at `[at, end)` of its body. */
  private arriving: { write: Write; at: number; end: number } | null = null;
  /** Whether processing is paused, until a write is admitted or a long read's current piece arrives. */
  private isWaiting = false;
  private openCount = 0;
  private readingBytes = 0;
  private turnBytes = 0;
  private phase: "open" | "disconnecting" | "closed" = "open";
  private isPumping = false;
  private isPlanned = false;
  private isReading = true;
  private confirmingCount = 0;
  /** The input offset at which a shutdown stops accepting new requests. */
  private lastByte = Number.POSITIVE_INFINITY;

  constructor(options: SessionOptions) {
    this.options = options;
    this.id = options.id;
    this.output = new NbdOutput(options.transport);
    this.disk = options.connect(this);
  }

  push(chunk: Uint8Array): void {
    if (this.phase !== "open") return;
    this.input.push(chunk);
    if (this.turnBytes < TURN_BYTES) this.pump();
    else this.regulate();
  }

  /** Resumes work after the client has read some of its replies. */
  drained(): void {
    this.plan();
  }

  unreadBytes(): number {
    return this.output.waitingBytes;
  }

  resume(): void {
    this.isWaiting = false;
    this.plan();
  }

  confirm(done: () => void): void {
    const { host, transport } = this.options;
    this.confirmingCount++;
    this.regulate();
    confirmClient(host, this.input, () => {
      this.confirmingCount--;
      if (transport.hasEnded === true) this.close(true);
      this.regulate();
      if (this.phase !== "closed") done();
    });
  }

  /** Finishes the requests that have arrived, and then closes the connection. */
  shutDown(): void {
    this.lastByte = this.input.arrivedBytes;
    this.plan();
  }

  /** Closes the session. `cairn volume attach` releases its volume only by NBD_CMD_DISC, not by a closed socket. */
  close(isByClient = false): void {
    if (this.phase === "closed") return;
    const isMeant =
      this.phase === "disconnecting" || attachmentOf(this.options.terms.tag ?? "") === null;
    this.phase = "closed";
    this.output.flush();
    this.disk.close(isByClient && isMeant);
    this.options.transport.close();
  }

  private plan(): void {
    if (this.isPlanned || this.isPumping) return;
    this.isPlanned = true;
    this.options.host.timer(0, "nbd", () => {
      this.isPlanned = false;
      this.turnBytes = 0;
      this.pump();
    });
  }

  private pump(): void {
    if (this.isPumping || this.phase === "closed") return;
    this.isPumping = true;
    while (this.phase === "open" && !this.isWaiting && this.turnBytes < TURN_BYTES && this.step());
    const wasBlocked = this.output.waitingBytes > UNREAD_BYTES_MAX;
    this.output.flush();
    this.isPumping = false;
    if (this.phase === "disconnecting" && this.openCount === 0)
      this.close(this.lastByte === Number.POSITIVE_INFINITY);
    if (
      this.turnBytes >= TURN_BYTES ||
      (wasBlocked && this.output.waitingBytes <= UNREAD_BYTES_MAX)
    )
      this.plan();
    this.regulate();
  }

  private regulate(): void {
    const isReading =
      this.input.bytes < (this.confirmingCount > 0 ? READ_AHEAD_BYTES : UNREAD_BYTES_MAX / 4);
    if (isReading === this.isReading || this.phase === "closed") return;
    this.isReading = isReading;
    this.options.transport.setReading(isReading);
  }

  /** Does one piece of work. Returns false if it must wait for input or for capacity. */
  private step(): boolean {
    const request = this.current ?? this.nextRequest();
    if (request === null) return false;
    if (request.started < request.length) {
      if (request.type === COMMAND.write) return this.stepWrite(request);
      if (request.error === null && request.type === COMMAND.read) return this.stepRead(request);
      if (
        request.error === null &&
        (request.type === COMMAND.trim || request.type === COMMAND.writeZeroes)
      )
        return this.stepZero(request);
    }
    this.current = null;
    if (request.error === null && request.type === COMMAND.blockStatus) this.blockStatus(request);
    else if (request.error === null && needsFlush(request))
      this.disk.flush((error) => this.finish(request, error));
    else this.finish(request, null);
    return true;
  }

  private nextRequest(): NbdRequest | null {
    const { input, header, options } = this;
    if (input.arrivedBytes - input.bytes >= this.lastByte) this.phase = "disconnecting";
    if (
      this.phase !== "open" ||
      input.bytes < REQUEST_BYTES ||
      this.openCount >= OPEN_REQUESTS_MAX ||
      this.output.waitingBytes > UNREAD_BYTES_MAX
    )
      return null;
    input.take(REQUEST_BYTES, header, 0);
    const request = parseRequest(header);
    this.turnBytes += REQUEST_COST_BYTES;
    if (
      readU32be(header, 0) !== REQUEST_MAGIC ||
      (request.type === COMMAND.write && request.length > 2 * PAYLOAD_BYTES_MAX)
    ) {
      this.close();
      return null;
    }
    if (request.type === COMMAND.disconnect) {
      this.phase = "disconnecting";
      return null;
    }
    request.error = requestErrno(request, options.served, options.terms);
    this.openCount++;
    this.current = request;
    return request;
  }

  /** Advances a write request. The payload of a refused write is read and dropped. */
  private stepWrite(request: NbdRequest): boolean {
    if (this.arriving === null && request.error !== null) {
      const dropped = this.input.take(request.length - request.started, null, 0);
      request.started += dropped;
      return dropped > 0;
    }
    if (this.arriving === null) {
      const isLong =
        request.length - request.started > WRITE_BLOCKS_MAX * BLOCK_BYTES &&
        this.disk.takesLongWrites?.() === true;
      const write = this.pieceOf(request, DATA, isLong ? LONG_WRITE_BLOCKS_MAX : WRITE_BLOCKS_MAX);
      this.arriving = {
        write,
        at: write.count * SUM_BYTES + write.keepHead,
        end: write.body.length - write.keepTail,
      };
    }
    const { arriving } = this;
    arriving.at += this.input.take(arriving.end - arriving.at, arriving.write.body, arriving.at);
    if (arriving.at < arriving.end) return false;
    this.arriving = null;
    this.submit(request, arriving.write);
    return true;
  }

  /** Advances a request for zeros. Whole blocks become a transaction without data, and a partial block is written. */
  private stepZero(request: NbdRequest): boolean {
    const wholeBlocks = Math.floor((request.length - request.started) / BLOCK_BYTES);
    const isPartial = (request.offset + request.started) % BLOCK_BYTES !== 0 || wholeBlocks === 0;
    const kind = (request.flags & COMMAND_FLAG.noHole) === 0 ? HOLE : ZERO;
    this.submit(
      request,
      isPartial
        ? this.pieceOf(request, DATA, 1)
        : this.pieceOf(request, kind, Math.min(wholeBlocks, EMPTY_BLOCKS_MAX)),
    );
    return true;
  }

  private pieceOf(request: NbdRequest, kind: number, blocksMax: number): Write {
    const { first, count, head, length } = nextPiece(request, blocksMax);
    const bytes = bodyBytes(kind, count);
    // A pooled buffer has old data, so use one only if the payload overwrites all of it.
    const isFilled = request.type === COMMAND.write && length === count * BLOCK_BYTES;
    const used = isFilled ? this.disk.newBody?.(bytes) : undefined;
    return {
      kind,
      first,
      count,
      body: used ?? (kind === DATA ? new Uint8Array(bytes) : NO_BODY),
      keepHead: head,
      keepTail: count * BLOCK_BYTES - head - length,
      done: (error) => this.finish(request, error),
    };
  }

  private submit(request: NbdRequest, write: Write): void {
    request.started += write.count * BLOCK_BYTES - write.keepHead - write.keepTail;
    request.open++;
    this.turnBytes += write.kind === DATA ? write.body.length : write.count * 32;
    if (!this.disk.write(write)) this.isWaiting = true;
  }

  /** Starts the next piece of a read. A long read's pieces run one at a time, at the client's pace. */
  private stepRead(request: NbdRequest): boolean {
    if (this.output.unreadBytes > UNREAD_BYTES_MAX || this.readingBytes > READING_BYTES_MAX)
      return false;
    const { transport } = this.options;
    const wantedBytes = this.output.unreadBytes + this.readingBytes + request.length;
    if (wantedBytes > SMALL_READ_BYTES && transport.mustPause?.() === true) return false;
    const { isStructured } = this.options.terms;
    const isWhole =
      (request.flags & COMMAND_FLAG.dontFragment) !== 0 ||
      (!isStructured && request.length <= UNREAD_BYTES_MAX);
    const { first, count, head, length } = nextPiece(
      request,
      isWhole ? DATA_BLOCKS_MAX + 1 : (this.options.readBlocksMax ?? READ_BLOCKS_MAX),
    );
    const offset = request.offset + request.started;
    const isFirst = request.started === 0;
    const headerBytes = isStructured ? DATA_HEAD_BYTES : isFirst ? SIMPLE_REPLY_BYTES : 0;
    request.started += length;
    const isLast = request.started === request.length;
    const isAligned = head === 0 && length === count * BLOCK_BYTES;
    if (
      isAligned &&
      (isStructured || (isFirst && isLast)) &&
      this.readNow(request, { first, count }, headerBytes)
    )
      return true;
    const buffer = new Uint8Array(headerBytes + count * BLOCK_BYTES);
    if (isFirst && isLast) this.current = null;
    else this.isWaiting = true;
    this.turnBytes += buffer.length;
    this.readingBytes += buffer.length;
    transport.countReading?.(buffer.length);
    this.readBlocks(first, count, buffer, headerBytes, (error) => {
      this.readingBytes -= buffer.length;
      transport.countReading?.(-buffer.length);
      if (!isFirst || !isLast) {
        this.isWaiting = false;
        if (isLast || error !== null) this.current = null;
      }
      if (error !== null)
        return isFirst || isStructured ? this.finish(request, error) : this.close();
      // The header goes right before the first wanted byte.
      if (isStructured) putDataChunk(buffer, head, request, offset, length, isLast);
      else if (isFirst) putSimpleReply(buffer, head, request, 0);
      const end = head + headerBytes + length;
      const reply = head === 0 && end === buffer.length ? buffer : buffer.subarray(head, end);
      if (isLast) this.openCount--;
      if (this.phase === "closed") return;
      if (isStructured || (isFirst && isLast)) this.output.reply(reply);
      else this.output.piece(reply, isLast);
      this.plan();
    });
    return true;
  }

  /** The fast path of a read: replies at once with cached data or a hole. Returns false if it would have to wait. */
  private readNow(request: NbdRequest, range: BlockRange, headerBytes: number): boolean {
    const { output } = this;
    const length = range.count * BLOCK_BYTES;
    const { isStructured } = this.options.terms;
    const offset = range.first * BLOCK_BYTES;
    const isLast = request.started === request.length;
    if (isStructured && this.disk.isKnownHole?.(range) === true)
      output.reply(holeChunk(request, offset, length, isLast));
    else {
      const at = output.reserve(headerBytes + length);
      if (at < 0 || this.disk.readNow?.(range, output.buffer, at + headerBytes) !== true)
        return false;
      if (isStructured) putDataChunk(output.buffer, at, request, offset, length, isLast);
      else putSimpleReply(output.buffer, at, request, 0);
      output.commit(headerBytes + length);
    }
    this.turnBytes += length;
    if (isLast) {
      this.current = null;
      this.openCount--;
    }
    return true;
  }

  /** Reads blocks, in parts if needed: an unaligned 1 MiB has one block more than the volume reads at once. */
  private readBlocks(
    first: number,
    count: number,
    target: Uint8Array,
    at: number,
    done: (error: IoError | null) => void,
  ): void {
    if (count <= DATA_BLOCKS_MAX) {
      this.disk.read({ first, count }, target, at, done);
      return;
    }
    this.disk.read({ first, count: 1 }, target, at, (error) =>
      error === null
        ? this.disk.read({ first: first + 1, count: count - 1 }, target, at + BLOCK_BYTES, done)
        : done(error),
    );
  }

  private blockStatus(request: NbdRequest): void {
    const { terms, changes } = this.options;
    const { first, count } = nextPiece(request, Number.POSITIVE_INFINITY);
    this.turnBytes += TURN_BYTES / 8;
    blockStatus(request, { first, count }, { terms, disk: this.disk, changes }, (reply) =>
      reply === null ? this.finish(request, "EIO") : this.send(reply),
    );
  }

  /** Completes one piece of a request, and sends the reply after the last. */
  private finish(request: NbdRequest, error: IoError | null): void {
    request.error ??= error;
    if (--request.open > 0) return;
    const errno = request.error === null ? 0 : ERRNO[request.error];
    const hasChunks = request.type === COMMAND.read || request.type === COMMAND.blockStatus;
    if (hasChunks && this.options.terms.isStructured) {
      this.send(endChunk(request, errno));
      return;
    }
    const isStamped = request.type === COMMAND.flush && errno === 0 && this.options.served.lineage;
    const stamp = isStamped ? this.disk.flushedUpTo : undefined;
    const reply = new Uint8Array(SIMPLE_REPLY_BYTES + (stamp === undefined ? 0 : STAMP_BYTES));
    putSimpleReply(reply, 0, request, errno);
    if (stamp !== undefined) {
      writeU32be(reply, SIMPLE_REPLY_BYTES, stamp.epoch);
      writeU64be(reply, SIMPLE_REPLY_BYTES + 4, stamp.seq);
    }
    this.send(reply);
  }

  private send(reply: Uint8Array): void {
    this.openCount--;
    if (this.phase === "closed") return;
    this.output.reply(reply);
    this.plan();
  }
}

/** Whether a request ends with a flush: a flush command, or a write with FUA. */
function needsFlush({ type, flags }: NbdRequest): boolean {
  const isWrite = type === COMMAND.write || type === COMMAND.trim || type === COMMAND.writeZeroes;
  return type === COMMAND.flush || (isWrite && (flags & COMMAND_FLAG.fua) !== 0);
}

/** The request's next blocks, with the bytes to skip in the first and the bytes that are wanted. */
function nextPiece(
  { offset, length: total, started }: NbdRequest,
  blocksMax: number,
): { first: number; count: number; head: number; length: number } {
  const first = Math.floor((offset + started) / BLOCK_BYTES);
  const head = offset + started - first * BLOCK_BYTES;
  const length = Math.min(total - started, blocksMax * BLOCK_BYTES - head);
  return { first, count: Math.ceil((head + length) / BLOCK_BYTES), head, length };
}
