/**
 * `cairn whoami`: the cluster that commands use, why that one, and what the token and the S3 key may do.
 */
import { fromUtf8 } from "../engine/base/bytes.ts";
import { EngineError } from "../engine/base/errors.ts";
import { callAdminPort, fetchAdmin, parseReply } from "../engine/calls/admin-client.ts";
import { credentialHeaders, fetchNode } from "../engine/calls/fetch-node.ts";
import { tryEachNode } from "../engine/client/ask-in-turn.ts";
import { type ClientCluster, type ClientNode, resolveCluster } from "../engine/client/cluster.ts";
import { type S3Access, S3Client } from "../engine/client/s3.ts";
import { appTokenName } from "../engine/kv/etcd/access.ts";
import { IDEMPOTENT_RETRY_CODES } from "../engine/operations/round-robin.ts";
import { type Grant, grantText } from "../engine/s3/policy/keys.ts";
import { type AnyContext, command } from "./cli/spec.ts";
import { formatTable } from "./cli/table.ts";
import { directAccess, givenKey } from "./s3/address.ts";

const ROLES = {
  admin: "the administrator, who may do everything",
  reader: "the read token, which may see status and metrics",
  submitter: "the log token, which may add log entries",
  application: "an application's token, which may use the keys and volumes of its grants",
};
type Caller = { readonly role: keyof typeof ROLES; readonly rootKey?: string };

const nullIfRefused = (error: unknown): null => {
  if (error instanceof EngineError && error.code === "NOT_ALLOWED") return null;
  throw error;
};

/** Finds the token's role by what a node lets it ask. Throws NOT_ALLOWED for a wrong token. */
async function callerAt(node: ClientNode, timeoutMs: number): Promise<Caller> {
  const access = await callAdminPort(node, "GET /s3/access", timeoutMs).catch(nullIfRefused);
  if (access !== null) return { role: "admin", rootKey: access.accessKey };
  if (await callAdminPort(node, "GET /events", timeoutMs).catch(nullIfRefused))
    return { role: "reader" };
  if (appTokenName(node.token ?? "") === null) {
    parseReply(node, "GET /status", await fetchAdmin(node, "GET /status", timeoutMs), {});
    return { role: "submitter" };
  }
  // Every application may ask for a path of etcd's API, whatever its grants are.
  const { status } = await fetchNode(
    `${node.admin}/v3/`,
    {
      method: "HEAD",
      headers: credentialHeaders(node),
      signal: AbortSignal.timeout(timeoutMs),
    },
    node.trust,
  );
  if (status === 403) throw new EngineError("NOT_ALLOWED", "the token is wrong, or was revoked");
  return { role: "application" };
}

/** Why commands use this cluster. */
function choiceOf({ given, cluster: named }: AnyContext, cluster: ClientCluster): string {
  if (given.some(({ name }) => name === "cluster")) return "--cluster";
  if (named !== undefined) return "CAIRN_CLUSTER";
  return cluster.login !== undefined ? "the current login" : "running on this machine";
}

/** Describes the key of someone who has no token, as its endpoint knows it. */
async function showKey(ctx: AnyContext, access: S3Access): Promise<void> {
  const request = { method: "GET", path: "", query: { "cairn-grants": "" } };
  const answer = await new S3Client(access, ctx.timeoutMs).bytes(request);
  const { grants = [] }: { grants?: Grant[] } = JSON.parse(fromUtf8(answer));
  const [s3Endpoint, s3Key, s3Grants] = [access.url, access.accessKey, grants.map(grantText)];
  const rows = [
    ["S3 endpoint", `${s3Endpoint} (CAIRN_S3_ENDPOINT)`],
    ["S3 key", s3Key],
    ["grants", s3Grants.join(" ") || "none of its own"],
  ];
  await ctx.answer({ s3Endpoint, s3Key, s3Grants }, formatTable(rows));
}

export const whoamiCommand = command({
  name: "whoami",
  spellings: ["login status"],
  summary: "Show which cluster commands use, and with which rights",
  details:
    "It asks a node, so it fails if the token is wrong. With CAIRN_S3_ENDPOINT, as `cairn s3 bucket share BUCKET` sets it, it shows the S3 key and its grants instead. It prints no secret.",
  args: [],
  options: [],
  errors: ["NOT_FOUND", "NOT_ALLOWED", "S3_DENIED", "UNAVAILABLE"],
  examples: ["cairn whoami", "cairn whoami --cluster prod --json"],
  async run(ctx) {
    const direct = directAccess({ cluster: ctx.cluster, options: { node: undefined } });
    if (direct !== null) return showKey(ctx, direct);
    const cluster = await resolveCluster(ctx.cluster);
    const addresses = cluster.nodes.map(({ admin }) => admin);
    const chosenBy = choiceOf(ctx, cluster);
    const where = [
      ["cluster", `${cluster.name} (${chosenBy})`],
      ["nodes", addresses.join(", ")],
    ];
    const { role, rootKey } = await tryEachNode(cluster, {
      timeoutMs: ctx.timeoutMs,
      tryNext: IDEMPOTENT_RETRY_CODES,
      ask: callerAt,
    }).catch((error: unknown) => {
      ctx.logLine(formatTable(where));
      throw error;
    });
    const tokenName = role === "application" ? appTokenName(cluster.nodes[0]?.token ?? "") : null;
    const s3Key = rootKey === undefined ? null : (givenKey()?.accessKey ?? rootKey);
    const rows = [
      ...where,
      ["you are", tokenName === null ? ROLES[role] : `${tokenName}, ${ROLES[role]}`],
      ...(s3Key === null
        ? []
        : [["S3 key", `${s3Key} (${s3Key === rootKey ? "the root key" : "CAIRN_S3_KEY"})`]]),
    ];
    await ctx.answer(
      { cluster: cluster.name, addresses, role, tokenName, s3Key },
      formatTable(rows),
    );
  },
});
