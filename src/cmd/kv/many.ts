/**
 * The `cairn kv` commands that work on many keys at once: `txn`, `export`, `import`, and the
 * deletion of a prefix (docs/store.md).
 */

import { existsSync } from "node:fs";
import { utf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import type { JsonFields } from "../../engine/calls/http-answer.ts";
import { tryEachNode } from "../../engine/client/ask-in-turn.ts";
import { type ClientCluster, resolveCluster } from "../../engine/client/cluster.ts";
import {
  ETCD_ERRORS,
  isRequestTooLarge,
  requestEtcd,
  revisionOf,
  splitIfTooLarge,
} from "../../engine/client/etcd.ts";
import { argumentBytes } from "../../engine/client/kv.ts";
import type { KeyValuePair } from "../../engine/client/store-rows.ts";
import { textOrBase64 } from "../../engine/kv/api/line.ts";
import { NO_EFFECT_CODES } from "../../engine/operations/round-robin.ts";
import { type Context, command } from "../cli/spec.ts";
import { importLines } from "./import-lines.ts";
import { type Bounds, behind, bytesIn, pagesOf, prefixBounds } from "./pages.ts";
import { newestVersion } from "./watch.ts";

/** The version of a write. One that has changed nothing may have none, and then gets the store's newest. */
async function versionOf(
  cluster: ClientCluster,
  answer: JsonFields,
  key: Uint8Array,
  timeoutMs: number,
): Promise<number> {
  return Number(answer["storeVersion"] ?? (await newestVersion(cluster, key, timeoutMs)));
}

/** Deletes all keys with the prefix, in one revision if possible and otherwise in several. */
export async function deletePrefix(
  ctx: Pick<Context, "cluster" | "timeoutMs" | "answer" | "confirm" | "logLine" | "json">,
  prefix: string,
): Promise<void> {
  const { timeoutMs } = ctx;
  const bytes = argumentBytes("the prefix", prefix);
  const cluster = await resolveCluster(ctx.cluster);
  if (prefix === "" && !(await ctx.confirm("This deletes every key in the store."))) return;
  let deleted = 0;
  let answer: JsonFields = {};
  const remove = async (bounds: Bounds): Promise<void> => {
    answer = await requestEtcd(cluster, "kv/deleterange", bounds, { timeoutMs });
    deleted += Number(answer["deleted"] ?? 0);
  };
  for (let rest = prefixBounds(bytes); ;) {
    try {
      await remove(rest);
      break;
    } catch (error) {
      if (!isRequestTooLarge(error)) throw error;
    }
    // Read only the first page, since these deletes may compact its revision.
    const { value } = await pagesOf(cluster, { ...rest, keys_only: true }, timeoutMs).next();
    const rows: JsonFields[] = value.rows;
    if (rows.length === 0) continue;
    await splitIfTooLarge(rows, (part) =>
      remove({ key: String(part[0]?.["key"]), range_end: behind(part.at(-1)) }),
    );
    rest = { ...rest, key: behind(rows.at(-1)) };
  }
  const version = await versionOf(cluster, answer, bytes, timeoutMs);
  if (!ctx.json) ctx.logLine(`keys deleted: ${deleted}`);
  await ctx.answer({ prefix, deleted, revision: revisionOf(answer), version }, String(version));
}

function pairOf(option: string, text: string): { readonly key: string; readonly value: string } {
  const at = text.indexOf("=");
  if (at < 1)
    throw new EngineError("BAD_OPTION", `--${option} ${JSON.stringify(text)}: expected KEY=VALUE`);
  const value = argumentBytes("the value", text.slice(at + 1)).toBase64();
  return { key: keyOf(text.slice(0, at)), value };
}
const keyOf = (text: string): string => argumentBytes("the key", text).toBase64();

export const kvTxn = command({
  name: "kv txn",
  summary: "Change several keys together, if others are as expected, and print the version",
  details: `Each option may be repeated. A key ends at the first =.\nWith --json it also prints etcd's revision.`,
  args: [],
  options: [
    {
      name: "if-value",
      type: "string",
      many: true,
      value: "KEY=VALUE",
      description: "only if the key has this value",
    },
    {
      name: "if-absent",
      type: "string",
      many: true,
      value: "KEY",
      description: "only if the key does not exist",
    },
    {
      name: "put",
      type: "string",
      many: true,
      value: "KEY=VALUE",
      description: "write this value",
    },
    { name: "delete", type: "string", many: true, value: "KEY", description: "delete this key" },
  ],
  errors: [...ETCD_ERRORS, "KV_CONDITION", "BAD_OPTION", "INPUT_TOO_LARGE"],
  examples: ["cairn kv txn --if-value alice=10 --if-absent bob --put alice=7 --put bob=3"],
  async run(ctx) {
    const { "if-value": expect, "if-absent": absent, put, delete: deleted } = ctx.options;
    if (put.length + deleted.length === 0)
      throw new EngineError("USAGE", "pass at least one --put or --delete");
    const compare = [
      ...expect.map((text) => ({ ...pairOf("if-value", text), target: "VALUE" })),
      ...absent.map((key) => ({ key: keyOf(key), target: "VERSION", version: 0 })),
    ];
    const success = [
      ...put.map((text) => ({ request_put: pairOf("put", text) })),
      ...deleted.map((key) => ({ request_delete_range: { key: keyOf(key) } })),
    ];
    const cluster = await resolveCluster(ctx.cluster);
    const answer = await requestEtcd(cluster, "kv/txn", { compare, success }, ctx);
    const revision = revisionOf(answer);
    if (answer["succeeded"] !== true)
      throw new EngineError("KV_CONDITION", `a key is not as expected at revision ${revision}`);
    const key = deleted[0] === undefined ? pairOf("put", put[0] ?? "").key : keyOf(deleted[0]);
    const version = await versionOf(cluster, answer, bytesIn(key), ctx.timeoutMs);
    await ctx.answer({ revision, version }, String(version));
  },
});

const leasedText = (count: number): string => `keys left out because they have a lease: ${count}`;

export const kvExport = command({
  name: "kv export",
  summary: "Print keys and values as JSON lines, all as of one moment",
  details: `Keys that have a lease are left out, since an import would keep them for ever.`,
  args: [{ name: "prefix", optional: true, description: "only keys with this prefix" }],
  options: [],
  errors: [...ETCD_ERRORS, "NOT_FOUND"],
  examples: ["cairn kv export users/"],
  async run(ctx) {
    const prefix = argumentBytes("the prefix", ctx.args.prefix ?? "");
    const cluster = await resolveCluster(ctx.cluster);
    const print = (pairs: readonly KeyValuePair[]): Promise<void> => {
      const lines = pairs.map(({ key, value }) =>
        JSON.stringify({ ...textOrBase64("key", key), ...textOrBase64("value", value) }),
      );
      return ctx.answerBytes(utf8(lines.map((line) => `${line}\n`).join("")));
    };
    const { readPreRevisionKeys } = await import("../../engine/client/store-rows.ts");
    if (await readPreRevisionKeys(cluster, prefix, ctx.timeoutMs, print)) return;
    let leased = 0;
    for await (const { rows } of pagesOf(cluster, prefixBounds(prefix), ctx.timeoutMs)) {
      const lasting = rows.filter(({ lease }) => lease === undefined);
      leased += rows.length - lasting.length;
      await print(lasting.map(({ key, value }) => ({ key: bytesIn(key), value: bytesIn(value) })));
    }
    if (leased > 0) ctx.logLine(leasedText(leased));
  },
});

async function abandonImports(
  ctx: Pick<Context, "cluster" | "timeoutMs" | "answer">,
): Promise<void> {
  const done = await tryEachNode(await resolveCluster(ctx.cluster), {
    timeoutMs: ctx.timeoutMs,
    tryNext: NO_EFFECT_CODES,
    ask: (node, leftMs) => callAdminPort(node, "POST /unfinished/abandon-imports", leftMs),
  });
  await ctx.answer(done, `imports abandoned: ${done.abandoned}`);
}

export const kvImport = command({
  name: "kv import",
  summary:
    "Write the keys that `kv export` or `kv list --json` printed, or copy an etcd or its snapshot",
  details: `It checks every line first, and then writes in batches. Keys that exist are replaced, and others stay. A line with a lease is left out, since its key would never expire. If it is interrupted, \`cairn status\` says so until you run it again.\n--from-etcd copies all keys as of one revision, with their revisions and leases, into a store that has no keys.\n--from-snapshot replaces the keys of the store, or of a prefix, by those of a file that \`etcdctl snapshot save\` wrote. Keys with a lease stay. It first shows what will change. Clients see the old keys or the new ones, and never a mix.`,
  args: [
    {
      name: "file",
      optional: true,
      description: "a file of JSON lines (default: read stdin)",
    },
  ],
  options: [
    {
      name: "from-etcd",
      type: "string",
      value: "URL",
      description: "copy the etcd at http[s]://[USER:PASSWORD@]HOST:PORT",
    },
    {
      name: "etcd-cacert",
      type: "string",
      value: "FILE",
      description: "the authority of that etcd's certificate",
    },
    {
      name: "etcd-cert",
      type: "string",
      value: "FILE",
      description: "the client certificate for it",
    },
    { name: "etcd-key", type: "string", value: "FILE", description: "the key of that certificate" },
    {
      name: "from-snapshot",
      type: "string",
      value: "FILE",
      description: "replace the keys by those of this snapshot of etcd or Cairn",
    },
    {
      name: "prefix",
      type: "string",
      value: "PREFIX",
      description: "with --from-snapshot: only the keys with this prefix",
    },
    {
      name: "as",
      type: "string",
      value: "PREFIX",
      description: "with --from-snapshot: the prefix that they get instead",
    },
    {
      name: "abandon",
      type: "flag",
      description: "give up all unfinished imports, and keep the keys that they wrote",
    },
  ],
  errors: [
    ...ETCD_ERRORS,
    "NOT_FOUND",
    "INPUT_TOO_LARGE",
    "STORE_FULL",
    "KV_CONDITION",
    "BAD_OPTION",
    "SYNC_TRIMMED",
    "SNAPSHOT_DAMAGED",
    "NEEDS_ANSWER",
  ],
  examples: [
    "cairn kv import users.jsonl",
    "cairn kv import --from-snapshot etcd.db --prefix /registry/",
  ],
  async run(ctx) {
    const { "from-etcd": url, "etcd-cacert": ca, "etcd-cert": cert, "etcd-key": key } = ctx.options;
    const { "from-snapshot": snapshot, prefix, as } = ctx.options;
    if (snapshot !== undefined) {
      if ((ctx.args.file ?? url ?? ca ?? cert ?? key) !== undefined || ctx.options.abandon)
        throw new EngineError("USAGE", "--from-snapshot takes only --prefix and --as");
      const { importSnapshot } = await import("./restore-keys.ts");
      return importSnapshot(ctx, snapshot, { prefix, as });
    }
    if ((prefix ?? as) !== undefined)
      throw new EngineError("USAGE", "--prefix and --as need --from-snapshot");
    if (ctx.options.abandon) {
      if ((ctx.args.file ?? url ?? ca ?? cert ?? key) === undefined) return abandonImports(ctx);
      throw new EngineError("USAGE", "--abandon takes no file, and no other option");
    }
    if (url !== undefined && ctx.args.file === undefined) {
      const { importFromEtcd } = await import("./from-etcd.ts");
      return importFromEtcd(ctx, url, { ca, cert, key });
    }
    if ((url ?? ca ?? cert ?? key) !== undefined)
      throw new EngineError("USAGE", "pass either a file, or --from-etcd and its options");
    const { file: typed = "-" } = ctx.args;
    // Consul writes `@FILE`.
    const file = typed.startsWith("@") && !existsSync(typed) ? typed.slice(1) : typed;
    const cluster = await resolveCluster(ctx.cluster);
    const { imported, leased } = await importLines(cluster, file, ctx.timeoutMs);
    if (leased > 0) ctx.logLine(leasedText(leased));
    await ctx.answer({ imported }, String(imported));
  },
});
