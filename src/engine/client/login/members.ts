/**
 * Keeps a login's addresses in step with the cluster's members (docs/reference/access.md).
 */
import type { nodeLocationSchema } from "../../admin/answers.ts";
import type { ReceivedJson } from "../../base/shape.ts";
import { memberFingerprint } from "../../calls/fingerprint.ts";
import { type RelayNode, reachableBaseUrl } from "../reach.ts";
import { changeLogin, type Login } from "./logins.ts";

type Location = {
  readonly node: RelayNode;
  readonly value: ReceivedJson<typeof nodeLocationSchema> | null;
};
type LoginAddresses = Pick<Login, "addresses" | "members">;

/**
 * The members' own addresses, or null if they are unknown or of no use here, outside the members' network.
 * Only a node that is ready is believed, since another may have missed a change.
 */
export async function advertisedAddresses(answers: readonly Location[]): Promise<string[] | null> {
  const { node, value } = answers.find(({ value }) => value?.ready === true) ?? {};
  if (node === undefined || value?.members === undefined) return null;
  // A token that was given for TLS is never sent without it.
  const { protocol } = new URL(node.admin);
  const members = value.members.flatMap(({ id, admin }) =>
    URL.parse(admin)?.protocol === protocol ? { id, admin } : [],
  );
  const isReached = async ({ id, admin }: (typeof members)[number]): Promise<boolean> => {
    const fingerprint = memberFingerprint(value.fingerprint, id);
    return (await reachableBaseUrl(node, { id, fingerprint }, "admin", admin)) === admin;
  };
  const hasAnswered = answers.some(
    (each) => each.value !== null && members.some(({ admin }) => admin === each.node.admin),
  );
  const isInside = hasAnswered || (await Promise.all(members.map(isReached))).includes(true);
  return isInside ? members.map(({ admin }) => admin) : null;
}

/**
 * Returns a login's addresses for these members. An address goes only if it was a member's and is none
 * now, so one that the user gave, such as a load balancer's, stays. A member that has answered at such an
 * address needs no second one.
 */
export function addressesWith(
  saved: LoginAddresses,
  members: readonly string[],
  answers: readonly Location[],
): LoginAddresses {
  // A login of an earlier release begins with the address that the user gave.
  const former = saved.members ?? saved.addresses.slice(1);
  const kept = saved.addresses.filter((each) => members.includes(each) || !former.includes(each));
  const covered = answers.flatMap(({ node, value }) =>
    kept.includes(node.admin)
      ? (value?.members?.find(({ id }) => id === value.id)?.admin ?? [])
      : [],
  );
  const added = members.filter((each) => !kept.includes(each) && !covered.includes(each));
  return { addresses: [...kept, ...added], members: [...members] };
}

/** Saves what the answers say of the members. If no node has answered, the login stays due. */
export async function followMembers(name: string, answers: readonly Location[]): Promise<void> {
  if (answers.every(({ value }) => value === null)) return;
  const members = await advertisedAddresses(answers);
  await changeLogin(name, (login) =>
    members === null ? {} : addressesWith(login, members, answers),
  );
}
