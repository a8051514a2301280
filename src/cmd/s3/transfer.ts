/**
 * `cairn s3 put`, `get`, `cp`, `mv` and `sync`, and mc's `cat`, `pipe` and `mirror`. They differ in how
 * they read their arguments, and share one copier.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { statOrNull } from "../../engine/client/copier/walk.ts";
import type { S3Client } from "../../engine/client/s3.ts";
import { Refusal } from "../cli/refusal.ts";
import type { AnyContext, CommandSpec } from "../cli/spec.ts";
import {
  accessOptions,
  findS3Access,
  objectArg,
  openS3Client,
  S3_ERRORS,
  s3ContextOf,
  splitObjectPath,
} from "./address.ts";
import { type CopyVerb, copyPlaces, isSyncVerb } from "./copy.ts";
import {
  contentTypeOption,
  deleteOptions,
  headerOptions,
  ifAbsentOption,
  noFollowOption,
  noOverwriteOption,
  noProgressOption,
  overwriteOption,
  recursiveOption,
  selectionOptions,
  sizeOnlyOption,
  versionOption,
  watchOptions,
} from "./copy-options.ts";
import {
  corrected,
  hasScheme,
  isFolderKey,
  lastStep,
  localPlace,
  type Places,
  readPlaces,
} from "./places.ts";

const WRITE_ERRORS = [...S3_ERRORS, "S3_CONFLICT", "S3_QUOTA", "CHUNK_FULL"];
const STORE_HINTS = {
  S3_DENIED:
    "a URL's key is AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or else that of AWS_PROFILE; that of s3:// is CAIRN_S3_KEY if set, and `cairn s3 key list` shows its rights",
  UNAVAILABLE: "check the address in the message; if it is this cluster's, see `cairn status`",
};
const COPY_HINTS = {
  S3_CONFLICT: "choose another name, or leave out --if-absent to replace it",
};
const SHARED_OPTIONS = [...selectionOptions, noProgressOption, ...accessOptions];
const PLACE_ARGS = [
  {
    name: "place",
    many: true,
    description:
      "the sources and then the target, each a local path or s3://BUCKET/KEY; a final slash or an existing directory means into it",
  },
] as const;

/** Copies or moves each source. Several go into one folder, under names that must differ. */
async function transferEach(ctx: AnyContext, verb: CopyVerb): Promise<void> {
  const sources = [ctx.args["place"] ?? []].flat();
  const target = sources.pop();
  const usage = (message: string): EngineError => new EngineError("USAGE", message);
  if (target === undefined || sources.length === 0) throw usage("a source and a target are needed");
  if (sources.length > 1) {
    const isFolder = hasScheme(target)
      ? isFolderKey(splitObjectPath(target))
      : target.endsWith("/") || statOrNull(target)?.isDirectory();
    if (!isFolder)
      throw usage("several sources need a folder as their target: end it with a slash");
    if (ctx.options["recursive"] === true) throw usage("--recursive takes one source");
    if (new Set(sources.map(lastStep)).size < sources.length)
      throw usage("two sources have the same name, so one would replace the other");
  }
  for (const source of sources) if (!ctx.signal.aborted) await transfer(ctx, verb, source, target);
}

async function transfer(ctx: AnyContext, verb: CopyVerb, ...args: unknown[]): Promise<void> {
  const [source = "-", target = "-"] = args.filter((word) => typeof word === "string");
  const typed = { words: ctx.words, given: ctx.given, source, target };
  let opening: Promise<S3Client> | undefined;
  const client = (): Promise<S3Client> => {
    opening ??= openS3Client(s3ContextOf(ctx)).then((opened) => {
      // A copy outlives the node that it began with.
      opened.relocate = () => findS3Access(s3ContextOf(ctx));
      return opened;
    });
    return opening;
  };
  const read = async (): Promise<Places> => {
    const isTree = isSyncVerb(verb) || ctx.options["recursive"] === true;
    if (verb !== "put" && verb !== "get")
      return readPlaces(typed, { isTree, takesBare: verb === "cp", client });
    if (hasScheme(verb === "put" ? source : target))
      throw new Refusal(
        "USAGE",
        `\`s3 ${verb}\` ${verb === "put" ? "reads" : "writes"} a local file`,
        [corrected(typed, { verb: "cp" })],
      );
    return verb === "put"
      ? { from: localPlace(typed, "source"), to: splitObjectPath(target) }
      : { from: splitObjectPath(source), to: localPlace(typed, "target") };
  };
  await copyPlaces(ctx, { ...(await read()), verb, typed, client });
}

const s3Put: CommandSpec = {
  name: "s3 put",
  finishesUnread: true,
  summary: "Upload a file or stdin as an object",
  args: [
    { name: "file", description: "the file to upload, or - for stdin" },
    { name: "object", description: "BUCKET/KEY; BUCKET or BUCKET/PREFIX/ keeps the file's name" },
  ],
  options: [
    recursiveOption("upload the regular files of a directory below BUCKET[/PREFIX]"),
    ifAbsentOption,
    contentTypeOption,
    ...SHARED_OPTIONS,
  ],
  errors: WRITE_ERRORS,
  hints: COPY_HINTS,
  examples: [
    "cairn s3 put README.md docs/readme",
    "tar c src | cairn s3 put - docs/src.tar",
    "cairn s3 put site docs/site --recursive",
  ],
  run: (ctx) => transfer(ctx, "put", ctx.args["file"], ctx.args["object"]),
};

const s3Get: CommandSpec = {
  name: "s3 get",
  finishesUnread: true,
  summary: "Download an object to a file or stdout",
  args: [
    objectArg,
    { name: "file", optional: true, description: "a file or a directory (default: stdout)" },
  ],
  options: [
    recursiveOption("download every object below BUCKET[/PREFIX] into a directory"),
    versionOption,
    ...SHARED_OPTIONS,
  ],
  errors: [...S3_ERRORS, "CHUNK_UNREADABLE"],
  examples: [
    "cairn s3 get docs/readme",
    "cairn s3 get docs/src.tar .",
    "cairn s3 get docs/site site --recursive",
  ],
  run: (ctx) => transfer(ctx, "get", ctx.args["object"], ctx.args["file"]),
};

const s3Cp: CommandSpec = {
  name: "s3 cp",
  spellings: ["s3 copy"],
  finishesUnread: true,
  summary: "Copy files and objects to, from or between buckets",
  details:
    "`-` is stdin or stdout. A copy between buckets keeps the metadata, tags and encryption of its source, but not a public ACL.",
  args: PLACE_ARGS,
  options: [
    recursiveOption("copy everything below the source"),
    ifAbsentOption,
    noOverwriteOption,
    noFollowOption,
    versionOption,
    ...headerOptions,
    ...SHARED_OPTIONS,
  ],
  errors: WRITE_ERRORS,
  hints: COPY_HINTS,
  examples: [
    "cairn s3 cp db.sql s3://dumps/monday/",
    "cairn s3 cp s3://docs/readme s3://docs/readme.old",
    "cairn s3 cp s3://docs/site ./site --recursive",
  ],
  run: (ctx) => transferEach(ctx, "cp"),
};

const s3Mv: CommandSpec = {
  name: "s3 mv",
  spellings: ["s3 move"],
  finishesUnread: true,
  summary: "Move files and objects to, from or between buckets",
  details:
    "Each source is deleted once its copy is complete and checked, unless it has changed meanwhile.",
  args: PLACE_ARGS,
  options: [
    recursiveOption("move everything below the source, except symbolic links"),
    ifAbsentOption,
    noOverwriteOption,
    ...headerOptions,
    ...SHARED_OPTIONS,
  ],
  errors: WRITE_ERRORS,
  hints: COPY_HINTS,
  examples: ["cairn s3 mv s3://docs/readme s3://docs/old/"],
  run: (ctx) => transferEach(ctx, "mv"),
};

const s3Sync: CommandSpec = {
  name: "s3 sync",
  finishesUnread: true,
  summary: "Copy what is new or changed in a directory or prefix",
  details:
    "Files of equal size are compared by content. --delete spares what is excluded, and deletes nothing if a folder of the source may be a disk that is not mounted, or if a listing or a copy failed. Another store's key is AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. With --watch, a restart goes on where it stopped, and `cairn status` shows the lag. Name several nodes of another store with commas between them.",
  args: [
    {
      name: "source",
      description:
        "a directory, s3://BUCKET[/PREFIX], or https://HOST/BUCKET[/PREFIX] in another store",
    },
    { name: "target", description: "the same" },
  ],
  options: [
    ...deleteOptions,
    ...watchOptions,
    sizeOnlyOption,
    noOverwriteOption,
    noFollowOption,
    ...headerOptions,
    ...SHARED_OPTIONS,
  ],
  errors: [...WRITE_ERRORS, "EMPTY_SOURCE", "UNKNOWN_SOURCE", "TOO_MANY_DELETIONS"],
  hints: STORE_HINTS,
  examples: [
    "cairn s3 sync ./site s3://docs/site",
    "cairn s3 sync s3://docs ./docs --exclude '*.tmp' --delete --dry-run",
    "cairn s3 sync s3://docs https://s3.example.com/docs --watch",
  ],
  run: (ctx) => transfer(ctx, "sync", ctx.args["source"], ctx.args["target"]),
};

/** mc's `mirror` is no spelling of `sync`, because it replaces nothing without --overwrite. */
const s3Mirror: CommandSpec = {
  ...s3Sync,
  name: "s3 mirror",
  hidden: true,
  options: [overwriteOption, ...s3Sync.options],
  examples: ["cairn s3 mirror ./site s3://docs/site --overwrite"],
  run: (ctx) => transfer(ctx, "mirror", ctx.args["source"], ctx.args["target"]),
};

/** `cat` is no spelling of `get`, whose second argument is a file to write. */
const s3Cat: CommandSpec = {
  name: "s3 cat",
  hidden: true,
  summary: "Print objects",
  args: [{ ...objectArg, many: true }],
  options: [versionOption, ...accessOptions],
  errors: S3_ERRORS,
  examples: ["cairn s3 cat docs/readme"],
  async run(ctx) {
    for (const object of [ctx.args["object"]].flat()) {
      await transfer(ctx, "get", object, "-");
      if (ctx.signal.aborted) return;
    }
  },
};

const s3Pipe: CommandSpec = {
  name: "s3 pipe",
  hidden: true,
  summary: "Upload stdin as an object",
  args: [objectArg],
  options: [...headerOptions, ...accessOptions],
  errors: WRITE_ERRORS,
  examples: ["tar c src | cairn s3 pipe docs/src.tar"],
  run: (ctx) => transfer(ctx, "put", "-", ctx.args["object"]),
};

export const transferCommands = [s3Put, s3Get, s3Cp, s3Mv, s3Sync, s3Mirror, s3Cat, s3Pipe];
