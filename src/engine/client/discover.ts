/**
 * Completes a cluster that was given by addresses, for the commands that need a node by its name or
 * need all of them. The given nodes report their names and the other members.
 */

import type { Trust } from "../calls/client-trust.ts";
import { memberFingerprint } from "../calls/fingerprint.ts";
import { isUrl } from "./addresses.ts";
import {
  type ClientCluster,
  type ClientNode,
  fetchLocations,
  LOCATE_MS,
  namedNode,
  resolveCluster,
} from "./cluster.ts";
import { followMembers } from "./login/members.ts";
import { reachableBaseUrl } from "./reach.ts";

/** If all given nodes fail with these errors, discovery throws, since every later request would fail too. */
const REFUSALS: readonly string[] = ["NOT_ALLOWED", "TLS_UNTRUSTED"];

/** A member's address in the nodes' network. `known` is the fingerprint of the node that reported it. */
type AdvertisedMember = {
  readonly id: string;
  readonly admin: string;
  readonly teller: ClientNode;
  readonly known: string;
};

/**
 * Resolves a cluster and discovers its other members. The given nodes come first, at the given
 * addresses, even if they do not answer.
 */
export async function discoverCluster(
  name: string | undefined,
  trust?: Trust,
): Promise<ClientCluster> {
  const cluster = await resolveCluster(name, trust);
  return cluster.isPartial === true ? withAllMembers(cluster) : cluster;
}

/** The cluster with only the node of `--node`, or as it is without that option. Throws UNKNOWN_NODE. */
export async function narrowedTo(
  cluster: ClientCluster,
  name: string | undefined,
): Promise<ClientCluster> {
  if (name === undefined) return cluster;
  const whole = cluster.isPartial === true ? await withAllMembers(cluster) : cluster;
  return { ...cluster, nodes: [namedNode(whole, name)] };
}

/** Resolves a cluster for a command that lists its nodes: those that were given, or all members of a login. */
export async function listedCluster(name: string | undefined): Promise<ClientCluster> {
  const cluster = await resolveCluster(name);
  return cluster.login === undefined ? cluster : withAllMembers(cluster);
}

/** Adds the members that the cluster's nodes report. A login also saves them, and loses those that have left. */
export async function withAllMembers(cluster: ClientCluster): Promise<ClientCluster> {
  const answers = await fetchLocations(cluster, LOCATE_MS);
  const refusals = answers.flatMap(({ error }) =>
    error && REFUSALS.includes(error.code) ? [error] : [],
  );
  if (refusals.length === answers.length) throw refusals[0];
  const members = answers.flatMap(
    ({ node: teller, value }) =>
      value?.members?.map((member) => ({ ...member, teller, known: value.fingerprint })) ?? [],
  );
  const given = answers.map(({ node, value }): ClientNode => {
    // Set `member`, so that requests are relayed to this node if a load balancer picks another.
    if (value !== null) return { ...node, id: value.id, member: value.id };
    const id = members.find(({ admin }) => admin === node.admin)?.id;
    return id === undefined ? node : { ...node, id };
  });
  const others = [...Map.groupBy(members, ({ id }) => id)].flatMap(([id, [first]]) =>
    first === undefined || given.some((node) => node.id === id) ? [] : [nodeAt(first)],
  );
  const nodes = [...given, ...(await Promise.all(others)).flat()];
  if (cluster.login === undefined) return { ...cluster, nodes };
  await followMembers(cluster.login, answers);
  const present = answers.find(({ value }) => value?.ready === true)?.value?.members;
  const isListed = (node: ClientNode): boolean =>
    present === undefined ||
    (present.some(({ id }) => id === node.id) && nodes.find(({ id }) => id === node.id) === node);
  return { ...cluster, nodes: nodes.filter(isListed) };
}

async function nodeAt({
  id,
  admin: inner,
  teller,
  known,
}: AdvertisedMember): Promise<ClientNode[]> {
  if (!isUrl(inner)) return [];
  const fingerprint = memberFingerprint(known, id);
  const admin = await reachableBaseUrl(teller, { id, fingerprint }, "admin", inner);
  // A token that was given for TLS is never sent without it.
  if (teller.admin.startsWith("https:") && !admin.startsWith("https:")) return [];
  return [{ id, admin, log: null, dir: null, token: teller.token, trust: teller.trust }];
}
