/**
 * The operations of MinIO's admin API on named policies, and on who has them.
 */
import type { Task } from "../../../host/task.ts";
import type { Directory } from "../../identity/directory.ts";
import { isoTime } from "../body/xml.ts";
import {
  type AdminCall,
  AdminError,
  type AdminOperation,
  type EditTarget,
  invalidArgument,
} from "./admin-call.ts";

type Holder = { readonly name: string; readonly isGroup: boolean };

export const ATTACH_ACTIONS = [
  "admin:UpdatePolicyAssociation",
  "admin:AttachUserOrGroupPolicy",
] as const;

const policiesOf = (directory: Directory, { name, isGroup }: Holder): readonly string[] =>
  isGroup ? directory.group(name).policies : directory.user(name).identity.policies;

function setPolicies(directory: Directory, holder: Holder, policies: readonly string[]): void {
  policiesOf(directory, holder);
  if (holder.isGroup) directory.setGroup(holder.name, { policies });
  else directory.setUser(holder.name, { policies });
}

/** The console has read the document as a part of the list's JSON. */
const policyTarget = (name: string): EditTarget => ({
  title: `policy ${name}`,
  stateIn: (directory) =>
    directory.policyNames().includes(name)
      ? JSON.stringify(JSON.parse(directory.policyText(name)))
      : null,
});

function* addPolicy(admin: AdminCall): Task {
  admin.require("admin:CreatePolicy");
  const [name, text] = [admin.parameter("name"), yield* admin.text()];
  yield* admin.editUnlessStale(policyTarget(name), (directory) => directory.setPolicy(name, text));
}

function* removePolicy(admin: AdminCall): Task {
  admin.require("admin:DeletePolicy");
  const name = admin.parameter("name");
  // As in MinIO, removing a policy that does not exist succeeds.
  yield* admin.editUnlessStale(
    policyTarget(name),
    (directory) => directory.policyNames().includes(name) && directory.deletePolicy(name),
  );
}

function* listPolicies(admin: AdminCall): Task<object> {
  admin.require("admin:ListUserPolicies");
  const directory = yield* admin.read();
  const names = directory.policyNames();
  return Object.fromEntries(names.map((name) => [name, JSON.parse(directory.policyText(name))]));
}

function* getPolicy(admin: AdminCall): Task<object> {
  admin.require("admin:GetPolicy");
  const [name, directory] = [admin.parameter("name"), yield* admin.read()];
  const Policy = JSON.parse(directory.policyText(name));
  if (admin.call.query.get("v") !== "2") return Policy;
  const row = directory.policies.get(name);
  const dates = row && { CreateDate: isoTime(row.createdMs), UpdateDate: isoTime(row.updatedMs) };
  return { PolicyName: name, Policy, ...dates };
}

/** Replaces the policies of a user or a group, as `policy set` of older versions of mc does. */
function* replacePolicies(admin: AdminCall): Task {
  admin.require("admin:AttachUserOrGroupPolicy");
  const { query } = admin.call;
  const holder = { name: admin.parameter("userOrGroup"), isGroup: query.get("isGroup") === "true" };
  const names = (query.get("policyName") ?? "").split(",").flatMap((name) => name.trim() || []);
  yield* admin.edit((directory) => setPolicies(directory, holder, names));
}

const changePolicies = (isAttach: boolean) =>
  function* (admin: AdminCall): Task<object> {
    admin.require(ATTACH_ACTIONS);
    const fields = yield* admin.sealedFields();
    const [user, group] = [fields.text("user"), fields.text("group")];
    if ((user === undefined) === (group === undefined))
      throw invalidArgument("Name either a user or a group.");
    const holder = { name: user ?? group ?? "", isGroup: user === undefined };
    const changed = yield* admin.edit((directory) => {
      const old = policiesOf(directory, holder);
      const names = fields.texts("policies").filter((name) => old.includes(name) !== isAttach);
      const kept = old.filter((name) => !names.includes(name));
      setPolicies(directory, holder, isAttach ? [...old, ...names] : kept);
      return names;
    });
    if (changed.length === 0) {
      const message = "The specified policy change is already in effect.";
      throw new AdminError(400, "XMinioAdminPolicyChangeAlreadyApplied", message);
    }
    const updatedAt = isoTime(admin.call.nowMs);
    return { [isAttach ? "policiesAttached" : "policiesDetached"]: changed, updatedAt };
  };

function* listAttachments(admin: AdminCall): Task<object> {
  admin.require(["admin:ListUserPolicies", "admin:ListUsers", "admin:ListGroups"]);
  const directory = yield* admin.read();
  const [users, groups] = [admin.parameters("user"), admin.parameters("group")];
  const policies = admin.parameters("policy");
  const isForAll = users.length + groups.length + policies.length === 0;
  const ofGroups = (names: readonly string[]): object[] =>
    names.flatMap((group) => {
      const { policies = [] } = directory.groups.get(group) ?? {};
      return policies.length > 0 ? { group, policies } : [];
    });
  return {
    timestamp: isoTime(admin.call.nowMs),
    userMappings: users.flatMap((user) => {
      const { policies = [], groups = [] } = directory.find(user)?.identity ?? {};
      const memberOfMappings = ofGroups(groups);
      return policies.length + memberOfMappings.length > 0
        ? { user, policies, memberOfMappings }
        : [];
    }),
    groupMappings: ofGroups(groups),
    policyMappings: [...directory.attachments()]
      .filter(([policy]) => isForAll || policies.includes(policy))
      .filter(([, holders]) => holders.users.length + holders.groups.length > 0)
      .map(([policy, holders]) => ({ policy, ...holders })),
  };
}

export const POLICY_OPERATIONS: Readonly<Record<string, AdminOperation>> = {
  "PUT add-canned-policy": ["json", addPolicy],
  "DELETE remove-canned-policy": ["json", removePolicy],
  "GET list-canned-policies": ["json", listPolicies],
  "GET info-canned-policy": ["json", getPolicy],
  "PUT set-user-or-group-policy": ["json", replacePolicies],
  "POST idp/builtin/policy/attach": ["sealed", changePolicies(true)],
  "POST idp/builtin/policy/detach": ["sealed", changePolicies(false)],
  "GET idp/builtin/policy-entities": ["sealed", listAttachments],
};
