/**
 * The scenario areas of the log. `merge` is a simulated cluster with all merge verbs, and
 * also runs the merge's seeds. `log` is the same with one node in every role, for scenarios about
 * the log alone. In `promotion` the register outlives the primary, so a secondary can take over.
 * `witness` adds outside witnesses to that.
 */

import { EngineError } from "../../base/errors.ts";
import { type NodeId, nodeId } from "../../base/ids.ts";
import { senderTransitions } from "../../log/merge/copy/sender.ts";
import { receiverTransitions } from "../../log/merge/copy/state.ts";
import { readPosition } from "../../log/merge/files.ts";
import { promoteTransitions } from "../../log/merge/promotion/promote.ts";
import { distTransitions } from "../../log/merge/publish/state.ts";
import { fetchTransitions } from "../../log/merge/queue/fetch.ts";
import { queueTransitions } from "../../log/merge/queue/state.ts";
import { mergeRows, readEdge } from "../../log/merge/records.ts";
import { storageTransitions } from "../../log/merge/storage/state.ts";
import { runPromotionSeed } from "../../sim/log/promotion-seed.ts";
import { statusLine, statusLines } from "../../sim/log/report.ts";
import { ScriptedLog } from "../../sim/log/scripted.ts";
import { runMergeSeed } from "../../sim/log/seed.ts";
import { runWitnessSeed } from "../../sim/log/witness-seed.ts";
import type { WitnessCounts } from "../../sim/log/witnesses.ts";
import { type LogTopology, REGISTER_NODE } from "../../sim/log/world.ts";
import type { VerbArgs } from "../grammar/words.ts";
import { logSubject, logsBacklog } from "../subjects/log-subject.ts";
import { markNames } from "../topics/mark-names.ts";
import {
  type Area,
  type AreaSpec,
  type Condition,
  defineArea,
  type Shortfall,
} from "../verbs/area.ts";
import { mergeFaultVerbs } from "./fault-verbs.ts";
import { latchVerbs } from "./latch-verbs.ts";
import { logVerbs } from "./log-verbs.ts";
import { promotionVerbs } from "./promotion-verbs.ts";
import { type MergeSim, mergeVerbs } from "./verbs.ts";
import { witnessVerbs } from "./witness-verbs.ts";

/** The largest initial log. Larger logs are built by a scenario's own rounds, or by a campaign. */
const SIZE_MAX = 100_000;
const WITNESS_COUNT_MAX = 9;

type Roles = {
  readonly storage: string;
  readonly primary: string;
  readonly secondaries: string;
  readonly frontends: string;
  readonly isPromotable?: boolean;
  readonly isWitnessed?: boolean;
};

const mergeRoles: Roles = { storage: "a,b", primary: "p", secondaries: "s1,s2", frontends: "f" };
const logRoles: Roles = { storage: "p", primary: "p", secondaries: "", frontends: "p" };

const promotionRoles: Roles = {
  storage: "a,b,c",
  primary: "a",
  secondaries: "b,c",
  frontends: "a,b,c",
  isPromotable: true,
};

function witnessShape(words: VerbArgs): WitnessCounts {
  const count = words.count("witnesses", 3);
  const needed = words.count("needed", Math.min(2, count));
  if (needed < 1 || needed > count || count > WITNESS_COUNT_MAX)
    throw words.refuse(`expected 1 ≤ needed ≤ witnesses ≤ ${WITNESS_COUNT_MAX}`);
  return { count, needed };
}

/** Reads the roles and quorums of a `world` line. */
export function readLogRoles(words: VerbArgs, absent: Roles): LogTopology {
  const storages = words.nodes("storage", absent.storage).sort();
  const [primary, ...others] = words.nodes("primary", absent.primary);
  const secondaries = words.nodes("secondaries", absent.secondaries).sort();
  const frontends = words.nodes("frontends", absent.frontends).sort();
  const backupquorum = words.count(
    words.has("backupquorum") ? "backupquorum" : "quorum",
    Math.min(1, secondaries.length),
  );
  const storagequorum = words.count("storagequorum", Math.min(2, storages.length));
  const cosign = words.oneOf("cosign", ["prefer", "require"], "prefer");
  const witnesses = absent.isWitnessed === true ? witnessShape(words) : null;
  if (primary === undefined || others.length > 0) throw words.refuse("primary: expected one node");
  // `VerbArgs` accepts `register`, which is not a valid node name here.
  const ids = [...storages, primary, ...secondaries, ...frontends].map(nodeId);
  const { isPromotable = false } = absent;
  if (isPromotable && ids.includes(REGISTER_NODE))
    throw words.refuse(`${REGISTER_NODE} is the name of the register's node`);
  if (witnesses !== null && ids.some((id) => /^w\d$/.test(id)))
    throw words.refuse("w1, w2 and so on are the names of the witnesses");
  for (const [role, nodes] of Object.entries({ storage: storages, secondaries, frontends }))
    if (new Set(nodes).size < nodes.length) throw words.refuse(`${role}: a node is named twice`);
  if (secondaries.includes(primary))
    throw words.refuse(`secondaries: ${primary} is the primary, which cannot verify its own copy`);
  if (storages.length === 0) throw words.refuse("storage: expected one node or more");
  if (backupquorum > secondaries.length)
    throw new EngineError(
      "MERGE_QUORUM_IMPOSSIBLE",
      `backupquorum ${backupquorum}, secondaries ${secondaries.length}`,
    );
  return {
    storages,
    primary,
    secondaries,
    frontends,
    backupquorum,
    storagequorum,
    cosign,
    isPromotable,
    ...(witnesses && { witnesses }),
    ...(words.has("large") && { largeCount: Math.max(1, words.count("large", 1)) }),
  };
}

const makeWorld =
  (absent: Roles) =>
  (words: VerbArgs): MergeSim => {
    const shape = readLogRoles(words, absent);
    const size = words.count("size", 0);
    const seed = words.count("seed", 1);
    const isBare = words.oneOf("init", ["yes", "no"], "yes") === "no";
    if (size > SIZE_MAX) throw words.refuse(`size is ${size}, at most ${SIZE_MAX}`);
    const scenario = new ScriptedLog(seed, shape);
    if (isBare && size > 0) throw words.refuse("size= needs a first head");
    if (isBare) scenario.beginBare();
    else scenario.begin(size);
    return { world: scenario.world, scenario };
  };

const logShortfall = ({ scenario }: MergeSim): Shortfall => ({
  facts: [statusLine(scenario), ...statusLines(scenario, scenario.primary).slice(0, 1)],
  owed: logsBacklog(scenario),
  remedies: ["unlatch", "round"],
});

export const mergeConditions: readonly Condition<MergeSim>[] = [
  {
    name: "SIGNED",
    summary: "SIGNED: every storage node knows that all its entries are signed",
    explain: logShortfall,
    isJob: true,
    holds: ({ scenario }) =>
      scenario.shape.storages.every((id) => scenario.statusOf(id)?.unsettledCount === 0),
  },
  {
    name: "signed",
    explain: logShortfall,
    summary: "signed(100): a head of at least that size is final",
    holds: ({ scenario }, size) => (scenario.signedSize ?? -1) >= Number(size),
  },
  {
    name: "ordered",
    explain: logShortfall,
    summary: "ordered(100): at least that many entries are sequenced",
    holds: ({ scenario }, size) =>
      readEdge(scenario.snapOf(scenario.primary), scenario.config(scenario.primary).log).size >=
      Number(size),
  },
  {
    name: "position",
    explain: logShortfall,
    summary: "position(s1,100): a secondary's position has reached that size",
    holds({ scenario }, argument) {
      const [secondary = "", size = "0"] = argument.split(",");
      const found = readPosition(
        scenario.snapOf(scenario.primary),
        scenario.config(scenario.primary),
        secondary,
      );
      return found.kind === "ok" && found.value.size >= Number(size);
    },
  },
  {
    name: "published",
    explain: logShortfall,
    summary: "published(f,100): a frontend serves a head of at least that size",
    holds({ scenario }, argument) {
      const [frontend = "", size = "0"] = argument.split(",");
      return (
        (mergeRows.published(
          scenario.snapOf(frontend as NodeId),
          scenario.config(scenario.primary).log,
        )?.size ?? -1) >= Number(size)
      );
    },
  },
  {
    name: "ended",
    summary: "ended(dist): that step is not running: fetch.a, queue, backup.s1, dist",
    holds: ({ scenario }, step) => scenario.world.running(scenario.primary, step) === null,
  },
];

const MARK_PREFIXES = "storage fetch queue copy backup sign gate register dist".split(" ");

export const mergeTransitions = {
  storage: storageTransitions,
  fetch: fetchTransitions,
  queue: queueTransitions,
  sender: senderTransitions,
  receiver: receiverTransitions,
  dist: distTransitions,
};

const spec = (
  name: string,
  summary: string,
  roles: Roles,
  example: string,
): AreaSpec<MergeSim> => ({
  name,
  summary,
  example,
  usages: [
    `[storage=${roles.storage}] [primary=${roles.primary}] [secondaries=${roles.secondaries}] [frontends=${roles.frontends}] [quorum=1] [storagequorum=2] [size=0] [seed=1] [cosign=prefer|require] [init=yes|no] [large=N]${roles.isWitnessed === true ? " [witnesses=3] [needed=2]" : ""}`,
  ],
  service: "log",
  makeWorld: makeWorld(roles),
  verbs: [...mergeVerbs, ...mergeFaultVerbs, ...latchVerbs, ...logVerbs],
  conditions: mergeConditions,
  status: ({ scenario }) => [statusLine(scenario)],
  marks: markNames(MARK_PREFIXES),
  subjects: ({ scenario }) => [logSubject(scenario)],
  isPlain: () => true,
  transitions: mergeTransitions,
});

export const mergeArea: Area = defineArea({
  ...spec(
    "merge",
    "the merge: storage nodes, a primary, secondaries that verify, frontends",
    mergeRoles,
    "world merge storage=a,b primary=p secondaries=s1,s2,s3 frontends=f quorum=2",
  ),
  runSeed: runMergeSeed,
});

/** The `log` area has no seed runs of its own, since the merge's cover the log. */
export const logArea: Area = defineArea(
  spec("log", "the log on a single node that has every role", logRoles, "world log size=300"),
);

const promotable = (base: AreaSpec<MergeSim>): AreaSpec<MergeSim> => ({
  ...base,
  verbs: [...base.verbs, ...promotionVerbs],
  marks: markNames([...MARK_PREFIXES, "promote"]),
  transitions: { ...base.transitions, promote: promoteTransitions },
});

export const promotionArea: Area = defineArea({
  ...promotable(
    spec(
      "promotion",
      "the merge, where a secondary can take over from the primary",
      promotionRoles,
      "world promotion size=100",
    ),
  ),
  runSeed: runPromotionSeed,
});

const witnessSpec = promotable(
  spec(
    "witness",
    "the merge, where outside witnesses cosign a checkpoint before it is published",
    { ...promotionRoles, isWitnessed: true },
    "world witness witnesses=3 needed=2",
  ),
);

export const witnessArea: Area = defineArea({
  ...witnessSpec,
  verbs: [...witnessSpec.verbs, ...witnessVerbs],
  runSeed: runWitnessSeed,
});
