/**
 * Completes a cluster that was given by addresses, for the commands that need a node by its name or
 * need all of them. The given nodes report their names and the other members.
 */
import { isUrl } from "./addresses.ts";
import { askWhereabouts, type ClientCluster, type ClientNode, resolveCluster } from "./cluster.ts";

/** A node that runs answers within milliseconds. */
const ASK_MS = 2_000;
/** If every node gives one of these, it is the cause of whatever would fail next. */
const REFUSALS: readonly string[] = ["NOT_ALLOWED", "TLS_UNTRUSTED"];

/** The given nodes come first, at the given addresses. One that does not answer stays as it is. */
export async function wholeCluster(given: string | undefined): Promise<ClientCluster> {
  const cluster = await resolveCluster(given);
  if (cluster.isPartial !== true) return cluster;
  const answers = await askWhereabouts(cluster, ASK_MS);
  const refusals = answers.flatMap(({ error }) =>
    error && REFUSALS.includes(error.code) ? [error] : [],
  );
  if (refusals.length === answers.length) throw refusals[0];
  const members = answers.flatMap(({ node, value }) =>
    (value?.members ?? []).flatMap((member) => nodeAt(member, node)),
  );
  const nodes = answers.map(({ node, value }) => {
    const id = value?.id ?? members.find(({ admin }) => admin === node.admin)?.id;
    return id === undefined ? node : { ...node, id };
  });
  for (const member of members) if (!nodes.some(({ id }) => id === member.id)) nodes.push(member);
  return { ...cluster, nodes };
}

function nodeAt(
  { id, admin }: { id: string; admin?: string | undefined },
  teller: ClientNode,
): ClientNode[] {
  if (admin === undefined || !isUrl(admin)) return [];
  // A token that was given for TLS is never sent without it.
  if (teller.admin.startsWith("https:") && !admin.startsWith("https:")) return [];
  return [{ id, admin, log: null, dir: null, token: teller.token }];
}
