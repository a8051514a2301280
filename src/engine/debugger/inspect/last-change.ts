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
import { PAGE_BLOCKS, pageNumberOf } from "../../volume/mirror/table-page.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import { filePaths } from "../verbs/file-verbs.ts";
import type { History } from "../verbs/session-access.ts";
import {
  chunkNameOfFile,
  dataFileChange,
  fileChange,
  storedValue,
  valueChange,
} from "./changes.ts";
import { bytesText, detailOf, keyName, rowValue } from "./decode.ts";
import { blockTablesOf, factsOf, paxosStateOf } from "./memory.ts";
import { blockText, type DataFile, dataFilesOf, processesOn } from "./node-state.ts";
import { COMMAND_PREFIX } from "./why.ts";

/** One thing on a node. */
export type Probe<T = unknown> = {
  readonly name: string;
  /** The thing's state. It is undefined if the thing is absent, and null while it cannot be read. */
  read(world: AnyWorld): T | undefined | null;
  change(before: T | undefined, after: T | undefined): Detail;
  /** Says what a client would get, as in `is "v"`. It leaves out versions and times, which most faults shift. */
  summary?(state: T): string;
  /** The error if no node can read the thing, and it has never changed. */
  readonly closedText?: string;
};

export type LastChange = { readonly number: number; readonly detail: Detail };

const ROWS_SEARCHED_MAX = 100_000;

function decodedChange(before: unknown, after: unknown): Detail {
  if (before === undefined) return detailOf("+ new", after);
  return after === undefined ? detailOf("- gone", before) : valueChange("~ changed", before, after);
}

/** Reads the replicated store as the node would serve it: with the chosen versions that are not yet on its disk. */
function readStore<T>(world: AnyWorld, node: NodeId, read: (view: View) => T): T | null {
  const snap = new DiskSnapshot(world.diskOf(node), node);
  const [state] = processesOn(world, node).flatMap(({ core }) => paxosStateOf(core) ?? []);
  return unlessFailed(() =>
    read(state === undefined ? storedView(snap) : viewAt({ state, snap }, state.last)),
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
  const read = (view: View): unknown => {
    const found = view.get(rowKeys.bucket(bucket));
    const row = rowKeys.current(found === null ? 0 : bucketRow.decode(found.value).id, key);
    const value = view.get(row)?.value;
    return value && rowValue("replicated", row, value);
  };
  return {
    name: `object ${bucket}/${key}`,
    read: (world) => readStore(world, node, read),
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
  return { name: `row ${name}`, read, change: decodedChange };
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

/** Without a `volume`, it is the first whose mirror is open. */
export const blockProbe = (node: NodeId, volume: string | null, block: number): Probe<string> => ({
  name: `block ${block} of ${volume ?? "the volume"}, bytes [${block * BLOCK_BYTES}, ${(block + 1) * BLOCK_BYTES}),`,
  read(world) {
    const tables = processesOn(world, node).flatMap(({ core }) => blockTablesOf(core));
    const [, table] = tables.find(([name]) => name === (volume ?? name)) ?? [];
    const number = pageNumberOf(block);
    const page = table && (table.dirty.get(number) ?? unlessFailed(() => table.storedPage(number)));
    return page ? blockText(page.words, block % PAGE_BLOCKS) : null;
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
  const found = new Map<Probe, LastChange>();
  const isComplete = history.replay(history.first, ({ world }) => {
    const { causes } = world.trace;
    const states = probes.map((probe) => probe.read(world));
    let [lastBefore, command, request] = [causes.last, 0, 0];
    const cut = (): void => {
      const first = causes.at(lastBefore + 1);
      if (first?.text.startsWith(COMMAND_PREFIX) === true) command = first.number;
      // A verb's silent preparation records no event, so its changes are the command's.
      const number = request || (first?.number ?? command);
      for (const [at, probe] of probes.entries()) {
        const [before, now] = [states[at], probe.read(world)];
        if (now === null || Bun.deepEquals(before, now)) continue;
        if (before !== null) found.set(probe, { number, detail: probe.change(before, now) });
        states[at] = now;
      }
      [lastBefore, request] = [causes.last, 0];
    };
    return {
      isDone: false,
      cut,
      take: ({ kind, cause = 0 }) => (request ||= kind === "event" ? cause : 0),
      carry() {},
      defer() {},
    };
  });
  return isComplete ? found : null;
}
