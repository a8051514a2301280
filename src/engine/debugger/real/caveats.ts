/**
 * What a verb leaves out of its real command in the world of a real cluster, and which facts it needs that
 * the image may lack (docs/reference/rehearsals.md).
 */
import type { NodeId } from "../../base/ids.ts";
import { versionsIn } from "../../store/versions.ts";
import type { Verb } from "../verbs/area.ts";
import { NEEDS_ACCEPT_LOSS } from "../volume/operator-verbs.ts";
import { recordLossAssumptions } from "./assumptions.ts";
import type { RealSim } from "./simulation.ts";

/** A hook that runs after its verb, and returns further lines of output. */
type Caveat = (sim: RealSim, call: Called) => readonly string[];

type Called = {
  /** The verb's positional arguments and options. */
  readonly words: readonly string[];
  /** The member that the first argument names. */
  readonly id: NodeId;
  /** Whether the member `id` had an intact store before the verb ran. */
  readonly hadStore: boolean;
};

const readsStandIns =
  (what: string): Caveat =>
  ({ isMasked, trial }) => {
    const lines = isMasked
      ? [`a capture has stand-ins for the ${what}, so the real ones may be damaged`]
      : [];
    trial.gaps.push(...lines);
    return lines;
  };

const needsRoom: Caveat = ({ paxos, trial }, { words }) => {
  const isKnown = paxos.nodeIds.every((id) => !paxos.isUp(id) || paxos.memberOf(id).knowsDisks);
  if (isKnown || words.includes("--cancel")) return [];
  trial.assume("whether the members have room for the data");
  return ["disks are large here, so the real members may lack room for the data"];
};

const discardsStore: Caveat = (sim, { words, id, hadStore }) => {
  recordLossAssumptions(sim, `node ${id}`, id);
  if (!hadStore || words.includes("--dir")) return [];
  const text = `the real command refuses an intact store: first move the directory of ${id} aside, as \`lose-disk ${id}\` does`;
  return [sim.world.trace.report("NODE_EXISTS", text)];
};

const changesDataDisk: Caveat = (sim, { words: [, typed = "", action], id }) => {
  const { paxos, trial } = sim;
  const { disks, knowsDisks } = paxos.memberOf(id);
  const drives = paxos.world.drivesOf(id);
  const dir = drives.dirOf(typed);
  const captured = disks.find((disk) => drives.dirOf(disk.dir) === dir);
  const part = `the disk ${typed} of ${id}`;
  if (action === "list") trial.gaps.push(`whether ${part} exists, and can be written`);
  else if (!knowsDisks || (action === "mount" && captured?.state === "missing"))
    trial.assume(`what is on ${part}`, { isOptimistic: false });
  if (action === "unlist") trial.emptying.add(`${id} ${dir}`);
  if (action === "list" || action === "unlist" || action === "mount") return [];
  if (trial.emptying.has(`${id} ${dir}`))
    trial.assume(`how soon ${part} has been emptied: add \`wait emptied\``);
  if (!drives.config.dirs.includes(dir)) return [];
  recordLossAssumptions(sim, part, null);
  trial.filling.set(part, id);
  return [];
};

/** The caveat of each verb, by its name. */
const CAVEATS: Readonly<Record<string, Caveat>> = {
  "log scrub": readsStandIns("log's entries"),
  scrub: readsStandIns("objects' chunks"),
  verify: readsStandIns("volumes' blocks"),
  "node replace": discardsStore,
  "node remove": needsRoom,
  "volume add-mirror": needsRoom,
  "data-disk": changesDataDisk,
  "lose-disk": (sim, { id }) => {
    recordLossAssumptions(sim, `node ${id}`, id);
    return [];
  },
  // The real command waits until the others can do without the node.
  "node drain": ({ trial }, { words }) => {
    if (words.length === 1) trial.filling.clear();
    return [];
  },
  "node finalize": ({ paxos, trial }) => {
    for (const id of paxos.nodeIds)
      if (paxos.world.setupOf(id).startedFrom === undefined)
        trial.assume(`the release of node ${id}`);
    return [];
  },
  recover: (_, { words }) => (words.includes("--accept-loss") ? [] : [NEEDS_ACCEPT_LOSS]),
};

export function withCaveats(verb: Verb<RealSim>): Verb<RealSim> {
  const caveatOf = CAVEATS[verb.name];
  if (caveatOf === undefined) return verb;
  return {
    ...verb,
    run(sim, given) {
      const { paxos } = sim;
      const words = given.peekAll();
      const id = words[0] as NodeId;
      const hadStore =
        paxos.nodeIds.includes(id) && !paxos.isCopying(id) && versionsIn(paxos.snapOf(id)).last > 0;
      const lines = verb.run(sim, given);
      return lines && [...lines, ...caveatOf(sim, { words, id, hadStore })];
    },
  };
}
