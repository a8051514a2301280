/**
 * `cairn kv`: the replicated key-value store, whose writes a majority commits (docs/store.md).
 * Values are bytes: `get` prints them exactly, and `put` takes them from an argument or stdin.
 */
import { existsSync, fstatSync } from "node:fs";
import { isatty } from "node:tty";
import { concatBytes, equalBytes, tryFromUtf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { shellQuote } from "../../engine/base/text.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import {
  argumentBytes,
  encodeKey,
  escapeCell,
  type KvReply,
  requestKv,
} from "../../engine/client/kv.ts";
import { KV_VALUE_BYTES_MAX, TTL_SECONDS_MIN } from "../../engine/wire/paxos-messages.ts";
import { commandLineOf, Refusal } from "../cli/refusal.ts";
import { type Context, command } from "../cli/spec.ts";
import { checkOneForm, KV_ERRORS as errors, kvList, listingOptions, listKeys } from "./list.ts";
import { deletePrefix, kvExport, kvImport, kvTxn } from "./many.ts";
import { kvWatch } from "./watch.ts";

const keyArg = { name: "key", description: "up to 1,000 bytes" } as const;
const ifVersionOption = {
  name: "if-version",
  type: "count",
  value: "V",
  description: "only if the key has this version, as shown by `kv get --json`",
} as const;

type KvContext = Pick<Context, "cluster" | "timeoutMs">;
type Ask = Parameters<typeof requestKv>[1];

function ttlQuery(seconds: number): string {
  if (seconds < TTL_SECONDS_MIN)
    throw new EngineError("USAGE", `--ttl is ${seconds}s: expected at least ${TTL_SECONDS_MIN}s`);
  return `?ttl=${seconds}`;
}

async function request({ cluster, timeoutMs }: KvContext, what: Ask): Promise<KvReply> {
  return requestKv(await resolveCluster(cluster), what, timeoutMs);
}

/** Encodes a key as a URL path. Rejects "", which addresses all keys, and `.` and `..`, which URLs drop. */
function pathOf(key: string): string {
  if (key === "") throw new EngineError("USAGE", "the key is empty");
  if (key === "." || key === "..")
    throw new EngineError("USAGE", `the key ${JSON.stringify(key)} cannot be part of a URL`);
  return encodeKey(argumentBytes("the key", key));
}

const get = command({
  name: "kv get",
  summary: "Print the value of a key, or list the keys with a prefix",
  args: [keyArg],
  options: [
    {
      name: "prefix",
      type: "flag",
      description: "list every key that begins with KEY, as `kv list` does",
    },
    ...listingOptions,
  ],
  errors,
  examples: [
    "cairn kv get motd",
    "cairn kv get motd --json",
    "cairn kv get users/ --prefix --keys-only",
  ],
  async run(ctx) {
    const { key } = ctx.args;
    const { options } = ctx;
    if (options.prefix) return listKeys(ctx, key, options);
    checkOneForm(options);
    const reply = await request(ctx, {
      method: "GET",
      path: `${pathOf(key)}${options.local ? "?consistency=local" : ""}`,
    });
    const count = reply.status === 404 ? 0 : 1;
    if (options.count) return ctx.answer({ count }, String(count));
    const readVersion = reply.header("x-cairn-read-version");
    if (count === 0) {
      // Many people write a prefix with a final slash or star.
      const listings = /[/*]$/.test(key)
        ? [
            ctx.words
              .map((word) => (word === key ? key.replace(/\*$/, "") : word))
              .toSpliced(2, 0, "--prefix"),
          ]
        : [];
      throw new Refusal(
        "NOT_FOUND",
        `no key ${JSON.stringify(key)} at version ${readVersion}`,
        listings,
      );
    }
    if (options["keys-only"]) return ctx.answer({ key }, escapeCell(key, undefined));
    const version = reply.header("x-cairn-version");
    if (ctx.json) return ctx.answer({ key, version, readVersion, ...valueField(reply.body) }, "");
    await ctx.answerBytes(reply.body);
  },
});

function valueField(
  value: Uint8Array,
): { readonly value: string } | { readonly valueBase64: string } {
  const text = tryFromUtf8(value);
  return text === null ? { valueBase64: value.toBase64() } : { value: text };
}

const put = command({
  name: "kv put",
  summary: "Write a value and print its version",
  details: `--ttl counts whole seconds.`,
  args: [
    keyArg,
    {
      name: "value",
      optional: true,
      description: "the value, up to 1 MiB (default: read stdin)",
    },
  ],
  options: [
    ifVersionOption,
    { name: "if-absent", type: "flag", description: "only if the key does not exist" },
    {
      name: "if-value",
      type: "string",
      value: "VALUE",
      description: "only if the key has this value",
    },
    {
      name: "ttl",
      type: "duration",
      value: "TIME",
      isAge: true,
      description: "delete the key after this time, at least 2s, unless it is written again",
    },
  ],
  errors: [...errors, "KV_CONDITION", "HTTP_BODY_TOO_LARGE"],
  examples: ["cairn kv put motd 'all is well'", "cairn kv put motd --if-version 12 < motd.txt"],
  async run(ctx) {
    const { "if-version": version, "if-absent": isAbsent, "if-value": expect, ttl } = ctx.options;
    if (version !== undefined && isAbsent)
      throw new EngineError("USAGE", "--if-version and --if-absent are mutually exclusive");
    if (expect !== undefined && (version !== undefined || isAbsent))
      throw new EngineError("USAGE", "--if-value excludes --if-version and --if-absent");
    refuseDoubtfulValue(ctx.words, ctx.args);
    await write(ctx, { ...ctx.args, version, isAbsent, expect, ttl });
  },
});

/**
 * To other tools, the value `-` means stdin and `@FILE` a file. Here they are text, so a line that
 * fits both readings is refused. Behind `--`, a value is always text.
 */
function refuseDoubtfulValue(
  words: readonly string[],
  { value }: { readonly value: string | undefined },
): void {
  if (value === undefined || words.includes("--")) return;
  const stdin = value === "-" ? fstatSync(0) : null;
  const isStdin = stdin !== null && (stdin.isFIFO() || (stdin.isFile() && stdin.size > 0));
  const isFile = value.startsWith("@") && existsSync(value.slice(1));
  if (!isStdin && !isFile) return;
  const without = words.toSpliced(words.lastIndexOf(value), 1);
  const source = isFile ? ` < ${shellQuote(value.slice(1))}` : "";
  const message = `the value ${JSON.stringify(value)} may mean ${isFile ? "a file" : "stdin"}, or that text`;
  const shellLines = [commandLineOf(without) + source];
  throw new Refusal("USAGE", message, [[...without, "--", value]], { shellLines });
}

type Write = {
  readonly key: string;
  readonly value: string | undefined;
  readonly version: number | undefined;
  readonly isAbsent: boolean;
  readonly expect: string | undefined;
  readonly ttl?: number | undefined;
};

async function write(
  ctx: KvContext & Pick<Context, "answer" | "logLine" | "words">,
  wanted: Write,
): Promise<void> {
  const { key, expect, ttl } = wanted;
  const conditions = wanted.isAbsent ? { "if-none-match": "*" } : matching(wanted.version);
  const path = pathOf(key);
  const body = await inputOf(wanted, ctx);
  const query = ttl === undefined ? "" : ttlQuery(Math.ceil(ttl / 1_000));
  const put = (headers: Record<string, string>, params: KvContext = ctx): Promise<KvReply> =>
    request(params, { method: "PUT", path: path + query, headers, body });
  const reply = await (expect === undefined
    ? put(conditions)
    : swap(ctx, { key, path, expect, put }));
  const written = reply.header("x-cairn-version");
  await ctx.answer({ key, version: written }, String(written));
}

type Swap = {
  readonly key: string;
  readonly path: string;
  readonly expect: string;
  put(headers: Record<string, string>, request: KvContext): Promise<KvReply>;
};

/**
 * Compare-and-swap: reads the key, compares its value, and writes if its version is unchanged. Retries
 * on a conflict, since the other writer may have written the same value.
 */
async function swap(
  { cluster, timeoutMs }: KvContext,
  { key, path, expect, put }: Swap,
): Promise<KvReply> {
  const wanted = argumentBytes("the expected value", expect);
  const untilMs = performance.now() + timeoutMs;
  const left = (): KvContext => ({ cluster, timeoutMs: Math.max(1, untilMs - performance.now()) });
  for (;;) {
    const now = await request(left(), { method: "GET", path });
    if (now.status === 404)
      throw new EngineError("KV_CONDITION", `there is no key ${JSON.stringify(key)}`);
    const version = now.header("x-cairn-version") ?? 0;
    if (!equalBytes(now.body, wanted))
      throw new EngineError(
        "KV_CONDITION",
        `key ${JSON.stringify(key)} has a different value, at version ${version}`,
      );
    try {
      return await put(matching(version), left());
    } catch (error) {
      if (
        !(error instanceof EngineError) ||
        error.code !== "KV_CONDITION" ||
        performance.now() > untilMs
      )
        throw error;
    }
  }
}

async function inputOf(
  { key, value: given }: Write,
  { logLine, words }: Pick<Context, "logLine" | "words">,
): Promise<Uint8Array<ArrayBuffer>> {
  if (given !== undefined) return argumentBytes("the value", given);
  if (isatty(0)) logLine("type the value, and end it with Ctrl-D");
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of Bun.stdin.stream()) {
    bytes += part.length;
    if (bytes > KV_VALUE_BYTES_MAX)
      throw new EngineError(
        "HTTP_BODY_TOO_LARGE",
        `stdin exceeds the value limit of ${KV_VALUE_BYTES_MAX} bytes`,
      );
    parts.push(part);
  }
  // Empty stdin is rejected, or a script that lost its input would erase the key's value.
  if (bytes === 0) {
    const [, name, value] = /^([^=]+)=(.*)$/s.exec(key) ?? [];
    const split =
      name === undefined || value === undefined
        ? []
        : [words.toSpliced(words.lastIndexOf(key), 1, name, value)];
    throw new Refusal(
      "USAGE",
      "no value is given, and stdin is closed or empty; to write an empty value, pass ''",
      split,
    );
  }
  return new Uint8Array(concatBytes(...parts));
}

const remove = command({
  name: "kv delete",
  summary: "Delete a key; succeeds even if it does not exist",
  details: `--prefix deletes in one revision. Until an upgraded cluster is finalized, it takes several above 10,000 keys or 3 MiB.`,
  args: [keyArg],
  options: [
    ifVersionOption,
    {
      name: "prefix",
      type: "flag",
      description: "delete every key that begins with KEY, and say on stderr how many",
    },
  ],
  errors: [...errors, "KV_CONDITION", "NEEDS_ANSWER"],
  examples: ["cairn kv delete motd", "cairn kv delete --prefix sessions/"],
  async run(ctx) {
    const { key } = ctx.args;
    if (ctx.options.prefix && ctx.options["if-version"] !== undefined)
      throw new EngineError("USAGE", "--prefix and --if-version are mutually exclusive");
    if (ctx.options.prefix) return deletePrefix(ctx, key);
    const reply = await request(ctx, {
      method: "DELETE",
      path: pathOf(key),
      headers: matching(ctx.options["if-version"]),
    });
    const version = reply.header("x-cairn-version");
    await ctx.answer({ key, version }, String(version));
  },
});

function matching(version: number | undefined): Record<string, string> {
  if (version === 0)
    throw new EngineError(
      "BAD_OPTION",
      "--if-version 0: versions start at 1; use --if-absent to require a missing key",
    );
  return version === undefined ? {} : { "if-match": `"${version}"` };
}

export const kvCommands = [get, put, kvTxn, remove, kvList, kvWatch, kvExport, kvImport];
