/**
 * The value of one option: from the command line, its variable or its default, checked against its
 * declared type.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { envVariableOf } from "../../engine/base/option-variable.ts";
import { parseCount, parseDuration, parseSize } from "../../engine/base/units.ts";
import type { OptionSpec, OptionValues } from "./spec.ts";

/** Reads an option from its environment variable. An empty variable counts as unset. */
function fromVariable(
  option: OptionSpec,
  variables: NodeJS.ProcessEnv,
): (string | number | boolean)[] | undefined {
  const name = envVariableOf(option);
  const value = option.hasVariable === true ? variables[name] : undefined;
  if (!value) return undefined;
  if (option.type !== "flag") return [parseOptionValue(option, name, value)];
  return ["1", "true"].includes(
    String(parseOptionValue({ ...option, type: ["1", "true", "0", "false"] }, name, value)),
  )
    ? [true]
    : undefined;
}

/** The final value of an option: the typed value or values, its variable, or its default. */
export function settleOption(
  option: OptionSpec,
  typed: readonly (string | number | boolean)[],
  variables = process.env,
): OptionValues[string] {
  const given = typed.length > 0 ? typed : fromVariable(option, variables);
  if (option.type === "flag") return given !== undefined;
  if (option.many === true) return (given ?? []).filter((each) => typeof each !== "boolean");
  return (
    given?.[0] ??
    (option.default === undefined
      ? undefined
      : parseOptionValue(option, `--${option.name}`, option.default))
  );
}

/** Throws BAD_OPTION, which names the option as `rawName`. */
export function parseOptionValue(
  option: OptionSpec,
  rawName: string,
  value: string,
): string | number {
  const read = parseByType(option.type, value);
  if (read === null)
    throw new EngineError(
      "BAD_OPTION",
      `${rawName} is ${JSON.stringify(value)}, expected ${expectedText(option)}`,
    );
  if (option.type === "duration" && read === 0 && option.mayBeZero !== true)
    throw new EngineError(
      "BAD_OPTION",
      `${rawName} is ${JSON.stringify(value)}, which would expire at once: expected ${expectedText(option)}`,
    );
  if (option.type === "duration" && Number(read) > TIMER_MS_MAX && option.isAge !== true)
    throw new EngineError(
      "BAD_OPTION",
      `${rawName} is ${JSON.stringify(value)}, above the maximum of 596h`,
    );
  return read;
}

/** The longest delay that a timer supports: 2^31 - 1. */
const TIMER_MS_MAX = 2_147_483_647;

export function parseByType(type: OptionSpec["type"], value: string): string | number | null {
  switch (type) {
    case "count":
      return parseCount(value);
    case "duration":
      return parseDuration(value);
    case "size":
      return parseSize(value);
    case "string":
    case "flag":
      return value;
    default:
      return type.includes(value) ? value : null;
  }
}

export function expectedText({ type }: OptionSpec): string {
  switch (type) {
    case "count":
      return "a whole number";
    case "duration":
      return "a duration such as 500ms, 10s or 1h30m";
    case "size":
      return "a size such as 4096, 64M or 10GiB";
    case "string":
    case "flag":
      return "a string";
    default:
      return `one of ${type.join(", ")}`;
  }
}
