/**
 * Breakpoints (docs/repl.md). A run can stop before a message arrives, after a mark, after a commit
 * of a node or of one key, or when one of the area's conditions becomes true. The user can then
 * drop, duplicate or delay that message, or crash a node at that point. Breakpoints are checked
 * only during a run, and stop it once per occurrence.
 */

import { fromHex, utf8 } from "../../base/bytes.ts";
import type { Db } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { nearestWord } from "../../base/nearest.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { DB_NAMES } from "../../sim/world/disk.ts";
import { type FrameMatch, matchesFrame, matchText } from "../../sim/world/network.ts";
import { type ByteTree, treeGet, treeIterate } from "../../store/tree.ts";
import { didYouMean, nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { StepWatcher } from "../steps/progress.ts";
import type { RunningSim, Simulation, Verb } from "./area.ts";

type Break = {
  readonly text: string;
  /** The IDs of the messages that this breakpoint has stopped at. */
  readonly seen?: Set<number>;
  /**
   * Starts watching from the current state. The returned function is called after every event and
   * describes a hit, if any.
   */
  watch(): () => string | null;
};

/** The breakpoints of a world. A breakpoint keeps its number when others are deleted. */
export class Breakpoints {
  readonly byNumber = new Map<number, Break>();
  lastNumber = 0;

  /** Starts watching all breakpoints. The returned function describes those that an event hit. */
  watch(): () => string[] {
    const watched = [...this.byNumber.values()].map(({ watch }) => watch());
    return () => watched.flatMap((seen) => seen() ?? []); // check all: one event may hit two
  }

  lines(): string[] {
    const lines = [...this.byNumber].map(([number, { text }]) => `${number}  break ${text}`);
    return lines.length === 0 ? ["no breaks"] : lines;
  }
}

type BreakSim = Simulation & {
  readonly open: RunningSim;
  readonly breaks: Breakpoints;
  readonly steps: StepWatcher;
};

const KEYWORDS = ["step", "message", "mark", "commit", "list", "delete", "off"];

export const breakVerb: Verb<BreakSim> = {
  name: "break",
  usages: [
    "COND",
    "step STEP",
    "message KIND [b→a]",
    "mark NAME",
    "commit NODE [db=NAME] [key=KEY]",
    "[list]",
    "delete NUMBER",
    "off",
  ],
  example: "break message backup.verify p→s1",
  summary:
    "make `run` stop when a condition becomes true, after a step, before a message arrives, at a mark, or after a commit (of KEY or KEY*); list numbers the breakpoints, delete removes one, off all. Only `run` stops, so start clients first, as in `kv put k v start`",
  run(sim, words) {
    const { breaks } = sim;
    const first = words.next(/^(list|delete|off)$/) ?? (words.isEmpty ? "list" : null);
    if (first === "list") return breaks.lines();
    if (first === "off") {
      words.done();
      breaks.byNumber.clear();
      return breaks.lines();
    }
    if (first === "delete") return [remove(breaks, words)];
    const added = parseBreakpoint(sim.world, words, sim.open, sim.steps);
    words.done();
    added.watch(); // reject an invalid condition now rather than at every run
    breaks.byNumber.set(++breaks.lastNumber, added);
    return [`break ${added.text}`];
  },
};

function remove({ byNumber }: Breakpoints, words: VerbArgs): string {
  const number = words.count("number");
  words.done();
  const found = byNumber.get(number);
  if (found === undefined)
    throw new EngineError(
      "NOT_FOUND",
      `no breakpoint ${number}: there are ${[...byNumber.keys()].join(", ") || "none"}`,
    );
  byNumber.delete(number);
  return `deleted break ${found.text}`;
}

/** The names that a breakpoint may use. */
type Known = Pick<RunningSim, "marks" | "conditionNames" | "condition">;

export function parseBreakpoint(
  world: AnyWorld,
  words: VerbArgs,
  open: Known,
  steps: StepWatcher,
): Break {
  const first = words.text("condition");
  const step = first === "step" ? words.text("step") : /^step\((.*)\)$/i.exec(first)?.[1];
  if (step !== undefined) {
    const text = `step ${step}`;
    return { text, watch: () => describeHit(text, steps.condition(step, { countsTaken: false })) };
  }
  if (first === "message") return onMessage(world, words.frames(world.nodeIds()));
  if (first === "mark") return onMark(world, knownMark(world, words, open));
  if (first === "commit") return onCommit(world, words);
  const keyword = /^[a-z]{3,}$/.test(first) ? nearestWord(first, KEYWORDS) : null;
  if (keyword !== null && !open.conditionNames.includes(first))
    throw words.refuse(`unknown word ${first}; did you mean ${keyword}?`);
  const holds = open.condition(first);
  return { text: first, watch: () => describeHit(first, turned(holds)) };
}

function knownMark(world: AnyWorld, words: VerbArgs, { marks }: Known): string {
  const name = words.text("mark");
  if (marks === null || marks.includes(name) || world.trace.marks.has(name)) return name;
  const prefixOf = (mark: string): string => mark.replace(/\..*/, "");
  const near = marks.filter((mark) => prefixOf(mark) === prefixOf(name));
  const choices = near.length > 0 ? near : [...new Set(marks.map((mark) => `${prefixOf(mark)}.…`))];
  throw words.refuse(
    `unknown mark ${name}${didYouMean(name, marks) || `; choose from: ${choices.join(", ")}`}`,
  );
}

const describeHit =
  (text: string, isMet: () => boolean): (() => string | null) =>
  () =>
    isMet() ? text : null;

/** Detects a change from false to true. */
function turned(holds: () => boolean): () => boolean {
  let before = holds();
  return () => {
    const now = holds();
    const isMet = now && !before;
    before = now;
    return isMet;
  };
}

/** A breakpoint that stops once before each matching message arrives. */
function onMessage(world: AnyWorld, match: FrameMatch): Break {
  const seen = new Set<number>();
  const next = (): string | null => {
    const nextMs = world.nextMs();
    const due = world.courier
      .frames()
      .find(
        ({ frame, atMs }) =>
          atMs !== null && atMs === nextMs && matchesFrame(match, frame) && !seen.has(frame.id),
      );
    if (due === undefined) return null;
    seen.add(due.frame.id);
    return world.courier.lineOf(due.frame);
  };
  return { text: `message ${matchText(match)}`, seen, watch: () => next };
}

function onMark(world: AnyWorld, name: string): Break {
  const count = (): number => world.trace.marks.get(name) ?? 0;
  const text = `mark ${name}`;
  return {
    text,
    watch() {
      const before = count();
      return describeHit(text, () => count() > before);
    },
  };
}

function onCommit(world: AnyWorld, words: VerbArgs): Break {
  const node = nodeAmong(world.nodeIds(), words.node("node"));
  const wanted = words.key("db");
  const key = words.key("key");
  const dbs = DB_NAMES.filter((db) => wanted === null || db === wanted);
  if (dbs.length === 0)
    throw words.refuse(
      `db=${wanted}: expected one of ${DB_NAMES.join(", ")}${didYouMean(wanted ?? "", DB_NAMES)}`,
    );
  const text = `commit ${node}${wanted === null ? "" : ` db=${wanted}`}${key === null ? "" : ` key=${key}`}`;
  return { text, watch: () => describeHit(text, changed(world, node, dbs, key)) };
}

/** Detects a change to one of the databases; with a key or `KEY*`, only to that key or prefix. */
function changed(
  world: AnyWorld,
  node: NodeId,
  dbs: readonly Db[],
  key: string | null,
): () => boolean {
  let before = world.diskOf(node).dbs;
  return () => {
    const now = world.diskOf(node).dbs;
    const isMet =
      now !== before &&
      dbs.some(
        (db) => now[db] !== before[db] && (key === null || !sameAt(before[db], now[db], key)),
      );
    before = now;
    return isMet;
  };
}

/** Whether a key, or `PREFIX*`, is unchanged. An untouched value is the same object in both trees. */
function sameAt(before: ByteTree, now: ByteTree, key: string): boolean {
  if (!key.endsWith("*")) return treeGet(before, keyOf(key)) === treeGet(now, keyOf(key));
  const left = rowsAt(before, keyOf(key.slice(0, -1)));
  const right = rowsAt(now, keyOf(key.slice(0, -1)));
  return left.length === right.length && left.every((value, at) => value === right[at]);
}

function rowsAt(tree: ByteTree, prefix: Uint8Array): Uint8Array[] {
  const values: Uint8Array[] = [];
  for (const [key, value] of treeIterate(tree, prefix)) {
    if (!prefix.every((byte, at) => key[at] === byte)) break;
    values.push(value);
  }
  return values;
}

/** Parses a store key, given as text such as `kv/key/k1`, or as `0x…` in hex. */
const keyOf = (text: string): Uint8Array =>
  text.startsWith("0x") ? (fromHex(text.slice(2)) ?? utf8(text)) : utf8(text);
