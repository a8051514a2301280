/**
 * Users, groups and policies, through MinIO's admin API. The gateway decides who may change them.
 */
import { RequestFailure } from "./send.ts";
import { callOperation } from "./session.ts";

export type HolderKind = "user" | "group";
/** A user or a group. */
export type Holder = {
  readonly name: string;
  readonly isDisabled: boolean;
  readonly policies: readonly string[];
  /** A user's groups, or a group's members. */
  readonly links: readonly string[];
};
type Info = Partial<
  Record<"status" | "policy" | "policyName", string> & Record<"memberOf" | "members", string[]>
>;

const holderOf = (name: string, info: Info): Holder => ({
  name,
  isDisabled: info.status === "disabled",
  policies: (info.policyName ?? info.policy)?.match(/[^,]+/g) ?? [],
  links: info.memberOf ?? info.members ?? [],
});

export const listUsers = async (): Promise<Holder[]> =>
  Object.entries(await callOperation<Record<string, Info>>("GET list-users")).map(([name, info]) =>
    holderOf(name, info),
  );

const getGroup = async (group: string): Promise<Holder> =>
  holderOf(group, await callOperation("GET group", { group }));
export const listGroups = async (): Promise<Holder[]> =>
  Promise.all((await NAMES_OF.group()).map(getGroup));

export const listPolicies = async (): Promise<[name: string, document: object][]> =>
  Object.entries(await callOperation<object>("GET list-canned-policies"));

export const NAMES_OF = {
  user: async (): Promise<string[]> => (await listUsers()).map(({ name }) => name),
  group: (): Promise<string[]> => callOperation("GET groups"),
  policy: async (): Promise<string[]> => (await listPolicies()).map(([name]) => name),
};

/** The API creates and replaces with one operation, so a new name is checked first. */
export async function mustBeNew(kind: keyof typeof NAMES_OF, name: string): Promise<void> {
  if ((await NAMES_OF[kind]()).includes(name))
    throw new Error(`The ${kind} ${name} exists already. Edit it instead.`);
}

/** Adds or removes members. Adding creates the group, and removing none deletes it. */
export const updateMembers = (
  group: string,
  members: readonly string[],
  isRemove: boolean,
): Promise<void> => callOperation("PUT update-group-members", {}, { group, members, isRemove });

export async function deleteHolder(kind: HolderKind, { name, links }: Holder): Promise<void> {
  if (kind === "user") return callOperation("DELETE remove-user", { accessKey: name });
  if (links.length > 0) await updateMembers(name, links, true);
  await updateMembers(name, [], true);
}

export const toggleHolder = (kind: HolderKind, { name, isDisabled }: Holder): Promise<void> =>
  callOperation(`PUT set-${kind}-status`, {
    [kind === "user" ? "accessKey" : "group"]: name,
    status: isDisabled ? "enabled" : "disabled",
  });

/** Sends only the differences, so that it undoes nobody else's change. It adds first, so that no Deny lapses. */
export async function changeHolder(kind: HolderKind, old: Holder, wanted: Holder): Promise<void> {
  const { name } = wanted;
  for (const isRemove of [false, true]) {
    const [from, to] = isRemove ? [wanted, old] : [old, wanted];
    const policies = to.policies.filter((each) => !from.policies.includes(each));
    const operation = `POST idp/builtin/policy/${isRemove ? "detach" : "attach"}`;
    if (policies.length > 0)
      await callOperation(operation, {}, { [kind]: name, policies }).catch(unlessApplied);
    const links = to.links.filter((each) => !from.links.includes(each));
    if (kind === "user") for (const group of links) await updateMembers(group, [name], isRemove);
    else if (links.length > 0) await updateMembers(name, links, isRemove);
  }
}

function unlessApplied(error: unknown): void {
  if (!(error instanceof RequestFailure && error.code === "XMinioAdminPolicyChangeAlreadyApplied"))
    throw error;
}
