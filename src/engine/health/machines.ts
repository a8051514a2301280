/**
 * The checks of `cairn doctor` that concern the nodes' machines and settings (docs/operations.md).
 */

import type { NodeStatus } from "../admin/answers.ts";
import type { AnswerTo } from "../admin/table.ts";
import type { EngineError } from "../base/errors.ts";
import { shellQuote, sizeText } from "../base/text.ts";
import type { Assessment } from "./assess.ts";
import { wrongClockText } from "./clocks.ts";
import { CERT_RENEW_MS, type DoctorFinding, type Problem } from "./overview.ts";
import type { ClusterReports } from "./reports.ts";

export type ClientPort = { readonly name: string; readonly host: string; readonly port: number };

export type SurveyedNode = {
  readonly id: string;
  readonly admin: string;
  /** The node's status, or null if it did not answer. `error` then says why. */
  readonly status: NodeStatus | null;
  /** The report on the machine. Null if the node did not answer. */
  readonly facts: AnswerTo<"GET /doctor"> | null;
  readonly error: EngineError | null;
  /** How far the node's clock is ahead of this machine's, give or take `errorMs`. */
  readonly clock: { readonly aheadMs: number; readonly errorMs: number } | null;
  /** The node's secret files that other users can read. */
  readonly exposed: AnswerTo<"GET /doctor">["exposedFiles"];
  /** The other member that answers under this node's name, if the command has found one. */
  readonly leadsTo?: string;
  /** The node's ports for clients that took no connection from the command's machine. */
  readonly blockedPorts?: readonly ClientPort[];
};

export type Survey = ClusterReports & {
  readonly nodes: readonly SurveyedNode[];
  readonly health: Assessment;
};

/** One finding of a check: the node, the problem and its fix. */
export type CheckFinding = Omit<DoctorFinding, "check"> & Pick<Problem, "gist">;

/** The tolerated clock skew, for the timestamps of objects and cosignatures. Leases depend only on clock rates. */
const SKEW_MS_MAX = 1_000;
/** With fewer file descriptors, a node admits only a few hundred clients. */
const DESCRIPTORS_MIN = 4_096;
/** The memory with which a node serves as many clients as it admits. */
const MEMORY_BYTES_MIN = 512 * 1_024 * 1_024;
const CLIENTS_SHARE_MAX = 0.8;
const TLS_FIX = "start every node with --tls auto (docs/security.md)";

/** Compares each node's clock with the median, or with this machine's if there are fewer than three. */
export function checkClocks({ nodes }: Survey): CheckFinding[] {
  const known = nodes.flatMap(({ id, clock }) => (clock === null ? [] : { id, ...clock }));
  const own = { id: "this machine", aheadMs: 0, errorMs: 0 };
  const sorted = (known.length < 3 ? [...known, own] : known).toSorted(
    (a, b) => a.aheadMs - b.aheadMs,
  );
  const usual = (known.length > 1 ? sorted[sorted.length >> 1] : undefined) ?? own;
  return known.flatMap(({ id, aheadMs, errorMs }) => {
    const skewMs = aheadMs - usual.aheadMs;
    if (Math.abs(skewMs) <= SKEW_MS_MAX + errorMs + usual.errorMs) return [];
    const seconds = (Math.abs(skewMs) / 1_000).toFixed(1);
    return {
      node: id,
      problem: `its clock is ${seconds} s ${skewMs > 0 ? "ahead of" : "behind"} that of ${usual.id}`,
      gist: wrongClockText(id),
      fix: "run a time service such as chrony or systemd-timesyncd on every machine",
    };
  });
}

export function checkNodeVersions({ nodes }: Survey): CheckFinding[] {
  const fix = 'finish the upgrade, one node at a time ("Upgrade" in docs/operations.md)';
  const found = nodes.flatMap(({ id, error }): CheckFinding[] => {
    if (error?.code !== "OLD_RELEASE") return [];
    return [{ node: id, problem: error.message, gist: `node ${id} is refused`, fix: error.hint }];
  });
  const current = nodes.filter(({ status }) => status !== null);
  const groups = [...Map.groupBy(current, ({ status }) => status?.version)];
  const texts = groups.map(
    ([version, all]) => `${version} on ${all.map(({ id }) => id).join(", ")}`,
  );
  if (groups.length > 1)
    found.push({
      node: null,
      problem: `the nodes run different versions: ${texts.join("; ")}`,
      gist: "the nodes run different versions",
      fix,
    });
  return found;
}

/** Finds data directories that share a file system, which may mean that a disk was never mounted. */
export const checkSharedDisks = ({ nodes }: Survey): CheckFinding[] =>
  nodes.flatMap(({ id, status }) =>
    (status?.disks ?? [])
      .filter(({ state, sharesWith }) => sharesWith !== null && state !== "emptying")
      .map(({ dir, sharesWith }) => ({
        node: id,
        problem: `its data directory ${dir} is on the same file system as ${sharesWith}`,
        gist: `a data disk of node ${id} shares its file system`,
        fix: "take it out of [data] dirs, wait until it is empty, mount its disk, and list it again",
      })),
  );

export function checkDescriptors({ nodes }: Survey): CheckFinding[] {
  return nodes.flatMap(({ id, status }) => {
    if (status === null) return [];
    const { limit, clients, clientsMax } = status.descriptors;
    const problem =
      limit < DESCRIPTORS_MIN
        ? `may open only ${limit} files, so it admits few clients`
        : clients > CLIENTS_SHARE_MAX * clientsMax
          ? `its clients use ${clients} of the ${clientsMax} descriptors that they may have`
          : null;
    const fix = "raise the limit to 65536 or more (LimitNOFILE, `ulimit -n`) and restart the node";
    const gist = `node ${id} is short of file descriptors`;
    return problem === null ? [] : { node: id, problem, gist, fix };
  });
}

export type NodeMemory = {
  readonly node: string;
  readonly limitBytes: number;
  readonly source: string;
  readonly transitBytes: number;
  /** The warning about a limit that is too low, or null. It is no finding, since a light load fits. */
  readonly warning: Pick<DoctorFinding, "problem" | "fix"> | null;
};

export const memoryOfNodes = ({ nodes }: Survey): NodeMemory[] =>
  nodes.flatMap(({ id, facts }) => {
    if (facts === null) return [];
    const { bytes, source } = facts.memoryLimit;
    const memory = { node: id, limitBytes: bytes, source, transitBytes: facts.transitBytes };
    return { ...memory, warning: memoryWarningOf(memory) };
  });

function memoryWarningOf(memory: Omit<NodeMemory, "warning">): NodeMemory["warning"] {
  const { limitBytes, source, transitBytes } = memory;
  const needed = sizeText(MEMORY_BYTES_MIN);
  if (limitBytes < MEMORY_BYTES_MIN)
    return {
      problem: `may use only ${sizeText(limitBytes)}, so it can be killed under load`,
      fix:
        source === "cgroup"
          ? `raise the memory limit of its container, pod or unit (MemoryMax, MemoryHigh) to ${needed} or more, and restart it`
          : `give its machine more memory, so that the node has ${needed} or more`,
    };
  if (transitBytes <= limitBytes / 2) return null;
  return {
    problem: `lets S3 transfers take ${sizeText(transitBytes)} of its ${sizeText(limitBytes)}, so it can be killed under load`,
    fix: "remove [s3] transitBytes from its config.toml if it is there, and restart it",
  };
}

export const checkKeyFiles = ({ nodes }: Survey): CheckFinding[] =>
  nodes.flatMap(({ id, exposed }) =>
    exposed.map(({ path, mode }) => ({
      node: id,
      problem: `${path} holds a secret and has mode ${mode}`,
      gist: `others can read a secret of node ${id}`,
      fix: `run \`chmod 600 ${shellQuote(path)}\` there, and replace the secret if others may have read it`,
    })),
  );

/** Reports secrets in the clear, once any node is sealed. Every node has the secrets of the whole cluster. */
export function checkSeals({ nodes }: Survey): CheckFinding[] {
  if (!nodes.some(({ status }) => status?.security.sealKeyId)) return [];
  return nodes.flatMap(({ id: node, status, facts }) => {
    const gist = `the disk of node ${node} gives away secrets`;
    if (status !== null && !status.security.sealKeyId) {
      const problem =
        "it is not sealed as other nodes are, so its disk gives away the cluster's secrets";
      return {
        node,
        problem,
        gist,
        fix: "give it --seal-key-file or --seal-key-command, and restart it",
      };
    }
    const { files = [], skipped = [], holding = [], keyOnSameDisk = null } = facts?.sealGaps ?? {};
    const found = files.map((path) => ({
      gist,
      problem: `${path} has a secret that is not sealed yet`,
      fix: "restart the node, which seals it",
    }));
    const isInstalled = (path: string): boolean => path.startsWith("/etc/cairn/");
    for (const path of skipped)
      found.push({
        gist,
        problem: `${path} has a secret in the clear, since the node seals no link, no mount and no file outside its directory`,
        fix: isInstalled(path)
          ? "run `sudo cairn node install` there, which seals it once any upgrade is finalized"
          : "make it an ordinary file of the node's directory and restart the node, or keep a token's file on another disk",
      });
    for (const path of holding)
      found.push({
        problem: `it keeps its former seal key, which ${path} still needs`,
        gist: `node ${node} keeps its former seal key`,
        fix: isInstalled(path)
          ? "keep that key, and run `sudo cairn node install` there"
          : "keep that key, replace the file by the output of `cairn secret show FILE`, and restart the node",
      });
    if (keyOnSameDisk !== null)
      found.push({
        gist,
        problem: `its seal key ${keyOnSameDisk} is on the same disk as its directory, and would be stolen with it`,
        fix: "take the key from another disk, a TPM or a command (docs/reference/sealing.md)",
      });
    return found.map((each) => ({ node, ...each }));
  });
}

export const checkRequests = ({ nodes }: Survey): CheckFinding[] =>
  nodes.flatMap(({ id: node, facts }) =>
    (facts?.failingWebhooks ?? []).map(({ name, reason }) => ({
      node,
      problem: `its webhook ${name} does not take the lines about requests: ${reason}`,
      gist: `node ${node} cannot send its requests to a webhook`,
      fix: "repair the receiver; lines wait in memory until their queue is full, and are then lost",
    })),
  );

/** Reports access keys and public buckets that earlier settings created, and that no node's settings name now. */
export function leftoverAccess({ nodes }: Survey): CheckFinding[] {
  const reports = nodes.flatMap(({ facts }) => facts?.access ?? []);
  const named = new Set(reports.flatMap((report) => report.named));
  const byId = new Map(
    reports.flatMap(({ leftovers }) => leftovers.map((each) => [each.id, each] as const)),
  );
  const silent = nodes.filter(({ facts }) => facts?.access === undefined).map(({ id }) => id);
  const caution =
    silent.length === 0 ? "" : `unless the settings of ${silent.join(", ")} name it, `;
  return [...byId.values()]
    .filter(({ id }) => !named.has(id))
    .map(({ problem, fix }) => ({
      node: null,
      problem,
      gist: "earlier settings still give access",
      fix: caution + fix,
    }));
}

/** Reports each identity provider that some nodes cannot use. */
export function failingProviders({ nodes }: Survey): CheckFinding[] {
  const failures = nodes.flatMap(({ id, facts }) =>
    (facts?.providers ?? []).map((each) => ({ id, ...each })),
  );
  return [...Map.groupBy(failures, ({ issuer }) => issuer)].map(([issuer, all]) => ({
    node: null,
    problem: `${all.map(({ id }) => id).join(", ")} cannot use the provider of the issuer ${issuer}: ${all[0]?.problem}`,
    gist: `the provider of the issuer ${issuer} is down`,
    fix: `bring the provider back, or correct its address with \`cairn s3 issuer update ${issuer} --url URL\`; temporary keys work until they expire`,
  }));
}

export function checkOpenPorts({ nodes, health }: Survey): CheckFinding[] {
  return nodes.flatMap(({ id: node, facts, status }) => {
    const {
      certificateExpires,
      clientCaPorts = [],
      oldTokens = [],
      authority,
      publicCerts = [],
    } = status?.security ?? {};
    const open = facts?.openPorts.filter(({ name }) => !clientCaPorts.includes(name)) ?? [];
    const found = open.flatMap(({ name, address }) =>
      weaknesses(name, facts).map(([weakness, fix]) => ({
        node,
        problem: `its ${name} port ${address} is open to other machines, and ${weakness}`,
        gist: `the ${name} port of node ${node} is not protected`,
        fix: `${fix}, or listen on 127.0.0.1`,
      })),
    );
    for (const setting of oldTokens)
      found.push({
        node,
        problem: `it still accepts an old token, from the second line of a token's file or from listen.${setting}`,
        gist: `node ${node} still accepts an old token`,
        fix: "once every client has the new token, remove that line, as in /etc/cairn/secret, or that setting",
      });
    if (authority === "rotating")
      found.push({
        node,
        problem: "the previous TLS authority still vouches for it",
        gist: "a rotation of the TLS authority is not finished",
        fix: "once every client has the output of `cairn tls ca`, run `cairn tls rotate --finish`",
      });
    // An expired certificate is reported by the health model instead.
    const leftMs = Date.parse(String(certificateExpires)) - Date.parse(health.overview.time);
    if (leftMs > 0 && leftMs < CERT_RENEW_MS)
      found.push({
        node,
        problem: `its certificate expires at ${certificateExpires}`,
        gist: `the certificate of node ${node} expires soon`,
        fix: "renew it, and the node takes up the new files by itself",
      });
    for (const { folder, expires, fault } of publicCerts) {
      const isDue = Date.parse(expires ?? "") - Date.parse(health.overview.time) < CERT_RENEW_MS;
      if (fault === null && !isDue) continue;
      found.push({
        node,
        problem: fault ?? `its public certificate in ${folder} is valid only until ${expires}`,
        gist: `a public certificate of node ${node} ${fault === null ? "needs renewing" : "cannot be used"}`,
        fix: "put a valid certificate and its key there, and the node takes them up by itself",
      });
    }
    return found;
  });
}

/** The security weaknesses of an exposed port, with fixes. An exposed admin port always has a token. */
function weaknesses(port: string, facts: SurveyedNode["facts"]): (readonly [string, string])[] {
  const isPlain = facts?.hasTls !== true;
  if (port === "nbd") {
    // Without client certificates, TLS hides the data but keeps nobody out.
    const open = "anyone can read and write volumes";
    const fix = "set tls.clientCa, or move the port to loopback and use `cairn volume attach NAME`";
    return isPlain || facts?.allowsPlainNbd === true
      ? [[`${open}, in clear text`, `${fix}; remove nbdAllowPlain and ${TLS_FIX}`]]
      : [[open, fix]];
  }
  if (port === "log" && facts?.hasLogToken !== true)
    return [["anyone can add entries", "set listen.logToken, or start it with --log-token-file"]];
  const carried = { s3: "objects cross", console: "the admin token and objects cross" }[port];
  return isPlain ? [[`${carried ?? "its token crosses"} the network in clear text`, TLS_FIX]] : [];
}
