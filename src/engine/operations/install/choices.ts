/**
 * The choices of `cairn node install` (docs/reference/installing.md): the node's name, its settings
 * and its secret. They follow from the options, from what the machine has, and from the peers' replies.
 */
import { EngineError } from "../../base/errors.ts";
import { checkSameCluster, type PollRound } from "../../paxos/cluster/founding.ts";

export const SETTINGS_DIR = "/etc/cairn";
export const SECRET_PATH = `${SETTINGS_DIR}/secret`;
export const ENV_PATH = `${SETTINGS_DIR}/env`;
export const UNIT_PATH = "/etc/systemd/system/cairn.service";
export const DEFAULT_DIR = "/var/lib/cairn";

/** Variables of `node run`, by name. */
export type Variables = Readonly<Record<string, string>>;

export type ListedPeer = {
  readonly name: string;
  readonly host: string;
  /** Whether the host has this machine's name, or else one of its addresses. */
  readonly match: "name" | "address" | null;
};

/** The node that the machine has already, as far as it has one. */
export type FoundNode = {
  readonly dir: string;
  readonly hasUnit: boolean;
  /** The variables in the service's environment file. */
  readonly variables: Variables;
  /** The member whose directory it is, or null before the node has founded or joined a cluster. */
  readonly member: { readonly name: string; readonly cluster: string } | null;
  readonly secret: string | null;
};

export const isSingle = (variables: Variables): boolean =>
  ["1", "true"].includes(variables["CAIRN_SINGLE"] ?? "");

/** Finds this node among the peers. `wanted` is a name or a host. Throws BAD_OPTION. */
export function ownPeer(peers: readonly ListedPeer[], wanted: string | undefined): ListedPeer {
  const candidates =
    wanted === undefined
      ? [peers.filter(({ match }) => match === "name"), peers.filter(({ match }) => match !== null)]
      : [peers.filter(({ name }) => name === wanted), peers.filter(({ host }) => host === wanted)];
  const own = candidates.find(({ length }) => length === 1)?.[0];
  if (own !== undefined) return own;
  const names = peers.map(({ name }) => name).join(", ");
  throw new EngineError(
    "BAD_OPTION",
    wanted === undefined
      ? `cannot tell by this machine's name and addresses which of the peers ${names} it is: add it to --peers, or give --name`
      : `this node is called ${wanted}, which is not among the peers ${names}`,
    {
      hint:
        wanted === undefined
          ? null
          : `a member keeps its name when its address changes, so write ${wanted}=ADDRESS in --peers; a restored directory has the names that its restore got in --peers`,
    },
  );
}

/** Returns the variables to set, without the secret's and the defaults. `self` is null without peers. */
export function changedVariables(
  found: FoundNode,
  given: Variables,
  self: string | null,
): Variables {
  const all = { ...found.variables, ...given };
  if (self === null && !isSingle(all) && found.member === null)
    throw new EngineError(
      "BAD_OPTION",
      `${found.dir} holds no node yet: give --peers with every machine of the cluster, or --single`,
    );
  const grows = "CAIRN_PEERS" in given && isSingle(found.variables) && !isSingle(given);
  // One way to get a certificate takes the place of the other.
  const other = given["CAIRN_TLS"] ? /^CAIRN_TLS_(CERT|KEY|CA)$/ : /^CAIRN_TLS(_NAMES)?$/;
  const switches = Boolean(given["CAIRN_TLS"] || given["CAIRN_TLS_CERT"]);
  const replaced = Object.keys(found.variables).filter((name) => switches && other.test(name));
  return {
    ...Object.fromEntries(replaced.map((name) => [name, ""])),
    ...given,
    ...(self !== null && { CAIRN_NAME: self }),
    ...(grows && { CAIRN_SINGLE: "0" }),
    ...(isSingle(given) && !("CAIRN_PEERS" in given) && { CAIRN_PEERS: "" }),
    ...(!found.hasUnit &&
      (found.dir !== DEFAULT_DIR || "CAIRN_DIR" in all) && { CAIRN_DIR: found.dir }),
  };
}

export type SecretFacts = {
  /** The secret with which the peers were asked, and where it comes from. */
  readonly secret: string | null;
  readonly source: "given" | "stored" | "made";
  /** The replies of the other peers. */
  readonly round: PollRound;
  /** Whether this node stands first in `--peers`, or is alone. */
  readonly isFirst: boolean;
};

/**
 * Decides whether a secret may be used. Only the first peer makes one, and only while no other node
 * runs, so the same line on every machine leads to one secret. Throws NOT_ALLOWED or NODE_EXISTS.
 */
export function judgeSecret(found: FoundNode, facts: SecretFacts): "use" | "ask" {
  const { secret, source, round } = facts;
  const replies = [...round.values()];
  const refusals = [...round].flatMap(([name, reply]) =>
    reply.kind === "refused" ? `${name} ${reply.detail}` : [],
  );
  const isRefused =
    refusals.length > 0 && !replies.some(({ kind }) => kind === "member" || kind === "empty");
  const { member, dir } = found;
  if (source === "made") return facts.isFirst && !isRefused && member === null ? "use" : "ask";
  if (member === null) {
    if (!isRefused) return "use";
    if (source === "stored") return "ask";
    throw new EngineError(
      "NOT_ALLOWED",
      `no running node takes this secret: ${refusals.join("; ")}`,
    );
  }
  const refuse = (why: string): never => {
    throw new EngineError("NODE_EXISTS", `${dir} holds node ${member.name}, and ${why}`);
  };
  const strangeness = checkSameCluster(member.cluster, round);
  if (strangeness?.kind === "fail") refuse(strangeness.reason);
  if (replies.some((each) => each.kind === "member" && each.cluster === member.cluster))
    return "use";
  if (strangeness !== null) refuse(strangeness.reason);
  if (found.secret !== null && secret !== found.secret)
    throw new EngineError(
      found.hasUnit ? "NOT_ALLOWED" : "NODE_EXISTS",
      `${dir} holds node ${member.name}, and its cluster has another secret than the given one; docs/security.md#change-a-token says how to change that`,
    );
  // A service that is installed already must be upgradable whatever its peers say.
  if (isRefused && !found.hasUnit)
    refuse(`it may belong to another cluster: ${refusals.join("; ")}`);
  return "use";
}

const isSetUp = (found: FoundNode): boolean =>
  found.hasUnit || found.member !== null || "CAIRN_NAME" in found.variables;

/** Only a new node gets the console unasked, so that no upgrade opens a port. */
export const consoleVariables = (found: FoundNode, named: readonly string[]): Variables =>
  isSetUp(found) || named.includes("CAIRN_CONSOLE") ? {} : { CAIRN_CONSOLE: "1" };

/** A new single node gets TLS from an install. With `--peers`, the node decides that at its first start. */
export function singleTlsVariables(found: FoundNode, chosen: Variables): Variables {
  const all = { ...found.variables, ...chosen };
  const isNamed = "CAIRN_TLS" in all || "CAIRN_TLS_CERT" in all;
  return isSingle(all) && !isSetUp(found) && !isNamed ? { CAIRN_TLS: "auto" } : {};
}
