/**
 * Compares two states of one node, and says what differs. `+` is new, `-` is gone, and `~` has changed.
 */
import { compareBytes, equalBytes, fromUtf8 } from "../../base/bytes.ts";
import type { Db } from "../../base/effects.ts";
import { unlessFailed } from "../../base/errors.ts";
import type { Detail } from "../../base/run-page.ts";
import { pluralized } from "../../base/text.ts";
import { chunkName } from "../../s3/metadata/schema.ts";
import { PAGE_BYTES } from "../../sim/host/base-files.ts";
import { applyFlush, DB_NAMES, type DiskImage } from "../../sim/world/disk.ts";
import { DAEMON } from "../../sim/world/process.ts";
import type { ByteTree, TreeNode } from "../../store/tree.ts";
import { decodeStored, payloadOf } from "../../store/value.ts";
import { PAGE_BLOCKS } from "../../volume/mirror/table-page.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import { detailOf, fieldsOf, ITEMS_MAX, keyName, listOf, rowValue, scalarText } from "./decode.ts";
import { blockText, type DataFile, type NodeState, type ProcessState } from "./node-state.ts";
import { timerText } from "./timer-names.ts";

/** The moment of the comparison, and the timer that has fired, if one has. */
type Moment = { readonly nowMs: number; readonly fired: string | undefined };
type Difference = { key: Uint8Array; old: Uint8Array | undefined; now: Uint8Array | undefined };

const namesIn = <Key>(...maps: readonly ReadonlyMap<Key, unknown>[]): Key[] => [
  ...new Set(maps.flatMap((map) => [...map.keys()])),
];
const listed = (text: string, items: readonly Detail[]): Detail[] =>
  items.length === 0 ? [] : [listOf(text, items)];

export const memoryChanges = (before: NodeState, after: NodeState, moment: Moment): Detail[] =>
  namesIn(before.processes, after.processes).flatMap((id) => {
    const [old, now] = [before.processes.get(id), after.processes.get(id)];
    if (old === undefined) return [{ text: `the process ${now?.name} starts` }];
    if (now === undefined) return [{ text: endText(old) }];
    const of = now.name === DAEMON ? "" : ` of ${now.name}`;
    const facts = namesIn(old.facts, now.facts).flatMap((name) => {
      const [from = "none", to = "none"] = [old.facts.get(name), now.facts.get(name)];
      return from === to ? [] : [{ text: `${name}: ${from} → ${to}` }];
    });
    return [
      ...listed(`memory${of}`, facts),
      ...listed(`timers${of}`, timerChanges(old, now, moment)),
    ];
  });

function endText({ name, timers }: ProcessState): string {
  return `the process ${name} ends${timers.size === 0 ? "" : ", and so do its timers"}`;
}

function timerChanges(old: ProcessState, now: ProcessState, { nowMs, fired }: Moment): Detail[] {
  return namesIn(old.timers, now.timers).flatMap((timer) => {
    const [from, to] = [timer === fired ? undefined : old.timers.get(timer), now.timers.get(timer)];
    if (from?.atMs === to?.atMs) return [];
    const [was, is] = [from, to].map((armed) => `${Math.max(0, (armed?.atMs ?? 0) - nowMs)}ms`);
    const change =
      from === undefined ? `+ in ${is}` : to === undefined ? "- cancelled" : `~ in ${was} → ${is}`;
    return [{ text: `${change}: ${timerText(timer)}` }];
  });
}

/** The changes of rows, files and blocks. */
export function dataChanges(before: NodeState, after: NodeState): Detail[] {
  const files = namesIn(before.dataFiles, after.dataFiles).flatMap((path) =>
    dataFileChange(path, before.dataFiles.get(path), after.dataFiles.get(path)),
  );
  return [
    ...diskChanges(before.disk, after.disk, ""),
    ...listed("blocks", blockChanges(before, after)),
    ...listed("data files", files),
  ];
}

/** What the writes that were queued in between will change, once they and the earlier ones are durable. */
export function queuedChanges(before: NodeState, after: NodeState): Detail[] {
  const writesOf = ({ processes }: NodeState) =>
    [...processes.values()].flatMap(({ writes }) => writes);
  const earlier = new Set(writesOf(before));
  if (writesOf(after).every((write) => earlier.has(write))) return [];
  const flushed = (disk: DiskImage, isEarlier: boolean): DiskImage =>
    writesOf(after)
      .filter((write) => earlier.has(write) === isEarlier)
      .flatMap(({ flushes, next }) => flushes.slice(next))
      .reduce((image, flush) => unlessFailed(() => applyFlush(image, flush)) ?? image, disk);
  const base = flushed(after.disk, true);
  return diskChanges(base, flushed(base, false), ", queued and not yet durable");
}

export function diskChanges(before: DiskImage, after: DiskImage, note: string): Detail[] {
  const rows = DB_NAMES.flatMap((db) => {
    const found = differences(before.dbs[db], after.dbs[db]).take(ITEMS_MAX).toArray();
    const count = `${found.length === ITEMS_MAX ? "the first " : ""}${pluralized(found.length, "row")}`;
    return listed(
      `${count} of ${db}${note}`,
      found.map((each) => rowChange(db, each)),
    );
  });
  const files = differences(before.files, after.files).map(fileChange).toArray();
  return [...rows, ...(files.length === 0 ? [] : [{ text: `files${note}`, items: files }])];
}

/** The keys whose values differ, in order. Subtrees that both trees share are skipped. */
function* differences(before: ByteTree, after: ByteTree): Generator<Difference> {
  type Entry = { readonly node: TreeNode; readonly isRow: boolean };
  const whole = (node: ByteTree): Entry[] => (node === null ? [] : [{ node, isRow: false }]);
  const sizeOf = (entry?: Entry): number =>
    entry === undefined || entry.isRow ? 0 : entry.node.count;
  const [olds, nows] = [whole(before), whole(after)];
  while (olds.length + nows.length > 0) {
    const [old, now] = [olds.at(-1), nows.at(-1)];
    if (old?.node === now?.node && old?.isRow === now?.isRow) {
      olds.pop();
      nows.pop();
    } else if (sizeOf(old) + sizeOf(now) > 0) {
      const stack = sizeOf(old) >= sizeOf(now) ? olds : nows;
      const { node } = stack.pop() as Entry;
      stack.push(...whole(node.right), { node, isRow: true }, ...whole(node.left));
    } else {
      const order =
        old === undefined ? 1 : now === undefined ? -1 : compareBytes(old.node.key, now.node.key);
      const [from, to] = [
        order <= 0 ? olds.pop()?.node : undefined,
        order >= 0 ? nows.pop()?.node : undefined,
      ];
      if (from === undefined || to === undefined || !equalBytes(from.value, to.value))
        yield { key: ((from ?? to) as TreeNode).key, old: from?.value, now: to?.value };
    }
  }
}

/** A row's decoded value, from its stored form. */
export const storedValue = (db: Db, key: Uint8Array, stored: Uint8Array): unknown =>
  unlessFailed(() => decodeStored(db, key, stored)) === null
    ? { kind: "damaged", bytes: payloadOf(stored) }
    : rowValue(db, key, payloadOf(stored));

function rowChange(db: Db, { key, old, now }: Difference): Detail {
  const name = keyName(db, key);
  const [from, to] = [old, now].map((stored) => stored && storedValue(db, key, stored));
  if (old === undefined) return detailOf(`+ ${name}`, to);
  return now === undefined ? detailOf(`- ${name}`, from) : valueChange(`~ ${name}`, from, to);
}

/** How a decoded value has changed. Of a record, only the fields that differ are given. */
export function valueChange(label: string, from: unknown, to: unknown): Detail {
  const [was, is] = [scalarText(from), scalarText(to)];
  if (was !== null && is !== null) return { text: `${label}: ${was} → ${is}` };
  const isRecord = (value: unknown): value is object => value?.constructor === Object;
  if (!isRecord(from) || !isRecord(to))
    return { text: `${label}:`, items: [detailOf("before", from), detailOf("after", to)] };
  const [olds, nows] = [fieldsOf(from), fieldsOf(to)];
  const [fields, items]: [string[], Detail[]] = [[], []];
  for (const name of namesIn(olds, nows)) {
    const pair = [olds.get(name), nows.get(name)] as const;
    if (Bun.deepEquals(...pair)) continue;
    const texts = pair.map(scalarText);
    if (texts.includes(null)) items.push(valueChange(name, ...pair));
    else fields.push(`${name}=${texts.join("→")}`);
  }
  return { text: `${label}:`, fields, items };
}

export function fileChange({ key, old, now }: Difference): Detail {
  const path = fromUtf8(key);
  if (old === undefined) return listOf(`+ ${path}, ${now?.length} bytes`, fileLines("+", now));
  if (now === undefined) return listOf(`- ${path}, ${old.length} bytes`, fileLines("-", old));
  const text = `~ ${path}, ${old.length} → ${now.length} bytes`;
  if (equalBytes(old, now.subarray(0, old.length)))
    return listOf(text, fileLines("+", now.subarray(old.length)));
  const [from, to] = [old, now].map((bytes) => recordIn(new TextDecoder().decode(bytes)));
  return listOf(
    text,
    from && to
      ? [valueChange("fields", from, to)]
      : [...fileLines("-", old), ...fileLines("+", now)],
  );
}

/** The lines of a file, each after a sign. */
export const fileLines = (sign: string, bytes: Uint8Array = new Uint8Array()): Detail[] =>
  new TextDecoder()
    .decode(bytes)
    .split("\n", ITEMS_MAX)
    .flatMap((line) => (line === "" ? [] : [lineChange(sign, line)]));

function lineChange(sign: string, line: string): Detail {
  const record = recordIn(line);
  return record === null
    ? { text: sign === "" ? line : `${sign} ${line}` }
    : { ...detailOf("", record), text: sign };
}

/** The record in a line or a file of the merge, or null if the text is not one JSON object. */
function recordIn(text: string): object | null {
  try {
    return text.startsWith("{") ? JSON.parse(text) : null;
  } catch {
    return null;
  }
}

/** The name of the chunk that a file holds, or null if it holds none. */
export function chunkNameOfFile(path: string): string | null {
  const [id] = /\b[\da-f]{32}\b/.exec(path) ?? [];
  return id === undefined ? null : chunkName(id);
}

export function dataFileName(path: string): string {
  const chunk = chunkNameOfFile(path);
  return chunk === null ? path : `${path}, of chunk ${chunk}`;
}

export function dataFileChange(path: string, before?: DataFile, now?: DataFile): Detail[] {
  const name = dataFileName(path);
  if (now === undefined) return [{ text: `- ${name}` }];
  // A file of a real cluster was there all along, though it is listed only from its first change on.
  const old = before ?? (now.base && { size: now.base.size, pages: new Map(), isUnsynced: false });
  const written = namesIn(old?.pages ?? new Map(), now.pages).filter((page) => {
    const [from, to] = [old?.pages.get(page), now.pages.get(page)];
    return from === undefined || to === undefined
      ? from !== to
      : from !== to && !equalBytes(from, to);
  });
  const first = written.reduce((a, b) => Math.min(a, b), Number.POSITIVE_INFINITY) * PAGE_BYTES;
  const end = Math.min(now.size, (written.reduce((a, b) => Math.max(a, b), 0) + 1) * PAGE_BYTES);
  const changes = [
    ...(old?.size === now.size
      ? []
      : [`${old === undefined ? "" : `${old.size} → `}${now.size} bytes`]),
    ...(old === undefined || first >= end ? [] : [`changed within [${first}, ${end})`]),
  ];
  if (changes.length === 0 && old?.isUnsynced === now.isUnsynced) return [];
  if (now.isUnsynced !== null) changes.push(now.isUnsynced ? "not synced" : "synced");
  return [{ text: `${old === undefined ? "+" : "~"} ${name}: ${changes.join(", ")}` }];
}

/** The blocks whose entries differ, in the mirrors that were open all along. Neighbours with the same change take one line. */
function blockChanges(before: NodeState, after: NodeState): Detail[] {
  const runs: { volume: string; first: number; end: number; text: string }[] = [];
  for (const [volume, { table, dirty }] of after.blocks) {
    const old = before.blocks.get(volume);
    for (const [page, words] of old?.table === table ? dirty : []) {
      const was = old?.dirty.get(page) ?? unlessFailed(() => table.storedPage(page).words);
      if (was === null || Bun.deepEquals(was, words)) continue;
      for (let index = 0; index < PAGE_BLOCKS; index++) {
        const [from, to] = [blockText(was, index), blockText(words, index)];
        if (from === to) continue;
        const [block, text, last] = [page * PAGE_BLOCKS + index, `${from} → ${to}`, runs.at(-1)];
        if (last?.volume === volume && last.end === block && last.text === text) last.end++;
        else runs.push({ volume, first: block, end: block + 1, text });
      }
    }
  }
  return runs.map(({ volume, first, end, text }) => ({
    text: `~ ${volume}, bytes [${first * BLOCK_BYTES}, ${end * BLOCK_BYTES}): ${text}`,
  }));
}
