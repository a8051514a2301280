/**
 * Reads the values of a config file by the table of settings. Checks between settings are the
 * business of whoever takes the values.
 */
import { EngineError, type EngineErrorOptions } from "../../base/errors.ts";
import { WEBHOOKS_MAX } from "../../s3/metadata/feed/schema.ts";
import type { Setting, TomlFile, TomlSection } from "../toml-section.ts";
import { webhookNameSchema } from "../webhook-config.ts";
import { SETTINGS, type SettingKey, type SettingValue, settingOf } from "./table.ts";

/** A value that is set, as its schema has parsed it. `line` is its line in the file, or 0. */
export type GivenValue = {
  readonly value: unknown;
  readonly shown: Setting;
  readonly line: number;
};

export type GivenValues = ReadonlyMap<string, GivenValue>;

/** Takes the chosen keys from `fresh`, and all others from `kept`. */
export const mixed = (
  kept: GivenValues,
  fresh: GivenValues,
  isChosen: (key: string) => boolean,
): GivenValues =>
  new Map([
    ...[...kept].filter(([key]) => !isChosen(key)),
    ...[...fresh].filter(([key]) => isChosen(key)),
  ]);

type SectionValues<Section extends string> = {
  [Key in SettingKey as Key extends `${Section}.${infer Name}` ? Name : never]: SettingValue<Key>;
};

const SECTIONS = Map.groupBy(SETTINGS, ({ section }) => section);

/** Reads every setting that the file has, by key. Throws BAD_CONFIG for a bad, missing or unknown one. */
export function readGivenValues(file: TomlFile): Map<string, GivenValue> {
  const given = new Map<string, GivenValue>();
  const take = (section: TomlSection, name: string, key: string, isRequired: boolean): void => {
    const schema = settingOf(key)?.schema;
    if (schema === undefined || !(isRequired || section.has(name))) return;
    const { value, raw, line } = section.takeWithLine(name, schema);
    given.set(key, { value, line, shown: { key, value: raw, origin: file.placeOf(line) } });
  };
  for (const [name, entries] of SECTIONS) {
    if (name === "webhook") continue;
    const section = file.root.table(name);
    for (const entry of entries) take(section, entry.name, entry.key, entry.isRequired === true);
    section.end();
  }
  const webhooks = file.root.tables("webhook");
  webhooks[WEBHOOKS_MAX]?.refuse("name", `is one too many: at most ${WEBHOOKS_MAX} webhooks`);
  for (const section of webhooks) {
    const name = section.take("name", webhookNameSchema);
    if (given.has(`webhook.${name}.endpoint`))
      section.refuse("name", `is ${name}, like that of another webhook`);
    take(section, "endpoint", `webhook.${name}.endpoint`, true);
    take(section, "authToken", `webhook.${name}.authToken`, false);
    section.end();
  }
  return given;
}

/** The values of all settings: those that are given, and the defaults of the others. */
export class SettingValues {
  readonly given: GivenValues;
  private readonly file: TomlFile | null;
  private readonly derived = new Map<string, Setting>();

  /** Errors name the line in `file`, if the values come from one. */
  constructor(file: TomlFile | null, given: GivenValues) {
    this.file = file;
    this.given = given;
  }

  get<Key extends SettingKey>(key: Key): SettingValue<Key> {
    return (this.given.get(key)?.value ?? settingOf(key)?.default ?? null) as SettingValue<Key>;
  }

  /** The value of a setting whose default depends on something else. `why` is shown as its origin. */
  getOr<Key extends SettingKey>(
    key: Key,
    fallback: NonNullable<SettingValue<Key>>,
    why = "default",
  ): NonNullable<SettingValue<Key>> {
    this.derived.set(key, { key, value: fallback, origin: why });
    return this.get(key) ?? fallback;
  }

  section<Section extends string>(section: Section): SectionValues<Section> {
    const entries = SECTIONS.get(section) ?? [];
    return Object.fromEntries(
      entries.map(({ key, name }) => [name, this.get(key as SettingKey)]),
    ) as SectionValues<Section>;
  }

  /** Lists every setting that has a value, in the table's order and with its origin. */
  list(): Setting[] {
    return [...SECTIONS].flatMap(([section, entries]) =>
      section === "webhook"
        ? [...this.given].flatMap(([key, { shown }]) => (key.startsWith("webhook.") ? shown : []))
        : entries.flatMap(({ key, default: value }) => {
            const shown = this.given.get(key)?.shown ?? this.derived.get(key);
            return shown ?? (value === undefined ? [] : { key, value, origin: "default" });
          }),
    );
  }

  /** Rejects a value that matches its schema, but contradicts another. */
  refuse(key: string, detail: string, advice?: EngineErrorOptions): never {
    if (this.file === null)
      throw new EngineError("BAD_CONFIG", `${key} ${detail}`, {
        hint: "change both settings at once",
        ...advice,
      });
    const line = this.given.get(key)?.line ?? this.file.headerLine(key.replace(/\..*/, ""), 0);
    return this.file.refuse(line, `${key} ${detail}`, advice);
  }
}
