/**
 * The file `trail.N`: a mirror's trail as it was at journal offset N. Only a state that replays from N
 * reads it, so it is ignored after a checkpoint of an earlier release, which does not know it.
 */
import type { Task } from "../../host/task.ts";
import { record } from "../../wire/record.ts";
import { type MirrorState, readSealed, sealed } from "./state-file.ts";
import type { BlockStore, MirrorContext } from "./store.ts";
import { Trail, trailFields } from "./trail.ts";

const FORMAT = 1;
const trailRecord = record("mirror trail", trailFields, FORMAT);

const nameOf = (offset: number): string => `trail.${offset}`;
const seedOf = (salt: number, offset: number): number => (salt ^ offset) >>> 0;

/** The trail is empty if its file is missing or damaged. */
export function readTrail({ host, folder }: MirrorContext, state: MirrorState): Trail {
  const file = `${folder}/${nameOf(state.replayFrom)}`;
  const raw = readSealed(host.files, file, seedOf(state.salt, state.replayFrom));
  host.files.release(file);
  return new Trail(host.limits, raw?.[0] === FORMAT ? trailRecord.decode(raw) : null);
}

/** The file's content for the present end of the journal. */
export const encodeTrail = ({ trail, state, journal }: BlockStore): Uint8Array =>
  sealed(trailRecord.encode(trail.stored()), seedOf(state.salt, journal.end));

/** Leaves the file to be synced with the extents. Returns false if the disk is full. */
export function* writeTrail(store: BlockStore, offset: number, raw: Uint8Array): Task<boolean> {
  if (offset === store.state.replayFrom) return true;
  yield* removeOtherTrails(store);
  const file = `${store.folder}/${nameOf(offset)}`;
  if (!(yield* store.writes.attempt(file, 0, raw))) return false;
  store.extents.unsynced.add(file);
  return true;
}

/** Removes the files that the state does not name. */
export function* removeOtherTrails({ host, writes, folder, state }: BlockStore): Task {
  for (const name of host.files.list(folder))
    if (name === nameOf(state.replayFrom)) host.files.release(`${folder}/${name}`);
    else if (/^trail\.\d+$/.test(name))
      yield* writes.track(host.files.removeLater(`${folder}/${name}`));
}
