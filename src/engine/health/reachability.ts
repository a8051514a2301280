/**
 * The check of `cairn doctor` for nodes that give no report, and for the links between nodes. Each fix
 * follows from the cause, and from the way in which the nodes were installed. Pure.
 */

import { ConnectError } from "../base/connect-problems.ts";
import type { EngineError } from "../base/errors.ts";
import {
  type Installation,
  installationAmong,
  leftOutAdvice,
  moveAdvice,
  replaceAdvice,
  startAdvice,
} from "./installation.ts";
import type { CheckFinding, ClientPort, Survey, SurveyedNode } from "./machines.ts";
import { cannotReachText } from "./members.ts";
import { isQuorumLost } from "./quorums.ts";
import { isAccessError, isAuthorityPending, isOldRelease, PENDING_AUTHORITY } from "./reports.ts";

type ProbedPeer = NonNullable<SurveyedNode["facts"]>["peers"][number];

/** Without any report, it is unknown how the nodes were installed. */
const START_ANYHOW =
  "start it with `sudo systemctl start cairn`, as a container, or with `cairn node run --dir DIR`";

/** A cluster of this many voters needs each of them to survive a failure. */
const FEWEST_VOTERS = 3;

/** Whether a node is listed, but is no member. It is then invited, half removed, or left out by a recovery. */
const isLeftOut = (id: string, nodes: readonly SurveyedNode[]): boolean =>
  nodes.some(
    ({ status }) =>
      status?.paxos?.isSettledLeader === true &&
      ![...status.paxos.members, ...status.paxos.nonVoters].includes(id),
  );

/** Begins the fix for a link to a node that is no member, since it may never have started. */
const invitedAdvice = (id: string, nodes: readonly SurveyedNode[]): string =>
  isLeftOut(id, nodes)
    ? `${id} is listed, but has not joined. If it does not run, finish \`cairn node add ${id}\` and start it, or do without it by \`cairn node remove ${id}\`. Otherwise, `
    : "";

/** Offers the removal of a dead node, if it never joined or enough voters stay. The chart decides which members it has. */
function removalAdvice(
  id: string,
  { nodes, health: { quorums } }: Survey,
  installation: Installation | undefined,
): string {
  if (isLeftOut(id, nodes) && installation?.way !== "kubernetes")
    return `; if it was invited and never joined, run \`cairn node remove ${id}\` instead`;
  const voters = quorums.find(({ name }) => name === "Paxos")?.members ?? [];
  const isSpare = voters.includes(id) && voters.length > FEWEST_VOTERS;
  return isSpare && installation?.way !== "kubernetes"
    ? `; to do without it for good, run \`cairn node remove ${id}\``
    : "";
}

/** The fix for a node that neither this machine nor another node reaches. */
function fixForDownNode({ id, admin }: SurveyedNode, error: EngineError, survey: Survey): string {
  const { nodes, health } = survey;
  const installation = installationAmong(nodes);
  const problem = error instanceof ConnectError ? error.problem : null;
  // While no node answers, the fault may well be on this side.
  if (nodes.every(({ status }) => status === null) && problem !== null)
    return problem === "refused" ? `${START_ANYHOW}, or check the way to ${admin}` : error.hint;
  if (problem === "hung") return error.hint;
  if (problem === null && error.code === "TIMEOUT")
    return `it may be hung: look at its process and its disk, or check the way to ${admin}`;
  // Admitting a new disk needs a quorum, so without one the advice differs.
  const ifLost = health.quorums.some((each) => each.name === "Paxos" && isQuorumLost(each))
    ? `if most disks are lost, see "A majority is lost" in docs/operations.md`
    : `if its disk is lost, ${replaceAdvice(id, installation)}${removalAdvice(id, survey, installation)}`;
  const start = (isLeftOut(id, nodes) ? leftOutAdvice(id) : "") + startAdvice(id, installation);
  if (problem === null) return `${start}, or check the way to ${admin}; ${ifLost}`;
  if (problem === "refused" || installation?.way === "kubernetes") return `${start}; ${ifLost}`;
  return `${error.hint}; if it has a new address, ${moveAdvice(id, new URL(admin).hostname, installation)}; ${ifLost}`;
}

/** The fix for a node that the other nodes reach, and this machine does not. */
function fixForRunningNode(admin: string, error: EngineError): string {
  if (!(error instanceof ConnectError))
    return `it is running: check listen.admin, the certificate, and firewalls on the way to ${admin}`;
  const isBlocked = ["refused", "host-down", "silent"].includes(error.problem);
  const advice = `check that firewalls admit TCP port ${new URL(admin).port} from this machine, that ${admin} leads to it from here, and that it listens there`;
  return `it runs, and the other nodes reach it: ${isBlocked ? advice : error.hint}`;
}

/** The fix for a link to a member that runs. */
function fixForLink(from: string, { id, address, cause }: ProbedPeer): string {
  const [, host, port] = /^(.*):(\d+)$/.exec(address) ?? [];
  if (cause === "unresolved")
    return `the machine of ${from} cannot look up the name ${host}: repair its DNS, or add the name to its /etc/hosts`;
  if (cause === "blocked")
    return `${id} runs, so a firewall most likely blocks the link: admit TCP port ${port} between all nodes. Otherwise check that ${host} leads to ${id} from the machine of ${from}, and that ${id} listens there`;
  return `check name resolution and firewalls between them, and compare the [[member]] ${id} in ${from}'s config.toml with listen.peer in ${id}'s; if either runs on a disk that was replaced or removed, stop it and move its directory aside, or after \`node recover\` run \`cairn node rejoin DIR\` for it`;
}

function misnamed({ id, admin, leadsTo }: SurveyedNode): CheckFinding {
  const { hostname } = new URL(admin);
  return {
    node: id,
    problem: `the name ${hostname} leads to the machine of ${leadsTo}`,
    gist: `the name of node ${id} leads to another node`,
    fix: `correct ${hostname} in DNS or /etc/hosts, here and on every node. The certificates are right`,
  };
}

/** The ports that a node hands out to clients on other machines. It has none if it is reached by another address than its own. */
export function clientPortsOf(
  { id, admin, status }: SurveyedNode,
  servesS3: boolean,
): ClientPort[] {
  const own = status?.members.find((member) => member.id === id)?.admin;
  if (status?.ready !== true || own !== admin) return [];
  const { log, etcd, nbd, console } = status.addresses;
  const s3 = servesS3 ? `tcp://${status.security.listen.s3}` : null;
  return Object.entries({ log, S3: s3, etcd, NBD: nbd, console }).flatMap(([name, address]) => {
    const url = URL.parse(address ?? "");
    if (url === null || url.port === "") return [];
    const isWildcard = ["0.0.0.0", "[::]"].includes(url.hostname);
    return { name, host: (isWildcard ? new URL(admin) : url).hostname, port: Number(url.port) };
  });
}

export const checkClientPorts = ({ nodes }: Survey): CheckFinding[] =>
  nodes.flatMap(({ id, blockedPorts = [] }) => {
    if (blockedPorts.length === 0) return [];
    const listed = blockedPorts.map(({ name, host, port }) => `${host}:${port} (${name})`);
    return {
      node: id,
      problem: `it runs, but this machine cannot connect to ${listed.join(", ")}`,
      gist: `client ports of node ${id} are blocked`,
      fix: `admit TCP port ${blockedPorts.map(({ port }) => port).join(", ")} in the firewalls between ${id} and its clients`,
    };
  });

export function checkReachability(survey: Survey): CheckFinding[] {
  const { nodes } = survey;
  const links = nodes.flatMap(({ id, facts }) =>
    (facts?.peers ?? []).map((peer) => ({ from: id, peer })),
  );
  const isDown = (id: string): boolean =>
    nodes.some((node) => node.id === id && node.status === null && !isAccessError(node.error)) &&
    !links.some(({ peer }) => peer.id === id && peer.error === null);
  const silent = nodes.flatMap((node): CheckFinding[] => {
    const { id, admin, error } = node;
    if (error === null || isOldRelease(error)) return [];
    if (node.leadsTo !== undefined) return [misnamed(node)];
    const fix = isAccessError(error)
      ? isAuthorityPending(survey.nodes, error)
        ? `${PENDING_AUTHORITY}, so repair their links first`
        : error.hint
      : isDown(id)
        ? fixForDownNode(node, error, survey)
        : fixForRunningNode(admin, error);
    const gist = `node ${id} ${isDown(id) ? "is down" : "gives no report"}`;
    return [{ node: id, problem: `gives no report: ${error.message}`, gist, fix }];
  });
  const isSyncing = (id: string): boolean =>
    nodes.some((node) => node.id === id && node.status?.sync?.synchronizing === true);
  const broken = links
    .filter(({ peer }) => peer.error !== null && !isDown(peer.id))
    .filter(({ peer }) => !nodes.some(({ id, leadsTo }) => id === peer.id && leadsTo !== undefined))
    .map(({ from, peer }) => ({
      node: from,
      problem: `cannot reach ${peer.id} at ${peer.address}: ${peer.error}`,
      gist: cannotReachText(from, peer.id),
      fix:
        isSyncing(peer.id) && peer.cause !== "unresolved" && peer.cause !== "blocked"
          ? `${peer.id} copies a store, and admits a member that has joined meanwhile only after that. If the link stays broken then, run \`cairn doctor\` again`
          : invitedAdvice(peer.id, nodes) + fixForLink(from, peer),
    }));
  const narrow = links
    .filter(({ peer }) => peer.dropsLargePackets === true)
    .map(({ from, peer: { id, address } }) => ({
      node: from,
      problem: `its small packets reach ${id} at ${address}, but large ones are dropped`,
      gist: narrowLinkText(from, id),
      fix: "lower the MTU of both machines to that of the tunnel between them, or let its ICMP messages through",
    }));
  return [...broken, ...silent, ...narrow];
}

export const narrowLinkText = (from: string, to: string): string =>
  `the link from node ${from} to node ${to} drops large packets`;

/** The members to which a node's large packets, unlike its small ones, do not get through. */
export const narrowPeersOf = (facts: SurveyedNode["facts"]): string[] =>
  (facts?.peers ?? []).filter((peer) => peer.dropsLargePackets === true).map(({ id }) => id);
