/**
 * A mirror's trail: a hash of each of its latest transactions. An owner whose machine was rolled back
 * to a memory snapshot reuses stamps, and only the trail shows that two transactions with one stamp
 * differ (docs/design/volumes.md). The journal has the hashes since the last checkpoint, and the state
 * files the earlier ones. Hot path.
 */
import { readU32be, writeU32be } from "../../base/bytes.ts";
import { fixed, list, struct, u32, u53 } from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import { stampField } from "../../wire/volume-layers.ts";
import {
  type BlockRun,
  TRAIL_DIGESTS_MAX,
  type VolumeMessageOf,
} from "../../wire/volume-messages.ts";
import type { VolumeLimits } from "../host.ts";
import { maxUnsyncedBytes, maxUnsyncedTxns } from "../owner/window.ts";
import { contentHashOf } from "../runs.ts";
import { NO_STAMP, type Stamp } from "../stamp.ts";
import type { MirrorPosition } from "./state-file.ts";

/** A mirror's hashes of its recent transactions, as it sends them to an owner. */
export type TrailReport = Omit<VolumeMessageOf<"volume.trail">, "kind" | "call">;

export const HASH_BYTES = 4;
export const TXNS_PER_DIGEST = 1_024;
const PARTS_MAX = 1_024;

const FORMAT = 1;
const trailFields = {
  resynced: stampField,
  epoch: u32,
  firstKept: u53,
  digests: list(u32, TRAIL_DIGESTS_MAX),
  parts: list(
    struct({ number: u53, bytes: u53, hashes: fixed(TXNS_PER_DIGEST * HASH_BYTES) }),
    PARTS_MAX,
  ),
};
const trailRecord = record("mirror trail", trailFields, FORMAT);
/** The hashes of `TXNS_PER_DIGEST` consecutive transactions, and the bytes that they took in the owner's buffer. */
type Part = { readonly hashes: Uint8Array; bytes: number };

const mixed = (hash: number, word: number): number =>
  Math.imul((hash << 13) | (hash >>> 19), 0x9e37_79b1) ^ word;

/** Hashes a transaction's range and content. The result is never 0, which stands for a missing hash. */
export function hashTxn({ kind, first, count, body }: BlockRun): number {
  return mixed(mixed(mixed(kind + 1, first), count), contentHashOf(body)) >>> 0 || 1;
}

/** Combines the hashes of `TXNS_PER_DIGEST` transactions into one digest, or returns 0 if a hash is missing. */
export function digestTrailPart(number: number, hashes: Uint8Array): number {
  let digest = 0;
  for (let index = number === 0 ? 1 : 0; index < TXNS_PER_DIGEST; index++) {
    const hash = readU32be(hashes, index * HASH_BYTES);
    if (hash === 0) return 0;
    digest = mixed(digest, hash);
  }
  return digest >>> 0 || 1;
}

export class TxnTrail {
  /** The last transaction that the latest resync covered by copying. No hashes exist up to there. */
  resynced: Stamp = NO_STAMP;
  private readonly limits: VolumeLimits;
  private epoch = 0; // the trail covers the transactions of this epoch only
  private readonly parts = new Map<number, Part>(); // keyed by `seq / TXNS_PER_DIGEST`, rounded down
  private bytes = 0; // the window cost of all transactions in `parts`
  /** The number of the oldest batch of transaction hashes that is still kept in full. */
  private firstKept = 0;
  /**
   * The digests of the parts just before `firstKept`. Two histories can diverge one lead
   * (`maxUnsyncedTxns`) before the shorter one ends, and the longer one can end a lead later, so these
   * reach back two leads.
   */
  private digests: number[] = [];

  constructor(limits: VolumeLimits, encoded: Uint8Array) {
    this.limits = limits;
    if (encoded[0] !== FORMAT) return;
    const stored = trailRecord.decode(encoded);
    this.digests = [...stored.digests];
    this.resynced = stored.resynced;
    this.epoch = stored.epoch;
    this.firstKept = stored.firstKept;
    for (const { number, bytes, hashes } of stored.parts) {
      this.parts.set(number, { bytes, hashes: hashes.slice() });
      this.bytes += bytes;
    }
  }

  /** Records a transaction's hash. `bytes`, its size in the owner's buffer, decides when old hashes are dropped. */
  add({ epoch, seq }: Stamp, hash: number, bytes: number): void {
    if (epoch !== this.epoch) this.clear();
    this.epoch = epoch;
    const number = Math.floor(seq / TXNS_PER_DIGEST);
    const part = this.parts.get(number) ?? this.begin(number);
    const at = (seq % TXNS_PER_DIGEST) * HASH_BYTES;
    const added = readU32be(part.hashes, at) === 0 ? bytes : 0;
    writeU32be(part.hashes, at, hash);
    part.bytes += added;
    this.bytes += added;
  }

  /** Drops all transaction hashes if the mirror's new state shows that a resync has started. */
  follow({ isJoined, applied }: MirrorPosition): void {
    if (isJoined || applied > 0) return;
    this.clear();
    this.resynced = NO_STAMP;
  }

  clear(): void {
    this.parts.clear();
    this.bytes = 0;
    this.firstKept = 0;
    this.digests = [];
  }

  encode(): Uint8Array {
    const { resynced, epoch, firstKept, digests } = this;
    const parts = [...this.parts].map(([number, part]) => ({ number, ...part }));
    return trailRecord.encode({ resynced, epoch, firstKept, digests, parts });
  }

  /** Builds the report for an owner, with the hashes of the transactions from sequence number `from` on. */
  report(from: number): TrailReport {
    const numbers = [...this.parts.keys()];
    const start = numbers.length === 0 ? 0 : Math.min(...numbers);
    const hashes = new Uint8Array(
      (Math.max(-1, ...numbers) + 1 - start) * TXNS_PER_DIGEST * HASH_BYTES,
    );
    for (const [number, part] of this.parts)
      hashes.set(part.hashes, (number - start) * TXNS_PER_DIGEST * HASH_BYTES);
    const first = Math.max(from, start * TXNS_PER_DIGEST);
    return {
      resynced: this.resynced,
      epoch: this.epoch,
      keptFrom: this.firstKept * TXNS_PER_DIGEST,
      digests: [...this.digests],
      first,
      hashes: hashes.subarray((first - start * TXNS_PER_DIGEST) * HASH_BYTES),
    };
  }

  private begin(number: number): Part {
    for (const [oldest, { bytes, hashes }] of [...this.parts].sort((a, b) => a[0] - b[0])) {
      // A gap that an earlier release left has no recorded cost, so the distance is checked too.
      const isNear = (number - oldest - 1) * TXNS_PER_DIGEST <= maxUnsyncedTxns(this.limits);
      if (isNear && this.bytes - bytes <= maxUnsyncedBytes(this.limits)) break;
      this.parts.delete(oldest);
      this.bytes -= bytes;
      // A digest of 0 marks the history before this part as unknown.
      if (oldest !== this.firstKept) this.digests = [0];
      this.digests.push(digestTrailPart(oldest, hashes));
      this.firstKept = oldest + 1;
    }
    this.digests = this.digests.slice(
      -2 * Math.ceil(maxUnsyncedTxns(this.limits) / TXNS_PER_DIGEST) - 1,
    );
    const part = { hashes: new Uint8Array(TXNS_PER_DIGEST * HASH_BYTES), bytes: 0 };
    this.parts.set(number, part);
    return part;
  }
}
