/**
 * `cairn config set`, `get` and `reset`: the settings that all nodes share (docs/configuration.md).
 */
import type { SettingReport } from "../../engine/admin/answers.ts";
import type { AnswerTo } from "../../engine/admin/table.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import { requestEach, throwIfAllFailed } from "../../engine/client/cluster.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { clusterSettingOf, typedValueOf } from "../../engine/config/settings/commanded.ts";
import { REPORT_TIMEOUT_MS } from "../../engine/operations/gather.ts";
import { callAnyNode } from "../../engine/operations/round-robin.ts";
import { readText } from "../../engine/os/read-whole.ts";
import { runOperation } from "../cli/operate.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";

const VALUE_LIMIT = { of: "a setting", bytesMax: 8_192 };
const CHANGE_ERRORS = [
  "BAD_CONFIG",
  "MERGE_QUORUM_IMPOSSIBLE",
  "NOT_ALLOWED",
  "NOT_READY",
  "PAXOS_NO_QUORUM",
  "PAXOS_OUTCOME_UNKNOWN",
  "UNAVAILABLE",
];

type Shared = Omit<Context, "args" | "options">;
type NodeReport = AnswerTo<"GET /config">;

export const configGet = command({
  name: "config get",
  summary: "Print the cluster's settings, and who has stated them",
  details:
    "It also names each node that runs another value, or whose files have another. Secrets are not printed.",
  args: [{ name: "key", optional: true, description: "one setting, such as s3.publicUrl" }],
  options: [],
  errors: ["NOT_ALLOWED", "NOT_FOUND", "UNAVAILABLE"],
  examples: ["cairn config get", "cairn config get listen.proxies"],
  async run(ctx) {
    const { key } = ctx.args;
    if (key !== undefined) clusterSettingOf(key);
    await printSettings(ctx, key === undefined ? null : [key]);
  },
});

export const configSet = command({
  name: "config set",
  summary: "Change settings for all nodes",
  details:
    "The value counts until the next command, or until somebody changes that setting in a node's files, options or variables. A list has commas. A secret is read from a file, as KEY=@FILE. With KEY= the setting has its default, whatever the nodes' files say.\nMost settings apply at once. The output names the nodes that need a restart.",
  args: [{ name: "settings", many: true, description: "each as KEY=VALUE" }],
  options: [],
  errors: CHANGE_ERRORS,
  examples: [
    "cairn config set s3.publicUrl=https://s3.example.com",
    "cairn config set listen.proxies=10.0.0.5,10.0.0.6 s3.gcGraceMs=2h",
    "cairn config set webhook.orders.endpoint=@orders-url.txt",
  ],
  async run(ctx) {
    const values: Record<string, string> = {};
    for (const pair of ctx.args.settings) {
      const [, key, text = ""] = /^([^=]*)=(.*)$/s.exec(pair) ?? [];
      if (key === undefined) throw new EngineError("USAGE", "expected each setting as KEY=VALUE");
      if (Object.hasOwn(values, key)) throw new EngineError("USAGE", `${key} is given twice`);
      values[key] = typedValueOf(key, await valueTextOf(key, text));
    }
    await changeSettings(ctx, values);
  },
});

export const configReset = command({
  name: "config reset",
  summary: "Take back what `config set` has set",
  details: "The value in the nodes' files then counts again, or else the default.",
  args: [{ name: "keys", many: true, description: "the settings, such as s3.publicUrl" }],
  options: [],
  errors: CHANGE_ERRORS,
  examples: ["cairn config reset s3.publicUrl"],
  async run(ctx) {
    for (const key of ctx.args.keys) clusterSettingOf(key);
    await changeSettings(ctx, Object.fromEntries(ctx.args.keys.map((key) => [key, null])));
  },
});

/** Reads a secret from its file, since other users and the shell's history can see a command line. */
async function valueTextOf(key: string, text: string): Promise<string> {
  if (!clusterSettingOf(key).isSecret || text === "") return text;
  if (!text.startsWith("@"))
    throw new EngineError("USAGE", `${key} is a secret: put it into a file, and give ${key}=@FILE`);
  const secret = (await readText(text.slice(1), VALUE_LIMIT)).trim();
  if (secret === "") throw new EngineError("BAD_CONFIG", `${text.slice(1)} is empty`);
  return secret;
}

async function changeSettings(ctx: Shared, values: Record<string, string | null>): Promise<void> {
  const cluster = await discoverCluster(ctx.cluster);
  await runOperation(ctx, cluster, (deps) =>
    callAnyNode(deps, "POST /config", { body: { values } }),
  );
  await printSettings(ctx, Object.keys(values));
}

/** Asks every node, each of which first takes up the newest settings. Null prints all of them. */
async function printSettings(ctx: Shared, keys: readonly string[] | null): Promise<void> {
  const { nodes } = await discoverCluster(ctx.cluster);
  const timeoutMs = Math.min(ctx.timeoutMs, REPORT_TIMEOUT_MS);
  const answers = await requestEach(nodes, (node) => callAdminPort(node, "GET /config", timeoutMs));
  throwIfAllFailed(answers);
  for (const { node, value, error } of answers) {
    const failure = error?.message ?? value?.failure;
    if (failure) ctx.logLine(escapeLine(`${node.id} may not have the newest settings: ${failure}`));
  }
  // The first node that is sure of the cluster's settings speaks for it.
  const reports = answers
    .flatMap(({ value }) => value ?? [])
    .toSorted((a, b) => Number(a.failure !== null) - Number(b.failure !== null));
  if (reports[0]?.isShared === false && reports[0].failure === null)
    ctx.logLine("each node uses its own settings until `cairn node finalize`");
  const known = new Set(reports.flatMap(({ settings }) => settings.map(({ key }) => key)));
  const rows = (keys ?? [...known]).map((key) => rowOf(key, reports));
  const lines = rows.map(({ key, value, others, ...row }) => [
    key,
    value === null ? "none" : JSON.stringify(value),
    [sourceText(row), ...others.map(otherText)].join("; "),
  ]);
  await ctx.answer(rows, formatTable(lines));
}

type Other = {
  readonly node: string;
  /** Whether the node runs this value until its restart, or its files name it in vain, or it is the node's own. */
  readonly how: "runs" | "names" | "has";
  readonly value: unknown;
};
type SettingRow = Pick<SettingReport, "key" | "source" | "members"> & {
  readonly value: unknown;
  readonly others: readonly Other[];
};

function rowOf(key: string, reports: readonly NodeReport[]): SettingRow {
  const found = reports.flatMap(({ id, settings }) => {
    const setting = settings.find((each) => each.key === key);
    return setting === undefined ? [] : { id, ...setting };
  });
  const [first] = found;
  if (first === undefined) return { key, value: null, source: "default", members: [], others: [] };
  const others = found.flatMap(({ id: node, value, runs, names }) => {
    const differing = { has: value === first.value ? null : value, runs, names };
    return (["has", "runs", "names"] as const).flatMap((how) => {
      const json = differing[how];
      return json === null ? [] : { node, how, value: JSON.parse(json) as unknown };
    });
  });
  const members = first.source === "node" ? [first.id] : first.members;
  return { key, value: JSON.parse(first.value), source: first.source, members, others };
}

const sourceText = ({ source, members }: Pick<SettingRow, "source" | "members">): string =>
  ({
    default: "the default",
    command: "from `config set`",
    files: `from the files of ${members.join(", ")}`,
    node: `the value of ${members.join(", ")}, since each node has its own`,
    trial: "a trial ignores this setting",
  })[source];

function otherText({ node, how, value }: Other): string {
  const shown = value === null ? "none" : JSON.stringify(value);
  if (how === "runs") return `${node} runs ${shown} until it restarts`;
  return how === "names" ? `the files of ${node} name ${shown}` : `${node} has ${shown}`;
}
