/**
 * Gives every verb the same ways to name nodes. Where its usage has one node, `b c`, `b,c` and `all`
 * repeat the verb for each, as `b,c→a` does for each route.
 * `at=`, `via=`, `node=` and `--node` all say where a request goes.
 */

import { longestVerbs } from "../grammar/commands.ts";
import { parseCalls, printCalls, type VerbCall, type Word } from "../grammar/grammar.ts";
import type { VerbInfo } from "../grammar/verb-info.ts";
import { withFreeTextArgs } from "../grammar/words.ts";
import { SAME_VERBS } from "../topics/usual-verbs.ts";
import { verbKeysOf } from "../verbs/area.ts";

/** The nodes that a word stands for, or null if it names something else. */
export type NodesOfWord = (word: string) => readonly string[] | null;

const TARGET_KEYS = ["at", "via", "node"];
const TARGET_KEY = /\b(at|via|node)=(?:NODE|b)\b/;
/** Matches a usage in which the word after the node may itself look like the name of a node. */
const TEXT_FOLLOWS = /NODE\]? \[?(NODE|TEXT|ZONE|DIR|FILE|FOLDER|KEY|PATH)/;

const ROUTE = /^(.*?)(\S+?) ?(?:→|->) ?(\S+)(.*)$/s;

/** The calls that `isolate b` or `restart b c` stands for. Any other call is returned alone. */
export function inOwnVerbs(
  call: VerbCall,
  verbs: readonly VerbInfo[],
  nodesOf: NodesOfWord,
): VerbCall[] {
  const [name, ...args] = call;
  const same = SAME_VERBS.get(name?.value ?? "");
  if (same === undefined || args.length === 0 || args.some(({ key }) => key !== null))
    return [call];
  if (longestVerbs(call, verbs).length > 0) return [call];
  const nodes = args.flatMap(({ value }) => nodesOf(value) ?? value);
  return same.flatMap((verb) =>
    nodes.map((node) => [verb, node].map((value) => ({ key: null, value }))),
  );
}

/** The calls that a route between lists stands for, such as `b,c→a`, or null if there is none. */
function forEachRoute(call: VerbCall, nodesOf: NodesOfWord): VerbCall[] | null {
  const [, before, from = "", to = "", after] = ROUTE.exec(printCalls([call])) ?? [];
  const [senders, receivers] = [nodesOf(from) ?? [], nodesOf(to) ?? []];
  const routes = senders.flatMap((one) =>
    receivers.filter((other) => other !== one).map((other) => `${one}→${other}`),
  );
  return routes.length < 2
    ? null
    : routes.flatMap((route) => parseCalls(`${before}${route}${after}`));
}

/** The calls that a call with several nodes stands for. Any other call is returned alone. */
export function forEachNode(
  call: VerbCall,
  verbs: readonly VerbInfo[],
  nodesOf: NodesOfWord,
): VerbCall[] {
  const named = longestVerbs(call, verbs);
  const served = verbs.filter(({ name }) => named.some(({ standsFor }) => standsFor === name));
  const forms = named.flatMap(({ usages }) => usages);
  const routed = forms.some((form) => form.includes("→")) ? forEachRoute(call, nodesOf) : null;
  if (routed !== null) return routed;
  const [, key] =
    TARGET_KEY.exec([...named, ...served].flatMap(({ usages }) => usages).join()) ?? [];
  const length = named[0]?.name.split(" ").length ?? 0;
  // In `kv put k via=b`, the last word is the value.
  const args = withFreeTextArgs(
    call.slice(length),
    forms,
    [...named, ...served].flatMap(verbKeysOf),
  );
  const isText = args.some((word, at) => word !== call[length + at]);
  const calls = forEachArgument(call, length, forms, nodesOf);
  const takesArgument = forms.some((form) => /^\[?NODE\b/.test(form));
  return (key === undefined && !takesArgument) || isText
    ? calls
    : calls.flatMap((each) => forEachTarget(each, key ?? null, nodesOf));
}

const slotsOf = (form: string): string[] => form.split(" ").filter((slot) => !slot.includes("="));

function forEachArgument(
  call: VerbCall,
  nameLength: number,
  forms: readonly string[],
  nodesOf: NodesOfWord,
): VerbCall[] {
  const words = call.filter(({ key }) => key === null).slice(nameLength);
  for (const form of forms.toReversed()) {
    const slots = slotsOf(form);
    const place = slots.findIndex((slot) => /(^\[?|\|)NODE(?!S)/.test(slot));
    const first = words[place];
    if (first === undefined || slots[place - 1]?.includes("--")) continue;
    const takesAll = (each: string): boolean => /(^|\|)all\b/.test(slotsOf(each)[place] ?? "");
    if (first.value === "all" && forms.some(takesAll)) continue;
    const end = words.findIndex(({ value }, at) => at >= place && nodesOf(value) === null);
    const run = words.slice(place, end < 0 ? undefined : end);
    const listed = forms.some((each) => TEXT_FOLLOWS.test(each)) ? run.slice(0, 1) : run;
    const nodes = new Set(listed.flatMap(({ value }) => nodesOf(value) ?? []));
    if (nodes.size === 0) continue;
    const groups = slots[place]?.includes("…") ? [[...nodes]] : [...nodes].map((id) => [id]);
    return groups.map((ids) =>
      call.flatMap((word): Word[] => {
        if (word === first) return ids.map((value) => ({ key: null, value }));
        return listed.includes(word) ? [] : [word];
      }),
    );
  }
  return [call];
}

/** Rewrites the word that names a node as `key=`, or without a `key` as an argument. */
function forEachTarget(call: VerbCall, key: string | null, nodesOf: NodesOfWord): VerbCall[] {
  const isOption = (word?: Word): boolean => word?.key === null && word.value === "--node";
  const at = call.findIndex(
    (word, place) =>
      isOption(call[place - 1]) ||
      (TARGET_KEYS.includes(word.key ?? "") && nodesOf(word.value) !== null),
  );
  const from = isOption(call[at - 1]) ? at - 1 : at;
  const named = call[at]?.value;
  if (named === undefined) return [call];
  return (nodesOf(named) ?? [named]).map((value) =>
    call.toSpliced(from, at + 1 - from, { key, value }),
  );
}
