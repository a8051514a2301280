/**
 * The messages of block volumes (docs/design/volumes.md), tags 200 to 219.
 * `volumeRequests` and `volumeAnswers` read and change volume maps through Paxos.
 * `volumeMessages` are one-way messages on the volume links, which have a table of their own.
 */
import { EngineError } from "../base/errors.ts";
import {
  bytes,
  type Field,
  flag,
  type Infer,
  list,
  type MessageOf,
  messages,
  nullable,
  struct,
  text,
  u8,
  u32,
  u53,
  ZERO_COPY_BYTES_MIN,
} from "./codec.ts";
import { clientMessages } from "./volume-client-messages.ts";
import {
  blockField,
  type LayerTree,
  SNAPSHOTS_MAX,
  type SnapshotSchedule,
  scheduleField,
  stampField,
  treeField,
} from "./volume-layers.ts";

export const BLOCK_BYTES = 4_096;
export const SUM_BYTES = 4;
export const VOLUMES_MAX = 256;
export const MIRRORS_MAX = 9;
export const HISTORY_MAX = 64;
export const DETACHED_MAX = 64;
/** The maximum number of runs, ranges or extents in one message. */
export const ITEMS_MAX = 4_096;
/** The maximum number of blocks in a run with data (1 MiB), and in a run without (32 MiB). */
export const DATA_BLOCKS_MAX = 256;
export const EMPTY_BLOCKS_MAX = 8_192;
const JSON_BYTES_MAX = 4 * 1_024 * 1_024;
/** The padding of a probe that measures a link. */
export const PADDING_BYTES = 256 * 1_024;
const ENTRIES_BYTES_MAX = 1_024 * 1_024;
const TRAIL_BYTES_MAX = 4 * 1_024 * 1_024;
export const TRAIL_DIGESTS_MAX = 4_096;

/** What a block holds. `UNKNOWN`: this mirror has no good copy, and never serves it. */
export const HOLE = 0;
export const DATA = 1;
export const ZERO = 2;
export const UNKNOWN = 3;

/** Consecutive blocks of one kind, written by one transaction: the write itself, or a copy of its result. */
export type BlockRun = {
  readonly kind: number;
  readonly first: number;
  readonly count: number;
  readonly epoch: number;
  readonly seq: number;
  /** For `DATA`, one checksum for each block and then the blocks. Otherwise empty. */
  readonly body: Uint8Array;
};

export const NO_BODY: Uint8Array = new Uint8Array(0);
export const bodyBytes = (kind: number, count: number): number =>
  kind === DATA ? count * (SUM_BYTES + BLOCK_BYTES) : 0;

const run: Field<BlockRun> = {
  write(to, { kind, first, count, epoch, seq, body }) {
    to.u8(kind);
    blockField.write(to, first);
    to.u32(count);
    to.u32(epoch);
    to.u53(seq);
    to.raw(body);
  },
  read(from, what) {
    const kind = from.u8(what);
    const first = blockField.read(from, what);
    const count = from.u32(what);
    if (kind > UNKNOWN || count > (kind === DATA ? DATA_BLOCKS_MAX : EMPTY_BLOCKS_MAX))
      throw new EngineError("FRAME_CORRUPT", `${what}: a run of kind ${kind} with ${count} blocks`);
    const epoch = from.u32(what);
    const seq = from.u53(what);
    return { kind, first, count, epoch, seq, body: from.take(bodyBytes(kind, count), what) };
  },
};

const node = text(32);
const name = text(64);
const reason = text(1_024);
const runList = list(run, ITEMS_MAX);
const RUN_HEADER_BYTES = 21;
const runs: Field<readonly BlockRun[]> = {
  write(to, value) {
    if (value.every(({ body }) => body.length < ZERO_COPY_BYTES_MIN))
      to.expect(value.reduce((sum, { body }) => sum + RUN_HEADER_BYTES + body.length, 0));
    runList.write(to, value);
  },
  read: runList.read,
};
const ranges = list(struct({ first: blockField, count: u32 }), ITEMS_MAX);

const extents = list(struct({ kind: u8, count: u32 }), ITEMS_MAX);

const mapFields = {
  /** The volume's random ID. A volume that is recreated under the same name gets a new one. */
  id: u53,
  name,
  sizeBytes: u53,
  writeQuorum: u8,
  /** When a plain write is answered: `window`, `applied` or `durable`. */
  answer: text(8),
  /** The store version that created the volume. */
  created: u53,
  /** The map's version, which each change increments with a compare-and-swap. */
  version: u53,
  owner: node,
  /** The volume's epoch, which is 0 until the volume is first used. */
  epoch: u32,
  /** A random ID for each epoch, so that a rolled-back cluster cannot reuse an epoch number. */
  session: u53,
  /** The newest transaction that an acknowledged flush had covered when the map last changed. */
  flushed: stampField,
  /** The transaction from which each epoch started. Later transactions of older epochs were abandoned. */
  history: list(struct({ epoch: u32, from: stampField }), HISTORY_MAX),
  mirrors: list(
    struct({ node, isClean: flag, incarnation: u53, prefix: stampField, reason }),
    MIRRORS_MAX,
  ),
};
const clientHost = text(128);
const accessFields = {
  /** The client host that may write, or "" while none does. */
  holder: clientHost,
  /** The hosts that were cut off, and may only read. */
  detached: list(clientHost, DETACHED_MAX),
};
export type ExclusiveState = Infer<typeof accessFields>;
const planFields = {
  /** How many mirrors the volume wants at least, or 0 if its operator has yet to say. */
  mirrors: u8,
  /** The write quorum that the operator chose, or 0 for half the mirrors, rounded up. */
  writeQuorum: u8,
};
export type MirrorPlan = Infer<typeof planFields>;
/** The longest texts of a claim, by the names of their fields in a request. */
export const CLAIM_BYTES_MAX = { claim: 512, claimOrigin: 512, attachment: 128, machine: 253 };
export const FORMER_MAX = 32;
const attachment = text(CLAIM_BYTES_MAX.attachment);
const assignmentFields = {
  /** The name that `volume attach --identity` is given. */
  attachment,
  /** The name of the machine on which that attachment runs. */
  machine: text(CLAIM_BYTES_MAX.machine),
};
export type Assignment = Infer<typeof assignmentFields>;
const claimFields = {
  /** What the volume is for, such as the namespace and name of a Kubernetes claim. */
  name: nullable(text(CLAIM_BYTES_MAX.claim)),
  /** The text by which the volume's creator recognises a repeat of its request. */
  origin: nullable(text(CLAIM_BYTES_MAX.claimOrigin)),
  /** Whether the volume holds nobody's data yet, and so may be formatted. */
  isNew: flag,
  /** The snapshots that the volume had when it ceased to be new. */
  blankSnapshots: list(u53, SNAPSHOTS_MAX),
  assignment: nullable(struct(assignmentFields)),
  /** The digests of the latest attachments that have lost the volume, oldest first. */
  former: list(text(32), FORMER_MAX),
  /** The volume's newest transaction when its assignment last changed. */
  fence: stampField,
};
export type ClaimState = Infer<typeof claimFields>;
/**
 * A volume's replicated metadata. `exclusive` is set for an exclusive volume, and `tree` for one that
 * had a snapshot, grew or is a clone. `plan` is unset in a map from before 0.9.0.
 * `claim` is set for a volume to which only an assigned attachment may write, and `schedule` for
 * one whose owner takes snapshots by itself.
 */
export type VolumeMap = Infer<typeof mapFields> & {
  readonly exclusive?: ExclusiveState | undefined;
  readonly tree?: LayerTree | undefined;
  readonly plan?: MirrorPlan | undefined;
  readonly claim?: ClaimState | undefined;
  readonly schedule?: SnapshotSchedule | undefined;
};

/** Format 2 adds `exclusive`, format 3 `tree`, format 4 `plan` and `claim`, and format 5 `schedule`. */
export function volumeMapFormat({ schedule, plan, claim, tree, exclusive }: VolumeMap): number {
  if (schedule !== undefined) return 5;
  if (plan !== undefined || claim !== undefined) return 4;
  if (tree !== undefined) return 3;
  return exclusive === undefined ? 1 : 2;
}

const plainMap = struct(mapFields);
const access = struct(accessFields);
const anyAccess = nullable(access);
const anyTree = nullable(treeField);
const anyPlan = nullable(struct(planFields));
const anyClaim = nullable(struct(claimFields));
/** A map begins with its format, or in format 1 with a zero byte of its id. */
export const volumeMapField: Field<VolumeMap> = {
  write(to, value) {
    if (volumeMapFormat(value) > 1) to.u8(volumeMapFormat(value));
    plainMap.write(to, value);
    if (volumeMapFormat(value) >= 4) {
      anyAccess.write(to, value.exclusive ?? null);
      anyTree.write(to, value.tree ?? null);
      anyPlan.write(to, value.plan ?? null);
      anyClaim.write(to, value.claim ?? null);
      if (value.schedule !== undefined) scheduleField.write(to, value.schedule);
    } else if (value.tree !== undefined) {
      anyAccess.write(to, value.exclusive ?? null);
      treeField.write(to, value.tree);
    } else if (value.exclusive !== undefined) access.write(to, value.exclusive);
  },
  read(from, what) {
    if (![2, 3, 4, 5].includes(from.peek() ?? 0)) return plainMap.read(from, what);
    const format = from.u8(what);
    const plain = plainMap.read(from, what);
    if (format === 2) return { ...plain, exclusive: access.read(from, what) };
    const exclusive = anyAccess.read(from, what) ?? undefined;
    if (format === 3) return { ...plain, exclusive, tree: treeField.read(from, what) };
    const tree = anyTree.read(from, what) ?? undefined;
    const plan = anyPlan.read(from, what) ?? undefined;
    const claim = anyClaim.read(from, what) ?? undefined;
    const full = { ...plain, exclusive, tree, plan, claim };
    return format === 4 ? full : { ...full, schedule: scheduleField.read(from, what) };
  },
};
const map = volumeMapField;
const ids = list(u53, ITEMS_MAX);

export const volumeRequests = {
  "volume.create": [200, { map }],
  /** Compare-and-swap of a volume's map: it replaces the stored map only if that is exactly one version older. */
  "volume.swap": [201, { map }],
  "volume.delete": [202, { name, id: u53 }],
  /** Lists the volume maps. `stored` has the IDs of the volumes for which the requesting node has folders. */
  "volume.list": [203, { local: flag, stored: ids }],
  /** Retires an NBD export name, which may be empty, so that no other volume can take it; or frees it again. */
  "volume.retire": [206, { name, isRetired: flag }],
  "volume.name-req": [207, { local: flag, name }],
  /** Deletes a volume that is assigned to this attachment. `volume.delete` refuses an assigned one. */
  "volume.delete-assigned": [209, { name, id: u53, attachment }],
} as const;

export const volumeAnswers = {
  /** The map after the command, whether or not the command changed it. */
  "volume.map": [200, { map: nullable(map) }],
  /** All volume maps. `deleted` has the request's `stored` IDs that were deleted. `isUsed`: a volume ever existed. */
  "volume.maps": [
    201,
    { maps: list(map, VOLUMES_MAX), deleted: ids, isUsed: flag, readVersion: u53 },
  ],
  "volume.name": [202, { isRetired: flag }],
} as const;

/** `link` identifies one attachment. The mirror picks it at random, and forgets it on a restart or a new attach. */
const linked = { volume: u53, link: u53 };
/** The mirror echoes `sentMs`, from which the owner counts its lease. */
const beat = { epoch: u32, sentMs: u53, hasQuorum: flag };
const pressure = { roomBytes: u53, isBehind: flag, allocatedBlocks: u32 };
const call = { call: u53 };
const ping = { ...linked, ...beat };
const ack = {
  ...linked,
  sentMs: u53,
  applied: u53,
  durable: u53,
  ...pressure,
  entries: list(struct({ seq: u53, count: u32, status: text(8) }), ITEMS_MAX),
};

export const volumeMessages = messages({
  "volume.attach": [1, { volume: u53, name, sizeBytes: u53, session: u53, attempt: u53, ...beat }],
  "volume.attached": [
    2,
    {
      ...linked,
      attempt: u53,
      sentMs: u53,
      incarnation: u53,
      isJoined: flag,
      prefix: stampField,
      top: stampField,
      ...pressure,
    },
  ],
  /** A mirror refuses the link or attach attempt `link`. `promised` is 0 unless the owner's epoch is too old. */
  "volume.refused": [3, { ...linked, promised: u32, reason }],
  /** Sends transactions to a mirror. A resyncing mirror gets only those after the sequence number `cut`. */
  "volume.write": [4, { ...linked, ...beat, syncTo: u53, cut: u53, runs }],
  "volume.sync": [5, { ...linked, ...beat, syncTo: u53 }],
  "volume.ping": [6, ping],
  "volume.ack": [7, ack],
  /** Pings, or their acks, of many volumes. The links pack and unpack it. */
  "volume.beats": [
    51,
    { pings: list(struct(ping), ITEMS_MAX), acks: list(struct(ack), ITEMS_MAX) },
  ],
  "volume.release": [8, { ...linked }],

  // Calls to a mirror follow. A read-only call may pass link 0, which skips the check of the current
  // attachment.
  "volume.read": [20, { ...call, ...linked, ranges }],
  "volume.extents": [21, { ...call, ...linked, first: blockField, count: u32 }],
  "volume.sums": [22, { ...call, ...linked, first: blockField, count: u32, isDeep: flag }],
  /** Asks for the blocks from `first` on that are unknown, or were written by a transaction in `(after, upTo]`. */
  "volume.scan": [
    23,
    { ...call, ...linked, first: blockField, after: stampField, upTo: stampField },
  ],
  "volume.copy": [24, { ...call, ...linked, runs }],
  /** Starts a resync: the mirror forgets the blocks written after the transaction `base`. */
  "volume.reset": [25, { ...call, ...linked, base: stampField }],
  /** Ends a mirror's resync. `start` is the transaction from which the current epoch started. */
  "volume.join": [26, { ...call, ...linked, start: stampField, cut: u53 }],

  /** Starts a resync in which the mirror forgets only the writes that later epochs in `history` abandoned. */
  "volume.rewind": [50, { ...call, ...linked, base: stampField, history: mapFields.history }],
  /** Asks for the hashes of the mirror's latest transactions, from the one with this `seq` on. */
  "volume.trail-req": [52, { ...call, ...linked, from: u53 }],
  /** Asks a mirror to read blocks, and to return each block's transaction ID with a hash of its content. */
  "volume.hashes": [53, { ...call, ...linked, first: blockField, count: u32 }],

  // The following calls go between any two nodes, whatever their roles.
  "volume.poll": [30, { ...call, volume: u53 }],
  "volume.command": [31, { ...call, volume: u53, json: text(JSON_BYTES_MAX) }],
  "volume.wake": [32, { volume: u53 }],
  "volume.changed": [33, {}],
  /** Asks a volume's owner for blocks of a snapshot. */
  "volume.snapshot-read": [34, { ...call, volume: u53, snapshot: u53, first: u32, count: u32 }],
  /** Asks how a node is. With `passTo`, it first times a padded probe to that node. */
  "volume.probe": [35, { ...call, passTo: nullable(name), padding: bytes(PADDING_BYTES) }],

  // Replies to calls.
  "volume.done": [40, { ...call }],
  "volume.failed": [41, { ...call, reason }],
  "volume.data": [42, { ...call, runs }],
  "volume.kinds": [43, { ...call, extents }],
  /** Per-block checksums or hashes. `next` is the first later block that may ever have been written. */
  "volume.entries": [44, { ...call, entries: bytes(ENTRIES_BYTES_MAX), next: blockField }],
  "volume.ranges": [45, { ...call, ranges, next: blockField }],
  "volume.polled": [46, { ...call, hearsOwner: flag }],
  /** `arrivedUs` is on the replying node's clock. `passedUs` is the time of the probe to `passTo`. */
  "volume.probed": [
    54,
    {
      ...call,
      isStopping: flag,
      freeBytes: u53,
      arrivedUs: nullable(u53),
      passedUs: nullable(u53),
    },
  ],
  "volume.result": [47, { ...call, json: text(JSON_BYTES_MAX) }],
  /** The requested blocks of a snapshot. `data` is empty if they cannot be read. */
  "volume.blocks": [48, { ...call, data: bytes(DATA_BLOCKS_MAX * BLOCK_BYTES) }],
  /** A mirror's transaction hashes from `first` on. Of those before `keptFrom`, only the `digests` remain. */
  "volume.trail": [
    49,
    {
      ...call,
      resynced: stampField,
      epoch: u32,
      keptFrom: u53,
      digests: list(u32, TRAIL_DIGESTS_MAX),
      first: u53,
      hashes: bytes(TRAIL_BYTES_MAX),
    },
  ],

  ...clientMessages({ stamp: stampField, history: mapFields.history, extents }),
});
export type VolumeMessage = MessageOf<typeof volumeMessages>;
export type VolumeMessageOf<Kind extends VolumeMessage["kind"]> = Extract<
  VolumeMessage,
  { kind: Kind }
>;
