/**
 * The messages of the S3 service, tags 220 to 249. `table.command` carries one metadata change to the
 * Paxos leader (`s3/metadata/commands.ts` has its body). `chunk.*` moves object data between a gateway
 * and the chunk stores, on links of their own.
 */
import { fromHex, toHex } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import {
  bytes,
  type Field,
  fixed,
  flag,
  hashes,
  list,
  nullable,
  struct,
  text,
  u32,
  u53,
} from "./codec.ts";

/** The size limit of a metadata command. The largest one completes an upload of 10,000 parts. */
const COMMAND_BYTES_MAX = 4 * 1_024 * 1_024;
/** A block of 256 KiB and its checksum, and in a parity shard one more checksum. */
const BLOCK_BYTES_MAX = 256 * 1_024 + 16;
/** The most files that one chunk has on a node. */
const FILE_COUNT_MAX = 16;
const PROOF_BYTES_MAX = 160 * 1_024;
/** The maximum number of keys in one DeleteObjects request. */
export const DELETE_COUNT_MAX = 1_000;

/** The maximum number of audited buckets or versions in one command. */
export const AUDIT_ITEMS_MAX = 1_000;
/** The maximum number of audit log leaves in one message. Each is shorter than 256 bytes. */
export const LEAF_COUNT_MAX = 1_024;

/** A field that is bytes on the wire and on disk, and a hex string in memory. */
export function hex(length: number): Field<string> {
  const field = fixed(length);
  return {
    write(to, value) {
      const raw = fromHex(value);
      invariant(raw !== null, "an ID or hash is hex");
      field.write(to, raw);
    },
    read: (from, what) => toHex(field.read(from, what)),
  };
}

export const chunkId = hex(16);
/** The access that settings name travels as digests, so that the most that they can have fits one block. */
export const DECLARED_DIGEST_BYTES = 8;
export const declaredDigests = list(fixed(DECLARED_DIGEST_BYTES), 30_000);

const block = bytes(BLOCK_BYTES_MAX);
/** The outcome of an S3 change. `error` is an S3 error code or empty. `versionId` is empty without versioning. */
const effect = { error: text(64), versionId: text(16), isMarker: flag };

export const s3Requests = {
  "table.command": [220, { body: bytes(COMMAND_BYTES_MAX) }],
  /** Answered once this replica has the leader's newest version, or `minVersion` if `local`. */
  "table.read": [221, { local: flag, minVersion: u53 }],
  /**
   * Writes one block of a copy or a shard. The answer to the last block means that the whole file is durable.
   * A shard's last block is empty if the chunk ends before it.
   */
  "chunk.write": [222, { id: chunkId, index: u32, isLast: flag, block }],
  "chunk.abandon": [223, { id: chunkId }],
  "chunk.read": [224, { id: chunkId, index: u32 }],
  /** A reader found this node's copy damaged or missing. */
  "chunk.suspect": [225, { id: chunkId }],
  "chunk.ping": [226, {}],
  /** Acknowledged if this node's gateway serves requests. */
  "chunk.serves": [228, {}],
  /** Asks for the cluster secret. With `create`, a node that has none generates it. */
  "chunk.secret": [227, { create: flag }],
  /** Adds entries to the log at a storage node. Acknowledged once they have receipts. */
  "chunk.log-add": [229, { bundle: bytes(LEAF_COUNT_MAX * 256) }],
  /** Asks a frontend how many of these leaf hashes, from the first on, it has published. */
  "chunk.log-find": [230, { hashes: hashes(LEAF_COUNT_MAX), proves: flag }],
  /** Asks a voter for the time. */
  "chunk.clock": [231, {}],
  /** Asks which files a node has of a chunk without a row. It is sent only once some chunk has been coded. */
  "chunk.files": [232, { id: chunkId }],
  "chunk.report": [233, {}],
  /** Asks for the access that a node's settings name. */
  "chunk.declared": [234, {}],
  "chunk.room": [235, {}],
} as const;

export const s3Answers = {
  /** A node's release, and the size of its disks that take chunks. */
  "chunk.report-is": [233, { release: u32, capacityBytes: u53 }],
  /** `digests` is null until the node has applied its settings. */
  "chunk.declared-are": [234, { digests: nullable(declaredDigests) }],
  /** The bytes that chunks may still take, and whether the node refuses new ones. */
  "chunk.room-is": [235, { bytes: u53, isShort: flag }],
  "table.done": [
    240,
    { stamp: u53, timeMs: u53, ...effect, items: list(struct(effect), DELETE_COUNT_MAX) },
  ],
  "table.version": [241, { version: u53 }],
  "chunk.ack": [242, {}],
  "chunk.block": [243, { block: nullable(block) }],
  "chunk.secret-is": [244, { secret: nullable(fixed(32)) }],
  /** How many of the requested leaves are published, with the first leaf's inclusion proof if that was requested. */
  "chunk.log-has": [245, { count: u32, proof: text(PROOF_BYTES_MAX) }],
  /** A voter's time. `steadyMs` omits the wall clock's forward jumps since the node started. */
  "chunk.clock-is": [246, { wallMs: u53, steadyMs: u53 }],
  "chunk.files-are": [247, { ids: list(chunkId, FILE_COUNT_MAX) }],
} as const;
