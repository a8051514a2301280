/**
 * Reads a verb's arguments: by name if the call has `name=value`, otherwise the next positional
 * word. Each reader's error says what it expected, and `done` rejects leftover arguments.
 */

import { EngineError, withSubject } from "../../base/errors.ts";
import { type NodeId, nodeId, REGISTER } from "../../base/ids.ts";
import { nearestWord } from "../../base/nearest.ts";
import { parseDuration, parseSize } from "../../base/units.ts";
import { JOIN_KINDS } from "../../sim/founding/messages.ts";
import type { FrameMatch } from "../../sim/world/network.ts";
import { answers, requests } from "../../wire/messages.ts";
import { volumeMessages } from "../../wire/volume-messages.ts";
import type { VerbCall } from "./grammar.ts";

/** A word that has the shape of a duration, with or without its unit. */
const DURATION = /^\.?\d[\d.]*(?:[a-zµμ][\d.a-zµμ]*)?$/;
const ARROW = /^([\w*-]+)(?:→|->)([\w*-]+)$/;

export type LinkRoute = { readonly from: NodeId; readonly to: NodeId };

export class VerbArgs {
  readonly verb: string;
  private readonly bare: string[] = [];
  private readonly keyed = new Map<string, string>();

  constructor(verb: string, call: VerbCall) {
    this.verb = verb;
    for (const { key, value } of call) {
      if (key === null) this.bare.push(value);
      else if (this.keyed.has(key)) throw this.refuse(`${key} is given twice`);
      else this.keyed.set(key, value);
    }
  }

  /** The value of `name=`, or else the next bare word. Throws if it is missing. */
  text(name: string): string {
    const value = this.optional(name);
    if (value === null) throw this.refuse(`${name} is missing`);
    return value;
  }

  optional(name: string): string | null {
    return this.key(name) ?? this.bare.shift() ?? null;
  }

  /** The value of `name=`, or else the next positional argument, without consuming it. */
  peek(name: string): string | null {
    return this.keyed.get(name) ?? this.bare[0] ?? null;
  }

  /** The value of `name=`, or null. It never reads a positional argument. */
  key(name: string): string | null {
    const value = this.keyed.get(name) ?? null;
    this.keyed.delete(name);
    return value;
  }

  /** Whether `name=` is given. */
  has(name: string): boolean {
    return this.keyed.has(name);
  }

  /** Whether the next bare word is `word`. If so, it is consumed. */
  flag(word: string): boolean {
    if (this.bare[0] !== word) return false;
    this.bare.shift();
    return true;
  }

  /** Whether `--name` is among the bare words, as on the command line. If so, it is consumed. */
  option(name: string): boolean {
    const at = this.bare.indexOf(`--${name}`);
    if (at >= 0) this.bare.splice(at, 1);
    return at >= 0;
  }

  /** The bare words that are left. They are not consumed. */
  peekAll(): string[] {
    return [...this.bare];
  }

  /** The value of `name=VALUE`, `--name VALUE` or `--name=VALUE`. */
  optionValue(name: string): string | null {
    const at = this.bare.findIndex((word) => word.split("=", 1)[0] === `--${name}`);
    if (at < 0) return this.key(name);
    const [word = ""] = this.bare.splice(at, 1);
    const value = word.includes("=") ? word.slice(name.length + 3) : this.bare.splice(at, 1)[0];
    if (value === undefined) throw this.refuse(`--${name} needs a value`);
    return value;
  }

  /** Whether the next bare word is `yes` rather than `no`. Throws if it is neither. */
  either(yes: string, no: string): boolean {
    const isYes = this.flag(yes);
    if (!isYes && !this.flag(no)) throw this.refuse(`expected ${yes} or ${no}`);
    return isYes;
  }

  /** Consumes the next positional argument if it matches the pattern. */
  next(form: RegExp): string | null {
    return this.bare[0] !== undefined && form.test(this.bare[0])
      ? (this.bare.shift() ?? null)
      : null;
  }

  get isEmpty(): boolean {
    return this.bare.length + this.keyed.size === 0;
  }

  /** All bare words that are left. */
  rest(): string[] {
    return this.bare.splice(0);
  }

  node(name: string): NodeId {
    return this.asNode(this.text(name));
  }

  optionalNode(name: string): NodeId | null {
    const value = this.optional(name);
    return value === null ? null : this.asNode(value);
  }

  /** A comma-separated list of names. */
  nodes(name: string, absent: string): NodeId[] {
    const value = this.key(name) ?? absent;
    return value === "" ? [] : value.split(",").map((each) => this.asNode(each));
  }

  count(name: string, absent?: number, max = Number.MAX_SAFE_INTEGER): number {
    const value = absent === undefined ? this.text(name) : this.key(name);
    if (value === null) return absent as number;
    if (!/^(0|[1-9]\d*)$/.test(value) || !Number.isSafeInteger(Number(value)))
      throw this.refuse(`${name} is ${value}, expected a count`);
    if (Number(value) > max) throw this.refuse(`${name} is ${value}, at most ${max}`);
    return Number(value);
  }

  /** A number of bytes, with or without a unit. It is read where `count` reads a count. */
  size(name: string, absent?: number, max = Number.MAX_SAFE_INTEGER): number {
    const value = absent === undefined ? this.text(name) : this.key(name);
    const bytes = value === null ? (absent as number) : this.asSize(name, value);
    if (bytes > max) throw this.refuse(`${name} is ${value}, at most ${max}`);
    return bytes;
  }

  asSize(name: string, text: string): number {
    const bytes = parseSize(text.replace(/^0+(?=\d)/, ""));
    if (bytes === null)
      throw this.refuse(`${name} is ${text}, expected bytes, such as 4096, 64K or 64M`);
    return bytes;
  }

  /** `name=` as a duration such as `1.5s`, or as a count of milliseconds. */
  ms(name: string, absent: number): number {
    const value = this.keyed.get(name) ?? "";
    if (!/[a-z]$/.test(value) || !DURATION.test(value)) return this.count(name, absent);
    this.keyed.delete(name);
    return this.asMs(value);
  }

  /** The value of `name=`, which must be one of `words`. */
  oneOf<const T extends readonly string[]>(name: string, words: T, absent: T[number]): T[number] {
    const value = this.key(name) ?? absent;
    const found = words.find((word) => word === value);
    if (found === undefined) throw this.refuse(`${name} is ${value}, expected ${words.join(", ")}`);
    return found;
  }

  /** The next bare word if it is a duration: `50ms`, `1.5s`. A number alone is refused. */
  duration(): number | null {
    const text = this.next(DURATION);
    return text === null ? null : this.asMs(text);
  }

  private asMs(text: string): number {
    if (/^[\d.]+$/.test(text))
      throw this.refuse(`${text} has no unit: ${text}ms, ${text}s, ${text}m or ${text}h`);
    // Released scenarios may write `.5s`.
    const ms = parseDuration(text.replace(/^\./, "0."));
    if (ms === null)
      throw this.refuse(
        `${text} is not a whole number of milliseconds, such as 50ms, 1.5s or 1h30m`,
      );
    return ms;
  }

  /** The next bare word if it is a route between two of these nodes: `b→a` or `b -> a`. */
  route(nodes: readonly NodeId[]): LinkRoute | null {
    this.joinArrow();
    const value = this.next(ARROW);
    const [, from = "", to = ""] = ARROW.exec(value ?? "") ?? [];
    return value === null ? null : { from: nodeAmong(nodes, from), to: nodeAmong(nodes, to) };
  }

  /**
   * `KIND b→a`, `KIND` or `b→a`; `*` matches any kind or node. Unknown names are rejected, since
   * they would never match.
   */
  frames(nodes: readonly NodeId[]): FrameMatch {
    this.joinArrow();
    const kind = this.next(/^(?!.*(→|->)).+$/) ?? "*";
    if (kind !== "*" && !messageKinds().includes(kind))
      throw this.refuse(
        `unknown message ${kind}${didYouMean(kind, messageKinds()) || `; choose from: ${kindsLike(kind).join(", ")}`}`,
      );
    const [, from = "*", to = "*"] = ARROW.exec(this.next(ARROW) ?? "") ?? [];
    for (const name of [from, to]) if (name !== "*" && name !== REGISTER) nodeAmong(nodes, name);
    return { kind, from, to };
  }

  /** Consumes a final `start` and returns whether it was there. Throws if any other argument is left. */
  endsWithStart(): boolean {
    const isStarted = this.flag("start");
    this.done();
    return isStarted;
  }

  /** Throws if any word was not consumed. */
  done(): void {
    const [key] = this.keyed.keys();
    if (key !== undefined) throw this.refuse(`unknown argument ${key}=`);
    if (this.bare[0] !== undefined) throw this.refuse(`unexpected argument "${this.bare[0]}"`);
  }

  refuse(what: string): EngineError {
    return new EngineError("PARSE", withSubject(this.verb, what));
  }

  /** Makes one word of a route that was typed with spaces. */
  private joinArrow(): void {
    const at = this.bare.findIndex((word) => /^(→|->)|(→|->)$/.test(word));
    const word = this.bare[at];
    if (word === undefined) return;
    const from = /^(→|->)/.test(word) ? Math.max(0, at - 1) : at;
    const to = /(→|->)$/.test(word) ? at + 2 : at + 1;
    this.bare.splice(from, to - from, this.bare.slice(from, to).join(""));
  }

  private asNode(text: string): NodeId {
    return text === REGISTER ? REGISTER : nodeId(text);
  }
}

export const messageKinds = (): readonly string[] => [
  ...requests.kinds,
  ...answers.kinds,
  ...volumeMessages.kinds,
  ...JOIN_KINDS,
];

/** The message kinds of the same area, or else the list of areas. */
function kindsLike(kind: string): readonly string[] {
  const areaOf = (name: string): string => name.split(".")[0] ?? name;
  const near = messageKinds().filter((each) => areaOf(each) === areaOf(kind));
  return near.length > 0
    ? near
    : [...new Set(messageKinds().map((each) => each.replace(/\..*/, ".…")))];
}

/** The known name that a typed one stands for. Names such as `sync.ack` are compared without their area. */
export function nearestName(name: string, known: readonly string[]): string | null {
  const area = /^\w+\./.exec(name)?.[0] ?? "";
  const tails = known
    .filter((each) => each.startsWith(area))
    .map((each) => each.slice(area.length));
  if (area === "" || tails.length === 0) return nearestWord(name, known);
  const tail = name.slice(area.length);
  const found = nearestWord(tail, tails) ?? tails.find((each) => each.endsWith(`-${tail}`));
  return found === undefined ? null : `${area}${found}`;
}

/** `; did you mean X?`, or nothing if no known name is near. */
export function didYouMean(name: string, known: readonly string[]): string {
  const guess = nearestName(name, known) ?? nearestWord(name.toUpperCase(), known);
  return guess === null ? "" : `; did you mean ${guess}?`;
}

export function nodeAmong(nodes: readonly NodeId[], name: string): NodeId {
  const found = nodes.find((id) => id === name);
  if (found === undefined)
    throw new EngineError(
      "UNKNOWN_NODE",
      `unknown node ${name}; the nodes are ${nodes.join(", ")}${name.length > 1 ? didYouMean(name, nodes) : ""}`,
    );
  return found;
}

/** Matches the placeholders in a verb's usage line that stand for free text. */
const FREE_TEXT = /^\[?(KEY|VALUE|TEXT|PREFIX|WHY)…?\]?$/;

/**
 * Turns `a=b` into a plain word where the verb takes any text and has no key `a`. A misspelt key
 * stays a key, so that it is refused rather than stored.
 */
export function withFreeTextArgs(
  call: VerbCall,
  usages: readonly string[],
  keys: readonly string[],
): VerbCall {
  const takesText = (place: number): boolean =>
    usages.some((form) => {
      const slots = form.split(" ");
      const repeated = slots.slice(0, place).find((slot) => slot.endsWith("…"));
      return FREE_TEXT.test(repeated ?? slots[place] ?? "");
    });
  let place = 0;
  return call.map((word) => {
    const { key, value } = word;
    if (key !== null) {
      const isKey = keys.includes(key) || (key.length > 2 && nearestWord(key, keys) !== null);
      if (isKey || !takesText(place)) return word;
    }
    place++;
    return key === null ? word : { key: null, value: `${key}=${value}` };
  });
}
