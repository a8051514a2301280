/**
 * `cairn env`: prints the shell variables that lead clients to a running cluster. `cairn up --run`
 * sets the same ones. A node's answers are quoted, since a shell evaluates the output.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { invariant } from "../../engine/base/invariant.ts";
import { shellQuote } from "../../engine/base/text.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import { clusterPartOf } from "../../engine/calls/fingerprint.ts";
import {
  type ClientCluster,
  fetchStatuses,
  type NodeAnswer,
  throwIfAllFailed,
} from "../../engine/client/cluster.ts";
import { listedCluster } from "../../engine/client/discover.ts";
import { findGateway, isSkewed } from "../../engine/client/find-gateway.ts";
import { findDirectUrl } from "../../engine/client/reach.ts";
import { withRetries } from "../../engine/client/retry.ts";
import { command } from "../cli/spec.ts";
import { awsVariables, NO_ENDPOINT } from "./aws-variables.ts";
import { exportedVariables, staleVariables, trustVariables } from "./client-variables.ts";

/** The timeout of a status request. A running node answers within milliseconds. */
const ASK_MS = 2_000;

type Text = string | null | undefined;
type Ports = Readonly<Partial<Record<"admin" | "log" | "nbd" | "s3", Text>>>;
type Keys = Readonly<Partial<Record<"vkey" | "accessKey" | "secretKey", Text>>>;

/** The environment for clients. Unknown values are empty, so that none from another cluster stays in effect. */
export const clientVariables = (
  cluster: string,
  node: Ports,
  keys: Keys,
  etcd: readonly Text[],
): Record<string, string> => ({
  CAIRN_CLUSTER: cluster,
  ADMIN_URL: node.admin ?? "",
  LOG_URL: node.log ?? "",
  LOG_VKEY: keys.vkey ?? "",
  NBD_URI: node.nbd ?? "",
  S3_ENDPOINT: node.s3 ?? "",
  ETCDCTL_ENDPOINTS: etcd.filter(Boolean).join(",").replaceAll("http://", ""),
  AWS_ACCESS_KEY_ID: keys.accessKey ?? "",
  AWS_SECRET_ACCESS_KEY: keys.secretKey ?? "",
});

const isReady = ({ value }: NodeAnswer): boolean => value?.ready === true;

/** Polls the nodes that answer until one is ready, since none is during an election. */
async function statusesOnceReady(cluster: ClientCluster, waitMs: number): Promise<NodeAnswer[]> {
  const last = await withRetries({ waitMs }, async () => {
    const answers = await fetchStatuses(cluster, Math.min(waitMs, ASK_MS));
    if (answers.some(isReady) || answers.every(({ value }) => value === null)) return answers;
    throw new EngineError("NOT_READY", `no node of ${cluster.name} is ready`);
  });
  throwIfAllFailed(last);
  return last;
}

/**
 * Leads no client to the cluster of before, and fails. Cairn's own variables change only for another
 * `--cluster`, so that the same line can be tried again.
 */
async function failingScript(cluster: string | undefined): Promise<string> {
  const { CAIRN_CLUSTER: _, ...nowhere } = clientVariables("", { s3: NO_ENDPOINT }, {}, [
    NO_ENDPOINT,
  ]);
  const isOther =
    cluster !== undefined && cluster !== "" && cluster !== process.env["CAIRN_CLUSTER"];
  const variables = {
    ...nowhere,
    ...(await awsVariables("", () => {})),
    ...(isOther && { CAIRN_CLUSTER: cluster }),
  };
  return [
    ...Object.entries(variables).map(([name, value]) => `export ${name}=${shellQuote(value)}`),
    ...(isOther ? exportedVariables().map((name) => `unset ${name}`) : []),
    "false",
  ].join("\n");
}

export const envCommand = command({
  name: "env",
  printsSecret: true,
  failingScript,
  summary: "Print a cluster's addresses and keys as exports for a shell",
  details:
    'Run `eval "$(cairn env)"`. The addresses are those of the first node that is ready, but S3 goes to s3.publicUrl, or else to a node whose clock is right. An address that cannot be reached from here is left empty. aws then goes to the cluster and never to Amazon, also in releases that ignore AWS_ENDPOINT_URL. With a login or --tls auto, it also gives the authority to aws, boto3, mc, rclone, restic, etcdctl and curl, which go on trusting public servers, and the token to etcdctl. rclone gets the remote `cairn:`. NBD_TLS_DIR is for the `tls-certificates` of an NBD URI, and the `dir` of QEMU. The S3 key is the root key, so keep the output secret.',
  args: [],
  options: [],
  errors: ["NOT_FOUND", "NOT_READY", "NOT_ALLOWED", "UNAVAILABLE"],
  examples: ["cairn env", "cairn env --cluster /var/lib/cairn/a --json"],
  async run(ctx) {
    const cluster = await listedCluster(ctx.cluster);
    const answers = await statusesOnceReady(cluster, ctx.timeoutMs);
    const { node, value: status } = answers.find(isReady) ?? {};
    invariant(node !== undefined && status != null, "one of the answers is of a ready node");
    const first = await callAdminPort(node, "GET /s3/access", ctx.timeoutMs);
    // A node with a wrong clock rejects every S3 signature, so pick another gateway.
    const other = isSkewed(first) ? await findGateway(cluster, undefined, ctx.timeoutMs) : null;
    const { accessKey, secretKey } = other ?? first;
    const usable = async (name: string, url: Text, teller = node): Promise<Text> => {
      if (url == null || cluster.isPartial !== true) return url;
      const found = await findDirectUrl(teller, status.fingerprint, url);
      if (found === null)
        ctx.logLine(`${name} leaves out ${url}, which cannot be reached from here`);
      return found;
    };
    const reachableNbd = async (): Promise<Text> => {
      if (cluster.isPartial !== true) return status.addresses.nbd;
      const probes = answers.filter(isReady).map(({ node: teller, value }) => {
        const url = value?.addresses.nbd;
        return url && findDirectUrl(teller, status.fingerprint, url);
      });
      const found = (await Promise.all(probes)).find(Boolean);
      if (!found && status.addresses.nbd != null)
        ctx.logLine(
          `NBD_URI leaves out ${status.addresses.nbd}, which cannot be reached from here`,
        );
      return found;
    };
    const [log, nbd, s3, ...etcd] = await Promise.all([
      usable("LOG_URL", node.log ?? status.addresses.log),
      reachableNbd(),
      first.publicUrl ?? usable("S3_ENDPOINT", other?.innerUrl ?? first.url),
      ...answers.map((each) => usable("ETCDCTL_ENDPOINTS", each.value?.addresses.etcd, each.node)),
    ]);
    const variables = clientVariables(
      cluster.name,
      { admin: node.admin, log, nbd, s3 },
      { vkey: cluster.vkey ?? status.log?.vkey, accessKey, secretKey },
      [...new Set(etcd)],
    );
    Object.assign(variables, await awsVariables(s3 ?? "", ctx.logLine));
    // A token that was given in a URL is not part of CAIRN_CLUSTER, so it needs its own variable.
    if (cluster.isPartial === true && node.token !== null) variables["CAIRN_TOKEN"] = node.token;
    if (cluster.login !== undefined || status.security.authority != null) {
      const id = clusterPartOf(status.fingerprint).replace(/\W/g, "");
      Object.assign(variables, await trustVariables(cluster, id));
    }
    const lines = Object.entries(variables).map(
      ([name, value]) => `export ${name}=${shellQuote(value)}`,
    );
    const stale = staleVariables(variables);
    if (stale.length > 0) lines.push(`unset ${stale.join(" ")}`);
    await ctx.answer(variables, lines.join("\n"));
  },
});
