/**
 * Keeps commands, MinIO's admin API and the console from changing what a node's settings declare, since
 * its next start would undo that (docs/reference/identities.md). Disabling a key is no such change.
 */
import { shellQuote } from "../../base/text.ts";
import type { Task } from "../../host/task.ts";
import type { KeyRow } from "../metadata/schema.ts";
import type { S3Node } from "../service/node.ts";
import type { Declaration } from "./declaration.ts";
import { type Directory, IdentityError } from "./directory.ts";

const DOCUMENT = "CAIRN_S3_IDENTITIES or --s3-identities-file";
const KEY_SETTINGS = {
  accessKey: "CAIRN_S3_ACCESS_KEY or CAIRN_S3_SECRET_KEY",
  rootUser: "MINIO_ROOT_USER or MINIO_ROOT_PASSWORD",
} as const;

type Section = keyof Declaration | keyof typeof KEY_SETTINGS;
/** A change to an entry. One that only enables it conflicts only with settings that disable it. */
type Touch = { readonly section: Section; readonly name: string; readonly onlyEnables?: boolean };

const idOf = (section: string, name: string, isDisabled: boolean): string =>
  `${isDisabled ? "disabled " : ""}${section}.${name}`;

/** The IDs by which a node tells the others what its settings declare. */
export function declaredIdsOf(
  identities: Declaration,
  key: { readonly accessKey: string; readonly isRootUser: boolean } | null,
): string[] {
  const ids = Object.entries(identities).flatMap(([section, entries]) =>
    Object.entries(entries).map(([name, entry]) =>
      idOf(section, name, (entry as { isDisabled?: unknown } | null)?.isDisabled === true),
    ),
  );
  if (key !== null) ids.push(idOf(key.isRootUser ? "rootUser" : "accessKey", key.accessKey, false));
  return ids;
}

/** The changes to a key that stands alone. Only the root user has declared rights and a declared name. */
export const touchesOfPlainKey = (name: string, what: "secret" | "name"): Touch[] =>
  (what === "secret" ? (["accessKey", "rootUser"] as const) : (["rootUser"] as const)).map(
    (section) => ({ section, name }),
  );

/** The touch of an entry whose `isDisabled` is all that may differ without one. */
function touchOf(
  section: Section,
  name: string,
  was: { readonly isDisabled?: boolean } | null,
  now: { readonly isDisabled?: boolean } | null,
): Touch[] {
  const [before, after] = [was, now].map((each) => each && { ...each, isDisabled: false });
  if (!Bun.deepEquals(before, after)) return [{ section, name }];
  return was?.isDisabled && !now?.isDisabled ? [{ section, name, onlyEnables: true }] : [];
}

function touchesOfKey(name: string, was: KeyRow | null, now: KeyRow | null): Touch[] {
  const [before = null, after = null] = [was, now].map((row) =>
    row?.identity && !row.isRevoked ? { ...row.identity, sealed: row.sealed } : null,
  );
  const identity = before ?? after;
  if (identity !== null)
    return touchOf(identity.parent === null ? "users" : "serviceAccounts", name, before, after);
  if (was === null) return [];
  if (!Bun.deepEquals(was.sealed, now?.sealed)) return touchesOfPlainKey(name, "secret");
  return was.name === now?.name ? [] : touchesOfPlainKey(name, "name");
}

/** What the changes to a directory do to entries that settings could declare. */
export function touchesIn(directory: Directory): Touch[] {
  const whole = (["policies", "issuers", "roles"] as const).flatMap((section) =>
    directory[section]
      .changes()
      .filter(([, was, now]) => !Bun.deepEquals(was, now))
      .map(([name]) => ({ section, name })),
  );
  return [
    ...directory.keys.changes().flatMap((change) => touchesOfKey(...change)),
    ...directory.groups.changes().flatMap((change) => touchOf("groups", ...change)),
    ...whole,
  ];
}

function settingOf({ section, name }: Touch): string {
  if (section === "accessKey" || section === "rootUser") return KEY_SETTINGS[section];
  const entry = `${section}.${name} in ${DOCUMENT}`;
  if (section === "roles") return `${entry}, or MINIO_IDENTITY_OPENID_ROLE_POLICY`;
  if (section !== "issuers") return entry;
  return `${entry}, or ${name === "kubernetes" ? "CAIRN_S3_KUBERNETES_AUDIENCE" : "MINIO_IDENTITY_OPENID_CONFIG_URL"}`;
}

function refusalOf(touch: Touch): IdentityError {
  const { section, name, onlyEnables } = touch;
  const isKey = !onlyEnables && !["policies", "groups", "issuers", "roles"].includes(section);
  const word = `${name.startsWith("-") ? "-- " : ""}${shellQuote(name)}`;
  // MinIO's clients and the console show no hint, so the quick way is a part of the message.
  const quickWay = isKey
    ? `. To shut it out now, run \`cairn s3 key update --disable ${word}\``
    : "";
  return new IdentityError(
    "declared",
    `${name} belongs to a node's settings: change ${settingOf(touch)}, and restart the node${quickWay}`,
    { hint: "each start applies the settings again, so change them on every node that has them" },
  );
}

/** Throws S3_CONFLICT if a member's settings declare what one of these changes. */
export function* refuseDeclared(table: S3Node, touches: readonly Touch[]): Task {
  if (touches.length === 0) return;
  const isNamed = yield* table.declared.ofKnownMembers();
  const found = touches.find(
    ({ section, name, onlyEnables }) =>
      isNamed(idOf(section, name, true)) || (!onlyEnables && isNamed(idOf(section, name, false))),
  );
  if (found !== undefined) throw refusalOf(found);
}
