/**
 * The store sync messages as field tables: wire tags 60–78 and 160–179 (docs/design/store-sync.md).
 * SYNC_REQ is answered by SYNC_GRANT, HOLD_REQ and HOLD_RENEW by HOLD_ACK, SYNC_START and CHUNK by
 * CHUNK_ACK, RECENT_REQ by RECENT, VERIFY_REQ by VERIFY, RANGE_REQ by RANGE_DIGESTS, RANGE_WANT by
 * RANGE_ROWS, and the rest by `sync.noted`. Any request may instead get `sync.aborted` (refused) or
 * `sync.no-transfer` (unknown transfer).
 */
import { bytes, fixed, flag, list, nullable, struct, text, u8, u32, u53 } from "./codec.ts";

const KEY_BYTES_MAX = 1_024;
/** The size limit of an encoded batch, the same as in store/batch.ts. */
const BATCH_BYTES_MAX = 8 * 1_024 * 1_024;
/** The most versions in one RECENT message, which is also limited to 1 MiB unless it has only one. */
export const SYNC_RECENT_COUNT_MAX = 1_024;
/** Top-level digests in one VERIFY: the root's children, or none where there are more. */
export const TOP_DIGESTS_MAX = 256;
const DIGEST_BYTES = 16;
/** Limit on the digest tree nodes in one request of a delta copy. */
export const DELTA_NODES_MAX = 256;
/** The limit on a digest node's children or rows, which average 16. A tree that exceeds it is copied in full. */
export const RANGE_CHILDREN_MAX = 4_096;
/** Length of one row's digest, which is salted with the transfer ID. */
export const ROW_DIGEST_BYTES = 8;
/** The values of `mode` in `sync.req`: copy the whole store, or only the rows that differ. */
export const MODE_FULL = 0;
export const MODE_DELTA = 1;

/** As in `paxos-messages.ts`: the cluster, the sender's epoch, and the ID of the sender's disk. */
const scope = { cluster: fixed(8), epoch: u53, birth: fixed(8) };
/** A random ID for each granted transfer. A message with another ID is dropped and traced. */
const transfer = fixed(8);
const hash = fixed(32);
const reason = text(32);
const key = bytes(KEY_BYTES_MAX);
/** Limits on one chunk, and on all chunks in flight. */
const limits = struct({ chunkBytes: u32, chunkKeys: u32, windowChunks: u32, windowBytes: u32 });

export const syncRequests = {
  /**
   * Requests a copy of the store. `resume` describes a partial copy: its oldest snapshot's version and
   * chain hash, its newest version, and its first missing key (null if none).
   */
  "sync.req": [
    60,
    {
      ...scope,
      mode: u8,
      last: u53,
      floor: u53,
      resume: nullable(
        struct({ oldest: u53, oldestHash: hash, version: u53, cursor: nullable(key) }),
      ),
      limits,
    },
  ],
  "hold.req": [61, { ...scope, hold: fixed(8), lowest: u53, leaseMs: u32 }],
  "hold.renew": [
    62,
    { ...scope, hold: fixed(8), lowest: u53, leaseMs: u32, bytes: u53, ending: flag },
  ],
  "hold.release": [63, { ...scope, hold: fixed(8), reason }],
  /** Announces the snapshot that the provider will send. `keys` and `bytes` are estimates of its size. */
  "sync.start": [
    64,
    { ...scope, transfer, version: u53, hash, first: u53, keys: u53, bytes: u53, limits },
  ],
  /**
   * All rows in `[lo, hi)`, or to the end if `hi` is null. Absent keys are deleted. `digest` covers all
   * chunks so far.
   */
  "sync.chunk": [
    65,
    {
      ...scope,
      transfer,
      number: u53,
      lo: key,
      hi: nullable(key),
      batch: bytes(BATCH_BYTES_MAX),
      digest: hash,
      last: flag,
      root: nullable(fixed(DIGEST_BYTES)),
    },
  ],
  "sync.recent-req": [66, { ...scope, transfer, from: u53 }],
  "sync.verify-req": [67, { ...scope, transfer }],
  "sync.done": [68, { ...scope, transfer, version: u53 }],
  "sync.keepalive": [69, { ...scope, transfer }],
  "sync.abort": [70, { ...scope, transfer, reason }],
  /**
   * Requests the children of nodes on one level of the tree at `version`, each named by its last
   * key. With no nodes named, it requests the root.
   */
  "sync.range-req": [
    71,
    { ...scope, transfer, version: u53, level: u8, ends: list(key, DELTA_NODES_MAX) },
  ],
  /** Requests rows of digest tree leaves, by their positions in the lists of `sync.range-digests`. */
  "sync.range-want": [
    72,
    {
      ...scope,
      transfer,
      version: u53,
      runs: list(struct({ end: key, items: list(u32, RANGE_CHILDREN_MAX) }), DELTA_NODES_MAX),
    },
  ],
} as const;

export const syncAnswers = {
  /** Grants a transfer. With `resumes`, the copy continues from the requested cursor; otherwise it starts over. */
  "sync.grant": [160, { ...scope, transfer, resumes: flag, limits }],
  "sync.aborted": [161, { ...scope, transfer, reason, retryAfterMs: u32 }],
  "hold.ack": [162, { ...scope, hold: fixed(8), first: u53, last: u53, leaseMs: u32 }],
  "hold.refused": [163, { ...scope, hold: fixed(8), reason, retryAfterMs: u32 }],
  /**
   * The highest durable chunk, the first key that is missing (null: none), and the free window. Number
   * 0: cleared and ready.
   */
  "sync.chunk-ack": [
    164,
    { ...scope, transfer, number: u53, cursor: nullable(key), chunks: u32, bytes: u32 },
  ],
  "sync.recent": [
    165,
    {
      ...scope,
      transfer,
      from: u53,
      last: u53,
      batches: list(bytes(BATCH_BYTES_MAX), SYNC_RECENT_COUNT_MAX),
    },
  ],
  "sync.verify": [
    166,
    {
      ...scope,
      transfer,
      version: u53,
      root: fixed(DIGEST_BYTES),
      top: list(struct({ end: key, digest: fixed(DIGEST_BYTES) }), TOP_DIGESTS_MAX),
    },
  ],
  "sync.noted": [167, { ...scope, transfer }],
  "sync.no-transfer": [168, { ...scope, transfer }],
  /** Answers as many requested tree nodes as fit, with their children on `level` or a leaf's 8-byte row digests. */
  "sync.range-digests": [
    169,
    {
      ...scope,
      transfer,
      version: u53,
      level: u8,
      groups: list(
        struct({
          nodes: list(struct({ end: key, digest: fixed(DIGEST_BYTES) }), RANGE_CHILDREN_MAX),
          items: bytes(RANGE_CHILDREN_MAX * ROW_DIGEST_BYTES),
        }),
        DELTA_NODES_MAX,
      ),
    },
  ],
  /** The rows that `sync.range-want` requested, in order, as many as fit. */
  "sync.range-rows": [170, { ...scope, transfer, version: u53, batch: bytes(BATCH_BYTES_MAX) }],
} as const;
