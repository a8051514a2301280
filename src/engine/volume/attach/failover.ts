/**
 * The gateway of `cairn volume attach`, on the client's own machine (docs/design/volume-clients.md). It
 * passes its clients' requests to one node, and keeps each write until it is flushed. When that node
 * fails it goes on through another, so a client sees only a pause. Hot path.
 */
import { DEAD_LINK_MS } from "../../host/link-watch.ts";
import { BLOCK_BYTES, DATA } from "../../wire/volume-messages.ts";
import type { BufferPool } from "../buffer-pool.ts";
import type { IoError, Write } from "../disk.ts";
import type { VolumeLimits } from "../host.ts";
import type { Stamp } from "../stamp.ts";
import { Connection, type ConnectionHooks, failOperation, type IoOperation } from "./connection.ts";
import type { Evidence, EvidenceRecorder } from "./evidence.ts";
import {
  type Dialer,
  type ExportLink,
  type ExportOffer,
  type FinderHooks,
  type LinkFailure,
  type LinkOperation,
  NodeFinder,
  type ReplyCallback,
} from "./finder.ts";
import { hasLostWrites, isSameVolume } from "./lineage.ts";
import { isReplay, RequestTracker, type TrackedRequest } from "./requests.ts";
import { judgeResume, readsFor, standingSamples, VOLUME_TAKEN } from "./resume.ts";
import { type BlockSample, BlockSamples, matchesSample } from "./samples.ts";

/** The cap on the timeout for a silent node. The timeout starts at one lease, and grows on a slow volume. */
const CALL_TIMEOUT_MS_MAX = 60_000;
/** The delay before the retained writes are resent to a full volume. */
const FULL_MS = 1_000;
/** How often the volume of a block device is probed for a new size. */
const MEASURE_MS = 1_000;
const REPLACED = "the volume was restored, rolled back or created again";
const GONE_HINT = "unmount it; it can be attached again only if `cairn volume list` shows it";

export type FailoverDeps = Dialer & {
  readonly limits: VolumeLimits;
  readonly bufferPool: BufferPool;
  notify(event: "resumed" | "moves" | "failed", text: string): void;
};

export type GrantedExport = ExportOffer & { readonly connection: Connection };
export type JoinOutcome = GrantedExport | (LinkFailure & { readonly hint?: string | undefined });
type Joining = (outcome: JoinOutcome) => void;

const isOrphan = ({ connection }: TrackedRequest): boolean => connection?.state === "ended";

export class FailoverGateway implements ConnectionHooks, FinderHooks {
  readonly requests: RequestTracker;
  /** Why clients get EIO, or null. It is cleared once they have all disconnected. */
  failure: string | null = null;
  /** The export size and access that the newest client was given, or null without clients. A device's size grows. */
  offer: ExportOffer | null = null;
  private readonly deps: FailoverDeps;
  private readonly finder: NodeFinder;
  private readonly connections = new Set<Connection>();
  private readonly joining = new Set<Joining>();
  private readonly samples = new BlockSamples();
  /** The requests that got EIO once and are retried on a new link. A second EIO goes to the client. */
  private readonly doubted = new WeakSet<TrackedRequest>();
  /** Block hashes of the unflushed writes of clients that have disconnected. Null once those are flushed. */
  private orphans: BlockSamples | null = null;
  /** Whether the last client has left. */
  private isDeserted = false;
  private link: ExportLink | null = null;
  /** The extra link that queries the size and access to offer a new client. */
  private probe: ExportLink | null = null;
  /** Whether the link has verified the volume and replayed the retained writes. */
  private isResumed = false;
  /** The recorder of the client that is a block device, or null if there is none. */
  private recorder: EvidenceRecorder | null = null;
  private measuredMs = 0;
  private identity: string | undefined;
  /** The newest transaction of the volume that one of this gateway's flushes has made durable. */
  private flushed: Stamp | null = null;
  private unansweredCount = 0;
  /** The ID of the newest flush that succeeded on this link. It covers all requests with lower IDs. */
  private flushedId = 0;
  private isFlushing = false;
  private hadWriter = false;
  private flushAtMs = 0;
  private clockMs = 0;
  private silentMs = 0;
  /** The longest wait for a reply from the node since the last flush. It sets the failover timeout. */
  private slowestMs = 0;
  private timeoutMs: number;

  constructor(deps: FailoverDeps) {
    this.deps = deps;
    this.requests = new RequestTracker({ bytes: 0 }, deps.bufferPool);
    this.finder = new NodeFinder(deps, this);
    this.timeoutMs = deps.limits.leaseMs;
  }

  /** Whether the gateway has no clients, no unanswered requests and no unflushed writes. */
  get isIdle(): boolean {
    return this.connections.size + this.joining.size === 0 && this.isFlushed;
  }

  /** Whether every request is answered, and every write flushed. */
  get isFlushed(): boolean {
    return this.requests.open.size + this.requests.heldBytes === 0;
  }

  /** Adds a client, which waits until a node serves the volume. Returns a function that cancels the wait. */
  join(done: Joining): () => void {
    this.joining.add(done);
    this.tick(0);
    return () => void this.joining.delete(done);
  }

  /** Adds a client that is a block device. It is refused if the evidence of its predecessor does not hold. */
  joinDevice(recorder: EvidenceRecorder, done: Joining): () => void {
    const { predecessor } = recorder;
    if (predecessor !== null) {
      this.recorder = recorder;
      this.offer = { sizeBytes: predecessor.sizeBytes, isReadOnly: predecessor.isReadOnly };
      this.finder.generation = predecessor.generation;
      this.deps.roster.pin(predecessor.cluster);
    }
    return this.join((outcome) => {
      if ("connection" in outcome) {
        recorder.connection = outcome.connection;
        this.recorder = recorder;
        this.record();
      }
      done(outcome);
    });
  }

  /** Checks the timeouts. `elapsedMs` excludes time in which this process was stalled. */
  tick(elapsedMs: number): void {
    const { limits } = this.deps;
    this.clockMs += elapsedMs;
    const isAsking = this.unansweredCount > 0 || this.probe !== null;
    this.silentMs = isAsking ? this.silentMs + elapsedMs : 0;
    const isSettled = this.isDeserted && this.isFlushed;
    if (isSettled || (this.failure !== null && this.connections.size === 0)) this.reset();
    if (this.failure !== null) this.refuse({ refused: this.failure, isTemporary: false });
    const isSizeDue = this.recorder !== null && this.clockMs - this.measuredMs >= MEASURE_MS;
    if (this.isResumed && (this.joining.size > 0 || isSizeDue)) this.measure();
    if (this.isIdle) this.reset();
    if (this.isIdle || this.failure !== null) return;
    // Once the link counts as dead, dial the same node too, since only the connection may be lost.
    const wantsOther = this.link !== null && this.silentMs < DEAD_LINK_MS;
    if (this.link !== null && this.silentMs < this.timeoutMs) this.finder.stop();
    else this.finder.search(this.clockMs, wantsOther);
    if (this.clockMs - this.requests.keptSinceMs >= limits.syncMs) this.flush();
  }

  /** Submits a request. Block status reports only data, which is always valid: extents need structured replies. */
  submit(connection: Connection | null, operation: IoOperation): void {
    if (this.failure !== null) failOperation(operation, "EIO");
    else if (operation.kind === "extents")
      operation.done([{ kind: DATA, count: operation.range.count }]);
    else {
      if (operation.kind === "write")
        for (const samples of [this.samples, this.orphans]) samples?.forget(operation.write);
      const request = this.requests.add(connection, operation, this.clockMs);
      if (operation.kind === "write") this.recorder?.sent(request, operation.write);
      if (this.isResumed) this.send(request);
    }
  }

  newBody(length: number): Uint8Array {
    return this.deps.bufferPool.take(length);
  }

  isFull({ unansweredBytes }: Connection): boolean {
    const { inFlightBytes, keptBytes } = this.deps.limits;
    return unansweredBytes >= inFlightBytes || this.requests.heldBytes >= keptBytes;
  }

  localDisk(): null {
    return null;
  }

  /**
   * Ends a connection. Its unanswered writes must not land after those of another writer. NBD cannot
   * cancel a request, so the link ends with them. A host releases a volume only on a connection that
   * has flushed.
   */
  leave(connection: Connection): void {
    const { requests } = this;
    connection.state = "ended";
    this.connections.delete(connection);
    this.isDeserted = this.connections.size === 0;
    if (connection.hasWritten) {
      const writes = requests.writes();
      this.orphans ??= new BlockSamples();
      this.orphans.take(writes, Number.POSITIVE_INFINITY, writes.filter(isOrphan));
    }
    const abandoned = this.openWrites().filter(
      (each) => each.connection === connection && !isReplay(each),
    );
    for (const request of abandoned) requests.end(request, null);
    if (abandoned.length > 0 || (this.orphans !== null && !this.isResumed))
      this.drop("a client has left writes unanswered");
    const isWriter = connection.hasWritten || connection.hasFlushed;
    this.hadWriter ||= isWriter;
    if (isWriter || (this.hadWriter && this.isDeserted))
      this.submit(null, { kind: "flush", done() {} });
  }

  /** Switches to another node that serves the volume, while the current node is silent or gone. */
  found(link: ExportLink): void {
    this.drop("another node serves the volume");
    this.link = link;
    if (this.recorder?.predecessor) this.inherit(link, this.recorder, this.recorder.predecessor);
    else this.verify(link);
  }

  private verify(link: ExportLink): void {
    const identity = link.lineage?.identity;
    const isSame = identity === undefined || isSameVolume(identity, this.identity ?? identity);
    if (!isSame && this.offer !== null) {
      this.giveUp(REPLACED);
      return;
    }
    // The clients have cached blocks that another host may overwrite, so even a read could be wrong.
    if (link.isReadOnly && this.offer?.isReadOnly === false) {
      this.giveUp(VOLUME_TAKEN);
      return;
    }
    if (!isSame) this.deps.notify("moves", `${REPLACED}; new clients get it as it is now`);
    this.identity = identity ?? this.identity;
    this.offer ??= { sizeBytes: link.sizeBytes, isReadOnly: link.isReadOnly };
    if (link.sizeBytes >= this.offer.sizeBytes) this.check(link, () => this.replay(link));
    else if (identity === undefined) this.giveUp("the volume has become smaller");
    else this.check(link, () => this.retreat("it does not know the volume's new size"));
  }

  advanced(): void {
    this.record();
  }

  lost(link: ExportLink, why: string): void {
    if (link === this.link) this.drop(why);
  }

  /** Handles the nodes' refusal to serve the volume. Once the volume is open, only a permanent one is fatal. */
  refused(refusal: LinkFailure): void {
    if (this.offer === null) this.refuse(refusal);
    else if (this.link === null && !refusal.isTemporary) this.giveUp(refusal.refused, GONE_HINT);
  }

  /** Takes over from the process that served the device before, if its evidence holds. */
  private inherit(link: ExportLink, recorder: EvidenceRecorder, evidence: Evidence): void {
    const reads = readsFor(evidence);
    const judge = (newest: Stamp | undefined): void => {
      const verdict = judgeResume(evidence, this.deps.roster.cluster, link, { reads, newest });
      if (verdict.kind === "retry") this.retreat(verdict.why);
      else if (verdict.kind === "refuse") this.giveUp(verdict.why, verdict.hint);
      else {
        recorder.predecessor = null;
        this.identity = link.lineage?.identity;
        this.flushed = newest?.seq ? newest : evidence.flushed;
        this.samples.replace(standingSamples(evidence));
        this.replay(link);
      }
    };
    this.sendOnLink({ kind: "flush", done() {} }, (_, newest) => {
      const settle = (error: IoError | null): void => {
        if (error !== null || this.unansweredCount === 0)
          judge(error === null ? newest : undefined);
      };
      for (const read of reads) this.sendOnLink(read, settle);
      settle(null);
    });
  }

  /** Stores the evidence for the successor of a block device. */
  private record(): void {
    const { offer, recorder, flushed, identity = null } = this;
    if (offer === null || recorder === null) return;
    const [{ cluster }, { generation }] = [this.deps.roster, this.finder];
    const facts = { ...offer, cluster, identity, generation, flushed, samples: this.samples.all() };
    recorder.save(facts, this.requests.writes());
  }

  private refuse(refusal: JoinOutcome): void {
    for (const done of [...this.joining]) if (this.joining.delete(done)) done(refusal);
  }

  /** Probes the volume's size and access for new clients. If either has increased, the link is reopened. */
  private measure(): void {
    if (this.probe !== null || this.isParting()) return;
    const joining = [...this.joining];
    this.measuredMs = this.clockMs;
    this.probe = this.finder.measure((offer) => {
      this.probe = null;
      if (this.recorder?.learnsHold(offer?.lineage ?? null, false)) this.record();
      const isFreed = this.link?.isReadOnly === true && offer?.isReadOnly === false;
      if ((offer?.sizeBytes ?? 0) > (this.link?.sizeBytes ?? 0)) this.drop("the volume has grown");
      else if (isFreed && joining.length > 0) this.drop("this host may write now");
      else this.admit(joining);
    });
  }

  /** Whether the last client's final flush is pending. New clients wait, lest they read a write that is dropped. */
  private isParting(): boolean {
    const { open, heldBytes } = this.requests;
    // Writes whose flush has failed pass to the next client, which may free space.
    return this.isDeserted && (open.size > 0 || heldBytes === 0);
  }

  private admit(joining: readonly Joining[]): void {
    if (this.link === null || this.isParting()) return;
    const offer = { sizeBytes: this.link.sizeBytes, isReadOnly: this.link.isReadOnly };
    for (const done of joining) {
      if (!this.joining.delete(done)) continue;
      if (this.isDeserted) this.orphans = null;
      this.offer = offer;
      this.isDeserted = false;
      const connection = new Connection(this, 0, "", "");
      connection.state = "open";
      this.connections.add(connection);
      done({ ...offer, connection });
    }
  }

  /**
   * Checks on a new link that the volume still has this gateway's writes. Its history reveals a
   * rollback or a recovery, and sampled blocks reveal another host's writes.
   */
  private check({ lineage }: ExportLink, then: () => void): void {
    const { flushed } = this;
    const judge = (
      operation: LinkOperation,
      isLost: (newest?: Stamp) => boolean,
      what: string,
    ): void =>
      this.sendOnLink(operation, (error, newest) => {
        if (error === "ESHUTDOWN") this.disconnect();
        else if (error === "EIO" && operation.kind === "flush") this.retreat("it has answered EIO");
        else if (error === null && isLost(newest)) this.giveUp(`the volume has lost ${what}`);
        else if (this.unansweredCount === 0) then();
      });
    if (lineage !== null && flushed !== null) {
      const isLost = (newest = flushed): boolean => hasLostWrites(lineage, flushed, newest);
      judge({ kind: "flush", done() {} }, isLost, "flushed writes");
    }
    // Another writer may have followed a client that has left, unless this attachment holds the volume.
    const orphans = lineage?.isHolder === true ? null : this.orphans;
    // A remaining client's writes may precede the orphaned ones, and then all must be resent.
    if (orphans !== null && this.requests.writes().filter(isReplay).every(isOrphan))
      this.forgetAnswered();
    const compare = (sample: BlockSample, what: string): void => {
      const { block } = sample;
      const range = { first: block, count: 1 };
      const target = new Uint8Array(BLOCK_BYTES);
      const read = { kind: "read", range, target, at: 0, done() {} } as const;
      judge(read, () => !matchesSample(sample, target), `${what} write at ${block * BLOCK_BYTES}`);
    };
    for (const sample of this.samples.all()) compare(sample, "a flushed");
    for (const sample of orphans?.all() ?? []) compare(sample, "an unflushed");
    if (this.unansweredCount === 0) then();
  }

  /** Resends all writes first, in their original order. No read or flush may overtake a write that could still fail. */
  private replay(link: ExportLink): void {
    const { requests } = this;
    requests.reopenAll();
    const writes = this.openWrites();
    this.deps.notify(
      "resumed",
      `uses ${link.node}${link.isReadOnly ? ", read-only since this host may not write" : ""}; writes sent again: ${writes.length}`,
    );
    for (const request of writes) this.send(request);
    this.resumeIfReplayed();
  }

  private openWrites(): TrackedRequest[] {
    return [...this.requests.open.values()].filter(({ operation }) => operation.kind === "write");
  }

  private forgetAnswered(): void {
    const { requests } = this;
    for (const request of this.openWrites()) if (isReplay(request)) requests.end(request, null);
    requests.forgetKept();
  }

  private resumeIfReplayed(): void {
    if (this.isResumed || this.link === null || this.unansweredCount > 0) return;
    this.isResumed = true;
    if (this.recorder !== null && this.offer !== null)
      this.offer = { ...this.offer, sizeBytes: this.link.sizeBytes };
    for (const request of [...this.requests.open.values()]) this.send(request);
    this.admit([...this.joining]);
  }

  /** Sends a request on the current link. The reply is ignored if the link has been dropped. */
  private sendOnLink(operation: LinkOperation, done: ReplyCallback): void {
    const { link } = this;
    this.unansweredCount++;
    link?.send(operation, (error, flushed) => {
      if (link !== this.link) return;
      this.unansweredCount--;
      this.slowestMs = Math.max(this.slowestMs, this.silentMs);
      this.silentMs = 0;
      done(error, flushed);
    });
  }

  private send(request: TrackedRequest): void {
    this.sendOnLink(request.operation as LinkOperation, (error, flushed) => {
      // Ignore sequence number 0: an epoch without transactions may vanish from the volume's history.
      if (flushed !== undefined && flushed.seq > 0) this.flushed = flushed;
      if (error === null) this.succeed(request);
      else this.onError(request, error);
      this.resumeIfReplayed();
    });
  }

  /** Completes a request. A node starts a connection's requests in order, so a flush covers all earlier writes. */
  private succeed(request: TrackedRequest): void {
    const { requests } = this;
    const { id, operation } = request;
    const wasAnswered = isReplay(request);
    if (operation.kind === "flush") {
      this.samples.take(requests.writes(), id);
      this.flushedId = Math.max(this.flushedId, id);
      this.setSilenceTimeout(2 * this.slowestMs);
      this.slowestMs = 0;
    }
    const isCovered = operation.kind === "write" && id < this.flushedId;
    requests.end(request, isCovered ? null : { epoch: 1, seq: id });
    if (operation.kind === "flush" && !requests.writes().some(isOrphan)) this.orphans = null;
    if (operation.kind === "flush") this.record();
    if (operation.kind === "write" && !wasAnswered)
      this.answer(request, operation.write, isCovered);
    else if (operation.kind === "read" || operation.kind === "flush") operation.done(null);
    this.relieve();
  }

  /** Answers a write, after the evidence for it has been stored. */
  private answer(request: TrackedRequest, { kind, done }: Write, isCovered: boolean): void {
    const { recorder } = this;
    if (recorder?.learnsHold(this.link?.lineage ?? null, true)) this.record();
    if (recorder === null || isCovered) done(null);
    // A successor could not read a long trim back, so the stamp of a flush stands for it.
    else if (kind !== DATA) this.submit(null, { kind: "flush", done });
    else {
      recorder.answered(request);
      done(null);
    }
  }

  /** Handles a failed request. A node that lost acknowledged writes returns EIO, though this gateway still has them. */
  private onError(request: TrackedRequest, error: IoError): void {
    if (error === "ESHUTDOWN") this.disconnect();
    else if (error === "EIO" && !this.doubted.has(request)) {
      this.doubted.add(request);
      this.drop("it has answered EIO");
    } else if (!isReplay(request)) {
      this.requests.end(request, null);
      this.record();
      failOperation(request.operation, error);
      this.relieve();
    } else if (error === "ENOSPC") this.retreat("the volume has no room for the kept writes");
    else this.giveUp(`an answered write was refused with ${error}`);
  }

  private relieve(): void {
    const { syncBytes, keptBytes } = this.deps.limits;
    if (this.requests.keptBytes >= syncBytes || this.requests.heldBytes >= keptBytes) this.flush();
    for (const connection of this.connections)
      if (connection.isWaiting && !this.isFull(connection)) connection.resume();
  }

  /** Flushes the retained writes. After a failure it waits before retrying, since the volume may be full. */
  flush(): void {
    if (this.isFlushing || this.requests.keptBytes === 0 || this.clockMs < this.flushAtMs) return;
    this.isFlushing = true;
    const done = (error: IoError | null): void => {
      this.isFlushing = false;
      if (error !== null) this.flushAtMs = this.clockMs + FULL_MS;
    };
    this.submit(null, { kind: "flush", done });
  }

  /** Sets the silence timeout, so that a volume that is merely slow causes no repeated failovers. */
  private setSilenceTimeout(forMs: number): void {
    this.timeoutMs = Math.min(Math.max(forMs, this.deps.limits.leaseMs), CALL_TIMEOUT_MS_MAX);
  }

  /**
   * Sends the soft disconnect that NBD requires after ESHUTDOWN. The node ended the session, so the
   * volume stays held.
   */
  private disconnect(): void {
    this.drop("it is stopping", true);
  }

  private retreat(why: string): void {
    this.drop(why);
    this.finder.rest(this.clockMs + FULL_MS);
  }

  private drop(why: string, isOrderly = false): void {
    const { link } = this;
    if (link === null) return;
    const isSilent = this.silentMs >= this.timeoutMs;
    if (isSilent) this.setSilenceTimeout(2 * this.timeoutMs);
    const silence = `it has not answered for ${Math.round(this.silentMs / 1_000)} s`;
    this.deps.notify("moves", `leaves ${link.node}: ${isSilent ? silence : why}`);
    this.unlink(isOrderly);
    this.finder.avoid(link.node);
  }

  /** Closes the link. Only an orderly close releases an exclusive volume. */
  private unlink(isOrderly: boolean): void {
    const { link } = this;
    this.link = null;
    this.isResumed = false;
    this.unansweredCount = 0;
    this.flushedId = 0;
    this.silentMs = 0;
    this.probe?.close(true);
    this.probe = null;
    link?.close(isOrderly);
  }

  /** Fails all requests. Clients stay connected, since after a reconnect they would not notice the loss. */
  private giveUp(why: string, hint?: string): void {
    const { requests, recorder } = this;
    this.failure = why;
    this.recorder = null;
    recorder?.fail(why);
    this.deps.notify("failed", `${why}; its clients now get EIO`);
    this.unlink(false);
    this.finder.stop();
    this.forgetAnswered();
    for (const request of [...requests.open.values()]) {
      requests.end(request, null);
      failOperation(request.operation, "EIO");
    }
    for (const connection of this.connections) connection.resume();
    if (recorder?.predecessor) this.refuse({ refused: why, isTemporary: false, hint });
  }

  private reset(): void {
    this.unlink(true);
    this.finder.stop();
    this.samples.replace([]);
    if (this.recorder?.connection) this.recorder.fail("the device was disconnected");
    this.recorder = null;
    [this.hadWriter, this.isDeserted] = [false, false];
    this.offer = null;
    this.failure = null;
    this.flushed = null;
    this.orphans = null;
  }
}
