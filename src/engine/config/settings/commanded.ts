/**
 * Checks the keys and values that `cairn config set` and `reset` are given, in the command and again in the node.
 */
import { EngineError } from "../../base/errors.ts";
import { tryJsonObject } from "../../base/json-text.ts";
import { nearestWord } from "../../base/nearest.ts";
import { UNSET } from "../../operations/settings/ledger.ts";
import type { SettingEntry } from "./entry.ts";
import { wordsIn } from "./schemas.ts";
import { SETTINGS, settingOf } from "./table.ts";

/** Returns the entry of one of the cluster's settings. Throws USAGE for any other key. */
export function clusterSettingOf(key: string): SettingEntry {
  const entry = settingOf(key);
  if (entry === null) {
    const keys = SETTINGS.map((each) => each.key.replace("*", "NAME"));
    const meant = keys.find((each) => each.endsWith(`.${key}`)) ?? nearestWord(key, keys);
    throw new EngineError("USAGE", `${JSON.stringify(key)} is no setting`, {
      hint: meant === null ? "`cairn config get` lists them" : `did you mean ${meant}?`,
    });
  }
  if (entry.owner === "cluster") return entry;
  const option = entry.option === undefined ? "" : `, or start it with --${entry.option.name}`;
  throw new EngineError("USAGE", `${key} is kept in each node's own files`, {
    hint:
      entry.owner === "identity"
        ? "Cairn writes it; `cairn config show` prints it"
        : `edit the node's config.toml${option}; \`cairn config show\` prints it`,
  });
}

/** Returns the first of these readings that is a value of the setting, as JSON. Throws BAD_CONFIG. */
function firstValid(key: string, shown: string, readings: readonly unknown[]): string {
  const { schema } = clusterSettingOf(key);
  const value = readings.map(schema.parse).find((each) => each !== null);
  if (value !== undefined) return JSON.stringify(value);
  throw new EngineError(
    "BAD_CONFIG",
    `${key} is ${schema.isSecret ? '"…"' : shown}: expected ${schema.what}`,
    { hint: "nothing has changed" },
  );
}

const jsonIn = (text: string): unknown => tryJsonObject(`{"value":${text}}`)?.["value"];

/** Reads a value as it is typed: text, a number, true or false, or a list with commas. Nothing unsets the setting. */
export function typedValueOf(key: string, text: string): string {
  clusterSettingOf(key);
  if (text === "") return UNSET;
  return firstValid(key, JSON.stringify(text), [jsonIn(text), text, wordsIn(text)]);
}

/** Checks a value that a request has as JSON. Null stands for a reset. */
export function statedValueOf(key: string, json: string | null): string | null {
  clusterSettingOf(key);
  return json === null || json === UNSET ? json : firstValid(key, json, [jsonIn(json)]);
}
