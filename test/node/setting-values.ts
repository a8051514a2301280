/** Reads a few lines of settings as a node would, without a whole node's config. */
import { withValues } from "../../src/engine/config/checked-edit.ts";
import { readGivenValues, SettingValues } from "../../src/engine/config/settings/values.ts";
import { TomlFile } from "../../src/engine/config/toml-section.ts";
import { publicKeyText } from "../../src/engine/wire/identity.ts";

const REQUIRED = {
  cluster: { id: "00".repeat(32), logKey: publicKeyText(new Uint8Array(32).fill(7)) },
  node: { name: "a" },
  listen: { peer: "127.0.0.1:1", admin: "127.0.0.1:2", log: "127.0.0.1:3" },
};

export function valuesOf(lines: string): SettingValues {
  const file = new TomlFile("config.toml", withValues(lines, REQUIRED));
  return new SettingValues(file, readGivenValues(file));
}
