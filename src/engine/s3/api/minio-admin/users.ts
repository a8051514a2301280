/**
 * The operations of MinIO's admin API on users and groups. For the console, a user or a group also has
 * the `digest` of its state, and can be saved whole in one request.
 */

import type { Task } from "../../../host/task.ts";
import type { Directory, IdentityRow } from "../../identity/directory.ts";
import type { AccountAction } from "../../policy/actions.ts";
import { S3Error } from "../../protocol/errors.ts";
import { accountEffect } from "../access/key-rights.ts";
import { isoTime } from "../body/xml.ts";
import { settingDigestOf } from "../buckets/if-setting.ts";
import { IF_SETTING_HEADER, NO_SETTING } from "../buckets/setting-json.ts";
import {
  type AdminCall,
  type AdminOperation,
  type EditTarget,
  Fields,
  invalidArgument,
  isConsoleCall,
  isDisabledIn,
} from "./admin-call.ts";
import { ATTACH_ACTIONS } from "./policies.ts";

/** A user's row also tells a new secret, and a later user of the same name. */
const userTarget = (name: string): EditTarget => ({
  title: `user ${name}`,
  stateIn: (directory) =>
    directory.find(name)?.identity.parent === null ? directory.keys.storedBytes(name) : null,
});

const groupTarget = (name: string): EditTarget => ({
  title: `group ${name}`,
  stateIn(directory) {
    const row = directory.groups.get(name);
    return row && JSON.stringify([row.isDisabled, row.policies, directory.members().get(name)]);
  },
});

const digestOf = (
  admin: AdminCall,
  target: EditTarget,
  directory: Directory,
): string | undefined =>
  isConsoleCall(admin.call) ? settingDigestOf(target.stateIn(directory)) : undefined;

const statusOf = ({ isDisabled }: { readonly isDisabled: boolean }): string =>
  isDisabled ? "disabled" : "enabled";

const userInfo = ({ identity, createdMs }: IdentityRow): object => ({
  policyName: identity.policies.join(",") || undefined,
  status: statusOf(identity),
  memberOf: identity.groups.length > 0 ? identity.groups : undefined,
  updatedAt: isoTime(createdMs),
});

function otherUser(admin: AdminCall): string {
  const name = admin.parameter("accessKey");
  if (name === admin.holder) throw invalidArgument("A user cannot disable or remove itself.");
  return name;
}

/** MinIO asks for the same Allow in both directions. A Deny of the second direction holds all the same. */
function refuseIfDenied({ call }: AdminCall, action: AccountAction): void {
  if (accountEffect(call, action) === "deny")
    throw new S3Error("AccessDenied", `Access Denied. A policy denies ${action}.`);
}

function requireMaySetSecret(admin: AdminCall, name: string): void {
  admin.require("admin:CreateUser", name);
  if (name === admin.holder && name !== admin.call.caller.key?.accessKey)
    throw new S3Error(
      "AccessDenied",
      "Access Denied. A service account or a temporary key cannot set its parent's secret.",
    );
}

function* addUser(admin: AdminCall): Task {
  const name = admin.parameter("accessKey");
  requireMaySetSecret(admin, name);
  const fields = yield* admin.sealedFields();
  const policies = fields.text("policy")?.split(",");
  if (policies !== undefined) admin.require("admin:AttachUserOrGroupPolicy");
  const isDisabled = isDisabledIn(fields.text("status"));
  if (isDisabled) refuseIfDenied(admin, "admin:DisableUser");
  const secret = fields.text("secretKey") ?? "";
  yield* admin.edit((directory) => directory.setUser(name, { secret, isDisabled, policies }));
}

function* removeUser(admin: AdminCall): Task {
  admin.require("admin:DeleteUser");
  const name = otherUser(admin);
  yield* admin.editUnlessStale(userTarget(name), (directory) => {
    directory.user(name);
    directory.deleteKey(name);
  });
}

function* setUserStatus(admin: AdminCall): Task {
  admin.require("admin:EnableUser");
  const [name, isDisabled] = [otherUser(admin), isDisabledIn(admin.parameter("status"))];
  if (isDisabled) refuseIfDenied(admin, "admin:DisableUser");
  yield* admin.editUnlessStale(userTarget(name), (directory) => {
    directory.user(name);
    directory.setUser(name, { isDisabled });
  });
}

function* listUsers(admin: AdminCall): Task<object> {
  admin.require("admin:ListUsers");
  const directory = yield* admin.read();
  return Object.fromEntries(
    directory.users().map(([name, row]) => [
      name,
      {
        ...userInfo(row),
        digest: digestOf(admin, userTarget(name), directory),
        grants: isConsoleCall(admin.call) ? row.grants : undefined,
      },
    ]),
  );
}

function* getUser(admin: AdminCall): Task<object> {
  const name = admin.parameter("accessKey");
  admin.require("admin:GetUser", name);
  return userInfo((yield* admin.read()).user(name));
}

export function moveMembers(
  directory: Directory,
  group: string,
  members: readonly string[],
  isRemoval: boolean,
): void {
  for (const name of members) {
    const others = directory.user(name).identity.groups.filter((each) => each !== group);
    directory.setUser(name, { groups: isRemoval ? others : [...others, group] });
  }
}

/** Adds members, which creates the group, or removes some. Removing none deletes the group. */
function* updateMembers(admin: AdminCall): Task {
  admin.require("admin:AddUserToGroup");
  const fields = new Fields(yield* admin.text());
  const [group = "", members] = [fields.text("group"), fields.texts("members")];
  const isRemoval = fields.values["isRemove"] === true;
  if (isRemoval) refuseIfDenied(admin, "admin:RemoveUserFromGroup");
  yield* admin.edit((directory) => {
    if (isRemoval) directory.group(group);
    else directory.setGroup(group, {});
    if (isRemoval && members.length === 0) directory.deleteGroup(group);
    moveMembers(directory, group, members, isRemoval);
  });
}

function* setGroupStatus(admin: AdminCall): Task {
  admin.require("admin:EnableGroup");
  const [name, isDisabled] = [admin.parameter("group"), isDisabledIn(admin.parameter("status"))];
  if (isDisabled) refuseIfDenied(admin, "admin:DisableGroup");
  yield* admin.editUnlessStale(groupTarget(name), (directory) => {
    directory.group(name);
    directory.setGroup(name, { isDisabled });
  });
}

function* listGroups(admin: AdminCall): Task<string[]> {
  admin.require("admin:ListGroups");
  return (yield* admin.read()).groups.entries().map(([name]) => name);
}

function* getGroup(admin: AdminCall): Task<object> {
  admin.require("admin:GetGroup");
  const [name, directory] = [admin.parameter("group"), yield* admin.read()];
  const group = directory.group(name);
  const members = directory.members().get(name);
  const digest = digestOf(admin, groupTarget(name), directory);
  return { name, status: statusOf(group), members, policy: group.policies.join(","), digest };
}

/** The policies of a user or a group, and the user's groups or the group's members. */
type Ties = Readonly<Record<"policies" | "links", readonly string[]>>;

const tiesIn = (fields: Fields): Ties => ({
  policies: fields.texts("policies"),
  links: fields.texts("links"),
});

/** Throws unless the caller could make the same change with MinIO's operations. */
function requireMayChange(admin: AdminCall, old: Ties, wanted: Ties): void {
  const differs = (list: keyof Ties): boolean =>
    new Set(old[list]).symmetricDifference(new Set(wanted[list])).size > 0;
  if (differs("policies")) admin.require(ATTACH_ACTIONS);
  if (differs("links")) admin.require("admin:AddUserToGroup");
  if (!new Set(old.links).isSubsetOf(new Set(wanted.links)))
    refuseIfDenied(admin, "admin:RemoveUserFromGroup");
}

/** What is created is enabled. So a create does not count as in effect already where its name is disabled. */
const stateIfNew = ({ call }: AdminCall): { isDisabled?: false } =>
  call.headers.get(IF_SETTING_HEADER) === NO_SETTING ? { isDisabled: false } : {};

function* saveUser(admin: AdminCall): Task {
  admin.require("admin:ListUsers");
  const [name, fields] = [admin.parameter("name"), new Fields(yield* admin.text())];
  const [secret, wanted] = [fields.text("secretKey"), tiesIn(fields)];
  // The directory creates no user without a secret.
  if (secret !== undefined) requireMaySetSecret(admin, name);
  yield* admin.editUnlessStale(userTarget(name), (directory) => {
    const { policies = [], groups = [] } = directory.find(name)?.identity ?? {};
    requireMayChange(admin, { policies, links: groups }, wanted);
    directory.setUser(name, {
      ...stateIfNew(admin),
      secret,
      policies: wanted.policies,
      groups: wanted.links,
    });
  });
}

function* saveGroup(admin: AdminCall): Task {
  admin.require("admin:GetGroup");
  const [name, wanted] = [admin.parameter("name"), tiesIn(new Fields(yield* admin.text()))];
  yield* admin.editUnlessStale(groupTarget(name), (directory) => {
    const [old, members = []] = [directory.groups.get(name), directory.members().get(name)];
    if (old === null) admin.require("admin:AddUserToGroup");
    requireMayChange(admin, { policies: old?.policies ?? [], links: members }, wanted);
    directory.setGroup(name, { ...stateIfNew(admin), policies: wanted.policies });
    moveMembers(directory, name, members, true);
    moveMembers(directory, name, wanted.links, false);
  });
}

/** Deletes a group although it has members, unless they could gain by that. */
function* removeGroup(admin: AdminCall): Task {
  admin.require("admin:AddUserToGroup");
  refuseIfDenied(admin, "admin:RemoveUserFromGroup");
  const group = admin.parameter("name");
  yield* admin.editUnlessStale(groupTarget(group), (directory) => directory.dissolveGroup(group));
}

/** Each of these is one commit, where MinIO's API needs several requests. */
export const WHOLE_EDIT_OPERATIONS: Readonly<Record<string, AdminOperation>> = {
  "PUT cairn-user": ["json", saveUser],
  "PUT cairn-group": ["json", saveGroup],
  "DELETE cairn-group": ["json", removeGroup],
};

export const USER_OPERATIONS: Readonly<Record<string, AdminOperation>> = {
  "PUT add-user": ["json", addUser],
  "DELETE remove-user": ["json", removeUser],
  "PUT set-user-status": ["json", setUserStatus],
  "GET list-users": ["sealed", listUsers],
  "GET user-info": ["json", getUser],
  "PUT update-group-members": ["json", updateMembers],
  "PUT set-group-status": ["json", setGroupStatus],
  "GET groups": ["json", listGroups],
  "GET group": ["json", getGroup],
};
