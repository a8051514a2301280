/**
 * Fixture clusters: the arguments of a `world` line as a TOML file (docs/repl.md), with a line
 * about it and the first commands to try. The project's own are compiled in and found by name;
 * others are read from a file.
 */

import erasureSix from "../../fixtures/clusters/erasure-six.toml";
import mergeLone from "../../fixtures/clusters/merge-lone.toml";
import mergeThree from "../../fixtures/clusters/merge-three.toml";
import mergeWide from "../../fixtures/clusters/merge-wide.toml";
import nodeThree from "../../fixtures/clusters/node-three.toml";
import paxosThree from "../../fixtures/clusters/paxos-three.toml";
import promotionThree from "../../fixtures/clusters/promotion-three.toml";
import syncBehind from "../../fixtures/clusters/sync-behind.toml";
import tableDedicated from "../../fixtures/clusters/table-dedicated.toml";
import tableFour from "../../fixtures/clusters/table-four.toml";
import volumeThree from "../../fixtures/clusters/volume-three.toml";
import { EngineError } from "../engine/base/errors.ts";
import { nearestWord } from "../engine/base/nearest.ts";
import { isObject } from "../engine/base/shape.ts";
import { tomlErrorLine, tomlKeyIn } from "../engine/config/toml-section.ts";
import { printCalls, type VerbCall } from "../engine/debugger/grammar/grammar.ts";
import { type Area, type Fixture, verbKeysOf } from "../engine/debugger/verbs/area.ts";
import { FIXTURE_LIMIT, readText } from "../engine/os/read-whole.ts";

type Table = Readonly<Record<string, unknown>>;

const GZIP_START = "\x1f";

/** The built-in fixtures, in the order in which the REPL offers them. */
const builtIn: ReadonlyMap<string, Table> = new Map(
  Object.entries({
    "paxos-three": paxosThree,
    "sync-behind": syncBehind,
    "merge-three": mergeThree,
    "merge-wide": mergeWide,
    "merge-lone": mergeLone,
    "volume-three": volumeThree,
    "table-four": tableFour,
    "promotion-three": promotionThree,
    "node-three": nodeThree,
    "erasure-six": erasureSix,
    "table-dedicated": tableDedicated,
  }),
);

export const fixtureNames: readonly string[] = [...builtIn.keys()];

/** The built-in fixtures whose simulator subsystem is one of `areas`. */
export const builtInFixtures = (areas: readonly Area[]): Fixture[] =>
  [...builtIn]
    .filter(([, table]) => areas.some(({ name }) => name === table["area"]))
    .map(([name, table]) => fixtureOf(name, table, areas));

/** A fixture, by name or path. */
export async function readFixture(name: string, areas: readonly Area[]): Promise<Fixture> {
  const known = builtIn.get(name);
  if (known !== undefined) return fixtureOf(name, known, areas);
  const text = (await read(name)).replaceAll(/\r\n?/g, "\n");
  return fixtureOf(name, parseToml(name, text), areas, text);
}

async function read(name: string): Promise<string> {
  try {
    return await readText(name, FIXTURE_LIMIT);
  } catch (cause) {
    if (cause instanceof EngineError) throw cause;
    throw new EngineError(
      "NOT_FOUND",
      `fixture ${name}: neither a file nor one of ${fixtureNames.join(", ")}; the directory of a real cluster needs --from`,
      { cause },
    );
  }
}

function parseToml(name: string, text: string): Table {
  if (text.startsWith(GZIP_START))
    throw new EngineError("PARSE", `fixture ${name}: not TOML; a capture needs --from`);
  try {
    return { ...Bun.TOML.parse(text) };
  } catch (cause) {
    const what = cause instanceof Error ? cause.message : "not TOML";
    throw new EngineError("PARSE", `fixture ${name}:${tomlErrorLine(text)}: ${what}`, { cause });
  }
}

/** Tries to create a simulated cluster from these `world` arguments. Returns the error's message, or null. */
function refusalOf(area: Area, words: VerbCall): string | null {
  try {
    area.open(words);
    return null;
  } catch (error) {
    if (error instanceof EngineError) return error.message;
    throw error;
  }
}

/** Validates a fixture's parsed TOML. `source` is the file's text, for line numbers in errors; "" if built in. */
function fixtureOf(name: string, table: Table, areas: readonly Area[], source = ""): Fixture {
  const refuse = (key: string | undefined, what: string): EngineError => {
    const line = source.split("\n").findIndex((each) => tomlKeyIn(each) === key) + 1;
    return new EngineError("PARSE", `fixture ${name}${line === 0 ? "" : `:${line}`}: ${what}`);
  };
  const { area: wanted, about = "", try: suggestions = [], ...settings } = table;
  const area = areas.find((each) => each.name === wanted);
  if (area === undefined)
    throw refuse(
      "area",
      `area is ${JSON.stringify(wanted) ?? "missing"}, expected one of ${areas.map((each) => each.name).join(", ")}`,
    );
  if (!isLine(about)) throw refuse("about", "about: expected one line of text");
  if (!Array.isArray(suggestions) || !suggestions.every(isLine))
    throw refuse("try", "try: expected an array of commands");
  // As in config.toml, the settings may stand in a table such as [merge].
  const entries = Object.entries(settings).flatMap(([key, value]): [string, unknown][] =>
    key === area.name && isObject(value) ? Object.entries(value) : [[key, value]],
  );
  const words = entries.map(([given, value]) => {
    const key = given === "backupquorum" ? "quorum" : given.replaceAll("_", "-");
    const keys = verbKeysOf(area);
    if (!keys.includes(key)) {
      const guess = nearestWord(key, keys.includes("quorum") ? [...keys, "backupquorum"] : keys);
      const advice = guess === null ? `the keys are ${keys.join(", ")}` : `did you mean ${guess}?`;
      throw refuse(given, `unknown key ${JSON.stringify(given)}; ${advice}`);
    }
    const text = valueText(key === "nodes" && isAlphabet(value) ? value.length : value);
    if (text === null)
      throw refuse(given, `${given}: expected a string, a number, a boolean or an array of names`);
    return { key, value: text };
  });
  for (const [key, value] of Object.entries(area.fixtureDefaults ?? {}))
    if (!words.some((word) => word.key === key)) words.push({ key, value });
  // Try the settings out, except for a real cluster, whose errors concern its directories and have
  // their own codes.
  const refusal = source === "" || area.name === "real" ? null : refusalOf(area, words);
  if (refusal !== null) {
    // The line to blame is the last one without which this error does not occur.
    const blamed = entries.findLast((_, at) => refusalOf(area, words.toSpliced(at, 1)) !== refusal);
    throw refuse(blamed?.[0], refusal);
  }
  const head = ["world", area.name].map((value) => ({ key: null, value }));
  return { name, about, worldLine: printCalls([[...head, ...words]]), suggestions };
}

/** A value as a `world` line spells it; null if it has no such form. */
function valueText(value: unknown): string | null {
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value === "number") return String(value);
  if (isLine(value)) return value.trim().replaceAll(/ *, */g, ",");
  return Array.isArray(value) && value.every(isLine) ? value.join(",") : null;
}

/** Whether a list of node names is a, b, c and so on, and so can be given to `world` as a count. */
const isAlphabet = (value: unknown): value is readonly string[] =>
  Array.isArray(value) && value.every((name, at) => name === String.fromCharCode(97 + at));

/** Whether a value is one line of text without control characters, and so safe to print. */
const isLine = (value: unknown): value is string =>
  typeof value === "string" && !/\p{Cc}/u.test(value);
