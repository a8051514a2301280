/**
 * The rules for changing the log's roles (docs/operations.md): which roles a cluster lacks, and which
 * changes would lower a quorum. Pure; shared by the nodes and the membership commands.
 */
import type { MemberRoles } from "../../admin/answers.ts";
import { EngineError } from "../../base/errors.ts";

export type Role = MemberRoles["roles"][number];
export type Quorums = { readonly backupquorum: number; readonly storagequorum: number };
export type RoleHolder = { readonly id: string; readonly roles: readonly Role[] };

/** The roles that an operator gives and takes. The primary changes by promotion. */
export const CHANGEABLE_ROLES = ["secondary", "storage", "frontend"] as const;
export type ChangeableRole = (typeof CHANGEABLE_ROLES)[number];

/** The log roles of an invited node. Those that count towards quorums come from the cluster map once it joins. */
export const INVITEE_ROLES: readonly Role[] = ["frontend"];

/** Each quorum, the role that it counts, and its default in a cluster with enough nodes. */
export const QUORUMS = [
  { role: "secondary", setting: "backupquorum", usual: 1 },
  { role: "storage", setting: "storagequorum", usual: 2 },
] as const;

export const idsWithRole = (members: readonly RoleHolder[], role: Role): string[] =>
  members.flatMap(({ id, roles }) => (roles.includes(role) ? [id] : []));

/** The roles that have too few members for the log to lose one and go on. */
export const scarceRoles = (members: readonly RoleHolder[], quorums: Quorums): ChangeableRole[] =>
  QUORUMS.flatMap(({ role, setting, usual }) =>
    idsWithRole(members, role).length <= Math.max(usual, quorums[setting]) ? [role] : [],
  );

/** Applies the committed roles to a member's configured ones. A primary stays the primary. */
export const decidedRoles = (configured: readonly Role[], decided: readonly string[]): Role[] =>
  CHANGEABLE_ROLES.flatMap((role): Role[] => {
    if (role === "secondary" && configured.includes("primary")) return ["primary"];
    return decided.includes(role) ? [role] : [];
  });

export const areSameRoles = (a: readonly Role[], b: readonly Role[]): boolean =>
  a.length === b.length && a.every((role) => b.includes(role));

export type RoleChange = {
  readonly before: readonly RoleHolder[];
  readonly after: readonly RoleHolder[];
  readonly quorums: Quorums;
  readonly mayLower: boolean;
};

/**
 * Returns the quorums that a role change lowers, as in `backupquorum from 1 to 0`. Throws
 * MERGE_QUORUM_IMPOSSIBLE if any is lowered without `mayLower`, or no storage node or frontend is left.
 */
export function checkRoleChange({ before, after, quorums, mayLower }: RoleChange): string[] {
  const countIn = (members: readonly RoleHolder[], role: Role): number =>
    idsWithRole(members, role).length;
  for (const role of ["storage", "frontend"] as const)
    if (countIn(after, role) === 0 && countIn(before, role) > 0)
      throw new EngineError("MERGE_QUORUM_IMPOSSIBLE", `no member would have the role ${role}`);
  const lowered = QUORUMS.flatMap(({ role, setting }) => {
    const count = countIn(after, role);
    const isLowered = count < countIn(before, role) && count < quorums[setting];
    return isLowered ? [`${setting} from ${quorums[setting]} to ${count}`] : [];
  });
  if (lowered.length > 0 && !mayLower)
    throw new EngineError(
      "MERGE_QUORUM_IMPOSSIBLE",
      `this would lower ${lowered.join(" and ")}; pass --lower-quorums if that is intended`,
    );
  return lowered;
}

/**
 * The roles in the config of the node `self` before and after a removal. A node that is not among the
 * `current` members is also on its way out, or awaits its replacement after `node recover`, so it
 * counts on neither side. Throws NOT_ALLOWED or MERGE_PRIMARY_STAYS.
 */
export function rolesAroundRemoval(
  { self, members }: { readonly self: string; readonly members: readonly RoleHolder[] },
  id: string,
  current: readonly string[],
): Pick<RoleChange, "before" | "after"> {
  if (id === self)
    throw new EngineError("NOT_ALLOWED", `${id} is this node: ask another one to remove it`);
  if (idsWithRole(members, "primary").includes(id))
    throw new EngineError("MERGE_PRIMARY_STAYS", `${id} orders and signs the log`);
  const after = members.filter(
    (each) =>
      each.id !== id &&
      (current.includes(each.id) || each.id === self || each.roles.includes("primary")),
  );
  return { before: [...after, ...members.filter((each) => each.id === id)], after };
}
