/**
 * Turns a change that is only to be judged into the rows that it would write. Changes of identities go
 * through the directory, so a draft is refused for the same reasons as the change itself.
 */
import type { Directory } from "../../identity/directory.ts";
import { type Bucket, bucketRow, rowKeys, settingRow } from "../../metadata/schema.ts";
import { parseGrant } from "../../policy/keys.ts";
import { parsePolicy } from "../../policy/policy.ts";
import { type Fields, invalidArgument } from "../minio-admin/admin-call.ts";
import { moveMembers } from "../minio-admin/users.ts";

export type DraftRows = readonly { readonly key: Uint8Array; readonly now: Uint8Array | null }[];

/** A new key or user needs some secret, and a new key some ID. Neither is ever stored. */
const DRAFT_SECRET = "the secret of a draft";
export const NEW_KEY = "(new)";

export function bucketDraft(change: Fields, name: string, bucket: Bucket): DraftRows {
  const setting = (which: "policy" | "acl" | "ownership", value?: string): DraftRows[number] => ({
    key: rowKeys.setting(bucket.id, which),
    now: value === undefined ? null : settingRow.encode({ json: JSON.stringify(value) }),
  });
  const policy = change.text("policy");
  if (policy !== undefined) parsePolicy(policy, name);
  const closed = {
    key: rowKeys.bucket(name),
    now: bucketRow.encode({ ...bucket, isPublic: false }),
  };
  return [
    ...("policy" in change.values ? [setting("policy", policy)] : []),
    ...(change.values["closesAcls"] === true ? [closed, setting("acl"), setting("ownership")] : []),
  ];
}

export function identityDraft(change: Fields, directory: Directory): DraftRows {
  const [kind, name] = [change.text("kind"), change.text("name") ?? NEW_KEY];
  const given = (field: string): string[] | undefined =>
    field in change.values ? change.texts(field) : undefined;
  const [policies, links] = [given("policies"), given("links")];
  const isDeleted = change.values["isDeleted"] === true;
  const isDisabled =
    "isDisabled" in change.values ? change.values["isDisabled"] === true : undefined;
  if (kind === "policy") {
    const text = change.text("text");
    if (text === undefined) directory.deletePolicy(name);
    else directory.setPolicy(name, text);
  } else if (kind === "key") draftKey(directory, name, change.texts("grants"));
  else if (kind === "user" && isDeleted) directory.deleteKey(name);
  else if (kind === "user") {
    const secret = directory.find(name) === null ? DRAFT_SECRET : undefined;
    directory.setUser(name, { secret, policies, groups: links, isDisabled });
  } else if (kind === "group" && isDeleted) directory.dissolveGroup(name);
  else if (kind === "group") {
    directory.setGroup(name, { policies, isDisabled });
    if (links !== undefined)
      moveMembers(directory, name, directory.members().get(name) ?? [], true);
    moveMembers(directory, name, links ?? [], false);
  } else throw invalidArgument("A change is of a bucket, a policy, a key, a user or a group.");
  return directory.writes();
}

function draftKey(directory: Directory, accessKey: string, grants: string[]): void {
  for (const grant of grants) parseGrant(grant);
  const sealed = directory.keyring.seal({ accessKey, secretKey: DRAFT_SECRET }, directory.random);
  const fresh = {
    sealed,
    createdMs: 0,
    isRevoked: false,
    name: null,
    identity: null,
    limits: null,
  };
  directory.keys.set(accessKey, { ...(directory.keys.get(accessKey) ?? fresh), grants });
}
