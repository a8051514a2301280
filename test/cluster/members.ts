/** Changes of membership on a cluster of real processes. */
import type { ClusterRoles } from "../../src/engine/admin/answers.ts";
import type { Cluster } from "./cluster.ts";
import { eventually } from "./eventually.ts";

/** The output of a command that must succeed. */
export async function must(cluster: Cluster, ...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await cluster.run(...words);
  if (status !== 0) throw new Error(`${words.join(" ")}: exit ${status}\n${stdout}${stderr}`);
  return stdout;
}

export const adminGet = async <T>(cluster: Cluster, id: string, path: string): Promise<T> =>
  (await (await fetch(`${cluster.admin(id)}${path}`)).json()) as T;

export const layoutAt = (cluster: Cluster, id: string): Promise<ClusterRoles> =>
  adminGet(cluster, id, "/members/roles");

/** As this node's config has them. Members that are about to leave it are left out. */
export async function rolesAt(cluster: Cluster, id: string): Promise<Record<string, string>> {
  type Status = { members: { id: string; roles: string[] }[] };
  const { members } = await adminGet<Status>(cluster, id, "/status");
  const current = (await layoutAt(cluster, id)).members.map((member) => member.id);
  return Object.fromEntries(
    members.flatMap((each) => (current.includes(each.id) ? [[each.id, each.roles.join(" ")]] : [])),
  );
}

/** Adds a node, starts it, and waits until it serves. */
export async function add(cluster: Cluster, id: string, ...words: string[]): Promise<void> {
  await must(cluster, "node", "add", id, "--yes", ...words);
  await cluster.start(id);
  await eventually(
    () => adminGet<{ paxos: { isMember: boolean } }>(cluster, id, "/status"),
    ({ paxos }) => paxos.isMember,
  );
}
