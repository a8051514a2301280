/**
 * The log's side of the membership commands: reads and changes the members' roles, and waits until
 * the log no longer depends on a node that is about to lose one.
 */

import type { Layout, MemberRoles, NodeStatus } from "../../engine/admin/answers.ts";
import type { AnswerTo, BodyOf } from "../../engine/admin/table.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { askCluster } from "../../engine/client/ask-in-turn.ts";
import type { ClientCluster } from "../../engine/client/cluster.ts";
import { askStatuses } from "../../engine/client/cluster.ts";
import type { Role } from "../../engine/node/config/config.ts";
import type { ChangeableRole } from "../../engine/node/config/roles.ts";
import { areSameRoles, decidedRoles, withRole } from "../../engine/node/config/roles.ts";
import { OlderRelease } from "../../engine/operations/admin-calls.ts";
import { longWork } from "../cli/long-work.ts";
import type { Context } from "../cli/spec.ts";

export type Waiter = Pick<Context, "timeoutMs" | "note">;

const POLL_MS = 100;
/** A hung node delays the others' answers by at most this long. */
const STATUS_MS = 1_000;

export const lowerQuorumsOption = {
  name: "lower-quorums",
  form: "flag",
  means: "go ahead even if the log's backupquorum or storagequorum must be lowered",
} as const;

/** Null if the node that answers runs an older release. `mayBeDown` need not report its release. */
export const layoutOf = (
  cluster: ClientCluster,
  timeoutMs: number,
  mayBeDown?: string,
): Promise<Layout | null> =>
  askCluster(cluster, "GET /members/roles", timeoutMs, { query: { mayBeDown } }).catch((error) =>
    error instanceof OlderRelease ? null : Promise.reject(error),
  );

/** Why the members' settings cannot be changed now, or null. */
export const obstacleIn = (layout: Layout | null): string | null =>
  layout === null ? "a member runs an older release" : layout.obstacle;

/** Throws NOT_READY unless the settings can be changed. */
export function amendable(layout: Layout | null): Layout {
  if (layout?.obstacle === null) return layout;
  throw new EngineError("NOT_READY", obstacleIn(layout) ?? "");
}

export type Amendment = BodyOf<"POST /members/amend">;

export const amend = (
  cluster: ClientCluster,
  body: Amendment,
  timeoutMs: number,
): Promise<AnswerTo<"POST /members/amend">> =>
  askCluster(cluster, "POST /members/amend", timeoutMs, { body });

/** Roles as the cluster map records them. A primary that is replaced becomes a secondary. */
export const recorded = (roles: readonly Role[]): ChangeableRole[] =>
  roles.map((role) => (role === "primary" ? "secondary" : role));

export const plusRoles = (member: MemberRoles, roles: readonly Role[]): MemberRoles => ({
  ...member,
  roles: decidedRoles(member.roles, [...member.roles, ...roles]),
});

/** The `/status` of the nodes that answer, by name. */
export async function statusesOf(cluster: ClientCluster): Promise<ReadonlyMap<string, NodeStatus>> {
  const answers = await askStatuses(cluster, STATUS_MS);
  return new Map(answers.flatMap(({ value }) => (value ? [[value.id, value]] : [])));
}

/** What is still missing, or null. The timeout starts again whenever that text changes. */
type Missing = () => Promise<string | null>;

async function until({ timeoutMs, note }: Waiter, missing: Missing): Promise<void> {
  const tell = longWork(note);
  let [untilMs, last] = [0, ""];
  for (let what = await missing(); what !== null; what = await missing()) {
    if (what !== last) [untilMs, last] = [performance.now() + timeoutMs, what];
    if (performance.now() >= untilMs)
      throw new EngineError("TIMEOUT", `no progress for ${timeoutMs} ms: ${what}`);
    tell(() => `waiting: ${last}`);
    await Bun.sleep(POLL_MS);
  }
}

/** Waits until every serving member has these roles in its config. */
export function untilApplied(
  waiter: Waiter,
  cluster: ClientCluster,
  changed: readonly MemberRoles[],
): Promise<void> {
  const hasAll = ({ members }: NodeStatus): boolean =>
    changed.every(({ id, roles }) =>
      members.some((each) => each.id === id && areSameRoles(recorded(each.roles), recorded(roles))),
    );
  return until(waiter, async () => {
    const statuses = [...(await statusesOf(cluster))];
    const late = statuses.filter(([, status]) => status.ready && !hasAll(status));
    return late.length === 0
      ? null
      : `the new roles are not in the config.toml of ${late.map(([id]) => id).join(", ")}`;
  });
}

/** Waits until enough of these members are secondaries that have verified all that is signed now. */
export async function untilBackedUp(
  waiter: Waiter,
  cluster: ClientCluster,
  staying: readonly MemberRoles[],
  backupquorum: number,
): Promise<void> {
  const statuses = [...(await statusesOf(cluster)).values()];
  const signedSize = Math.max(0, ...statuses.map((status) => status.log?.publishedSize ?? 0));
  const secondaries = withRole(staying, "secondary");
  const wanted = Math.min(backupquorum, secondaries.length);
  await until(waiter, async () => {
    const now = await statusesOf(cluster);
    const behind = secondaries.filter((id) => (now.get(id)?.log?.verifiedSize ?? 0) < signedSize);
    if (secondaries.length - behind.length >= wanted) return null;
    const sizes = behind.map((id) =>
      now.has(id) ? `${id} has ${now.get(id)?.log?.storedSize ?? 0}` : `${id} does not answer`,
    );
    return `${wanted} of the remaining secondaries must verify ${signedSize} entries, but ${sizes.join(", ")}`;
  });
}

/** Waits until the entries that a storage node has taken are signed. It must take no new ones. */
export async function untilSigned(
  waiter: Waiter,
  cluster: ClientCluster,
  id: string,
): Promise<void> {
  const only = { ...cluster, nodes: cluster.nodes.filter((node) => node.id === id) };
  let wanted: number | undefined;
  await until(waiter, async () => {
    const layout = await layoutOf(only, waiter.timeoutMs);
    if (layout?.entries == null) return `${id} cannot read its log`;
    const { stored, signed } = layout.entries;
    // What still arrives is a copy of an entry that another storage node has.
    if (wanted === undefined || layout.storagequorum === 1) wanted = stored;
    return signed >= wanted
      ? null
      : `${wanted - signed} log entries that ${id} has taken are not signed yet (see \`cairn log status\`)`;
  });
}
