/**
 * Breakpoints (docs/repl.md). A run can stop before a message arrives, after a mark, after a commit
 * of a node or of one key, or when one of the area's conditions becomes true. The user can then
 * drop, duplicate or delay that message, or crash a node at that point. Breakpoints are checked
 * only during a run, and stop it once per occurrence.
 */
import { fromHex, utf8 } from "../../base/bytes.ts";
import type { Db } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import { type Tree, treeGet, treeIterate } from "../../store/tree.ts";
import { DB_NAMES } from "../world/disk.ts";
import { type Frame, type FrameMatch, matches, matchText } from "../world/network.ts";
import type { WorldFace } from "../world/world-face.ts";
import type { Words } from "./words.ts";

export type Break = {
  readonly text: string;
  /**
   * Starts watching from the current state. The returned function is called after every event and
   * describes a hit, if any.
   */
  watch(): () => string | null;
};

export const BREAK_FORMS = [
  "COND",
  "message KIND [b→a]",
  "mark NAME",
  "commit NODE [db=NAME] [key=KEY]",
  "off",
];

export function breakOf(
  world: WorldFace,
  words: Words,
  condition: (text: string) => () => boolean,
): Break {
  if (words.flag("message")) return onMessage(world, words.frames(world.nodeIds()));
  if (words.flag("mark")) return onMark(world, words.text("mark"));
  if (words.flag("commit")) return onCommit(world, words);
  const text = words.text("condition");
  const holds = condition(text);
  return { text, watch: () => told(text, turned(holds)) };
}

const told =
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

/** Stops before it arrives, once for each message. */
function onMessage(world: WorldFace, match: FrameMatch): Break {
  const seen = new WeakSet<Frame>();
  const next = (): string | null => {
    const nextMs = world.nextMs();
    const due = world.courier
      .frames()
      .find(
        ({ frame, atMs }) =>
          atMs !== null && atMs === nextMs && matches(match, frame) && !seen.has(frame),
      );
    if (due === undefined) return null;
    seen.add(due.frame);
    return world.courier.lineOf(due.frame);
  };
  return { text: `message ${matchText(match)}`, watch: () => next };
}

function onMark(world: WorldFace, name: string): Break {
  const count = (): number => world.trace.marks.get(name) ?? 0;
  const text = `mark ${name}`;
  return {
    text,
    watch() {
      const before = count();
      return told(text, () => count() > before);
    },
  };
}

function onCommit(world: WorldFace, words: Words): Break {
  const node = words.node("node");
  const wanted = words.key("db");
  const key = words.key("key");
  const dbs = DB_NAMES.filter((db) => wanted === null || db === wanted);
  if (dbs.length === 0) throw words.refuse(`db=${wanted}: expected one of ${DB_NAMES.join(", ")}`);
  const text = `commit ${node}${wanted === null ? "" : ` db=${wanted}`}${key === null ? "" : ` key=${key}`}`;
  world.diskOf(node); // throws for an unknown node
  return { text, watch: () => told(text, changed(world, node, dbs, key)) };
}

/** Detects a change to one of the databases; with a key or `KEY*`, only to that key or prefix. */
function changed(
  world: WorldFace,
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

/** A value that no commit touched is the same object in both trees. */
function sameAt(before: Tree, now: Tree, key: string): boolean {
  if (!key.endsWith("*")) return treeGet(before, keyOf(key)) === treeGet(now, keyOf(key));
  const [left, right] = [
    rowsAt(before, keyOf(key.slice(0, -1))),
    rowsAt(now, keyOf(key.slice(0, -1))),
  ];
  return left.length === right.length && left.every((value, at) => value === right[at]);
}

function rowsAt(tree: Tree, prefix: Uint8Array): Uint8Array[] {
  const values: Uint8Array[] = [];
  for (const [key, value] of treeIterate(tree, prefix)) {
    if (!prefix.every((byte, at) => key[at] === byte)) break;
    values.push(value);
  }
  return values;
}

/** `kv/key/k1`, or `0x…` in hex. */
const keyOf = (text: string): Uint8Array =>
  text.startsWith("0x") ? (fromHex(text.slice(2)) ?? utf8(text)) : utf8(text);
