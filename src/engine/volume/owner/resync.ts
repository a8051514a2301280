/**
 * Brings a stale mirror up to date while writes go on. No dirty map is stored: the blocks that it
 * lacks are those whose stamp on a clean mirror is newer than its prefix. It gets every new
 * transaction meanwhile, and each copy carries its block's own stamp, so a new write beats a late
 * copy in any order and nothing is locked.
 */
import { EngineError } from "../../base/errors.ts";
import { BLOCK_BYTES, DATA, DATA_BLOCKS_MAX, UNKNOWN } from "../../wire/volume-messages.ts";
import { type Call, type Reply, reasonOf } from "../calls.ts";
import { validPrefix } from "../map.ts";
import { blocksIn, type Range } from "../runs.ts";
import { type Stamp, stampText } from "../stamp.ts";
import { sleep, type Task, Tasks } from "../task.ts";
import type { Peer, Resync } from "./peer.ts";
import type { Reads } from "./reads.ts";
import type { Replicator } from "./replicator.ts";
import type { OwnerState } from "./state.ts";

const COPIES_IN_FLIGHT = 4;
const CALL_MS = 10_000;
/** A reset reads the table of every extent that changed, so it has no deadline. It is asked again this often. */
const RESET_MS = 2_000;
const POLL_MS = 5;
const RETRY_MAX_MS = 10_000;

type Parts = { readonly reads: Reads; readonly replicator: Replicator; changed(): void };

/** The mirror must have just been attached. */
export function startResync(owner: OwnerState, peer: Peer, parts: Parts): void {
  const { host, map } = owner;
  const guard = (step: () => void): void => {
    try {
      step();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      host.mark(
        "volume.resync-failed",
        `${map.name}: the resync of ${peer.node} failed: ${error.message}`,
      );
      abandonResync(owner, peer, parts.replicator, error.message);
      parts.changed();
    }
  };
  const resync: Resync = {
    tasks: new Tasks(guard),
    startedMs: host.nowMs(),
    phase: "resetting",
    changedBytes: 0,
    sentBytes: 0,
    ms: 0,
  };
  peer.resync = resync;
  resync.tasks.run(new Resyncing(owner, peer, resync, parts).run(), parts.changed);
}

/** It is tried again later, with backoff. */
export function abandonResync(
  { host }: OwnerState,
  peer: Peer,
  replicator: Replicator,
  reason: string,
): void {
  replicator.detach(peer, reason);
  peer.retryMs = host.nowMs() + Math.min(RETRY_MAX_MS, host.limits.pingMs * 2 ** peer.failures++);
}

/** Counts the blocks of the clean mirrors with a stamp in `(after, upTo]`; null if none answers. */
export function* countChanged(
  owner: OwnerState,
  reads: Reads,
  after: Stamp,
  upTo: number,
): Task<number | null> {
  let blocks = 0;
  for (let first = 0; first < owner.map.sizeBytes / BLOCK_BYTES; ) {
    const found = yield* scanClean(owner, reads, first, after, upTo);
    if (found === null) return null;
    blocks += blocksIn(found.ranges);
    first = found.next;
  }
  return blocks;
}

type Scanned = { readonly ranges: readonly Range[]; readonly next: number };

function* scanClean(
  { map, epoch }: OwnerState,
  reads: Reads,
  first: number,
  after: Stamp,
  seq: number,
): Task<Scanned | null> {
  const answer = yield* reads.ask(
    (source) => source.applied >= seq,
    (link) => ({ kind: "volume.scan", volume: map.id, link, first, after, upTo: { epoch, seq } }),
  );
  return answer?.reply.kind === "volume.ranges" ? answer.reply : null;
}

class Resyncing {
  private readonly owner: OwnerState;
  private readonly peer: Peer;
  private readonly resync: Resync;
  private readonly parts: Parts;
  private readonly linked: { volume: number; link: number };
  /** The mirror has everything up to `base`, and is sent every transaction after `cut`. */
  private readonly base: Stamp;
  private cut = 0;

  constructor(owner: OwnerState, peer: Peer, resync: Resync, parts: Parts) {
    this.owner = owner;
    this.peer = peer;
    this.resync = resync;
    this.parts = parts;
    this.linked = { volume: owner.map.id, link: peer.link };
    this.base = validPrefix(owner.map, peer.prefix);
  }

  /** Throws UNAVAILABLE. */
  *run(): Task {
    const { owner, peer, resync, base, linked } = this;
    const { host, map, window } = owner;
    if (peer.roomBytes === 0) throw unavailable("no space left");
    yield* this.reset();
    const cut = window.newest;
    this.cut = cut;
    resync.phase = "streaming";
    this.parts.replicator.startAt(peer, cut);
    resync.changedBytes =
      ((yield* countChanged(owner, this.parts.reads, base, cut)) ?? 0) * BLOCK_BYTES;
    host.mark(
      "volume.resync-start",
      `${map.name}: resyncs ${peer.node} from ${stampText(base)}, ${resync.changedBytes} bytes changed`,
    );
    yield* this.copyAll((first) => scanClean(owner, this.parts.reads, first, base, cut));
    // Blocks that it wrote in an abandoned history are still unknown.
    yield* this.caughtUp();
    yield* this.copyAll((first) => this.scanUnknown(first));
    // A write after the cut may hide an older one that was not copied, so it must have those too.
    yield* this.caughtUp();
    yield* this.call({ kind: "volume.join", ...linked, start: owner.start, cut }, CALL_MS);
    resync.changedBytes = Math.max(resync.changedBytes, resync.sentBytes);
    resync.ms = Math.round(host.nowMs() - resync.startedMs);
    resync.phase = "done";
  }

  /** Repeats the call until it is answered: it, or its reply, may have been lost. */
  private *reset(): Task {
    const { host, node } = this.owner;
    const call = { kind: "volume.reset", ...this.linked, base: this.base } as const;
    for (;;) {
      const untilMs = host.nowMs() + RESET_MS;
      const reply = yield* node.calls.reply(this.peer.node, call, RESET_MS);
      if (reply.kind !== "volume.failed") return;
      if (host.nowMs() < untilMs) throw unavailable(reply.reason);
    }
  }

  private *caughtUp(): Task {
    const { newest } = this.owner.window;
    while (this.peer.applied < newest) yield* sleep(this.owner.host, POLL_MS, "resync");
  }

  private *scanUnknown(first: number): Task<Scanned | null> {
    const reply = yield* this.call(
      { kind: "volume.scan", ...this.linked, first, after: this.base, upTo: this.base },
      CALL_MS,
    );
    return reply.kind === "volume.ranges" ? reply : null;
  }

  private *copyAll(scan: (first: number) => Task<Scanned | null>): Task {
    for (let first = 0; first < this.owner.map.sizeBytes / BLOCK_BYTES; ) {
      const found = yield* scan(first);
      if (found === null) throw unavailable("no clean mirror answers");
      const batches = batchesOf(found.ranges).reverse();
      yield* this.resync.tasks.all(
        Array.from({ length: COPIES_IN_FLIGHT }, () => this.copy(batches)),
      );
      first = found.next;
    }
  }

  /** Takes batches from the list until it is empty. */
  private *copy(batches: Range[][]): Task {
    const { owner, peer, resync } = this;
    for (let ranges = batches.pop(); ranges !== undefined; ranges = batches.pop()) {
      while (peer.isBehind) yield* sleep(owner.host, owner.host.limits.tickMs, "resync");
      const fetched = yield* this.parts.reads.fetchRuns(ranges, this.cut);
      if (fetched === null) throw unavailable("no clean mirror answers");
      // A block that is lost everywhere must still replace the mirror's older content.
      const lost = { epoch: owner.epoch, seq: this.cut };
      const runs = fetched.map((run) =>
        run.kind === UNKNOWN && run.epoch === 0 ? { ...run, ...lost } : run,
      );
      yield* this.call({ kind: "volume.copy", ...this.linked, runs }, CALL_MS);
      const bytes = blocksIn(runs.filter(({ kind }) => kind === DATA)) * BLOCK_BYTES;
      resync.sentBytes += bytes;
      owner.counters.resyncBytes += bytes;
    }
  }

  private *call(body: Call, timeoutMs: number): Task<Reply> {
    const reply = yield* this.owner.node.calls.reply(this.peer.node, body, timeoutMs);
    if (reply.kind === "volume.failed") throw unavailable(reasonOf(reply));
    return reply;
  }
}

const unavailable = (reason: string): EngineError => new EngineError("UNAVAILABLE", reason);

/** Groups ranges into batches that one read can carry. */
export function batchesOf(ranges: readonly Range[]): Range[][] {
  const batches: Range[][] = [];
  let room = 0;
  for (const { first, count } of ranges)
    for (let done = 0; done < count; ) {
      if (room === 0) {
        batches.push([]);
        room = DATA_BLOCKS_MAX;
      }
      const taken = Math.min(room, count - done);
      batches.at(-1)?.push({ first: first + done, count: taken });
      done += taken;
      room -= taken;
    }
  return batches;
}
