/**
 * The commands of the program that a simulated world takes, and the verb that does the work of each.
 * `commands.ts` applies this table, and `test/repl/commands.long.test.ts` compares it with the registry.
 */
import { EngineError } from "../../base/errors.ts";
import { parseSize } from "../../base/units.ts";
import type { VerbService } from "./verb-info.ts";

/** The options that were given, by name. A flag has an empty value. */
export type GivenOptions = ReadonlyMap<string, string>;

export type CommandMapping = {
  readonly name: string;
  readonly spellings?: readonly string[];
  /** The verb that implements the command. By default it has the command's name. */
  readonly verb?: string;
  /** The parts of the real command that the verb omits. A world's own verb of that name overrides this mapping. */
  readonly leavesOut?: string;
  /** The verb's service, needed only if two services have a verb of that name. */
  readonly service?: VerbService;
  /** The arguments as help shows them. An optional one is in brackets. */
  readonly args?: string;
  readonly example?: string;
  /** The summary in the help. It defaults to the verb's. */
  readonly summary?: string;
  /** Maps each option, as help shows it, to the verb's arguments for it. `$` stands for the option's value. */
  readonly options?: Readonly<Record<string, string>>;
  /** Translates the command's arguments into the verb's. By default they are passed on unchanged. */
  readonly words?: (args: readonly string[], given: GivenOptions) => readonly (string | Keyed)[];
  /** The `key=` arguments that the command takes. It needs them if its verb would take any other for text. */
  readonly keys?: readonly string[];
  /** Whether this mapping handles the arguments. All matching mappings of one command run in table order. */
  readonly applies?: (args: readonly string[], isStarted: boolean) => boolean;
  /** Further verbs that run afterwards to complete the command, unless it was given `start`. */
  readonly after?: (given: GivenOptions) => string;
  /** How the verb spells the argument `start` (do not wait), if differently. */
  readonly start?: string;
};

type Keyed = readonly [key: string, value: string];

/** Options that every command accepts, and that a simulated world ignores. */
export const IGNORED_OPTIONS = { "--yes": "", "--timeout TIME": "", "--log NAME": "" };

/** The commands that run as tasks of `operations` honour `--timeout`. */
const TIMEOUT = { "--timeout TIME": "timeout=$" };

/** These options say where a real command works, which makes no difference in a world. */
const ON_MACHINE = { "--host HOST": "", "--dir DIR": "", "--cluster CLUSTER": "" };

/** The first words of the program's commands. A world supports only some of them. */
export const COMMAND_WORDS: readonly string[] = `
  up env demo status tour doctor scrub node backup log merge kv paxos sync lock token s3 store volume
  config secret repl rehearse sim bench capture capture-part explain completion man version server
  login logout whoami df tls csi requests`
  .trim()
  .split(/\s+/);

const refuse = (what: string): EngineError => new EngineError("PARSE", what);

function split(text: string, separator: string, form: string): [string, string] {
  const at = text.indexOf(separator);
  if (at < 1 || at === text.length - 1) throw refuse(`${text}: expected ${form}`);
  return [text.slice(0, at), text.slice(at + 1)];
}

function object(path = "", bucketKey = "bucket"): (string | Keyed)[] {
  const [bucket, key] = split(path.replace(/^s3:\/\//, ""), "/", "BUCKET/KEY");
  return [key, [bucketKey, bucket]];
}

function folder(path: string): Keyed[] {
  const [name = "", ...prefix] = path.replace(/^s3:\/\//, "").split("/");
  return [
    ["prefix", prefix.join("/")],
    ["bucket", name],
  ];
}

const snapshot = ([name = ""]: readonly string[]): string[] => split(name, ":", "VOLUME:SNAPSHOT");

/** Without --node, a command goes to a node that serves. */
const via = (given: GivenOptions): Keyed => ["via", given.get("--node") ?? "*"];
const NODE = { "--node NODE": "" };

const passed = (...options: readonly string[]): Record<string, string> =>
  Object.fromEntries(options.map((option) => [option, option.replace(/ .*/, " $")]));

const bucket = (action: string, args: string, summary: string): CommandMapping => ({
  name: `s3 bucket ${action}`,
  verb: "bucket",
  args,
  summary,
  example: args === "" ? "" : "photos",
  options: { ...NODE, ...(action === "create" ? { "--public-read": "public" } : {}) },
  words: (names, given) => [action, ...names, via(given)],
});

const audit = (name: string, step: string, summary: string): CommandMapping => ({
  name,
  verb: "audit",
  args: "BUCKET",
  example: "docs",
  summary,
  options: step === "check" ? { "--deep": "" } : {},
  words: ([name = ""]) => [step, ["bucket", name]],
});

const member = (name: string, change: string): CommandMapping => ({
  name,
  verb: "member",
  args: "NODE",
  example: "c",
  words: (args) => [change, ...args],
  summary: `${change} a member of Paxos`,
  leavesOut: "the real command's checks, and its work for the log, the volumes and S3",
});

const promote: CommandMapping = {
  name: "merge promote",
  args: "NODE",
  example: "b",
  options: { "--backupquorum K": "quorum=$", "--key FILE": "" },
  after: () => "run 100ms show=none; follow",
};

const isWhole = (args: readonly string[], isStarted: boolean): boolean =>
  args.length === 0 && !isStarted;

const STEP = { "--wait": "" };
const SETTINGS = {
  "--answer MODE": "answer=$",
  "--write-quorum W": "write-quorum=$",
  "--snapshot-schedule EVERY:KEEP": "snapshot-schedule=$",
};

const kv: readonly CommandMapping[] = [
  {
    name: "kv put",
    args: "KEY VALUE",
    options: {
      ...passed("--if-absent", "--if-version VERSION", "--if-value VALUE"),
      "--ttl TIME": "ttl=$",
    },
  },
  {
    name: "kv txn",
    options: {
      ...passed("--put PAIR", "--delete KEY", "--if-value PAIR", "--if-absent KEY"),
      ...passed("--expect-revision PAIR"),
    },
  },
  { name: "kv get", args: "KEY", options: { "--local": "local" } },
  { name: "kv delete", args: "KEY", options: { "--if-version VERSION": "if=$" } },
  {
    name: "kv list",
    verb: "kv scan",
    args: "[PREFIX]",
    options: {
      "--after KEY": "after=$",
      "--limit N": "limit=$",
      "--local": "local=yes",
      "--keys-only": "",
      "--read-version": "",
    },
  },
  { name: "kv status", verb: "paxos status", args: "[NODE]" },
  { name: "paxos trim", verb: "trim", service: "kv" },
  {
    name: "sync pause",
    args: "NODE",
    example: "c",
    options: { "--after STEP": "after=$", "--for TIME": "for=$" },
  },
  { name: "sync resume", args: "NODE", example: "c", options: { "--step": "step" } },
  { name: "node list", verb: "paxos status" },
  {
    name: "node drain",
    args: "NODE",
    options: { "--cancel": "cancel", "--stopping": "stopping", "--let-go": "let-go", ...TIMEOUT },
  },
  {
    name: "node drain",
    verb: "drain",
    args: "NODE",
    example: "a",
    summary: "hand a node's leadership over",
    leavesOut: "the real command's checks and its reservation",
    words: ([node = ""]) => [["at", node]],
  },
  { name: "doctor" },
  { name: "node zone", args: "NODE [ZONE]", options: { "--clear": "clear=yes", ...TIMEOUT } },
  { name: "node finalize", options: TIMEOUT },
  { name: "node use-disk", args: "NODE DIR", options: TIMEOUT },
  {
    name: "node add",
    args: "NODE",
    options: { ...passed("--no-vote"), ...ON_MACHINE, ...TIMEOUT },
  },
  {
    name: "node remove",
    spellings: ["node delete"],
    args: "NODE",
    options: { ...passed("--accept-loss", "--lower-quorums", "--cancel"), ...TIMEOUT },
  },
  {
    name: "node role",
    args: "NODE ACTION ROLE",
    options: { ...passed("--lower-quorums"), ...TIMEOUT },
  },
  {
    name: "node replace",
    args: "NODE",
    options: { ...ON_MACHINE, ...passed("--dir DIR"), ...TIMEOUT },
  },
  member("node add", "add"),
  { ...member("node remove", "remove"), spellings: ["node delete"] },
  member("node replace", "replace"),
];

const log: readonly CommandMapping[] = [
  {
    name: "log add",
    verb: "add",
    args: "[FILE…]",
    example: "count=3",
    summary:
      "add each file as an entry; without files, text=TEXT adds that text, and count=N generated entries; at= names the storage node",
    keys: ["text", "count", "from", "bytes", "hex", "pem", "start", "at"],
    options: { "--lines": "", "--pem": "", "--wait sequenced|signed": "", "--node NODE": "at=$" },
    words([file]) {
      if (file === undefined) return ["*"];
      throw new EngineError(
        "NOT_FOUND",
        `log add: cannot read ${file}; \`log add text=hello\` and \`log add count=3\` need no file`,
      );
    },
    start: "start=yes",
    after(given) {
      const state = given.get("--wait");
      if (state === undefined) return "";
      if (state === "signed" || state === "sequenced")
        return state === "signed" ? "round" : "round steps=fetch,queue";
      throw refuse(`log add: --wait is ${state}, expected sequenced or signed`);
    },
  },
  { name: "log status", verb: "merge status", args: "[NODE]" },
  {
    ...promote,
    name: "log promote",
    verb: "merge promote",
    summary: "make a secondary the primary, and let the running nodes follow it",
    leavesOut: "the real command's checks",
  },
  {
    name: "log promote",
    args: "NODE",
    options: { "--backupquorum K": "quorum=$", "--key FILE": "key=$", ...TIMEOUT },
  },
  promote,
  { name: "log init", options: STEP },
  { name: "log checkpoint", options: { "--size N": "size=$" } },
  {
    name: "log proof",
    args: "[INDEX]",
    options: { "--size N": "size=$", "--against N": "against=$" },
  },
  { name: "log tail", options: { "--from N": "from=$", "--text": "text" } },
  { name: "log verify" },
  {
    name: "log scrub",
    args: "[NODE]",
    options: { "--repair": "repair=yes", "--rebuild": "rebuild=yes" },
  },
  { name: "merge fetch", options: { ...STEP, "--storage NODE": "storage=$" } },
  { name: "merge queue", options: STEP },
  { name: "merge backup", options: { ...STEP, "--secondary NODE": "$" } },
  { name: "merge dist", options: STEP },
  { name: "merge run", options: { "--rounds N": "rounds=$", "--sequential": "mode=sequence" } },
  { name: "merge explain", options: { "--k N": "k=$", "--burn NODES": "burn=$" } },
  { name: "merge give-up" },
  { name: "merge unlatch", verb: "unlatch", options: { "--dir DIR": "$" } },
  {
    name: "scrub",
    verb: "log scrub",
    summary: "read every copy of the log, and repair what is damaged",
    words: () => [["repair", "yes"]],
    applies: isWhole,
  },
];

const s3: readonly CommandMapping[] = [
  {
    name: "s3 put",
    verb: "put",
    args: "FILE|BYTES BUCKET/KEY",
    example: "2500 docs/x",
    summary: "PUT an object of generated bytes: as many as the file has, or as the number says",
    options: { ...NODE, "--if-absent": "if-none-match", "--if-none-match": "if-none-match" },
    words([size = "", path], given) {
      if (parseSize(size) !== null) return [...object(path), size, via(given)];
      throw new EngineError(
        "NOT_FOUND",
        `s3 put: cannot read ${size}; a number of bytes needs no file, as in \`s3 put 2500 ${path}\``,
      );
    },
  },
  {
    name: "s3 get",
    verb: "get",
    args: "BUCKET/KEY [-]",
    example: "docs/x",
    summary: "GET an object and check its bytes, which are neither printed nor written to a file",
    options: NODE,
    words([path, file = "-"], given) {
      if (file === "-") return [...object(path), via(given)];
      throw refuse(`s3 get: a simulated world writes no file; leave out ${file}`);
    },
  },
  {
    name: "s3 head",
    verb: "head",
    args: "BUCKET/KEY",
    example: "docs/x",
    options: NODE,
    words: ([path], given) => [...object(path), via(given)],
  },
  {
    name: "s3 du",
    verb: "du",
    args: "[BUCKET[/PREFIX]]",
    example: "docs",
    words: ([path], given) => [...(path === undefined ? [] : folder(path)), via(given)],
  },
  {
    name: "s3 list",
    spellings: ["s3 ls"],
    verb: "objects",
    args: "[BUCKET[/PREFIX]]",
    example: "docs",
    options: { ...NODE, "--delimiter TEXT": "delimiter=$" },
    applies: (args) => args.length > 0,
    words: ([path = ""], given) => [...folder(path), via(given)],
  },
  {
    ...bucket("list", "", "without a bucket, list the buckets"),
    name: "s3 list",
    spellings: ["s3 ls"],
    applies: (args) => args.length === 0,
  },
  {
    name: "s3 delete",
    spellings: ["s3 rm"],
    verb: "rm",
    args: "BUCKET/KEY",
    example: "docs/x",
    options: NODE,
    words: ([path], given) => [...object(path), via(given)],
  },
  {
    name: "s3 cp",
    spellings: ["s3 copy"],
    verb: "copy",
    args: "BUCKET/KEY BUCKET/KEY",
    example: "docs/x docs/y",
    options: NODE,
    words: ([from, to], given) => [...object(from, "from"), ...object(to), via(given)],
  },
  { ...bucket("create", "BUCKET", "create a bucket"), spellings: ["s3 mb"] },
  bucket("list", "", "list the buckets"),
  { ...bucket("delete", "BUCKET", "delete an empty bucket"), spellings: ["s3 rb"] },
  audit("s3 bucket audit", "on", "commit every change of a bucket to the log"),
  audit("s3 audit", "check", "check a bucket and its bytes against the log"),
  { name: "s3 status" },
  { name: "s3 gc", verb: "gc", options: { "--grace TIME": "grace=$" } },
  { name: "s3 scrub", verb: "scrub" },
  { name: "scrub", args: "[NODE]" },
];

const named = { args: "VOLUME", example: "v" };
const ofSnapshot = { args: "VOLUME:SNAPSHOT", example: "v:monday", words: snapshot };
const ofMirror = { args: "VOLUME NODE", example: "v c" };

const PLACEMENT = {
  "--mirrors N": "mirrors=$",
  "--on NODES": "on=$",
  ...SETTINGS,
  "--exclusive": "exclusive",
  "--shared": "shared",
  ...passed("--reuse-name"),
};

const volume: readonly CommandMapping[] = [
  {
    name: "volume create",
    args: "NAME",
    options: { "--size SIZE": "size=$", ...PLACEMENT },
  },
  {
    name: "volume clone",
    args: "VOLUME:SNAPSHOT NAME",
    options: PLACEMENT,
    words: (args) => [...snapshot(args), ...args.slice(1)],
  },
  { name: "volume flatten", ...named },
  { name: "volume resize", ...named, options: { "--size SIZE": "size=$" } },
  {
    name: "volume delete",
    ...named,
    options: { ...passed("--snapshots"), "--expected CLIENT": "expected=$" },
    applies: ([name = ""]) => !name.includes(":"),
  },
  {
    name: "volume delete",
    verb: "snapshot delete",
    ...ofSnapshot,
    applies: ([name = ""]) => name.includes(":"),
  },
  {
    name: "volume mirror move",
    verb: "volume move-mirror",
    example: "v c a --resume",
    args: "VOLUME FROM TO",
    options: passed("--resume"),
  },
  { name: "volume list", verb: "volume status", summary: "show every volume and its mirrors" },
  { name: "volume status", spellings: ["volume mirror list"], args: "[VOLUME]" },
  {
    name: "volume set",
    ...named,
    options: {
      "--mirrors N": "mirrors=$",
      ...SETTINGS,
      "--exclusive": "exclusive",
      "--shared": "shared",
      "--admit HOST": "admit=$",
      "--hand-to HOST": "hand-to=$",
      "--no-claim": "no-claim",
    },
  },
  { name: "volume detach", ...named },
  {
    name: "volume assign",
    example: "v 1",
    args: "VOLUME CLIENT",
    options: { "--expected CLIENT": "expected=$", "--machine NAME": "machine=$" },
  },
  {
    name: "volume snapshot create",
    verb: "snapshot take",
    args: "VOLUME [SNAPSHOT]",
    example: "v monday",
  },
  {
    name: "volume snapshot list",
    verb: "snapshot list",
    ...named,
  },
  { name: "volume snapshot delete", verb: "snapshot delete", ...ofSnapshot },
  { name: "volume rollback", verb: "snapshot rollback", ...ofSnapshot },
  { name: "volume mirror add", verb: "volume add-mirror", ...ofMirror },
  {
    name: "volume mirror remove",
    spellings: ["volume mirror delete"],
    verb: "volume remove-mirror",
    ...ofMirror,
  },
  {
    name: "volume resync",
    verb: "resync",
    ...named,
    options: { "--mirror NODE": "mirror=$", "--wait": "" },
  },
  {
    name: "volume verify",
    verb: "verify",
    ...named,
    options: { "--deep": "", "--repair": "repair" },
  },
  { name: "volume recover", verb: "recover", ...named, options: passed("--accept-loss") },
  {
    name: "volume diff",
    verb: "diff",
    service: "volume",
    args: "VOLUME NODE NODE",
    example: "v a b",
  },
  {
    name: "store list",
    args: "[DB]",
    options: { "--node NODE": "at=$", "--prefix KEY": "prefix=$", "--limit N": "limit=$" },
  },
  {
    name: "store diff",
    verb: "diff",
    service: "kv",
    args: "NODE NODE",
    example: "a b",
    summary: "list the keys whose values differ between two nodes' disks",
    options: { "--db NAME": "db=$" },
  },
  { name: "volume txns", verb: "txns", ...named },
  {
    name: "scrub",
    verb: "verify",
    summary: "read every copy of each volume, and repair what is damaged",
    words: () => ["*", "repair"],
    applies: isWhole,
  },
];

export const COMMANDS: readonly CommandMapping[] = [...kv, ...log, ...s3, ...volume];
