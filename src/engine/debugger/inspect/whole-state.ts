/**
 * The whole state of a node, decoded, and the difference between two such states. It reads the disk as it
 * is, so the node need not run.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { unlessFailed } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Detail } from "../../base/run-page.ts";
import { pluralized } from "../../base/text.ts";
import { Future, TaskScope } from "../../host/task.ts";
import type { SimFiles } from "../../sim/host/files.ts";
import { HostWorld } from "../../sim/host/world.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { DB_NAMES, type DiskImage } from "../../sim/world/disk.ts";
import { DAEMON } from "../../sim/world/process.ts";
import { treeCount, treeIterate } from "../../store/tree.ts";
import { segmentFile, segmentsIn } from "../../volume/mirror/journal.ts";
import {
  BLOCKS_RECORD,
  DIRECT_RECORD,
  POSITION_RECORD,
} from "../../volume/mirror/journal-record.ts";
import { type ReplayedRecord, recordsIn } from "../../volume/mirror/replay.ts";
import {
  appliedStampOf,
  type MirrorState,
  positionRecord,
  readMirrorState,
} from "../../volume/mirror/state-file.ts";
import { stampText } from "../../volume/stamp.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import { dataFileName, diskChanges, fileLines, storedValue } from "./changes.ts";
import { BLOCK_KINDS, detailOf, ITEMS_MAX, keyName, listOf } from "./decode.ts";
import { factsOf } from "./memory.ts";
import { processesOn } from "./node-state.ts";

/** The databases, with the small ones first that say whether the node may vote. */
const DBS = [...new Set(["accepts", "local", ...DB_NAMES] as const)];
export const STATE_PARTS = ["memory", ...DBS, "files", "mirrors", "chunks"] as const;
export type StatePart = (typeof STATE_PARTS)[number];

/** Facts by their names. */
type Facts = ReadonlyMap<string, string>;

export type WholeState = {
  readonly disk: DiskImage;
  /** The parts that are no rows or files of `disk`, in groups with a heading. */
  readonly groups: ReadonlyMap<string, { readonly part: StatePart; readonly facts: Facts }>;
};

export function wholeStateOf(world: AnyWorld, node: NodeId): WholeState {
  const groups = new Map<string, { part: StatePart; facts: Facts }>();
  for (const { name, core, writes } of processesOn(world, node)) {
    const facts = factsOf(core);
    if (writes.length > 0) facts.set("writes that are not durable yet", String(writes.length));
    groups.set(name === DAEMON ? "memory" : `memory of ${name}`, { part: "memory", facts });
  }
  for (const [path, files] of world instanceof HostWorld ? world.usedFolders(node) : []) {
    if (path.endsWith("volumes"))
      for (const folder of files.list("")) {
        const state = unlessFailed(() => readMirrorState(files, folder));
        if (state !== null)
          groups.set(`mirror ${path}/${folder}`, {
            part: "mirrors",
            facts: mirrorFacts(files, folder, state),
          });
      }
    else
      groups.set(`files of ${path}`, {
        part: "chunks",
        facts: new Map(filesIn(files, "").take(ITEMS_MAX)),
      });
  }
  return { disk: world.diskOf(node), groups };
}

function* filesIn(files: SimFiles, folder: string): Generator<[name: string, fact: string]> {
  for (const name of files.list(folder)) {
    const path = folder === "" ? name : `${folder}/${name}`;
    if (files.identity(path) === null) yield* filesIn(files, path);
    else
      yield [
        dataFileName(path),
        `${files.size(path)} bytes${files.isUnsynced(path) ? ", not synced" : ""}`,
      ];
  }
}

/** A mirror's last checkpoint, and what its journal has added since. */
function mirrorFacts(files: SimFiles, folder: string, state: MirrorState): Facts {
  const journal = new Map<string, string>();
  let { position } = state;
  for (const { record, isWhole } of journalOf(files, folder, state)) {
    if (record.type === POSITION_RECORD && isWhole) position = positionRecord.decode(record.body);
    if (record.type !== BLOCKS_RECORD && record.type !== DIRECT_RECORD) continue;
    if (isWhole) position = { ...position, applied: record.applied };
    const range = `[${record.first * BLOCK_BYTES}, ${(record.first + record.count) * BLOCK_BYTES})`;
    if (record.count > 0 && journal.size < ITEMS_MAX)
      journal.set(
        `transaction ${stampText(record)}, bytes ${range}`,
        isWhole ? String(BLOCK_KINDS[record.kind]) : "torn",
      );
  }
  return new Map([
    ["promised epoch", String(position.epoch)],
    ["copy", position.isJoined ? "complete" : "in a resync"],
    ["checkpoint at transaction", stampText(appliedStampOf(state.position))],
    ["journal up to transaction", stampText(appliedStampOf(position))],
    ...journal,
  ]);
}

type Journalled = { readonly record: ReplayedRecord; readonly isWhole: boolean };

function journalOf(files: SimFiles, folder: string, state: MirrorState): Journalled[] {
  // `files.read` would put an event on the world's agenda.
  const read: SimFiles["read"] = (file, at, into) => {
    const count = new Future<number>();
    count.resolve(files.readNow(file, at, into, 0, into.length));
    return count;
  };
  const first = Math.floor(state.replayFrom / state.segmentBytes);
  return segmentsIn(files, folder).flatMap((segment) => {
    const reading = recordsIn({ read }, segmentFile(folder, segment), segment, state);
    let found: Journalled[] = [];
    if (segment >= first)
      new TaskScope().run(reading, (records) => {
        found = records;
      });
    return found;
  });
}

export const stateDetails = (state: WholeState, parts: readonly StatePart[]): Detail[] =>
  parts.flatMap((part) => [...diskDetails(state.disk, part), ...groupDetails(state, part)]);

function diskDetails({ dbs, files }: DiskImage, part: StatePart): Detail[] {
  if (part === "files") {
    const items = treeIterate(files)
      .map(([path, bytes]) =>
        listOf(`${fromUtf8(path)}, ${bytes.length} bytes`, fileLines("", bytes)),
      )
      .toArray();
    return items.length === 0 ? [] : [{ text: "files", items }];
  }
  const db = DBS.find((name) => name === part);
  if (db === undefined || dbs[db] === null) return [];
  // The vote is the last row of its database, and the newest entries matter most.
  const rows = treeIterate(dbs[db], undefined, undefined, { reverse: db === "accepts" })
    .take(ITEMS_MAX)
    .map(([key, stored]) => ({
      ...detailOf(keyName(db, key), storedValue(db, key, stored)),
      key: keyName(db, key),
    }));
  const count = treeCount(dbs[db]);
  return [listOf(`${pluralized(count, "row")} of ${db}`, rows.toArray(), count)];
}

const groupDetails = ({ groups }: WholeState, wanted: StatePart): Detail[] =>
  [...groups].flatMap(([text, { part, facts }]) => {
    const items = [...facts].map(([name, value]) => ({ text: `${name}: ${value}` }));
    if (part !== wanted || items.length === 0) return [];
    return part === "memory" ? { text, items } : listOf(text, items);
  });

/** What differs. `-` is only in the first state, and `+` only in the second. */
export function stateDifferences(
  first: WholeState,
  second: WholeState,
  parts: readonly StatePart[],
): Detail[] {
  const groups = [...new Map([...first.groups, ...second.groups])].flatMap(([text, { part }]) => {
    if (!parts.includes(part)) return [];
    const [old, now] = [first.groups.get(text)?.facts, second.groups.get(text)?.facts];
    if (part === "memory" && (old === undefined || now === undefined))
      return { text: `${old === undefined ? "+" : "-"} ${text}` };
    const items = [...new Set([...(old?.keys() ?? []), ...(now?.keys() ?? [])])].flatMap((name) => {
      const [from, to] = [old?.get(name), now?.get(name)];
      if (from === to) return [];
      if (from !== undefined && to !== undefined) return { text: `~ ${name}: ${from} → ${to}` };
      return { text: from === undefined ? `+ ${name}: ${to}` : `- ${name}: ${from}` };
    });
    return items.length === 0 ? [] : listOf(text, items);
  });
  const narrowed = ({ dbs, files }: DiskImage): DiskImage => ({
    dbs: {
      ...dbs,
      ...Object.fromEntries(DBS.flatMap((db) => (parts.includes(db) ? [] : [[db, null]]))),
    },
    files: parts.includes("files") ? files : null,
  });
  return [...groups, ...diskChanges(narrowed(first.disk), narrowed(second.disk), "")];
}
