/**
 * The verb `state`, which prints one node's state, or compares two: now, after an event, or after a power cut.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { didYouMean, nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import { historyOf, type SessionSim } from "../verbs/session-access.ts";
import type { ScenarioSim } from "../verbs/verbs.ts";
import { foldedLines, wholeLines } from "./fold.ts";
import {
  STATE_PARTS,
  stateDetails,
  stateDifferences,
  type WholeState,
  wholeStateOf,
} from "./whole-state.ts";

const POWER_CUT = "power-cut";
const LINES_MAX = 60;

/** A node at some moment. `moment` is the number of an event, a power cut, or null for the present. */
type Side = { readonly node: NodeId; readonly moment: number | typeof POWER_CUT | null };
type Looked = WholeState & { readonly title: string };

export const stateVerb: Verb<SessionSim> = {
  name: "state",
  usages: [`WHO [WHO] [${STATE_PARTS.join("|")}] [all]`],
  example: "state a a@power-cut",
  summary:
    "decode a node's memory, votes, rows, files, mirrors and chunks, also while it is down, or compare two states; WHO is a node, as in b, b@120 after that event, or b@power-cut with only what is durable; all opens what is folded",
  isReading: true,
  run(sim, words) {
    const given = words.rest();
    words.done();
    const isWhole = given.includes("all");
    const named = STATE_PARTS.filter((part) => given.includes(part));
    const parts = named.length === 0 ? STATE_PARTS : named;
    const who = given.filter((word) => word !== "all" && !named.some((part) => part === word));
    const sides = who.map((word) => sideOf(sim, word, words));
    if (sides.length === 0 || sides.length > 2) throw words.refuse("expected one node, or two");
    const [first, second] = sides.map((side) => lookAt(sim, side));
    if (!first || second === null) return ["interrupted"];
    const details =
      second === undefined ? stateDetails(first, parts) : stateDifferences(first, second, parts);
    const title = second === undefined ? first.title : `from ${first.title} to ${second.title}`;
    if (details.length === 0)
      return [`${title}: ${second === undefined ? "nothing is there" : "nothing differs"}`];
    const { columns } = sim.session;
    const whole = wholeLines(details, columns);
    if (isWhole) return [title, ...whole];
    const folded = foldedLines(details, columns, LINES_MAX);
    const hint =
      folded.length >= whole.length
        ? []
        : ["`all` opens what is folded, and a word such as `replicated` shows only that part"];
    return [title, ...folded, ...hint];
  },
};

function sideOf({ world, session }: SessionSim, word: string, words: VerbArgs): Side {
  const [, name = "", when] = /^([^@]*)(?:@(.*))?$/s.exec(word) ?? [];
  const known: readonly string[] = world.nodeIds();
  const part = known.includes(name) ? "" : didYouMean(name, [...STATE_PARTS, POWER_CUT]);
  if (part !== "")
    throw words.refuse(
      `unknown word ${name}${part.replace(POWER_CUT, `${known[0]}@${POWER_CUT}`)}`,
    );
  const node = nodeAmong(world.nodeIds(), name);
  if (when === undefined || when === POWER_CUT) return { node, moment: when ?? null };
  if (!/^\d{1,15}$/.test(when))
    throw words.refuse(`${name}@${when}: expected the number of an event, or ${name}@${POWER_CUT}`);
  const [earliest, latest] = [historyOf(session, "state").first - 1, world.trace.causes.last];
  if (Number(when) >= earliest && Number(when) <= latest) return { node, moment: Number(when) };
  throw new EngineError(
    "NOT_FOUND",
    `no state after event ${when}: the commands lead from ${earliest} to ${latest}`,
  );
}

/** Returns null if the replay was interrupted. */
function lookAt({ world, session }: SessionSim, { node, moment }: Side): Looked | null {
  if (moment === null)
    return { ...wholeStateOf(world, node), title: `${node} (${conditionOf(world, node)})` };
  const wanted = moment === POWER_CUT ? Number.POSITIVE_INFINITY : moment;
  const history = historyOf(session, "state");
  const replayed: ScenarioSim[] = [];
  const isThere = history.replay(Math.max(history.first, wanted), (sim) => {
    replayed.push(sim);
    const ignore = (): void => {};
    return {
      cut: ignore,
      take: ignore,
      carry: ignore,
      defer: ignore,
      get isDone(): boolean {
        return sim.world.trace.causes.last >= wanted;
      },
    };
  });
  const copy = replayed[0]?.world;
  if (!isThere || copy === undefined) return null;
  if (moment === POWER_CUT) copy.crashNode(node, "none");
  const when =
    moment === POWER_CUT
      ? "after a power cut"
      : `after event ${moment} (${conditionOf(copy, node)})`;
  return { ...wholeStateOf(copy, node), title: `${node} ${when}` };
}

const conditionOf = (world: AnyWorld, node: NodeId): string =>
  world.runningOn(node).length === 0 ? "down" : world.node(node).paused ? "paused" : "up";
