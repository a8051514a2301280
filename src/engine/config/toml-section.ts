/**
 * A strict TOML reader. Each key is consumed once by the code that knows it, and a leftover key is
 * BAD_CONFIG with the file, line and key. Knows nothing about what the settings mean.
 */

import { EngineError, type EngineErrorOptions } from "../base/errors.ts";
import { parseDuration, parseSize } from "../base/units.ts";

/** Bounds the search for a bad line, which is quadratic. */
const LINES_TRIED_MAX = 2_000;

/**
 * One effective setting. `origin` is a location such as `config.toml:12`, or explains where the
 * value comes from.
 */
export type Setting = { readonly key: string; readonly value: unknown; readonly origin: string };

/** The schema of a value. `parse` returns null if the value does not match. */
export type TomlSchema<T> = {
  readonly what: string;
  parse(value: unknown): T | null;
  /** Whether errors must omit the value, since they reach people who cannot read the file. */
  readonly isSecret?: boolean;
};

export const textSchema = (what: string, pattern: RegExp): TomlSchema<string> => ({
  what,
  parse: (value) => (typeof value === "string" && pattern.test(value) ? value : null),
});
export const integerSchema = (least: number, most: number): TomlSchema<number> => ({
  what: `a whole number from ${least} to ${most}`,
  parse: (value) =>
    typeof value === "number" && Number.isSafeInteger(value) && value >= least && value <= most
      ? value
      : null,
});
/** A whole number, or text with a unit, which `parse` reads. A number in quotes would lack its unit. */
const unitSchema =
  (parse: (text: string) => number | null, example: string) =>
  (least: number, most: number): TomlSchema<number> => {
    const number = integerSchema(least, most);
    return {
      what: `${number.what}, or text such as "${example}"`,
      parse: (value) =>
        number.parse(typeof value === "string" && /[a-z]$/i.test(value) ? parse(value) : value),
    };
  };
export const durationSchema = unitSchema(parseDuration, "10m");
export const sizeSchema = unitSchema(parseSize, "64MiB");
export const flagSchema: TomlSchema<boolean> = {
  what: "true or false",
  parse: (value) => (typeof value === "boolean" ? value : null),
};
export const choiceSchema = <T extends string>(...choices: readonly T[]): TomlSchema<T> => ({
  what: `one of ${choices.join(", ")}`,
  parse: (value) => choices.find((choice) => choice === value) ?? null,
});
export const listSchema = <T>(item: TomlSchema<T>): TomlSchema<readonly T[]> => ({
  what: `a list of: ${item.what}`,
  parse(value) {
    if (!Array.isArray(value)) return null;
    const items: T[] = [];
    for (const each of value) {
      const parsed = item.parse(each);
      if (parsed === null) return null;
      items.push(parsed);
    }
    return items;
  },
});

/** The name in a header `[name]` or `[[name]]`, quoted or not; null for any other line. */
export const tomlHeaderIn = (line: string): string | null =>
  /^\s*\[\[?\s*["']?([^\]]*?)["']?\s*\]/.exec(line)?.[1] ?? null;

/** The key of a line `key = …`; null for any other. */
export const tomlKeyIn = (line: string): string | null =>
  /^\s*["']?([^\s"'=[#]+)["']?\s*=/.exec(line)?.[1] ?? null;

/** A parsed TOML file. */
export class TomlFile {
  /** The file's path, for error messages. */
  readonly file: string;
  readonly root: TomlSection;
  private readonly lines: readonly string[];

  constructor(file: string, text: string) {
    this.file = file;
    this.lines = text.split("\n");
    this.root = new TomlSection(this, "", 0, parseToml(file, text));
  }

  refuse(line: number, detail: string, advice?: EngineErrorOptions): never {
    throw new EngineError(
      "BAD_CONFIG",
      `${this.file}${line > 0 ? `:${line}` : ""}: ${detail}`,
      advice,
    );
  }

  /** A line's place, such as `config.toml:12`. */
  placeOf(line: number): string {
    return `${baseName(this.file)}:${line}`;
  }

  /** Line number of the `count`-th (from 0) header `[name]` or `[[name]]`; 0 if there is none. */
  headerLine(name: string, count: number): number {
    let seen = -1;
    const at = this.lines.findIndex((line) => tomlHeaderIn(line) === name && ++seen === count);
    return at + 1;
  }

  /**
   * Line number of `key = …` in the section whose header is on line `header`; `header` if the key
   * is not found.
   */
  keyLine(header: number, key: string): number {
    for (let at = header; at < this.lines.length; at++) {
      const line = this.lines[at] as string;
      if (tomlHeaderIn(line) !== null) break;
      if (tomlKeyIn(line) === key) return at + 1;
    }
    return header;
  }
}

export class TomlSection {
  private readonly file: TomlFile;
  private readonly name: string;
  private readonly header: number;
  private readonly left: Map<string, unknown>;

  constructor(file: TomlFile, name: string, header: number, values: object) {
    this.file = file;
    this.name = name;
    this.header = header;
    this.left = new Map(Object.entries(values));
  }

  /** The value of a required key. */
  take<T>(key: string, schema: TomlSchema<T>): T {
    return this.takeWithLine(key, schema).value;
  }

  /** Whether the file sets a key that has not been taken yet. */
  has(key: string): boolean {
    return this.left.has(key);
  }

  maybe<T>(key: string, schema: TomlSchema<T>): T | null {
    return this.has(key) ? this.take(key, schema) : null;
  }

  /** The value of a required key, with its line and what the file has there. */
  takeWithLine<T>(key: string, schema: TomlSchema<T>): { value: T; raw: unknown; line: number } {
    if (!this.has(key))
      this.file.refuse(this.header, `${this.label(key)} is missing: expected ${schema.what}`);
    const raw = this.left.get(key);
    this.left.delete(key);
    const line = this.file.keyLine(this.header, key);
    const value = schema.parse(raw);
    if (value === null)
      this.file.refuse(
        line,
        `${this.label(key)} is ${schema.isSecret === true ? '"…"' : JSON.stringify(raw)}: expected ${schema.what}`,
      );
    return { value, raw, line };
  }

  /** A subtable; empty if it is not in the file. */
  table(key: string): TomlSection {
    const raw = this.left.get(key) ?? {};
    this.left.delete(key);
    const header = this.file.headerLine(key, 0);
    if (typeof raw !== "object" || raw === null || Array.isArray(raw))
      this.file.refuse(header, `${this.label(key)} is not a table`);
    return new TomlSection(this.file, key, header, raw);
  }

  /** The tables of `[[key]]`, in file order. */
  tables(key: string): readonly TomlSection[] {
    const raw = this.left.get(key) ?? [];
    this.left.delete(key);
    if (!Array.isArray(raw))
      this.file.refuse(this.file.headerLine(key, 0), `${this.label(key)} is not a list of tables`);
    return raw.map((each: unknown, at) => {
      const header = this.file.headerLine(key, at);
      if (typeof each !== "object" || each === null)
        this.file.refuse(header, `${this.label(key)} is not a list of tables`);
      return new TomlSection(this.file, `${key}[${at}]`, header, each);
    });
  }

  /** Rejects a value that matches its schema but is invalid for another reason. */
  refuse(key: string, detail: string, advice?: EngineErrorOptions): never {
    return this.file.refuse(
      this.file.keyLine(this.header, key),
      `${this.label(key)} ${detail}`,
      advice,
    );
  }

  /** Throws BAD_CONFIG if any key was not read. */
  end(): void {
    for (const key of this.left.keys())
      this.file.refuse(this.file.keyLine(this.header, key), `${this.label(key)} is unknown`);
  }

  private label(key: string): string {
    return this.name === "" ? key : `${this.name}.${key}`;
  }
}

/** Parses TOML text. Throws BAD_CONFIG if it is invalid. */
export function parseToml(file: string, text: string): object {
  try {
    return Bun.TOML.parse(text);
  } catch (cause) {
    // drop the quoted text: it comes from the line and may be a secret token that lacks its quotes
    const reason =
      cause instanceof Error
        ? cause.message.replace(/^TOML Parse error: /, "").replace(/: ".*"$/s, "")
        : String(cause);
    throw new EngineError("BAD_CONFIG", `${file}:${tomlErrorLine(text)}: not TOML: ${reason}`, {
      cause,
    });
  }
}

/** Finds the line of a TOML syntax error, which the parser omits: the line after the longest valid prefix. */
export function tomlErrorLine(text: string): number {
  const lines = text.split("\n");
  for (let count = Math.min(lines.length, LINES_TRIED_MAX); count > 0; count--) {
    try {
      Bun.TOML.parse(lines.slice(0, count).join("\n"));
      return count + 1;
    } catch {
      // This prefix does not parse, so try one line fewer.
    }
  }
  return 1;
}

const baseName = (path: string): string => path.slice(path.lastIndexOf("/") + 1);
