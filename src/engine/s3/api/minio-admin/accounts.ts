/**
 * The operations of MinIO's admin API on service accounts, which newer versions of mc call access keys.
 */
import type { Task } from "../../../host/task.ts";
import { type Directory, IdentityError, type IdentityRow } from "../../identity/directory.ts";
import { KEY_RANDOM_BYTES, makeCredentials } from "../../policy/keys.ts";
import { S3Error } from "../../protocol/errors.ts";
import { accountEffect } from "../access/key-rights.ts";
import { policiesOf } from "../auth/find-key.ts";
import { isoTime } from "../body/xml.ts";
import {
  type AdminCall,
  type AdminOperation,
  type Fields,
  invalidArgument,
  isDisabledIn,
} from "./admin-call.ts";

/** MinIO's clients take the start of 1970 for "never". */
const NEVER_MS = 0;

/** Reads an inline policy. Returns null for `{}`, which removes one. A policy without statements allows nothing. */
function policyIn({ values }: Fields, name: string): string | null | undefined {
  const policy = values[name] ?? undefined;
  if (policy === undefined) return undefined;
  const isBlank = typeof policy === "object" && Object.values(policy).every((value) => !value);
  return isBlank ? null : JSON.stringify(policy);
}

function expiryIn(admin: AdminCall, fields: Fields, name: string): number | null | undefined {
  const text = fields.text(name);
  if (text === undefined) return undefined;
  const expiresMs = Date.parse(text);
  if (expiresMs <= NEVER_MS) return null;
  if (expiresMs > admin.call.nowMs) return expiresMs;
  throw invalidArgument("The expiration must be a time in the future.");
}

const summaryOf = (accessKey: string, { identity, name }: IdentityRow): object => ({
  accessKey,
  parentUser: identity.parent,
  accountStatus: identity.isDisabled ? "off" : "on",
  impliedPolicy: identity.inlinePolicy === null,
  name: name ?? undefined,
  description: identity.description || undefined,
  expiration: isoTime(identity.expiresMs ?? NEVER_MS),
});

/** The service accounts of each parent. */
const accountsByParent = (directory: Directory): Map<string | null, [string, IdentityRow][]> =>
  Map.groupBy(directory.all(), ([, { identity }]) => identity.parent);

const summaries = (accounts: readonly [string, IdentityRow][] = []): object[] =>
  accounts.map(([accessKey, row]) => summaryOf(accessKey, row));

function* addAccount(admin: AdminCall): Task<object> {
  admin.require("admin:CreateServiceAccount", admin.holder);
  const fields = yield* admin.sealedFields();
  const parent = fields.text("targetUser") ?? admin.holder;
  admin.require("admin:CreateServiceAccount", parent);
  admin.refuseEscape(parent);
  const generated = makeCredentials(admin.call.services.random(KEY_RANDOM_BYTES));
  const accessKey = fields.text("accessKey") ?? generated.accessKey;
  const secretKey = fields.text("secretKey") ?? generated.secretKey;
  const expiresMs = expiryIn(admin, fields, "expiration");
  yield* admin.edit((directory) => {
    if (directory.find(accessKey) !== null)
      throw new IdentityError("name taken", `the access key ${accessKey} exists already`);
    directory.setAccount(accessKey, {
      ...{ parent, expiresMs, secret: secretKey },
      policy: policyIn(fields, "policy"),
      name: fields.text("name"),
      description: fields.text("description") ?? fields.text("comment"),
    });
  });
  return { credentials: { accessKey, secretKey, expiration: isoTime(expiresMs ?? NEVER_MS) } };
}

function* updateAccount(admin: AdminCall): Task {
  admin.require("admin:UpdateServiceAccount");
  const [accessKey, fields] = [admin.parameter("accessKey"), yield* admin.sealedFields()];
  const secret = fields.text("newSecretKey");
  const policy = policyIn(fields, "newPolicy");
  const expiresMs = expiryIn(admin, fields, "newExpiration");
  const takesOver = secret !== undefined && accessKey !== admin.call.caller.key?.accessKey;
  yield* admin.edit((directory) => {
    const { parent } = directory.account(accessKey).identity;
    if (takesOver || policy !== undefined || expiresMs !== undefined) admin.refuseEscape(parent);
    directory.setAccount(accessKey, {
      ...{ secret, policy, expiresMs },
      isDisabled: isDisabledIn(fields.text("newStatus")),
      name: fields.text("newName"),
      description: fields.text("newDescription"),
    });
  });
}

function* deleteAccount(admin: AdminCall): Task {
  admin.require("admin:RemoveServiceAccount", admin.holder);
  const accessKey = admin.parameter("accessKey");
  yield* admin.edit((directory) => {
    admin.require("admin:RemoveServiceAccount", directory.find(accessKey)?.identity.parent ?? "");
    directory.account(accessKey);
    directory.deleteKey(accessKey);
  });
}

function* getAccount(admin: AdminCall): Task<object> {
  admin.require("admin:ListServiceAccounts", admin.holder);
  const [accessKey, directory] = [admin.parameter("accessKey"), yield* admin.read()];
  const parent = directory.find(accessKey)?.identity.parent ?? "";
  admin.require("admin:ListServiceAccounts", parent);
  const row = directory.account(accessKey);
  const user = directory.find(parent)?.identity ?? null;
  const { texts } = admin.call.read((rows) => policiesOf(rows, user));
  const Statement = texts.flatMap((text) => JSON.parse(text).Statement ?? []);
  const policy = row.identity.inlinePolicy ?? JSON.stringify({ Version: "2012-10-17", Statement });
  const kind = { userType: "Service Account", userProvider: "builtin" };
  return { ...summaryOf(accessKey, row), ...kind, policy };
}

function* listAccounts(admin: AdminCall): Task<object> {
  const parent = admin.call.query.get("user") || admin.holder;
  admin.require("admin:ListServiceAccounts", parent);
  return { accounts: summaries(accountsByParent(yield* admin.read()).get(parent)) };
}

/** Lists the service accounts of several users. Temporary keys are not stored, so it lists none. */
function* listAccountsByUser(admin: AdminCall): Task<object> {
  const { query } = admin.call;
  const [named, isForAll] = [admin.parameters("users"), query.get("all") === "true"];
  // After exactly this message, mc asks again for the caller's own keys.
  if (isForAll && accountEffect(admin.call, "admin:ListUsers") !== "allow")
    throw new S3Error("AccessDenied", "Access Denied.");
  const given = named.length > 0 ? named : [admin.holder];
  for (const user of isForAll ? [""] : given) admin.require("admin:ListServiceAccounts", user);
  const directory = yield* admin.read();
  const accounts = accountsByParent(directory);
  const type = query.get("listType");
  const known = new Set([...directory.users().map(([name]) => name), admin.holder]);
  for (const parent of accounts.keys()) if (parent !== null) known.add(parent);
  const users = [...known]
    .filter((user) => isForAll || given.includes(user))
    .filter((user) => type !== "sts-only" && (type !== "svcacc-only" || accounts.has(user)));
  const keysOf = (user: string): object => ({
    serviceAccounts: type === "users-only" ? null : summaries(accounts.get(user)),
    stsKeys: null,
  });
  return Object.fromEntries(users.map((user) => [user, keysOf(user)]));
}

export const ACCOUNT_OPERATIONS: Readonly<Record<string, AdminOperation>> = {
  "PUT add-service-account": ["sealed", addAccount],
  "POST update-service-account": ["no content", updateAccount],
  "DELETE delete-service-account": ["no content", deleteAccount],
  "GET info-service-account": ["sealed", getAccount],
  "GET info-access-key": ["sealed", getAccount],
  "GET list-service-accounts": ["sealed", listAccounts],
  "GET list-access-keys-bulk": ["sealed", listAccountsByUser],
};
