/**
 * The verb `mirror`: faults of one node's process, links and volume files.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { FilesCopy, SimFiles } from "../../sim/host/files.ts";
import { injectBitRot } from "../../sim/volume/rot.ts";
import type { ScriptedVolumes, VolumeSim } from "../../sim/volume/scripted.ts";
import { runNow } from "../../sim/world/steer.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";

/** A fault of the verb `mirror`. It parses its arguments, and returns the function that injects the fault. */
type Action = (scenario: ScriptedVolumes, id: NodeId, words: VerbArgs) => () => string | null;

/** The first of the node's disks that has mirrors, or else its own directory. */
const mirrorFilesOf = ({ world }: ScriptedVolumes["cluster"], id: NodeId): SimFiles =>
  world.allFilesOf(id).find((files) => files.list("").length > 0) ?? world.filesOf(id);

function replaceFiles({ cluster }: ScriptedVolumes, id: NodeId, copy: FilesCopy): void {
  if (cluster.isUp(id))
    throw new EngineError("NODE_RUNNING", `${id} is running; \`mirror ${id} kill\` stops it`);
  mirrorFilesOf(cluster, id).restore(copy);
}

const actions: Readonly<Record<string, Action>> = {
  kill:
    ({ cluster }, id) =>
    () => {
      cluster.kill(id);
      return null;
    },
  start:
    ({ cluster: { world } }, id) =>
    () => {
      world.startNode(id);
      runNow(world);
      return `${id}: started`;
    },
  pause:
    ({ cluster }, id) =>
    () => {
      cluster.world.pauseNode(id);
      return `${id}: paused`;
    },
  cut:
    ({ cluster: { world, nodeIds } }, id) =>
    () => {
      world.network.isolate(id, nodeIds);
      return `${id}: cut off from the other nodes`;
    },
  "lose-acks":
    ({ cluster }, id) =>
    () => {
      cluster.gate.mute.add(id);
      return `${id}: its acks are lost from now on`;
    },
  full:
    ({ cluster }, id) =>
    () => {
      mirrorFilesOf(cluster, id).leaveFree(0);
      return `${id}: the disk of its mirrors is full`;
    },
  room({ cluster }, id, words) {
    const bytes = words.asSize("the room", words.text("size"));
    return () => {
      mirrorFilesOf(cluster, id).leaveFree(cluster.limits.reserveBytes + bytes);
      return `${id}: the disk of its mirrors has ${bytes} bytes above the reserve`;
    };
  },
  slow({ cluster }, id, words) {
    const ms = words.duration();
    if (ms === null) throw words.refuse("the time of one fsync is missing, such as 200ms");
    return () => {
      mirrorFilesOf(cluster, id).syncMs = [ms, ms];
      return `${id}: each fsync of its mirrors takes ${ms} ms`;
    };
  },
  cold({ cluster }, id, words) {
    const ms = words.duration();
    if (ms === null) throw words.refuse("the time of one read is missing, such as 20ms");
    return () => {
      mirrorFilesOf(cluster, id).coldReadMs = ms;
      return `${id}: each read of its mirrors misses the page cache, and takes ${ms} ms`;
    };
  },
  resume:
    ({ cluster: { world, nodeIds, gate } }, id) =>
    () => {
      for (const other of nodeIds) {
        world.network.heal(id, other);
        world.network.heal(other, id);
      }
      gate.mute.delete(id);
      for (const files of world.allFilesOf(id)) {
        files.leaveFree(null);
        files.syncMs = [1, 1];
        files.coldReadMs = null;
      }
      if (world.node(id).paused) world.resumeNode(id);
      return `${id}: its faults have ended`;
    },
  rot(scenario, id, words) {
    const offset = words.asSize("the offset", words.text("offset"));
    const { name, sizeBytes } = scenario.volume(words.key("volume")).map;
    if (offset >= sizeBytes)
      throw words.refuse(`${offset} is outside ${name}, which has ${sizeBytes} bytes`);
    return () => {
      const node = scenario.cluster.nodeOf(id);
      const file =
        node === null
          ? null
          : injectBitRot(node, mirrorFilesOf(scenario.cluster, id), name, offset);
      if (file !== null) return `${id}: flipped a bit of byte ${offset} in ${file}`;
      throw new EngineError(
        "NOT_FOUND",
        `${id} is down, or has no settled data at ${offset} of ${name}; a write settles within 3 s`,
      );
    };
  },
  save:
    ({ cluster, saved }, id) =>
    () => {
      saved.set(id, mirrorFilesOf(cluster, id).copy());
      return `${id}: saved a copy of its mirrors`;
    },
  restore: (scenario, id) => () => {
    const copy = scenario.saved.get(id);
    if (copy === undefined)
      throw new EngineError("NOT_FOUND", `${id} has no copy; \`mirror ${id} save\` makes one`);
    replaceFiles(scenario, id, copy);
    return `${id}: its mirrors are the saved copy again`;
  },
  wipe: (scenario, id) => () => {
    replaceFiles(scenario, id, new Map());
    return `${id}: its mirrors are gone`;
  },
};

export const mirrorVerb: Verb<VolumeSim> = {
  name: "mirror",
  usages: [
    "NODE kill|start",
    "NODE pause|cut|lose-acks|full|resume",
    "NODE room 1M",
    "NODE slow|cold 200ms",
    "NODE rot OFFSET [volume=NAME]",
    "NODE save|restore|wipe",
  ],
  example: "mirror c kill",
  summary:
    "inject a fault on one node; kill keeps unsynced writes, unlike `crash`; room sets the free space above the reserve; slow sets the time of an fsync; cold makes reads miss the cache, and sets their time; resume ends pause, cut, lose-acks, full, room, slow and cold",
  run({ scenario }, words) {
    const id = nodeAmong(scenario.cluster.nodeIds, words.text("node"));
    const name = words.text("fault");
    const action = Object.hasOwn(actions, name) ? actions[name] : undefined;
    if (action === undefined)
      throw words.refuse(`unknown fault ${name}: expected ${Object.keys(actions).join(", ")}`);
    const act = action(scenario, id, words);
    words.done();
    return scenario.shown(() => [act() ?? []].flat());
  },
};
