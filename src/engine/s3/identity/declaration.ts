/**
 * A document that says what some policies, groups, users, service accounts, issuers and roles are to be
 * (docs/reference/identities.md). A node's settings have one, and `cairn s3` sends one for each change.
 */

import { EngineError } from "../../base/errors.ts";
import { isObject } from "../../base/shape.ts";
import { KEY_RANDOM_BYTES, makeCredentials } from "../policy/keys.ts";
import { BUILT_IN_POLICIES } from "../policy/named-policy.ts";
import {
  type AccountChange,
  type Directory,
  type GroupChange,
  IdentityError,
  type UserChange,
} from "./directory.ts";
import {
  deleteIssuer,
  type IssuerChange,
  issuerNamed,
  type RoleChange,
  roleNamed,
  setIssuer,
  setRole,
} from "./issuers.ts";

/** Entries by name. Null deletes one. */
type Section<T> = Readonly<Record<string, T | null>>;
/** A policy, as an object or as its JSON. */
type PolicyDocument = string | object;
type Account = Omit<AccountChange, "policy" | "expiresMs"> & {
  readonly policy?: PolicyDocument | null | undefined;
  /** A time in ISO 8601, or null for never. */
  readonly expires?: string | null | undefined;
};
export type Declaration = {
  readonly policies?: Section<PolicyDocument>;
  readonly groups?: Section<GroupChange>;
  readonly users?: Section<UserChange>;
  readonly serviceAccounts?: Section<Account>;
  readonly issuers?: Section<IssuerChange>;
  readonly roles?: Section<RoleChange>;
};
/**
 * Whether the entries must be new or must exist. With `add` and `remove` they must exist, and their
 * lists are added to or removed from those that they have.
 */
export type DeclarationMode = "absent" | "present" | "add" | "remove" | undefined;

type FieldType = readonly [what: string, fits: (value: unknown) => boolean];
const isText = (value: unknown): value is string => typeof value === "string";
const TEXT: FieldType = ["a string", isText];
const TEXT_OR_NULL: FieldType = ["a string or null", (value) => value === null || isText(value)];
const NUMBER: FieldType = ["a number", (value) => typeof value === "number"];
const FLAG: FieldType = ["true or false", (value) => typeof value === "boolean"];
const NAMES: FieldType = [
  "a list of names",
  (value) => Array.isArray(value) && value.every(isText),
];
const POLICY: FieldType = [
  "a policy",
  (value) => value === null || isText(value) || isObject(value),
];
const TIME: FieldType = [
  "a time such as 2030-01-31T00:00:00Z",
  (value) =>
    value === null ||
    (isText(value) &&
      /^\d{4}-\d\d-\d\d(T.*(Z|[+-]\d\d:\d\d))?$/.test(value) &&
      Date.parse(value) >= 0),
];

const GROUP = { policies: NAMES, isDisabled: FLAG };
const KEY = { secret: TEXT, name: TEXT, isDisabled: FLAG };
const SECTIONS: Readonly<Record<keyof Declaration, Readonly<Record<string, FieldType>> | null>> = {
  policies: null,
  groups: GROUP,
  users: { ...KEY, ...GROUP, groups: NAMES },
  serviceAccounts: { ...KEY, parent: TEXT, policy: POLICY, expires: TIME, description: TEXT },
  issuers: {
    url: TEXT,
    isKubernetes: FLAG,
    keysUrl: TEXT_OR_NULL,
    authority: TEXT_OR_NULL,
    audience: TEXT,
    acceptsAzp: FLAG,
    policyClaim: TEXT_OR_NULL,
    usesUserinfo: FLAG,
    clientSecret: TEXT_OR_NULL,
    bearerToken: TEXT_OR_NULL,
    sessionSecondsMax: NUMBER,
    label: TEXT,
    isHidden: FLAG,
    scopes: NAMES,
    groupsClaim: TEXT_OR_NULL,
  },
  roles: {
    issuer: TEXT,
    policies: NAMES,
    subjects: NAMES,
    groups: NAMES,
    claims: NAMES,
    isForEveryone: FLAG,
  },
};

/** The fields of an object. An unknown one is refused, since it may be a restriction that is misspelt. */
function entriesOf(path: string, value: unknown, known?: object): [string, unknown][] {
  if (!isObject(value)) throw new EngineError("USAGE", `${path} must map names to values`);
  const other = known && Object.keys(value).find((name) => !Object.hasOwn(known, name));
  if (other === undefined) return Object.entries(value);
  const expected = Object.keys(known ?? {}).join(", ");
  throw new EngineError(
    "USAGE",
    `${path} has ${JSON.stringify(other)}, expected any of ${expected}`,
  );
}

function checkField(path: string, value: unknown, [what, fits]: FieldType): void {
  if (!fits(value)) throw new EngineError("USAGE", `${path} must be ${what}`);
}

/** Checks the form of a declaration. Throws USAGE. */
export function declarationIn(document: unknown): Declaration {
  for (const [section, entries] of entriesOf("the document", document, SECTIONS)) {
    const fields = SECTIONS[section as keyof Declaration];
    for (const [name, entry] of entriesOf(section, entries)) {
      const path = `${section}.${name}`;
      if (fields === null) checkField(path, entry, POLICY);
      else if (entry !== null)
        for (const [field, value] of entriesOf(path, entry, fields))
          checkField(`${path}.${field}`, value, fields[field] ?? TEXT);
    }
  }
  return document as Declaration;
}

const policyTextOf = (policy: PolicyDocument): string =>
  isText(policy) ? policy : JSON.stringify(policy);

/** Applies a declaration. Returns the secrets that it has generated for new keys that lack one. */
export function applyDeclaration(
  directory: Directory,
  declaration: Declaration,
  mode: DeclarationMode,
): Record<string, string> {
  const { policies = {}, groups = {}, users = {}, serviceAccounts = {} } = declaration;
  const { issuers = {}, roles = {} } = declaration;
  const secrets: [string, string][] = [];
  function each<T>(
    section: Section<T>,
    exists: (name: string) => unknown,
    mustExist: (name: string) => unknown,
    set: (name: string, entry: T) => void,
  ): string[] {
    return Object.entries(section).flatMap(([name, entry]) => {
      if (mode !== undefined && mode !== "absent") mustExist(name);
      if (mode === "absent" && exists(name))
        throw new IdentityError("name taken", `${name} exists already`);
      if (entry === null) return exists(name) ? name : [];
      set(name, entry);
      return [];
    });
  }
  const completed = <T extends UserChange>(name: string, entry: T): T => {
    if (entry.secret !== undefined || directory.find(name) !== null) return entry;
    const { secretKey } = makeCredentials(directory.random(KEY_RANDOM_BYTES));
    secrets.push([name, secretKey]);
    return { ...entry, secret: secretKey };
  };
  const merged = (old: readonly string[] = [], given?: readonly string[]): typeof given => {
    if (mode === "add") return [...old, ...(given ?? [])];
    const absent = given?.find((name) => !old.includes(name));
    // A name that is misspelt must not look like a right that was taken away.
    if (mode === "remove" && absent !== undefined)
      throw new EngineError("NOT_FOUND", `${JSON.stringify(absent)} is not attached`);
    return mode === "remove" ? old.filter((name) => !given?.includes(name)) : given;
  };
  const oldPolicies = each(
    policies,
    (name) => directory.policies.get(name) ?? BUILT_IN_POLICIES.has(name),
    (name) => directory.policyText(name),
    (name, policy) => directory.setPolicy(name, policyTextOf(policy)),
  );
  const oldGroups = each(
    groups,
    (name) => directory.groups.get(name),
    (name) => directory.group(name),
    (name, group) =>
      directory.setGroup(name, {
        ...group,
        policies: merged(directory.groups.get(name)?.policies, group.policies),
      }),
  );
  const oldUsers = each(
    users,
    (name) => directory.find(name)?.identity.parent === null,
    (name) => directory.user(name),
    (name, user) => {
      const old = directory.find(name)?.identity;
      const policies = merged(old?.policies, user.policies);
      const groups = merged(old?.groups, user.groups);
      directory.setUser(name, { ...completed(name, user), policies, groups });
    },
  );
  const oldAccounts = each(
    serviceAccounts,
    (name) => directory.find(name)?.identity.parent,
    (name) => directory.account(name),
    (name, { policy, expires, ...account }) =>
      directory.setAccount(name, {
        ...completed(name, account),
        policy: policy === null || policy === undefined ? policy : policyTextOf(policy),
        expiresMs: isText(expires) ? Date.parse(expires) : expires,
      }),
  );
  const oldIssuers = each(
    issuers,
    (name) => directory.issuers.get(name),
    (name) => issuerNamed(directory, name),
    (name, issuer) => setIssuer(directory, name, issuer),
  );
  const oldRoles = each(
    roles,
    (name) => directory.roles.get(name),
    (name) => roleNamed(directory, name),
    (name, role) => setRole(directory, name, role),
  );
  for (const name of oldRoles) directory.roles.set(name, null);
  for (const name of oldIssuers) deleteIssuer(directory, name);
  for (const name of [...oldAccounts, ...oldUsers]) directory.deleteKey(name);
  for (const name of oldGroups) directory.deleteGroup(name);
  for (const name of oldPolicies) directory.deletePolicy(name);
  return Object.fromEntries(secrets);
}
