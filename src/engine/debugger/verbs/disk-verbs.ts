/**
 * Disk verbs, shared by every area: inject faults into a simulated disk, save and restore a
 * node's directory, and change a node's clock.
 */
import { fromHex } from "../../base/bytes.ts";
import type { Db } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { DB_NAMES, flipBit, flipFileBit } from "../../sim/world/disk.ts";
import { runNow } from "../../sim/world/steer.ts";
import type { VerbArgs } from "../grammar/words.ts";
import { collectTrace, type Simulation, type Verb } from "./area.ts";

export const diskVerbs: readonly Verb<Simulation>[] = [
  {
    name: "disk",
    usages: ["NODE full|store-full|free", "NODE pause|resume", "NODE fail|refuse [next=COUNT]"],
    example: "disk a fail",
    summary:
      "inject a disk fault: full until freed, paused until resumed, failing the next flushes, or refusing the next writes for lack of space",
    run: ({ world }, words) => disk(world, words),
  },
  {
    name: "flip",
    usages: ["NODE db=NAME key=HEX [bit=N]", "NODE file=PATH [bit=N]"],
    example: "flip s1 file=merge/queue.a bit=90",
    summary: "flip one bit of a stored value or a file, without telling the node",
    run: ({ world }, words) => flip(world, words),
  },
  {
    name: "folder",
    usages: ["NODE save=NAME", "NODE restore=NAME", "NODE wipe"],
    example: "folder a save=old",
    summary:
      "save a node's directory, restore a saved one, or wipe it; restore and wipe restart the node",
    run: ({ world }, words) => folder(world, words),
  },
  {
    name: "clock",
    usages: ["NODE 5s", "NODE back 5s"],
    example: "clock a back 5s",
    summary: "set a node's wall clock forward or back",
    run({ world }, words) {
      const node = words.node("node");
      const isBack = words.flag("back");
      const ms = words.duration();
      words.done();
      if (ms === null) throw words.refuse("a duration is missing, such as 5s");
      return [`${node}: its clock is ${world.skewClock(node, isBack ? -ms : ms)}ms off`];
    },
  },
];

function disk(world: AnyWorld, words: VerbArgs): string[] {
  const node = words.node("node");
  const what = words.text("what");
  const count = words.count("next", 1);
  words.done();
  const faults = world.diskFaults(node);
  switch (what) {
    case "store-full":
      faults.full = "store";
      return [`${node}: the store's disk is full, and its journal of votes has room`];
    case "full":
    case "free":
      faults.full = what === "full";
      return [`${node}: the disk ${faults.full ? "is full" : "has space again"}`];
    case "fail":
      faults.failNext = count;
      return [`${node}: the next ${count === 1 ? "flush" : `${count} flushes`} will fail`];
    case "refuse":
      faults.fullNext = count;
      return [`${node}: the next ${count === 1 ? "write finds" : `${count} writes find`} no space`];
    case "pause":
      world.pauseDisk(node);
      return [`${node}: nothing gets durable`];
    case "resume":
      return collectTrace(world, () => {
        world.resumeDisk(node);
        runNow(world);
      });
    default:
      throw words.refuse(
        `unknown fault ${what}: expected full, store-full, free, pause, resume, fail or refuse`,
      );
  }
}

function flip(world: AnyWorld, words: VerbArgs): string[] {
  const node = words.node("node");
  const [file, db, hex] = [words.key("file"), words.key("db"), words.key("key")];
  const bit = words.count("bit", 0);
  words.done();
  if (file !== null) {
    world.changeDisk(node, (image) => flipFileBit(image, file, bit));
    return [`${node}: bit ${bit} of ${file} flipped`];
  }
  const key = hex === null ? null : fromHex(hex);
  const name: Db | undefined = DB_NAMES.find((each) => each === db);
  if (key === null || name === undefined)
    throw words.refuse(`expected file=PATH, or db= (${DB_NAMES.join(", ")}) and key=HEX`);
  world.changeDisk(node, (image) => flipBit(image, name, key, bit));
  return [`${node}: bit ${bit} of a value in ${name} flipped`];
}

function folder(world: AnyWorld, words: VerbArgs): string[] {
  const node = words.node("node");
  const save = words.key("save");
  const restore = words.key("restore");
  const isWipe = words.flag("wipe");
  words.done();
  if (save !== null) {
    world.saveFolder(node, save);
    return [`${node}: its folder is kept as ${save}`];
  }
  if (restore === null && !isWipe) throw words.refuse("expected save=NAME, restore=NAME or wipe");
  world.savedFolder(node, restore); // fail before the node is stopped
  return collectTrace(world, () => replaceFolder(world, node, restore));
}

function replaceFolder(world: AnyWorld, node: NodeId, saved: string | null): void {
  const wasUp = world.runningOn(node).length > 0;
  if (wasUp) world.crashNode(node);
  world.restoreFolder(node, saved);
  world.trace.say(
    `${node}: its folder is ${saved === null ? "empty" : `that of ${saved}`}`,
    "disk-replaced",
  );
  if (wasUp) world.startNode(node);
  runNow(world);
}
