/**
 * Fetches pieces of the log from the other members. No member is trusted: a tile must pass the
 * caller's test, an entry must have the wanted hash, and a checkpoint the log's signature. A member
 * that does not answer is not asked again by the same object.
 */

import { equalBytes, toHex } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import { HASH_BYTES, type NodeId } from "../../../base/ids.ts";
import type { Task } from "../../../host/task.ts";
import { logKeys } from "../../../store/keys.ts";
import type { Answer, RequestOf, WireRequest } from "../../../wire/messages.ts";
import { openCheckpoint } from "../../format/checkpoint.ts";
import { bundleOffsets, encodeBundle, entryAt } from "../../format/entry.ts";
import { leafHashesAt } from "../../format/merkle.ts";
import { TILE_WIDTH } from "../../format/tile.ts";
import type { MergeConfig, TreeHead } from "../config.ts";
import { type CopySummary, decodeHeads, decodeSummary, PIECE_KIND } from "../copy/pieces.ts";
import { logAndEpoch } from "../copy/sender.ts";
import { readEntries } from "../storage/reads.ts";
import { readCounters } from "../storage/state.ts";
import { initialStorage } from "../storage/storage.ts";
import { otherLogReplicas, readOrDamage } from "./findings.ts";
import type { RepairRun } from "./run.ts";

/** Whether the log's key has signed this head's size and root. */
export function isSigned({ origin, logPublicKey }: MergeConfig, head: TreeHead): boolean {
  try {
    const { size, root } = openCheckpoint(head.note, { origin, publicKey: logPublicKey });
    return size === head.size && equalBytes(root, head.root);
  } catch (cause) {
    if (cause instanceof EngineError) return false;
    throw cause;
  }
}

export class RepairSources {
  private readonly run: RepairRun;
  private readonly copies: readonly NodeId[];
  private readonly silent = new Set<NodeId>();

  constructor(run: RepairRun) {
    this.run = run;
    this.copies = otherLogReplicas(run.config);
  }

  /** Whether every member that was asked has answered. */
  get haveAllAnswered(): boolean {
    return this.silent.size === 0;
  }

  /** Fetches a tile from each copy in turn, until one passes `isRight`. Returns null if none does. */
  *tile(
    { level, n, width }: { readonly level: number; readonly n: number; readonly width: number },
    isRight: (hashes: Uint8Array) => boolean,
    peers = this.copies,
  ): Task<Uint8Array | null> {
    const what = level === 0 ? PIECE_KIND.order : PIECE_KIND.tile;
    const from = n * TILE_WIDTH;
    for (const peer of peers) {
      const hashes = yield* this.piece(peer, { what, level, from, to: from + width });
      if (hashes !== null && isRight(hashes)) return hashes;
    }
    return null;
  }

  /**
   * The entries with these hashes, from index `from` on, as a bundle; null if no node has one of them.
   * The primary's newest entries are in no other copy yet, so storage nodes are asked last.
   */
  *entries(from: number, hashes: Uint8Array): Task<Uint8Array | null> {
    const { config } = this.run;
    const wanted = new WantedEntries(hashes);
    for (const peer of this.copies) {
      for (let at = from; !wanted.isComplete && at < from + wanted.count;) {
        const range = { from: at, to: from + wanted.count };
        const count = wanted.offer(yield* this.piece(peer, { what: PIECE_KIND.entries, ...range }));
        if (count === 0) break;
        at += count;
      }
    }
    if (!wanted.isComplete) this.offerOwnRows(from, wanted);
    const storages = config.self === config.primary ? config.storages : [config.self];
    for (const storage of storages)
      for (let left = Number.POSITIVE_INFINITY; !wanted.isComplete && wanted.leftCount < left;) {
        left = wanted.leftCount;
        wanted.offer(yield* this.pending(storage, wanted.leftHashes()));
      }
    return wanted.isComplete ? wanted.bundle() : null;
  }

  /** Some of a copy's published checkpoints with sizes in `[from, to)`, smallest first. */
  *heads(peer: NodeId, from: number, to: number): Task<TreeHead[]> {
    const raw = yield* this.piece(peer, { what: PIECE_KIND.heads, from, to });
    const heads = raw === null ? [] : readOrDamage(() => decodeHeads(raw));
    if (heads instanceof EngineError) return [];
    return heads.filter(
      (head) => head.size >= from && head.size < to && isSigned(this.run.config, head),
    );
  }

  /** Whether the member has yet to follow this node's epoch, and may hold an old primary's order. */
  *isOfOlderEpoch(peer: NodeId): Task<boolean> {
    const { config } = this.run;
    const answer = yield* this.ask(peer, { kind: "copy.where", ...logAndEpoch(config) });
    return (
      answer?.kind === "refused" && answer.code === "MERGE_FENCED" && answer.epoch < config.epoch
    );
  }

  /** A member's verified size and head, or null if it is silent or knows its log to be damaged. */
  *summary(peer: NodeId): Task<CopySummary | null> {
    const raw = yield* this.piece(peer, { what: PIECE_KIND.summary, from: 0, to: 0 });
    const summary = raw === null ? null : readOrDamage(() => decodeSummary(raw));
    if (summary === null || summary instanceof EngineError) return null;
    const { published } = summary;
    return published === null || isSigned(this.run.config, published) ? summary : null;
  }

  /** Takes wanted entries from this node's own single-entry rows, some of which may be intact. */
  private offerOwnRows(from: number, wanted: WantedEntries): void {
    const { log } = this.run.config;
    this.run.read((snap) => {
      for (let index = from; index < from + wanted.count; index++) {
        const entry = readOrDamage(() => snap.get("log", logKeys.tail(log, index)));
        if (entry instanceof Uint8Array) wanted.offer(encodeBundle([entry]));
      }
    });
  }

  /** Gets entries from a storage node. Local rows are read directly, as the role may be stopped. */
  private *pending(storage: NodeId, hashes: Uint8Array): Task<Uint8Array | null> {
    const { config } = this.run;
    const get: RequestOf<"storage.get"> = { kind: "storage.get", ...logAndEpoch(config), hashes };
    const answer =
      storage !== config.self
        ? yield* this.ask(storage, get)
        : this.run.read((snap) =>
            readOrDamage(() => {
              const { nextSeq: storedSeq, forgottenSeq } = readCounters(snap, config);
              return readEntries({ ...initialStorage(config), storedSeq, forgottenSeq }, get, snap);
            }),
          );
    return answer instanceof EngineError || answer?.kind !== "storage.entries"
      ? null
      : answer.bundle;
  }

  private *piece(
    peer: NodeId,
    request: { what: number; level?: number; from: number; to: number },
  ): Task<Uint8Array | null> {
    const body: WireRequest = {
      kind: "copy.read",
      ...logAndEpoch(this.run.config),
      level: 0,
      ...request,
    };
    const answer = yield* this.ask(peer, body);
    return answer?.kind === "copy.piece" ? answer.bytes : null;
  }

  private *ask(peer: NodeId, body: WireRequest): Task<Answer | null> {
    const answer = this.silent.has(peer) ? null : yield* this.run.request(peer, body);
    if (answer === null) this.silent.add(peer);
    return answer;
  }
}

/** Collects the entries of one bundle by their hashes, from any number of sources. */
class WantedEntries {
  readonly count: number;
  private readonly hashes: Uint8Array;
  private readonly entries: Uint8Array[] = [];
  /** Position by hash, of the entries that are still missing. */
  private readonly left = new Map<string, number>();

  constructor(hashes: Uint8Array) {
    this.hashes = hashes;
    this.count = hashes.length / HASH_BYTES;
    for (let i = 0; i < this.count; i++) this.left.set(toHex(hashAt(hashes, i)), i);
  }

  get leftCount(): number {
    return this.left.size;
  }

  get isComplete(): boolean {
    return this.left.size === 0;
  }

  /** Keeps the wanted entries of a bundle. Returns the number of entries in it. */
  offer(bundle: Uint8Array | null): number {
    if (bundle === null) return 0;
    const offsets = readOrDamage(() => bundleOffsets(bundle));
    if (offsets instanceof EngineError) return 0;
    const hashes = leafHashesAt(bundle, offsets);
    for (let i = 0; i < offsets.length - 1; i++) {
      const hash = toHex(hashAt(hashes, i));
      const at = this.left.get(hash);
      if (at !== undefined) this.entries[at] = entryAt(bundle, offsets, i);
      this.left.delete(hash);
    }
    return offsets.length - 1;
  }

  leftHashes(): Uint8Array {
    const hashes = new Uint8Array(this.left.size * HASH_BYTES);
    for (const [i, at] of [...this.left.values()].entries())
      hashes.set(hashAt(this.hashes, at), i * HASH_BYTES);
    return hashes;
  }

  bundle(): Uint8Array {
    return encodeBundle(this.entries);
  }
}

export const hashAt = (hashes: Uint8Array, i: number): Uint8Array =>
  hashes.subarray(i * HASH_BYTES, (i + 1) * HASH_BYTES);
