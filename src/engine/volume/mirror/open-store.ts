/**
 * Opens a mirror's folder and recovers it, or creates it.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { NO_BODY } from "../../wire/volume-messages.ts";
import { compareStamps, NO_STAMP } from "../stamp.ts";
import { BlockTable } from "./block-table.ts";
import { Extents } from "./extents.ts";
import { removeMirrorFiles } from "./folder.ts";
import { newSegmentBytes, segmentFile } from "./journal.ts";
import {
  BLOCKS_RECORD,
  DIRECT_RECORD,
  HASH_RECORD,
  POSITION_RECORD,
  RESYNC_RECORD,
} from "./journal-record.ts";
import { type ReplayedRecord, replay } from "./replay.ts";
import {
  hasStateFiles,
  type MirrorPosition,
  type MirrorState,
  positionRecord,
  readMirrorState,
  writeMirrorState,
} from "./state-file.ts";
import { applyToTable, BlockStore, type MirrorContext, type VolumeIdentity } from "./store.ts";
import { TxnTrail } from "./trail.ts";

/** Opens and recovers a mirror's store, or creates it. Throws STORE_FULL, STORE_CORRUPT, NOT_ALLOWED. */
export function* openStore(
  context: MirrorContext,
  volume: VolumeIdentity,
): Task<{ store: BlockStore; isDamaged: boolean }> {
  const { host, budget, writes, folder } = context;
  const found = readMirrorState(host.files, folder);
  const state = found ?? (yield* createState(context, volume));
  if (state.volume !== volume.id)
    throw new EngineError(
      "NOT_ALLOWED",
      `volumes/${folder} on ${host.self} holds another volume of the same name; move it away`,
    );
  // A killed checkpoint may have left this state in the page cache, or in one copy only. Both must
  // have it durably before the segments that it makes unnecessary are recycled.
  if (found !== null && !(yield* writeMirrorState(host.files, writes, folder, found)))
    throw new EngineError("STORE_FULL", `no space left for the state of volumes/${folder}`);
  const table = new BlockTable(host.files, budget, folder, state.extents);
  const extents = new Extents(host, folder, table);
  const trail = new TxnTrail(host.limits, state.trail ?? NO_BODY);
  let hash: ReplayedRecord | null = null;
  let placedEnd = 0;
  let position: MirrorPosition = { ...state.position };
  const { end, isDamaged } = yield* replay(context, state, extents, (record) => {
    // A hash counts only if its transaction follows. A sync in between shows that a crash lost the
    // transaction.
    if (hash !== null && record.synced <= hash.offset) trail.add(hash, hash.first, hash.count);
    hash = record.type === HASH_RECORD ? record : null;
    if (record.type === RESYNC_RECORD) trail.resynced = { epoch: record.epoch, seq: record.seq };
    if (record.type === POSITION_RECORD) {
      position = { ...positionRecord.decode(record.body) };
      trail.follow(position);
    }
    if (record.type !== BLOCKS_RECORD && record.type !== DIRECT_RECORD) return;
    if (record.type === DIRECT_RECORD) placedEnd = record.offset + 1;
    applyToTable(table, record, record.offset, record.slot);
    position.applied = record.applied;
    position.allocatedBlocks = record.allocatedBlocks;
    if (compareStamps(record, position.top) > 0)
      position.top = { epoch: record.epoch, seq: record.seq };
  });
  table.hasSlots = state.spare !== null;
  // An interrupted write or checkpoint may have left an unused slot allocated in a changed page.
  for (const page of state.spare === null ? [] : [...state.spare, ...table.dirty.keys()])
    table.addSpare(page);
  const store = new BlockStore(context, state, { table, extents, trail, position, end });
  store.journal.placedEnd = placedEnd;
  // Without its transaction hashes, a mirror that has diverged could look like one that is merely
  // ahead.
  return { store, isDamaged: isDamaged || state.trail === null };
}

function* createState(
  context: MirrorContext,
  { id, name, sizeBytes }: VolumeIdentity,
): Task<MirrorState> {
  const { host, budget, writes } = context;
  const { files, limits } = host;
  if (hasStateFiles(files, name))
    throw new EngineError(
      "STORE_CORRUPT",
      `both state files of volumes/${name} on ${host.self} are damaged; move the folder away to get a full copy`,
    );
  removeMirrorFiles(files, name); // left by a creation that was interrupted
  const state: MirrorState = {
    volume: id,
    sizeBytes,
    salt: host.random() >>> 0,
    segmentBytes: limits.segmentBytes,
    replayFrom: limits.segmentBytes,
    position: {
      incarnation: host.random(),
      epoch: 0,
      session: 0,
      isJoined: true,
      base: NO_STAMP,
      applied: 0,
      top: NO_STAMP,
      allocatedBlocks: 0,
    },
    extents: [],
    spare: null,
    trail: NO_BODY,
  };
  const segment = segmentFile(name, 1);
  const fileBytes = newSegmentBytes(limits.segmentBytes);
  if (budget.roomBytes() >= fileBytes && files.allocateNow(segment, fileBytes)) {
    yield* files.sync(segment);
    if (yield* writeMirrorState(files, writes, name, state)) return state;
  }
  removeMirrorFiles(files, name);
  throw new EngineError("STORE_FULL", `no space left on ${host.self} for a mirror of ${name}`);
}
