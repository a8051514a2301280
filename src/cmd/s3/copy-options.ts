/**
 * The options of the commands that copy or delete many objects, and what they mean to the copier.
 */

import { resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import type { BucketPrefix } from "../../engine/client/copier/bucket.ts";
import {
  type FilterRule,
  type NameFilter,
  nameFilterOf,
} from "../../engine/client/copier/filter.ts";
import { statOrNull } from "../../engine/client/copier/walk.ts";
import { headerValue } from "../../engine/s3/protocol/request.ts";
import { Refusal } from "../cli/refusal.ts";
import type { AnyContext, Context, OptionSpec } from "../cli/spec.ts";
import { quoteIfUnsafe } from "./address.ts";
import { folderOf, isBucket, type Place } from "./places.ts";

const flag = <const Name extends string>(name: Name, description: string, ...spellings: string[]) =>
  ({ name, spellings, type: "flag", description }) as const;
const text = <const Name extends string>(name: Name, value: string, description: string) =>
  ({ name, type: "string", value, description }) as const;

export const recursiveOption = (description: string) =>
  ({ ...flag("recursive", description, "R"), short: "r" }) as const;
export const versionOption = text("version-id", "ID", "this version instead of the newest");
export const ifAbsentOption = flag("if-absent", "fail if the target exists", "if-none-match");
export const noOverwriteOption = flag(
  "no-overwrite",
  "skip what the target has",
  "ignore-existing",
);
export const noFollowOption = flag("no-follow-symlinks", "skip symbolic links in a directory");
export const sizeOnlyOption = flag("size-only", "take files of equal size to be unchanged");
export const deleteOptions = [
  flag("delete", "delete what the source lacks", "remove"),
  {
    name: "max-delete",
    type: "count",
    value: "N",
    description: "change nothing if --delete would remove more than N files",
  },
  flag("allow-empty-source", "let --delete act although the source has no file"),
  flag("allow-new-source", "let --delete act although the source's mounts have changed"),
] as const;
export const watchOptions = [
  { ...flag("watch", "keep copying each change of a bucket", "follow"), short: "w" },
  flag("unit", "print a systemd unit that runs this with --watch", "units"),
  text(
    "new-source",
    "ID",
    "with --watch: move aside what a new or rebuilt source finds in the target",
  ),
] as const;
export const overwriteOption = flag("overwrite", "replace what differs");
export const dryRunOption = flag(
  "dry-run",
  "show what would be done, and change nothing",
  "dryrun",
);

export const selectionOptions = [
  { ...text("exclude", "PATTERN", "leave out the paths that match; * matches / too"), many: true },
  { ...text("include", "PATTERN", "take them after all; the last match decides"), many: true },
  dryRunOption,
  { ...flag("quiet", "print only errors", "only-show-errors"), short: "q" },
] as const satisfies readonly OptionSpec[];
export const noProgressOption = flag("no-progress", "show no progress");

export const contentTypeOption = text("content-type", "TYPE", "the object's Content-Type");
export const headerOptions = [
  contentTypeOption,
  text("cache-control", "TEXT", "its Cache-Control"),
  text("content-encoding", "TEXT", "its Content-Encoding"),
  text("content-disposition", "TEXT", "its Content-Disposition"),
  text("metadata", "NAME=VALUE,…", "its own metadata"),
  text("acl", "ACL", "its canned ACL, such as public-read"),
  text("storage-class", "CLASS", "its storage class"),
  text("sse", "AES256", "encrypt it on the server"),
] as const;
const HEADER_OF_OPTION: Readonly<Record<string, string>> = {
  acl: "x-amz-acl",
  "storage-class": "x-amz-storage-class",
  sse: "x-amz-server-side-encryption",
};

/** The headers of each object that is written. */
export function headersIn(options: AnyContext["options"]): Record<string, string> {
  const pairs = headerOptions.flatMap(({ name }): [string, string][] => {
    const value = options[name];
    if (typeof value !== "string") return [];
    return name === "metadata" ? metadataIn(value) : [[HEADER_OF_OPTION[name] ?? name, value]];
  });
  return Object.fromEntries(pairs.map(([name, value]) => [name, headerValue(name, value)]));
}

function metadataIn(list: string): [string, string][] {
  return list.split(",").map((pair) => {
    const [, name, value = ""] = /^\s*([\w.-]+)=(.*)$/s.exec(pair) ?? [];
    if (name !== undefined) return [`x-amz-meta-${name.toLowerCase()}`, value];
    throw new EngineError("BAD_OPTION", `--metadata ${JSON.stringify(pair)}: expected NAME=VALUE`);
  });
}

type TypedLine = Pick<Context, "given" | "words">;

const isPatternOption = ({ name }: { readonly name: string }): boolean =>
  name === "exclude" || name === "include";

const ADDRESS = /^(s3|https?):\/\//;

/** The full address of a folder, with its final slash. */
function rootOf(place: Place): string {
  if (!isBucket(place)) return resolve(place.path).replace(/\/?$/, "/");
  return `${place.store ?? "s3:/"}/${place.bucket}/${folderOf(place).prefix}`;
}

/** A pattern without the first of these roots that it begins with. */
function belowRoot(typed: string, roots: readonly string[]): string {
  const root = roots.find((each) => typed.startsWith(each));
  return root === undefined ? typed : `./${typed.slice(root.length) || "*"}`;
}

/** The filter of --exclude and --include. A pattern may also begin with the full address of one of the folders. */
export const filterIn = (line: TypedLine, folders: readonly Place[] = []): NameFilter =>
  nameFilterOf(rulesIn(line, folders, folders));

/** Names what a copy does with its source: the target, and the patterns. */
export const jobOf = ({ given }: TypedLine, target: Place): string =>
  JSON.stringify([
    rootOf(target),
    ...given.filter(isPatternOption).map(({ name, value }) => [name, value]),
  ]);

/** The filter for one of the folders of a deletion. They may be written without s3://, and so may an --exclude. */
export function folderFilterIn(
  line: TypedLine,
  folder: BucketPrefix,
  all: readonly BucketPrefix[],
): NameFilter {
  const placeOf = ({ bucket, prefix }: BucketPrefix): Place => ({ bucket, key: prefix });
  const bareRoot = `${folder.bucket}/${folder.prefix}`;
  const rules = rulesIn(line, [placeOf(folder)], all.map(placeOf)).flatMap((rule) =>
    rule.includes ? [rule] : [rule, { ...rule, pattern: belowRoot(rule.pattern, [bareRoot]) }],
  );
  return nameFilterOf(rules);
}

/** The rules for `folders`. An address that is below none of the line's folders is refused, since it would match nothing. */
function rulesIn(
  { given, words }: TypedLine,
  folders: readonly Place[],
  allFolders: readonly Place[],
): FilterRule[] {
  if (given.find(isPatternOption)?.name === "include") {
    const at = words.findIndex((word) => /^--include(=|$)/.test(word));
    const isExcludeAll = (word: string, place: number): boolean =>
      word === "--exclude=*" ||
      (word === "--exclude" && words[place + 1] === "*") ||
      (word === "*" && words[place - 1] === "--exclude");
    const others = words.filter((word, place) => !isExcludeAll(word, place));
    const message =
      "everything is included at first, so --include has an effect only after --exclude";
    throw new Refusal("USAGE", message, [others.toSpliced(at, 0, "--exclude", "*")]);
  }
  const [localRoot] = folders.filter((each) => !isBucket(each)).map(rootOf);
  return given.filter(isPatternOption).map(({ name, value }) => {
    const [includes, typed] = [name === "include", String(value)];
    if (ADDRESS.test(belowRoot(typed, allFolders.map(rootOf))))
      throw new EngineError(
        "USAGE",
        `--${name} ${quoteIfUnsafe(typed)} is below no folder that this command works on, so it would match nothing`,
        { hint: `write the path below that folder, as in --${name} 'logs/*'` },
      );
    const pattern = belowRoot(typed, folders.map(rootOf));
    if (
      includes &&
      localRoot !== undefined &&
      /[^/]$/.test(pattern) &&
      statOrNull(localRoot + pattern)?.isDirectory()
    )
      throw includesNoFile(words, typed);
    return { includes, pattern };
  });
}

/** Refuses an --include of a directory's name, with which a copy would succeed and lack that directory. */
function includesNoFile(words: readonly string[], typed: string): Refusal {
  const isPattern = (word: string, at: number): boolean =>
    word === `--include=${typed}` || (word === typed && words[at - 1] === "--include");
  return new Refusal(
    "USAGE",
    `--include ${quoteIfUnsafe(typed)} takes only a file of that name, and it is a directory`,
    [words.map((word, at) => (isPattern(word, at) ? `${word}/` : word))],
  );
}

export function rejectVersionId(versionId: unknown): void {
  if (versionId !== undefined)
    throw new EngineError("USAGE", "--version-id cannot be used with --recursive");
}
