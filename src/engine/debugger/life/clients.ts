/**
 * The steps of a life's clients, by kind of data. Each types a line, and notes what must then read back.
 */

import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import { contentText } from "../inspect/decode.ts";
import { ACCESS_STEPS } from "./access.ts";
import type { Life, Note } from "./life.ts";

const NAME_COUNT = 5;
const VOLUME_BLOCKS = [0, 1];
const VOLUMES_MAX = 3;
/** The sizes are those of an inline object, a row, a file and several stripes. */
const OBJECT_BYTES = [1, 400, 2_000, 9_000];

const objectIn = (life: Life, key: string): Note =>
  life.note(`object ${key}`, (via) => `get ${key} via=${via}`);

const keyIn = (life: Life, key: string, isEventual = false): Note =>
  life.note(`key ${key}`, (via) => `kv get ${key} at=${via}`, null, isEventual);

const blockText = (fill: number): string => contentText(new Uint8Array(BLOCK_BYTES).fill(fill));

/** The notes of the blocks of `VOLUME` or `VOLUME:SNAPSHOT`. */
function blocksIn(life: Life, name: string): Note[] {
  return VOLUME_BLOCKS.map((block) => {
    const range = `${name.replace(":", " ")} at=${block * BLOCK_BYTES}`;
    const read: Note["read"] = (via) =>
      name.includes(":") ? `snapshot read ${range}` : `read ${range} via=${via}`;
    return life.note(`block ${block} of ${name}`, read, blockText(0));
  });
}

/** The volumes or snapshots that are sure to exist. */
const namesIn = (life: Life, areSnapshots: boolean): string[] =>
  [...life.notes]
    .filter(([, { content, doubts }]) => content !== null && !doubts.has(null))
    .flatMap(([name]) => /^block 0 of (.*)/.exec(name)?.[1] ?? [])
    .filter((name) => name.includes(":") === areSnapshots);

export const anyVolume = (life: Life): string => life.pick("v", ...namesIn(life, false));

/** Runs a line that makes a new copy. One that is not acknowledged may be of any later state, so it gets no notes. */
function copy(life: Life, line: string, sources: readonly Note[], copies: () => Note[]): void {
  if (life.type(line).code !== null) return;
  for (const [at, note] of copies().entries()) {
    const { content, doubts } = sources[at] as Note;
    Object.assign(note, { content, doubts: new Set(doubts) });
  }
}

function rollBack(life: Life, snapshot: string, volume: string): void {
  const [sources, blocks] = [blocksIn(life, snapshot), blocksIn(life, volume)];
  const changes = blocks.map((note, at) => [note, sources[at]?.content ?? null] as const);
  life.write(`volume rollback ${snapshot}`, changes);
}

/** The S3 client compares the bytes, and the size tells one write from another. */
function putObject(life: Life, key = `o${life.below(NAME_COUNT)}`): boolean {
  const size = life.pick(...OBJECT_BYTES) + life.fresh();
  const line = `put ${key} ${size} via=${life.via()}${life.pick("", "", " class=reduced")}`;
  return life.write(line, [[objectIn(life, key), `${size} bytes`]]);
}

function uploadParts(life: Life): void {
  const key = `u${life.fresh()}`;
  const size = 3_000 + life.fresh();
  for (const step of ["begin", `part 1 ${size}`])
    if (life.type(`upload ${key} ${step} via=${life.via()}`).code !== null) return;
  life.write(`upload ${key} complete via=${life.via()}`, [[objectIn(life, key), `${size} bytes`]]);
}

function copyObject(life: Life): void {
  const [from, to] = [`o${life.below(NAME_COUNT)}`, `c${life.fresh()}`];
  const line = `copy ${from} ${to} via=${life.via()}`;
  copy(life, line, [objectIn(life, from)], () => [objectIn(life, to)]);
}

function deleteObject(life: Life): void {
  const key = `o${life.below(NAME_COUNT)}`;
  life.write(`rm ${key} via=${life.via()}`, [[objectIn(life, key), null]]);
}

function putKey(life: Life): boolean {
  const [key, value] = [`k${life.below(NAME_COUNT)}`, `x${life.fresh()}`];
  return life.write(`kv put ${key} ${value} at=${life.via()}`, [[keyIn(life, key), value]]);
}

function deleteKey(life: Life): void {
  const key = `k${life.below(NAME_COUNT)}`;
  life.write(`kv delete ${key} at=${life.via()}`, [[keyIn(life, key), null]]);
}

/** A long lease outlasts the life, and the key of a short one must go. */
function leaseKey(life: Life): void {
  const [key, value, ttl] = [`l${life.fresh()}`, `x${life.fresh()}`, life.pick("2s", "1h")];
  const note = keyIn(life, key, ttl === "2s");
  life.write(`kv put ${key} ${value} ttl=${ttl}`, [[note, ttl === "2s" ? null : value]]);
}

function writeBlock(life: Life, volume = anyVolume(life)): boolean {
  const [block, fill] = [life.pick(...VOLUME_BLOCKS), 1 + (life.fresh() % 255)];
  const where = `${volume} at=${block * BLOCK_BYTES} fill=${Uint8Array.of(fill).toHex()}`;
  const note = blocksIn(life, volume)[block] as Note;
  return life.write(`write ${where} fua via=${life.via()}`, [[note, blockText(fill)]]);
}

function takeSnapshot(life: Life): void {
  const [volume, name] = [anyVolume(life), `s${life.fresh()}`];
  const line = `snapshot take ${volume} ${name}`;
  copy(life, line, blocksIn(life, volume), () => blocksIn(life, `${volume}:${name}`));
}

function useSnapshot(life: Life): void {
  const snapshots = namesIn(life, true);
  if (snapshots.length === 0) return;
  const snapshot = life.pick(...snapshots);
  const [volume = "", clone] = [snapshot.split(":")[0], `w${life.fresh()}`];
  const action = life.pick("clone", "rollback", "delete");
  if (action === "rollback") rollBack(life, snapshot, volume);
  else if (action === "clone" && namesIn(life, false).length < VOLUMES_MAX)
    copy(
      life,
      `volume clone ${snapshot} ${clone} --answer applied --shared`,
      blocksIn(life, snapshot),
      () => blocksIn(life, clone),
    );
  else
    life.write(
      `volume snapshot delete ${snapshot}`,
      blocksIn(life, snapshot).map((note) => [note, null]),
    );
}

const ENTRY_NOTE = "entry ";
export const isEntryNote = (name: string): boolean => name.startsWith(ENTRY_NOTE);

/** An entry without a receipt may or may not reach the log, so it gets no note. */
function addEntry(life: Life): boolean {
  const text = `e${life.fresh()}`;
  const storage = life.pick(...life.sim.log.scenario.shape.storages);
  const hasReceipt = life.type(`add ${storage} text=${text}`).code === null;
  if (hasReceipt) life.note(ENTRY_NOTE + text, () => "log tail text from=0", text, true);
  return hasReceipt;
}

/** One write to each service. Each returns whether it was acknowledged. */
export const SERVICE_WRITES: readonly ((life: Life) => boolean)[] = [
  putKey,
  putObject,
  writeBlock,
  addEntry,
];

export const CLIENT_STEPS: Readonly<Record<string, readonly ((life: Life) => unknown)[]>> = {
  objects: [putObject, putObject, putObject, uploadParts, copyObject, deleteObject],
  keys: [putKey, putKey, deleteKey, leaseKey],
  blocks: [writeBlock],
  snapshots: [writeBlock, writeBlock, takeSnapshot, useSnapshot, useSnapshot],
  entries: [addEntry],
  access: ACCESS_STEPS,
};
