/**
 * The `[data]` section of `config.toml` (docs/deployment.md). Every setting is optional.
 */
import { join, resolve } from "node:path";
import { DATA_DIRS_MAX, DATA_FOLDERS, type DataConfig } from "../host/disks.ts";
import { checkedEdit } from "./checked-edit.ts";
import type { SettingValues } from "./settings/values.ts";
import { tomlHeaderIn, tomlKeyIn } from "./toml-section.ts";

const isWithin = (path: string, dir: string): boolean => join(path, "/").startsWith(join(dir, "/"));

export function readDataConfig(values: SettingValues, dir: string): DataConfig {
  const dirs = (values.get("data.dirs") ?? []).map((each) => resolve(dir, each));
  if (dirs.length > DATA_DIRS_MAX)
    values.refuse("data.dirs", `has ${dirs.length} directories: at most ${DATA_DIRS_MAX}`);
  const own = DATA_FOLDERS.map((folder) => resolve(dir, folder));
  for (const [at, path] of dirs.entries()) {
    if (path === resolve(dir))
      values.refuse(
        "data.dirs",
        `has the node's own directory, ${path}: list only the further ones`,
      );
    if (dirs.indexOf(path) < at) values.refuse("data.dirs", `has ${path} twice`);
    const outer = [...own, ...dirs.toSpliced(at, 1)].find((each) => isWithin(path, each));
    if (outer !== undefined && !dirs.slice(at + 1).includes(path))
      values.refuse("data.dirs", `has ${path}, which is part of ${outer}`);
  }
  const useOwnDir = values.get("data.useOwnDir");
  if (!useOwnDir && dirs.length === 0)
    values.refuse("data.useOwnDir", "is false, and data.dirs names no other directory");
  return { dirs, useOwnDir };
}

/** Strips `[data]` from a config, so that a copy for another machine or directory does not use this node's disks. */
export function withoutDataSection(text: string): string {
  let section: string | null = null;
  const lines = text.split("\n").filter((line) => {
    section = tomlHeaderIn(line) ?? section;
    return section !== "data" || (tomlHeaderIn(line) === null && tomlKeyIn(line) === null);
  });
  return checkedEdit(text, lines.join("\n"), (root) => {
    delete root["data"];
  });
}
