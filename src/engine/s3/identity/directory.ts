/**
 * Users, service accounts, groups and named policies, and the rules for changing them
 * (docs/design/identities.md). `cairn s3`, a node's settings and MinIO's admin API all go through
 * here. It works on a copy in memory, which `edit.ts` reads and commits.
 */

import { fromUtf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { shellQuote } from "../../base/text.ts";
import { DROPPED_KEY_NAME, isDroppedKey } from "../metadata/dropped-key.ts";
import {
  type GroupRow,
  groupRow,
  type IdentityWrite,
  identityKeys,
  isParentGone,
  policyRow,
} from "../metadata/identities.ts";
import { issuerKeys, issuerRow, revocationRow, roleRow } from "../metadata/issuers.ts";
import { NO_VALUE } from "../metadata/rows.ts";
import {
  ATTACHED_COUNT_MAX,
  type Identity,
  INLINE_POLICY_BYTES_MAX,
  KEY_NAME_BYTES_MAX,
  type KeyRow,
  keyRow,
  POLICY_BYTES_MAX,
  rowKeys,
} from "../metadata/schema.ts";
import { Keyring, PRESET_KEY_NAME } from "../policy/keys.ts";
import { BUILT_IN_POLICIES, compactPolicy, parseForAnyUser } from "../policy/named-policy.ts";
import type { Random } from "../protocol/cipher.ts";
import { S3Error } from "../protocol/errors.ts";
import { checkName, credentialsIn, isLine } from "./credentials.ts";
import { RowMap } from "./row-map.ts";

const IDENTITY_COUNT_MAX = 10_000;
const ACCOUNTS_PER_PARENT_MAX = 1_000;
const GROUP_COUNT_MAX = 1_000;
const POLICY_COUNT_MAX = 1_000;
/** How long a deleted key keeps its row, by which the leader refuses writes that began earlier. */
const DELETED_KEPT_MS = 86_400_000;
const TIDIED_COUNT_MAX = 100;

const CODES = {
  "no user": "NOT_FOUND",
  "no service account": "NOT_FOUND",
  "no group": "NOT_FOUND",
  "no policy": "NOT_FOUND",
  "name taken": "S3_CONFLICT",
  "group in use": "S3_CONFLICT",
  "policy in use": "S3_CONFLICT",
  "bad policy": "USAGE",
  declared: "S3_CONFLICT",
} as const;
export type IdentityFault = keyof typeof CODES;

/** A refusal that MinIO's admin API has a code of its own for. */
export class IdentityError extends EngineError {
  readonly fault: IdentityFault;

  constructor(fault: IdentityFault, detail: string, options?: { readonly hint: string }) {
    super(CODES[fault], detail, options);
    this.fault = fault;
  }
}

export type IdentityRow = KeyRow & { readonly identity: Identity };
/** In each change, a field that is undefined stays as it is. */
export type Change<Fields> = { readonly [Name in keyof Fields]?: Fields[Name] | undefined };
export type GroupChange = Change<{ policies: readonly string[]; isDisabled: boolean }>;
export type UserChange = GroupChange &
  Change<{ secret: string; groups: readonly string[]; name: string }>;
export type AccountChange = Change<{
  parent: string;
  secret: string;
  policy: string | null;
  expiresMs: number | null;
  isDisabled: boolean;
  name: string;
  description: string;
}>;

export type PlainKeyChange = Change<{
  secret: string;
  grants: readonly string[];
  name: string;
  isDisabled: boolean;
  expiresMs: number | null;
}>;

const NEW_IDENTITY: Identity = {
  generation: 0,
  isDisabled: false,
  policies: [],
  groups: [],
  parent: null,
  inlinePolicy: null,
  expiresMs: null,
  description: "",
};

const usage = (text: string): EngineError => new EngineError("USAGE", text);
const missing = (kind: "user" | "service account" | "group" | "policy", name: string): Error =>
  new IdentityError(`no ${kind}`, `there is no ${kind} ${JSON.stringify(name.slice(0, 200))}`);

export function checkCount(what: string, count: number, countMax: number): void {
  if (count > countMax) throw usage(`there can be at most ${countMax} ${what}`);
}

function checkExpiry(expiresMs: number | null): void {
  if (expiresMs !== null && !(Number.isSafeInteger(expiresMs) && expiresMs >= 0))
    throw usage("the expiry is not a time");
}

/** Checks a policy, and returns the text to store. */
export function checkedPolicy(text: string, bytesMax = POLICY_BYTES_MAX): string {
  try {
    return compactPolicy(text, bytesMax);
  } catch (error) {
    throw error instanceof S3Error ? new IdentityError("bad policy", error.message) : error;
  }
}

const hasDeny = (text: string): boolean => parseForAnyUser(text).some(({ isAllow }) => !isAllow);

/** How a token that names a stored policy could gain from its deletion, and what to do first; or null. */
function gainWithout(name: string, text: string): string | null {
  const builtIn = BUILT_IN_POLICIES.get(name);
  const update = `\`cairn s3 policy update ${shellQuote(name)} FILE\``;
  if (builtIn !== undefined && builtIn !== text)
    return `get the built-in one instead: if they should, first store that with ${update}, from ${builtIn}`;
  return hasDeny(text) ? `lose its Deny: if they should, first take that out with ${update}` : null;
}

export class Directory {
  readonly keys = new RowMap(rowKeys.accessKey, keyRow);
  readonly groups = new RowMap(identityKeys.group, groupRow);
  readonly policies = new RowMap(identityKeys.policy, policyRow);
  readonly issuers = new RowMap(issuerKeys.issuer, issuerRow);
  readonly roles = new RowMap(issuerKeys.role, roleRow);
  readonly revocations = new RowMap(issuerKeys.revocation, revocationRow);
  /** For each name that a bucket's policy allows something, one such bucket. It is read only if a key was deleted. */
  readonly allowedIn = new Map<string, string>();
  /** The service accounts that the settings being applied declare. No leaked secret has made those. */
  declaredAccounts: readonly string[] = [];
  /** The service accounts that this change has disabled, since their parent got a new secret. */
  readonly disabledAccounts: string[] = [];
  readonly revision: number;
  readonly random: Random;
  readonly keyring: Keyring;
  /** The time on which the voters agree, or null if it is not known. */
  agreedMs: number | null = null;
  /** While keys are read on demand, the most users and service accounts that may be unread. */
  unreadCount = 0;
  readonly nowMs: number;

  constructor(revision: number, nowMs: number, keyring: Keyring, random: Random) {
    this.revision = revision;
    this.nowMs = nowMs;
    this.keyring = keyring;
    this.random = random;
  }

  get tables(): Pick<RowMap<unknown>, "prefix" | "load" | "writes">[] {
    return [this.keys, this.groups, this.policies, this.issuers, this.roles, this.revocations];
  }

  writes(): IdentityWrite[] {
    return this.tables.flatMap((each) => each.writes());
  }

  /** The user or service account of that name, or null. A service account ends with its parent. */
  find(name: string): IdentityRow | null {
    const row = this.keys.get(name);
    if (!row?.identity || row.isRevoked) return null;
    const { parent, generation } = row.identity;
    const isOrphan = parent !== null && isParentGone(this.keys.get(parent), generation);
    return isOrphan ? null : (row as IdentityRow);
  }

  /** Whether a user or a service account of that name was deleted, and still has its row. */
  isDeleted(name: string): boolean {
    return Boolean(this.keys.get(name)?.identity) && this.find(name) === null;
  }

  /** All users and service accounts. */
  all(): [string, IdentityRow][] {
    return this.keys.entries().filter(([name]) => this.find(name)) as [string, IdentityRow][];
  }

  users(): [string, IdentityRow][] {
    return this.all().filter(([, { identity }]) => identity.parent === null);
  }

  user(name: string): IdentityRow {
    const row = this.find(name);
    if (row?.identity.parent === null) return row;
    const key = this.keys.get(name);
    if (row === null && (key?.identity !== null || key.isRevoked)) throw missing("user", name);
    const kind = row === null ? "a key that stands alone" : "a service account";
    throw new IdentityError(
      "no user",
      `${name} is ${kind}, and no user: \`cairn s3 key update --disable KEY\` shuts it out`,
    );
  }

  account(name: string): IdentityRow {
    const row = this.find(name);
    if (row?.identity.parent) return row;
    if (row === null && this.keys.get(name)?.identity !== null)
      throw missing("service account", name);
    const kind = row === null ? "a key that stands alone" : "a user";
    throw new IdentityError("no service account", `${name} is ${kind}, and no service account`);
  }

  group(name: string): GroupRow {
    const row = this.groups.get(name);
    if (row === null) throw missing("group", name);
    return row;
  }

  /** The users in each group. */
  members(): Map<string, string[]> {
    const found = new Map<string, string[]>(this.groups.entries().map(([name]) => [name, []]));
    for (const [name, { identity }] of this.users())
      for (const group of identity.groups) found.get(group)?.push(name);
    return found;
  }

  policyNames(): string[] {
    const stored = this.policies.entries().map(([name]) => name);
    return [...new Set([...BUILT_IN_POLICIES.keys(), ...stored])].sort();
  }

  policyText(name: string): string {
    const text = this.policies.get(name)?.text ?? BUILT_IN_POLICIES.get(name);
    if (text === undefined) throw missing("policy", name);
    return text;
  }

  /** The users and groups that have each policy. */
  attachments(): Map<string, { users: string[]; groups: string[] }> {
    const found: ReturnType<Directory["attachments"]> = new Map(
      this.policyNames().map((name) => [name, { users: [], groups: [] }]),
    );
    for (const [name, { identity }] of this.all())
      for (const policy of identity.policies) found.get(policy)?.users.push(name);
    for (const [name, { policies }] of this.groups.entries())
      for (const policy of policies) found.get(policy)?.groups.push(name);
    return found;
  }

  setPolicy(name: string, given: string): void {
    checkName("policy", name);
    const [text, old] = [checkedPolicy(given), this.policies.get(name)];
    if (old?.text === text) return;
    const createdMs = old?.createdMs ?? this.nowMs;
    if (old === null) checkCount("named policies", this.policies.size + 1, POLICY_COUNT_MAX);
    this.policies.set(name, { text, createdMs, updatedMs: this.nowMs });
  }

  /** Deletes a policy that nobody has or can name, since the loss of its Deny would widen their rights. */
  deletePolicy(name: string): void {
    const text = this.policyText(name);
    if (this.policies.get(name) === null) throw usage(`the policy ${name} is built in`);
    const { users = [], groups = [] } = this.attachments().get(name) ?? {};
    const roles = this.roles.entries().filter(([, role]) => role.policies.includes(name));
    const [holder] = [...users, ...groups, ...roles.map(([role]) => `the role ${role}`)];
    if (holder !== undefined)
      throw new IdentityError("policy in use", `${holder} still has the policy ${name}`);
    const [issuer] = this.issuers.entries().find(([, row]) => row.policyClaim !== null) ?? [];
    const gain = issuer && gainWithout(name, text);
    if (gain)
      throw new IdentityError(
        "policy in use",
        `tokens of the issuer ${issuer} may name the policy ${name}, and would ${gain}`,
      );
    this.policies.set(name, null);
  }

  setGroup(name: string, change: GroupChange): void {
    checkName("group", name);
    const old = this.groups.get(name) ?? NEW_IDENTITY;
    const policies = this.attached(change.policies ?? old.policies);
    if (old === NEW_IDENTITY) checkCount("groups", this.groups.size + 1, GROUP_COUNT_MAX);
    this.groups.set(name, { policies, isDisabled: change.isDisabled ?? old.isDisabled });
  }

  /** Deletes a group and takes its users out of it, unless one of them could gain a right by that. */
  dissolveGroup(name: string): void {
    const { policies } = this.group(name);
    const denying = policies.find((each) => hasDeny(this.policyText(each)));
    const members = this.members().get(name) ?? [];
    const testing = members.length === 0 ? undefined : this.policyThatTestsGroups(members);
    const cause = denying ? `its policy ${denying} has a Deny` : `${testing} tests aws:groups`;
    if (members.length > 0 && (denying ?? testing) !== undefined)
      throw new IdentityError(
        "group in use",
        `${members[0]} could gain rights without the group ${name}, since ${cause}: if that is intended, first take its users out`,
      );
    for (const member of members) {
      const groups = this.user(member).identity.groups.filter((each) => each !== name);
      this.setUser(member, { groups });
    }
    this.deleteGroup(name);
  }

  deleteGroup(name: string): void {
    this.group(name);
    const [member] = this.members().get(name) ?? [];
    if (member !== undefined)
      throw new IdentityError("group in use", `${member} is still in the group ${name}`);
    this.groups.set(name, null);
  }

  setUser(name: string, change: UserChange): void {
    const old = this.find(name)?.identity ?? { ...NEW_IDENTITY, generation: this.revision + 1 };
    if (old.parent !== null) throw new IdentityError("name taken", `${name} is a service account`);
    if (this.isDeleted(name)) this.keys.needAll(); // `allowedIn` is read with them
    const bucket = this.allowedIn.get(name);
    if (bucket !== undefined && this.isDeleted(name))
      throw new IdentityError(
        "name taken",
        `${name} was deleted, and a new user would get its rights: first take it out of the policy of the bucket ${bucket}`,
      );
    const groups = [...new Set(change.groups ?? old.groups)].sort();
    checkCount("groups for a user", groups.length, ATTACHED_COUNT_MAX);
    for (const group of groups) this.group(group);
    const policies = this.attached(change.policies ?? old.policies);
    this.setKey(name, change, { ...old, groups, policies });
  }

  setAccount(name: string, change: AccountChange): void {
    const old = this.find(name)?.identity ?? this.newAccount(name, change.parent);
    if (old.parent === null) throw new IdentityError("name taken", `${name} is a user`);
    if ((change.parent ?? old.parent) !== old.parent)
      throw new IdentityError("name taken", `${name} is a service account of ${old.parent}`);
    const { policy = old.inlinePolicy, expiresMs = old.expiresMs } = change;
    const { description = old.description } = change;
    if (!isLine(description, 0, 1_024))
      throw usage("a description is one line of at most 1024 bytes");
    checkExpiry(expiresMs);
    const inlinePolicy = policy === null ? null : checkedPolicy(policy, INLINE_POLICY_BYTES_MAX);
    this.setKey(name, change, { ...old, inlinePolicy, expiresMs, description });
  }

  /** Creates or changes a key that stands alone. The caller has checked its grants and its name. */
  setPlainKey(accessKey: string, change: PlainKeyChange): void {
    const old = this.keys.get(accessKey);
    if (old?.identity) throw usage(`${accessKey} is a user or a service account`);
    const { isDisabled = old?.limits?.isDisabled ?? false } = change;
    const { expiresMs = old?.limits?.expiresMs ?? null } = change;
    checkExpiry(expiresMs);
    // A restore also drops a key that a later backup knows as ended. Its secret may be a leaked one.
    if (isDroppedKey(old) && change.isDisabled === false && change.secret === undefined)
      throw usage(`${accessKey} was dropped, and works again only with a new secret`);
    const isRevived = isDroppedKey(old) && change.isDisabled === false;
    const sealed = this.sealedSecret(accessKey, change.secret, old?.sealed);
    if (old !== null && sealed !== old.sealed) this.disableAccountsOf(accessKey);
    this.keys.set(accessKey, {
      sealed,
      grants: [...(change.grants ?? old?.grants ?? [])],
      name: (change.name ?? (isRevived ? null : old?.name)) || null,
      createdMs: old?.createdMs ?? this.nowMs,
      isRevoked: false,
      identity: null,
      limits: isDisabled || expiresMs !== null ? { isDisabled, expiresMs } : null,
    });
  }

  /** Deletes a user with its service accounts, or one service account. Their names can be used again. */
  deleteKey(name: string): void {
    if (!this.find(name)?.identity.parent) this.keys.needAll(); // `tidy` deletes a user's accounts
    const row = { sealed: NO_VALUE, grants: [], name: null, identity: NEW_IDENTITY, limits: null };
    this.keys.set(name, { ...row, createdMs: this.nowMs, isRevoked: true });
  }

  /**
   * Gives the service accounts of earlier root keys to the present one, and returns their names. They are
   * disabled, since a leaked root key may have made them.
   */
  adoptRootAccounts(): string[] {
    const { keyring } = this;
    const moved = this.all()
      .filter(([, { identity }]) => {
        const { parent } = identity;
        return parent !== null && keyring.wasRoot(parent, this.keys.get(parent));
      })
      .slice(0, ACCOUNTS_PER_PARENT_MAX);
    for (const [name, row] of moved)
      this.keys.set(name, {
        ...row,
        identity: { ...row.identity, parent: keyring.root.accessKey, isDisabled: true },
      });
    return moved.map(([name]) => name);
  }

  /** Deletes some service accounts whose parent is gone, and erases some rows of keys deleted long ago. Returns whether there were any. */
  tidy(): boolean {
    const ended = this.keys.entries().filter(([name]) => this.isDeleted(name));
    const due = ended.filter(
      ([name, { isRevoked, createdMs }]) =>
        !isRevoked || (createdMs + DELETED_KEPT_MS < this.nowMs && !this.allowedIn.has(name)),
    );
    for (const [name, { isRevoked }] of due.slice(0, TIDIED_COUNT_MAX))
      if (isRevoked) this.keys.set(name, null);
      else this.deleteKey(name);
    return due.length > 0;
  }

  /** Names a policy of these users, or of their service accounts, that depends on their groups. */
  private policyThatTestsGroups(users: readonly string[]): string | undefined {
    const tests = (text: string | null): boolean => /aws:groups/i.test(text ?? "");
    const names = users.flatMap((user) => {
      const { policies, groups } = this.user(user).identity;
      return [...policies, ...groups.flatMap((group) => this.group(group).policies)];
    });
    const named = [...new Set(names)].find((name) => tests(this.policyText(name)));
    if (named !== undefined) return `the policy ${named}`;
    const parents = new Set<string | null>(users);
    const [account] =
      this.all().find(
        ([, { identity }]) => parents.has(identity.parent) && tests(identity.inlinePolicy),
      ) ?? [];
    return account && `the inline policy of ${account}`;
  }

  private attached(policies: readonly string[]): string[] {
    const names = [...new Set(policies)].sort();
    checkCount("policies for a user or a group", names.length, ATTACHED_COUNT_MAX);
    for (const name of names) this.policyText(name);
    return names;
  }

  private newAccount(name: string, parent: string | undefined): Identity {
    if (parent === undefined) throw usage(`the service account ${name} needs a parent`);
    const row = this.keys.get(parent);
    const isAlive = row === null ? parent === this.keyring.root.accessKey : !row.isRevoked;
    if (!isAlive || row?.identity?.parent) throw missing("user", parent);
    if (this.mayHave(ACCOUNTS_PER_PARENT_MAX))
      this.makeRoom(
        "service accounts of one parent",
        this.accountsOf(parent),
        ACCOUNTS_PER_PARENT_MAX,
      );
    return { ...NEW_IDENTITY, parent, generation: row?.identity?.generation ?? 0 };
  }

  private accountsOf(parent: string): [string, IdentityRow][] {
    return this.all().filter(([, { identity }]) => identity.parent === parent);
  }

  /** Whether there may be this many users and service accounts. It needs no list of them. */
  private mayHave(count: number): boolean {
    return this.unreadCount + this.keys.size >= count;
  }

  /** Makes room for one more among `keys`. At the limit, it deletes the account that expired first. */
  private makeRoom(what: string, keys: readonly [string, IdentityRow][], countMax: number): void {
    if (keys.length < countMax) return;
    const endOf = ([, row]: [string, IdentityRow]): number => row.identity.expiresMs ?? Infinity;
    const first = keys.reduce((a, b) => (endOf(a) <= endOf(b) ? a : b));
    if (endOf(first) <= (this.agreedMs ?? -1)) this.deleteKey(first[0]);
    else checkCount(what, keys.length + 1, countMax);
  }

  private setKey(accessKey: string, change: UserChange, given: Identity): void {
    const old = this.find(accessKey);
    const isAlone = this.keys.get(accessKey)?.identity === null;
    if (isAlone || accessKey === this.keyring.root.accessKey)
      throw new IdentityError(
        "name taken",
        `${accessKey} is an access key that is no user's, or was revoked`,
      );
    // Settings that name a dropped key again would enable it, unless an operator has disabled it too.
    const isShut = change.isDisabled === true && old?.name === DROPPED_KEY_NAME;
    const name = (change.name ?? (isShut ? PRESET_KEY_NAME : old?.name)) || null;
    if (!isLine(name ?? "", 0, KEY_NAME_BYTES_MAX))
      throw usage(`a key's name is one line of at most ${KEY_NAME_BYTES_MAX} bytes`);
    const identity = { ...given, isDisabled: change.isDisabled ?? given.isDisabled };
    const sealed = this.sealedSecret(accessKey, change.secret, old?.sealed);
    const { grants = [], createdMs = this.nowMs } = old ?? {};
    if (old === null && this.mayHave(IDENTITY_COUNT_MAX))
      this.makeRoom("users and service accounts", this.all(), IDENTITY_COUNT_MAX);
    if (old?.identity.parent === null && sealed !== old.sealed) this.disableAccountsOf(accessKey);
    this.keys.set(accessKey, {
      sealed,
      grants,
      createdMs,
      isRevoked: false,
      name,
      identity,
      limits: null,
    });
  }

  /** Whoever had a key's former secret may have made its service accounts, and knows their secrets. */
  private disableAccountsOf(parent: string): void {
    for (const [name, row] of this.accountsOf(parent)) {
      if (row.identity.isDisabled || this.declaredAccounts.includes(name)) continue;
      this.keys.set(name, { ...row, identity: { ...row.identity, isDisabled: true } });
      this.disabledAccounts.push(name);
    }
  }

  /** Returns `old` itself if the secret stays the same. */
  private sealedSecret(accessKey: string, secretKey?: string, old?: Uint8Array): Uint8Array {
    if (secretKey === undefined) {
      if (old === undefined) throw usage(`${accessKey} is new, and needs a secret`);
      return old;
    }
    credentialsIn({ accessKey, secretKey });
    const before = old && this.keyring.open("access", accessKey, old);
    const isSame = old && before && fromUtf8(before) === secretKey;
    return isSame ? old : this.keyring.seal({ accessKey, secretKey }, this.random);
  }
}

/** A directory with these keys that belongs to no cluster, on which changes can be tried out. */
export function scratchDirectory(
  keys: readonly { accessKey: string; identity?: Partial<Identity> | undefined }[],
): Directory {
  const zeros = (length: number): Uint8Array => new Uint8Array(length);
  const directory = new Directory(0, 0, new Keyring(zeros(32)), zeros);
  const row = { sealed: NO_VALUE, grants: [], createdMs: 0, isRevoked: false, name: null };
  for (const { accessKey, identity: given } of keys) {
    const identity = given ? { ...NEW_IDENTITY, ...given, generation: 0 } : null;
    directory.keys.set(accessKey, { ...row, identity, limits: null });
  }
  return directory;
}
