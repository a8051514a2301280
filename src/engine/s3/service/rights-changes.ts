/**
 * Describes what a committed command has changed of anybody's rights, for the node's log. It names
 * keys, users and policies, and never gives a secret or a policy's text.
 */

import { equalBytes, fromUtf8 } from "../../base/bytes.ts";
import type { AccessFields } from "../../http/access.ts";
import type { S3Command } from "../metadata/commands.ts";
import { groupRow, type IdentityWrite, identityKeys } from "../metadata/identities.ts";
import { issuerKeys, roleRow } from "../metadata/issuers.ts";
import { type KeyRow, keyRow, rowKeys } from "../metadata/schema.ts";
import { BUCKET_SETTINGS, ORDERED_SETTINGS } from "../protocol/bucket-settings.ts";

const ACCESS_SETTINGS: readonly string[] = ORDERED_SETTINGS.filter(
  (name) => BUCKET_SETTINGS[name].opens === "rights",
);

const listed = (names: readonly string[] | null | undefined): string | undefined =>
  names?.join() || undefined;

/** Looks up a key's row as it is before the command. */
type FormerKey = (accessKey: string) => KeyRow | null;

function keyFields(value: Uint8Array, name: string, formerKey: FormerKey): AccessFields {
  const { isRevoked, grants, identity, limits, sealed } = keyRow.decode(value);
  if (isRevoked) return { change: "deleted" };
  const former = formerKey(name);
  return {
    secret: former === null || equalBytes(former.sealed, sealed) ? undefined : "new",
    grants: listed(grants),
    parent: identity?.parent ?? undefined,
    policies: listed(identity?.policies),
    groups: listed(identity?.groups),
    disabled: (identity ?? limits)?.isDisabled || undefined,
  };
}

function groupFields(value: Uint8Array): AccessFields {
  const { policies, isDisabled } = groupRow.decode(value);
  return { policies: listed(policies), disabled: isDisabled || undefined };
}

function roleFields(value: Uint8Array): AccessFields {
  const { issuer, policies, subjects, groups, claims, isForEveryone } = roleRow.decode(value);
  return {
    issuer,
    policies: listed(policies),
    subjects: listed(subjects),
    groups: listed(groups),
    claims: listed(claims),
    everyone: isForEveryone || undefined,
  };
}

type RowKind = readonly [
  string,
  (name: string) => Uint8Array,
  ((value: Uint8Array, name: string, formerKey: FormerKey) => AccessFields)?,
];
const ROW_KINDS: readonly RowKind[] = [
  ["key", rowKeys.accessKey, keyFields],
  ["group", identityKeys.group, groupFields],
  ["policy", identityKeys.policy],
  ["issuer", issuerKeys.issuer],
  ["role", issuerKeys.role, roleFields],
];

function changesOfWrite({ key, was, now }: IdentityWrite, formerKey: FormerKey): AccessFields[] {
  return ROW_KINDS.flatMap(([kind, keyOf, fieldsOf]) => {
    const prefix = keyOf("");
    // A key's row is erased long after its deletion.
    if (!equalBytes(key.subarray(0, prefix.length), prefix) || (kind === "key" && now === null))
      return [];
    const change = now === null ? "deleted" : was === null ? "created" : "updated";
    const name = fromUtf8(key.slice(prefix.length));
    return { [kind]: name, change, ...(now && fieldsOf?.(now, name, formerKey)) };
  });
}

function changesOf(command: S3Command, formerKey: FormerKey): AccessFields[] {
  switch (command.kind) {
    case "identities":
      return command.writes.flatMap((write) => changesOfWrite(write, formerKey));
    case "create-key":
      return [{ key: command.accessKey, change: "created", grants: listed(command.grants) }];
    case "update-key":
      return command.grants === null
        ? []
        : [{ key: command.accessKey, change: "updated", grants: listed(command.grants) }];
    case "revoke-key":
      return [{ key: command.accessKey, change: "deleted" }];
    case "create-bucket":
      return command.isPublic ? [{ bucket: command.bucket, change: "created", public: true }] : [];
    case "set-bucket":
      return command.isPublic === null
        ? []
        : [{ bucket: command.bucket, change: "updated", public: command.isPublic }];
    case "configure": {
      const change = command.json === null ? "deleted" : "updated";
      const { bucket, name: setting } = command;
      return ACCESS_SETTINGS.includes(setting) ? [{ bucket, setting, change }] : [];
    }
    case "set-acl":
      return [{ bucket: command.bucket, object: command.key, change: "updated", acl: command.acl }];
    default:
      return [];
  }
}

/** The fields of one line for each change. `by` is the key that asked, unless the administrator or the settings did. */
export const rightsChangedBy = (command: S3Command, formerKey: FormerKey): AccessFields[] =>
  changesOf(command, formerKey).map((fields) => ({
    ...fields,
    by: ("by" in command && command.by) || undefined,
  }));
