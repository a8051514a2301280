/**
 * Merge verbs for faults and operator responses: settings, lying secondaries, and damaged
 * rows and files. They change the world without telling the cores, and the scenario shows how the
 * cores react.
 */
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { LogId, NodeId } from "../../base/ids.ts";
import { BUNDLE_WIDTH } from "../../log/format/entry.ts";
import { statusLine, withTrace } from "../../sim/log/report.ts";
import type { MergeOverrides } from "../../sim/log/scripted.ts";
import { type DiskImage, flipBit, readDiskFile, setFile } from "../../sim/world/disk.ts";
import { runNow } from "../../sim/world/steer.ts";
import { logKeys } from "../../store/keys.ts";
import { treeGet, treePut } from "../../store/tree.ts";
import { encodeStored, payloadOf } from "../../store/value.ts";
import type { VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import { findNodeInRole, type MergeSim } from "./verbs.ts";

/**
 * The default bit to flip: past the format and length bytes, where damage would be obvious, and within
 * the digits that scenarios print.
 */
const BIT = 24;

export const mergeFaultVerbs: readonly Verb<MergeSim>[] = [
  {
    name: "knob",
    usages: [
      "[NODE…] [backupquorum=N] [quorum=N] [storagequorum=N] [cosign=prefer|require] [promise=MS] [epoch=N]",
    ],
    example: "knob quorum=2",
    summary: "change settings on some or all nodes, which then restart",
    run: (sim, words) => knob(sim, words),
  },
  {
    name: "liar",
    usages: ["NODE on", "NODE off"],
    example: "liar s1 on",
    summary: "make a secondary report wrong roots, or stop it from lying",
    run({ scenario }, words) {
      const id = findNodeInRole(scenario.shape.secondaries, words.text("node"), "secondary");
      const isOn = words.either("on", "off");
      words.done();
      if (isOn) scenario.liars.add(id);
      else scenario.liars.delete(id);
      return [`${id}: ${isOn ? "answers roots that it makes up" : "answers what it computes"}`];
    },
  },
  {
    name: "space",
    usages: ["NODE low", "NODE enough"],
    example: "space a low",
    summary: "tell a node's storage role that disk space is low, or sufficient again",
    run({ scenario }, words) {
      const node = findNodeInRole(scenario.shape.storages, words.text("node"), "storage node");
      const low = words.either("low", "enough");
      words.done();
      return withTrace(scenario, () => {
        scenario.world.request(node, { kind: "space", low });
        runNow(scenario.world);
        return [];
      });
    },
  },
  {
    name: "flip",
    usages: ["NODE entry=INDEX [bit=N]", "NODE tile=L/N [bit=N]", "NODE seq=FIRST [bit=N]"],
    example: "flip f entry=7",
    summary:
      "flip one bit in the row of an entry, a tile, or a storage node's entries from a sequence number on; the checksum detects it",
    run: (sim, words) =>
      damage(sim, words, (disk, key, bit) => flipBit(disk, "log", key, bit), "flipped"),
  },
  {
    name: "forge",
    usages: ["NODE entry=INDEX [bit=N]", "NODE tile=L/N [bit=N]", "NODE seq=FIRST [bit=N]"],
    example: "forge p entry=7",
    summary: "like flip, but with a matching checksum, so only hashing detects it",
    run: (sim, words) => damage(sim, words, forged, "forged"),
  },
  {
    name: "file",
    usages: [
      "NODE PATH cut=BYTES",
      "NODE PATH find=TEXT put=TEXT",
      "NODE PATH text=LINE",
      "NODE PATH remove",
    ],
    example: "file p merge/queue.a cut=10",
    summary:
      "damage a file: truncate it, replace text in it, overwrite it with one line, or remove it",
    run: (sim, words) => file(sim, words),
  },
  {
    name: "folder",
    usages: ["NODE restore=NAME", "NODE wipe"],
    example: "folder s1 wipe",
    summary:
      "restore or wipe a node's directory; the invariant checks remember what that disk attested, and stop expecting its data",
    run({ scenario }, words) {
      const node = words.optional("node");
      const isWipe = words.flag("wipe");
      const id = scenario.nodeIds.find((each) => each === node);
      const name = words.key("restore");
      if (id === undefined || !(isWipe || name !== null)) return null;
      words.done();
      scenario.world.savedFolder(id, name);
      scenario.checkers.doubtful ||= !isWipe || id === scenario.primary;
      scenario.checkers.diskReplaced(id);
      return null; // the general `folder` verb does the rest
    },
  },
];

function knob({ scenario }: MergeSim, words: VerbArgs): string[] {
  const knobs: MergeOverrides = {};
  for (const key of ["quorum", "backupquorum"])
    if (words.has(key)) knobs.backupquorum = words.count(key, 0);
  if (words.has("storagequorum")) knobs.storagequorum = words.count("storagequorum", 1);
  if (words.has("promise")) knobs.promiseMs = words.count("promise", 0);
  if (words.has("epoch")) knobs.epoch = words.count("epoch", 1);
  if (words.has("cosign")) knobs.cosign = words.oneOf("cosign", ["prefer", "require"], "prefer");
  if (Object.keys(knobs).length === 0) throw words.refuse("no setting is given");
  const named = words.rest().map((name) => findNodeInRole(scenario.nodesByRole, name, "node"));
  const ids: readonly NodeId[] = named.length === 0 ? scenario.nodesByRole : named;
  return withTrace(scenario, () => {
    const { trace } = scenario.world;
    trace.recording = false; // the restart is reported below
    scenario.turn(ids, knobs);
    runNow(scenario.world);
    trace.recording = true;
    const settings = Object.entries(knobs).map(([name, value]) => `${name} = ${value}`);
    return [
      `${ids.length === scenario.nodesByRole.length ? "all" : ids.join(" ")}: ${settings.join(", ")}; ${statusLine(scenario)}`,
    ];
  });
}

type Damage = (disk: DiskImage, key: Uint8Array, bit: number) => DiskImage;

/** Damages the log row that the command names. Returns null if it names none, so that the general verb runs. */
function damage(
  { scenario }: MergeSim,
  words: VerbArgs,
  change: Damage,
  done: string,
): string[] | null {
  const node = findNodeInRole(scenario.nodesByRole, words.text("node"), "node");
  const row = rowNamed(scenario.world.diskOf(node), scenario.config(node).log, words);
  if (row === null) return null;
  const bit = words.count("bit", BIT);
  words.done();
  scenario.world.changeDisk(node, (disk) => change(disk, row.key, bit));
  scenario.checkers.doubtful = true;
  return [`${node}: one bit of ${row.what} ${done}`];
}

function rowNamed(
  disk: DiskImage,
  log: LogId,
  words: VerbArgs,
): { readonly key: Uint8Array; readonly what: string } | null {
  if (words.has("seq")) {
    const seq = words.count("seq", 0);
    return { key: logKeys.pending(log, seq), what: `pending row ${seq}` };
  }
  if (words.has("entry")) {
    const index = words.count("entry", 0);
    return { key: entryKey(disk, log, index), what: `entry ${index}` };
  }
  const tile = words.key("tile");
  return tile === null ? null : { key: tileKey(log, tile, words), what: `tile ${tile}` };
}

/** The row of an entry: a bundle of 256, or the entry alone. */
function entryKey(disk: DiskImage, log: LogId, index: number): Uint8Array {
  const bundle = logKeys.bundle(log, Math.floor(index / BUNDLE_WIDTH));
  return treeGet(disk.dbs.log, bundle) === undefined ? logKeys.tail(log, index) : bundle;
}

function tileKey(log: LogId, text: string, words: VerbArgs): Uint8Array {
  const [, level, n] = /^(\d{1,2})\/(\d{1,9})$/.exec(text) ?? [];
  if (level === undefined) throw words.refuse(`tile is ${text}, expected L/N`);
  return level === "0"
    ? logKeys.order(log, Number(n))
    : logKeys.tile(log, Number(level), Number(n));
}

function forged(disk: DiskImage, key: Uint8Array, bit: number): DiskImage {
  const stored = treeGet(disk.dbs.log, key);
  if (stored === undefined) throw new EngineError("NOT_FOUND", "log has no such row");
  const payload = payloadOf(stored).slice();
  const at = (bit >> 3) % payload.length;
  payload[at] = (payload[at] as number) ^ (1 << (bit & 7));
  return {
    ...disk,
    dbs: { ...disk.dbs, log: treePut(disk.dbs.log, key, encodeStored(key, payload, 0)) },
  };
}

function file({ scenario }: MergeSim, words: VerbArgs): string[] {
  const node = findNodeInRole(scenario.nodesByRole, words.text("node"), "node");
  const path = words.text("path");
  const old = readDiskFile(scenario.world.diskOf(node), path);
  const [find, put, text] = [words.key("find"), words.key("put"), words.key("text")];
  const isCut = words.has("cut");
  const cut = words.size("cut", 0);
  const isRemove = words.flag("remove");
  words.done();
  if (text === null && old === undefined)
    throw new EngineError("NOT_FOUND", `${node} has no ${path}`);
  const set = (bytes: Uint8Array | null): void => {
    scenario.checkers.doubtful = true;
    scenario.world.changeDisk(node, (disk) => setFile(disk, path, bytes));
  };
  const before = old ?? new Uint8Array(0);
  if (isRemove) {
    set(null);
    return [`${node}: ${path} removed`];
  }
  if (isCut) {
    set(before.subarray(0, Math.max(0, before.length - cut)));
    return [
      `${node}: ${path} cut from ${before.length} to ${Math.max(0, before.length - cut)} bytes`,
    ];
  }
  if (text !== null) {
    set(utf8(`${text}\n`));
    return [`${node}: ${path} written`];
  }
  if (find === null || put === null)
    throw words.refuse("expected cut=, find= with put=, text= or remove");
  const content = fromUtf8(before);
  if (!content.includes(find))
    throw new EngineError("NOT_FOUND", `${path} does not contain ${find}`);
  set(utf8(content.replace(find, () => put)));
  return [`${node}: ${path} changed`];
}
