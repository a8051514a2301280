/**
 * Finds the event that last changed a key, an object, a row, a file, a chunk or a block on one node. It
 * replays the session, and reads that one thing after every step.
 */
import { concatBytes, fromHex, utf8 } from "../../base/bytes.ts";
import { unlessFailed } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Detail } from "../../base/run-page.ts";
import { pluralized } from "../../base/text.ts";
import { inlineValueView } from "../../kv/stored.ts";
import { storedView, type View, viewAt } from "../../paxos/services/view.ts";
import { bucketRow, rowKeys } from "../../s3/metadata/schema.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { DB_NAMES, DiskSnapshot, readDiskFile } from "../../sim/world/disk.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { treeGet, treeIterate } from "../../store/tree.ts";
import { keyText } from "../../store/value.ts";
import { areaStart, headChain, SINGLE_LAYER } from "../../volume/layers/tree.ts";
import { PAGE_BLOCKS, pageNumberOf, stampAt } from "../../volume/mirror/table-page.ts";
import { compareStamps, type Stamp } from "../../volume/stamp.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import { filePaths } from "../verbs/file-verbs.ts";
import type { History } from "../verbs/session-access.ts";
import { isCommand, type Trail } from "./chain.ts";
import {
  chunkNameOfFile,
  dataFileChange,
  fileChange,
  storedValue,
  valueChange,
} from "./changes.ts";
import { bytesText, detailOf, keyName, rowValue } from "./decode.ts";
import { blockTablesOf, factsOf, paxosStateOf, volumeMapsOf } from "./memory.ts";
import { blockText, type DataFile, dataFilesOf, processesOn } from "./node-state.ts";
import { Origins } from "./origins.ts";

/** One thing on a node. */
export type Probe<T = unknown> = {
  readonly name: string;
  /** The thing's state. It is undefined if the thing is absent, and null while it cannot be read. */
  read(world: AnyWorld): T | undefined | null;
  change(before: T | undefined, after: T | undefined): Detail;
  /** The request that has written the thing's present state, if one has. */
  writer?(world: AnyWorld, origins: Origins): number | null | undefined;
  /** Says what a client would get, as in `is "v"`. It leaves out versions and times, which most faults shift. */
  summary?(state: T): string;
  /** The error if no node can read the thing, and it has never changed. */
  readonly closedText?: string;
};

export type LastChange = {
  readonly number: number;
  readonly detail: Detail;
  /** The way from the request that wrote the new state, or null if none did. */
  readonly trail: Trail | null;
};

const ROWS_SEARCHED_MAX = 100_000;

function decodedChange(before: unknown, after: unknown): Detail {
  if (before === undefined) return detailOf("+ new", after);
  return after === undefined ? detailOf("- gone", before) : valueChange("~ changed", before, after);
}

/** Reads the replicated store as the node would serve it: with the chosen versions that are not yet on its disk. */
function readStore<T>(
  world: AnyWorld,
  node: NodeId,
  read: (view: View, last: number) => T,
): T | null {
  const snap = new DiskSnapshot(world.diskOf(node), node);
  const [state] = processesOn(world, node).flatMap(({ core }) => paxosStateOf(core) ?? []);
  return unlessFailed(() =>
    state === undefined
      ? read(storedView(snap), 0)
      : read(viewAt({ state, snap }, state.last), state.last),
  );
}

export const keyProbe = (node: NodeId, key: string): Probe => ({
  name: `key ${key}`,
  read: (world) =>
    readStore(world, node, (view) => {
      const row = inlineValueView(view).get(replicatedKeys.kv(utf8(key)));
      // With the version, a write of the same value is a change too.
      return row === null ? undefined : { value: bytesText(row.value), version: row.version };
    }),
  writer: (world, { versions }) =>
    readStore(world, node, (view, last) =>
      versions.writerOf(inlineValueView(view), replicatedKeys.kv(utf8(key)), last),
    ),
  change(...states) {
    const [before = "absent", after = "absent"] = states.map(
      (state) => (state as { value: string } | undefined)?.value,
    );
    return { text: `${before} → ${after}` };
  },
  summary: (state) => `is ${(state as { value: string }).value}`,
});

export function objectProbe(node: NodeId, path: string): Probe {
  const [, bucket = "docs", key = path] = /^([^/]+)\/(.+)$/s.exec(path) ?? [];
  const rowIn = (view: View): Uint8Array => {
    const found = view.get(rowKeys.bucket(bucket));
    return rowKeys.current(found === null ? 0 : bucketRow.decode(found.value).id, key);
  };
  const read = (view: View): unknown => {
    const row = rowIn(view);
    const value = view.get(row)?.value;
    return value && rowValue("replicated", row, value);
  };
  return {
    name: `object ${bucket}/${key}`,
    read: (world) => readStore(world, node, read),
    writer: (world, { versions }) =>
      readStore(world, node, (view, last) => versions.writerOf(view, rowIn(view), last)),
    change: decodedChange,
    summary(row) {
      const { etag, size, isMarker } = row as { etag: string; size: number; isMarker: boolean };
      return isMarker ? "is deleted" : `has the ETag ${etag} and ${size} bytes`;
    },
  };
}

/** A row by the name that `show` or `store list` prints. One that is gone needs the name of `store list`. */
export function rowProbe(present: AnyWorld, node: NodeId, name: string): Probe {
  const { dbs } = present.diskOf(node);
  const [, text = name, digits = ""] = /^(.*\/|)0x([\da-f]+)$/.exec(name) ?? [];
  const named = DB_NAMES.values().flatMap((db) =>
    Iterator.from(treeIterate(dbs[db]))
      .take(ROWS_SEARCHED_MAX)
      .flatMap(([key]) => ([keyName(db, key), keyText(key)].includes(name) ? [key] : [])),
  );
  const key = named.next().value ?? concatBytes(utf8(text), fromHex(digits) ?? utf8(digits));
  const read = (world: AnyWorld): unknown => {
    for (const db of DB_NAMES) {
      const stored = treeGet(world.diskOf(node).dbs[db], key);
      if (stored !== undefined) return storedValue(db, key, stored);
    }
    return undefined;
  };
  const writer: Probe["writer"] = (world, { versions }) => {
    const view = storedView(new DiskSnapshot(world.diskOf(node), node));
    return readStore(world, node, (_, last) => versions.writerOf(view, key, last));
  };
  return { name: `row ${name}`, read, writer, change: decodedChange };
}

/** The files that a name may stand for, since its folder may be left out. One that is gone is taken to be of the merge. */
export function fileProbes(present: AnyWorld, node: NodeId, name: string): Probe[] {
  const isMeant = (path: string): boolean => `/${path}`.endsWith(`/${name}`);
  const paths = [...filePaths(present.diskOf(node)), ...dataFilesOf(present, node).keys()].filter(
    isMeant,
  );
  return (paths.length > 0 ? paths : [name.includes("/") ? name : `merge/${name}`]).map((path) =>
    /(^|\/)(volumes|chunks)\//.test(path) ? dataFileProbe(node, path) : mergeFileProbe(node, path),
  );
}

const mergeFileProbe = (node: NodeId, path: string): Probe<Uint8Array> => ({
  name: `file ${path}`,
  read: (world) => readDiskFile(world.diskOf(node), path),
  change: (old, now) => fileChange({ key: utf8(path), old, now }),
});

const dataFileProbe = (node: NodeId, path: string): Probe<Pick<DataFile, "size" | "pages">> => ({
  name: `file ${path}`,
  read(world) {
    const file = dataFilesOf(world, node).get(path);
    return file && { size: file.size, pages: file.pages };
  },
  change(...files) {
    const [old, now] = files.map((file) => file && { ...file, isUnsynced: null });
    return dataFileChange(path, old, now)[0] ?? { text: `~ ${path}` };
  },
});

/** A node's copy of a chunk, whichever file holds it. */
export const chunkProbe = (node: NodeId, name: string): Probe<Pick<DataFile, "size">> => ({
  name: `chunk ${name}`,
  read(world) {
    const paths = dataFilesOf(world, node).keys();
    const path = paths.find((each) => chunkNameOfFile(each) === name);
    return path === undefined ? undefined : dataFileProbe(node, path).read(world);
  },
  change(...files) {
    const [before, after] = files.map((file) =>
      file === undefined ? "absent" : pluralized(file.size, "byte"),
    );
    return { text: before === after ? `~ other content, still ${after}` : `${before} → ${after}` };
  },
});

/** One of the facts that `state NODE memory` lists, such as the leader. */
export const memoryProbe = (node: NodeId, name: string): Probe<string> => ({
  name: `"${name}" in the memory`,
  read(world) {
    const processes = processesOn(world, node);
    if (processes.length === 0) return null;
    return processes.flatMap(({ core }) => factsOf(core).get(name) ?? [])[0];
  },
  change: (before = "none", after = "none") => ({ text: `${before} → ${after}` }),
  summary: (value) => `is ${value}`,
});

type BlockEntry = { readonly text: string; readonly stamp: Stamp; readonly volumeId: number };

/** A block's entry in a mirror's table, from the highest layer that has written it. Null if it cannot be read. */
function entryOf(
  world: AnyWorld,
  node: NodeId,
  volume: string | null,
  block: number,
): BlockEntry | null {
  const tables = processesOn(world, node).flatMap(({ core }) => blockTablesOf(core));
  const [name, table] = tables.find(([name]) => name === (volume ?? name)) ?? [];
  // A mirror writes to a new layer before its own node has learned of it.
  const [map] = [...world.live()]
    .flatMap(({ core }) => volumeMapsOf(core))
    .filter((each) => each.name === name)
    .sort((a, b) => b.created - a.created || b.version - a.version);
  let entry: BlockEntry | null = null;
  for (const layer of headChain(map?.tree ?? SINGLE_LAYER)) {
    const [number, index] = [pageNumberOf(areaStart(layer) + block), block % PAGE_BLOCKS];
    const page = table && (table.dirty.get(number) ?? unlessFailed(() => table.storedPage(number)));
    if (!page) return null;
    const stamp = stampAt(page.words, index);
    entry = { text: blockText(page.words, index), stamp, volumeId: map?.id ?? 0 };
    if (compareStamps(stamp, layer.born) > 0) break;
  }
  return entry;
}

/** Without a `volume`, it is the first whose mirror is open. */
export const blockProbe = (node: NodeId, volume: string | null, block: number): Probe<string> => ({
  name: `block ${block} of ${volume ?? "the volume"}, bytes [${block * BLOCK_BYTES}, ${(block + 1) * BLOCK_BYTES}),`,
  read: (world) => entryOf(world, node, volume, block)?.text ?? null,
  writer(world, { transactions }) {
    const entry = entryOf(world, node, volume, block);
    return entry && transactions.requestOf(entry.volumeId, entry.stamp);
  },
  change: (before, after) => ({ text: `${before} → ${after}` }),
  summary: (text) => `is ${text}`,
  closedText: "no mirror is open; that takes a running node, and a volume that a client has used",
});

/** The last change of each probe that has changed, or null if the replay was interrupted. */
export function lastChanges(
  history: History,
  probes: readonly Probe[],
): Map<Probe, LastChange> | null {
  const found = new Map<Probe, Omit<LastChange, "trail"> & { writer: number | null }>();
  let trailOf: (request: number) => Trail | null = () => null;
  const isComplete = history.replay(history.first, ({ world }) => {
    const { causes } = world.trace;
    const origins = new Origins(world);
    trailOf = (request) => origins.trailOf(request);
    const states = probes.map((probe) => probe.read(world));
    let [lastBefore, command, request] = [causes.last, 0, 0];
    const cut = (): void => {
      origins.cut();
      const first = causes.at(lastBefore + 1);
      if (first !== null && isCommand(first)) command = first.number;
      // A verb's silent preparation records no event, so its changes are the command's.
      const number = request || (first?.number ?? command);
      for (const [at, probe] of probes.entries()) {
        const [before, now] = [states[at], probe.read(world)];
        if (now === null || Bun.deepEquals(before, now)) continue;
        const writer = probe.writer?.(world, origins) ?? null;
        if (before !== null)
          found.set(probe, { number, writer, detail: probe.change(before, now) });
        states[at] = now;
      }
      [lastBefore, request] = [causes.last, 0];
    };
    return {
      isDone: false,
      cut,
      take(item) {
        origins.take(item);
        if (item.kind === "event") request ||= item.cause ?? 0;
      },
      carry() {},
      defer() {},
    };
  });
  const changes = found
    .entries()
    .map(([probe, { writer, ...change }]): [Probe, LastChange] => [
      probe,
      { ...change, trail: writer === null ? null : trailOf(writer) },
    ]);
  return isComplete ? new Map(changes) : null;
}
