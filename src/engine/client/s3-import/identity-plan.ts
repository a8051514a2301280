/**
 * Decides how MinIO's policies, groups, users and service accounts become Cairn's
 * (docs/design/import.md). At no step has a key more rights than it had before, or has in MinIO.
 * What was changed or deleted in Cairn since the last run stays as it is. Pure.
 */
import { EngineError } from "../../base/errors.ts";
import type { Declaration } from "../../s3/identity/declaration.ts";
import { checkedPolicy } from "../../s3/identity/directory.ts";
import { BUILT_IN_POLICIES } from "../../s3/policy/named-policy.ts";
import { CHANGED_IN_CAIRN, canonical } from "./job.ts";
import { ABSENT, type ImportRecord, stateDigestOf } from "./record.ts";

/** The entry of a record which says that it began as a `presumedRecord`. */
const PRESUMED = "presumed";

type ByName<T> = Readonly<Record<string, T>>;
export type PolicyDocument = { readonly Version?: string; readonly Statement?: unknown };

/** The files of MinIO's export, by their names without `.json`. */
export type MinioExport = {
  readonly policies: ByName<PolicyDocument>;
  readonly users: ByName<{ readonly secretKey: string; readonly status: string }>;
  readonly groups: ByName<{ readonly status: string; readonly members?: string[] | null }>;
  readonly svcaccts: ByName<{
    readonly parent: string;
    readonly secretKey: string;
    readonly status: string;
    readonly sessionPolicy?: PolicyDocument | null;
    readonly expiration?: string | null;
    readonly name?: string;
    readonly description?: string;
  }>;
  readonly user_mappings: ByName<{ readonly policy: string }>;
  readonly group_mappings: ByName<{ readonly policy: string }>;
};

type Rights = { readonly isDisabled: boolean; readonly policies: readonly string[] };
type KeyRights = Rights & {
  readonly groups: readonly string[];
  readonly parent: string | null;
  readonly inlinePolicy: string | null;
  readonly expiresMs: number | null;
};

/** What Cairn has, as its admin port lists it. */
export type PresentIdentities = {
  readonly rootKey: string;
  readonly keys: readonly {
    readonly accessKey: string;
    readonly name?: string | null | undefined;
    readonly identity?: KeyRights | undefined;
    readonly secretMark?: string | undefined;
  }[];
  readonly groups: readonly (Rights & {
    readonly name: string;
    readonly members: readonly string[];
  })[];
  readonly policies: readonly {
    readonly name: string;
    readonly text: string;
    readonly users: readonly string[];
    readonly groups: readonly string[];
    readonly isBuiltIn?: boolean;
  }[];
  readonly roles: readonly { readonly policies: readonly string[] }[];
  readonly issuers: readonly { readonly policyClaim: string | null }[];
  /** What earlier runs have left, by subject. A key's secret has the subject `secret KEY`. */
  readonly record: ImportRecord;
};

export type IdentityStep = {
  readonly subject: string;
  /** What the step does, or null if there is nothing to say, as when it only sets the secret again. */
  readonly text: string | null;
  readonly changes: Declaration;
  /** The subjects whose steps must not have failed. */
  readonly needs: readonly string[];
};

export type IdentitySource = {
  /** The end of the name of each key that an import from this MinIO made. */
  readonly mark: string;
  /** The access key that read the export. */
  readonly accessKey: string;
  /** Whether it also wins over what was changed in Cairn. */
  readonly overwrites: boolean;
};

export class IdentityPlan {
  readonly differences: { readonly subject: string; readonly text: string }[] = [];
  readonly notes: { readonly subject: string; readonly text: string }[] = [];
  private readonly changes: IdentityStep[] = [];
  private readonly from: MinioExport;
  private readonly present: PresentIdentities;
  private readonly source: IdentitySource;
  /** The keys in Cairn that an earlier run made. */
  private readonly imported: Map<string, KeyRights>;
  private readonly secretMarks: Map<string, string | undefined>;
  /** The policies that a user or a group has in the source. */
  private readonly used: readonly string[];
  /** The subjects whose rights the steps leave as they are. */
  private readonly unchanged = new Set<string>();
  /** The policies, groups and users that Cairn has as MinIO does, once the steps are done. */
  private readonly carried = new Set<string>();
  /** The subjects that were changed in Cairn, and stay as they are. */
  private readonly kept = new Set<string>();
  /** For each subject that follows the source, the states that it has before, during and after its steps. */
  private readonly states = new Map<string, readonly string[]>();

  constructor(from: MinioExport, present: PresentIdentities, source: IdentitySource) {
    this.from = from;
    this.present = present;
    this.source = source;
    this.imported = new Map(
      present.keys.flatMap(({ accessKey, name, identity }) =>
        identity && name?.endsWith(source.mark) ? [[accessKey, identity]] : [],
      ),
    );
    this.secretMarks = new Map(present.keys.map((key) => [key.accessKey, key.secretMark]));
    this.used = [from.user_mappings, from.group_mappings].flatMap((mappings) =>
      Object.keys(mappings).flatMap((name) => this.policiesOf(mappings, name)),
    );
    // Storing MinIO's own text of a built-in policy would raise the format of a cluster without users.
    for (const [name, document] of Object.entries(from.policies))
      if (!BUILT_IN_POLICIES.has(name) || this.used.includes(name)) this.planPolicy(name, document);
    for (const [name, group] of Object.entries(from.groups)) this.planGroup(name, group);
    for (const [name, user] of Object.entries(from.users)) this.planUser(name, user);
    for (const [name, account] of Object.entries(from.svcaccts)) this.planAccount(name, account);
    for (const [name, key] of this.imported) {
      const subject = subjectOf(name, key);
      if (this.states.has(subject) || this.kept.has(subject)) continue;
      // The run only disables this key, which must not count as a change in Cairn.
      if (!this.isChanged(subject, keyStateOf(key)))
        this.states.set(subject, [key, { ...key, isDisabled: true }].map(keyStateOf));
    }
  }

  /**
   * The record to store before the steps, or after them if `failed` lists the subjects whose steps have
   * failed. `keys` are those that Cairn has at that time.
   */
  recordWith(keys: PresentIdentities["keys"], failed: ReadonlySet<string> | null): ImportRecord {
    const record = { ...this.present.record };
    const isDone = (subject: string): boolean => failed?.has(subject) === false;
    for (const [subject, states] of this.states)
      record[subject] = isDone(subject) ? states.slice(-1) : [...new Set(states)];
    const marks = new Map(keys.map(({ accessKey, secretMark }) => [accessKey, secretMark]));
    for (const { subject, changes } of this.changes)
      for (const [name, entry] of Object.entries({
        ...changes.users,
        ...changes.serviceAccounts,
      })) {
        const mark = marks.get(name);
        if (isDone(subject) && entry?.secret !== undefined && mark !== undefined)
          record[secretSubjectOf(name)] = [mark];
      }
    return record;
  }

  /** The record of a run that has left everything as the source has it now, with secrets that are unknown. */
  get presumedRecord(): ImportRecord {
    const states = [...this.states].map(([subject, all]) => [subject, all.slice(-1)]);
    const secrets = [...this.imported.keys()].map((name) => [secretSubjectOf(name), []]);
    return Object.fromEntries([[PRESUMED, []], ...states, ...secrets]);
  }

  /** Whether Cairn has a key that an import made, or a policy that the source uses and nobody here has. */
  get showsEarlierRun(): boolean {
    const { groups, policies } = this.present;
    const isLeftOver = (policy: (typeof policies)[number]): boolean =>
      !policy.isBuiltIn &&
      this.used.includes(policy.name) &&
      this.unchanged.has(`policy ${policy.name}`) &&
      policy.users.length === 0 &&
      !groups.some(({ name, members }) => policy.groups.includes(name) && members.length > 0);
    return this.imported.size > 0 || policies.some(isLeftOver);
  }

  /** The steps in their order. They begin by disabling each key that will change, or that MinIO has lost. */
  get steps(): IdentityStep[] {
    const { users, svcaccts } = this.from;
    const stops = [...this.imported]
      .filter(([, { isDisabled }]) => !isDisabled)
      .map(([name, { parent }]) => ({
        subject: subjectOf(name, { parent }),
        text: Object.hasOwn(parent === null ? users : svcaccts, name)
          ? null
          : "disable it, as the source has lost it",
        changes: {
          [parent === null ? "users" : "serviceAccounts"]: { [name]: { isDisabled: true } },
        },
        needs: [],
      }));
    return [...stops.filter(({ subject }) => !this.unchanged.has(subject)), ...this.changes];
  }

  private refuse(subject: string, text: string): void {
    this.differences.push({ subject, text });
  }

  /** Whether Cairn has a subject in a state in which no run has left it. `isUnrecordedOwn` is the answer for one that no run has recorded. */
  private isChanged(subject: string, state: string, isUnrecordedOwn = true): boolean {
    const left = this.present.record[subject];
    if (this.source.overwrites) return false;
    return left === undefined ? isUnrecordedOwn && state !== ABSENT : !left.includes(state);
  }

  /** Returns true if a subject stays, because it was changed in Cairn and differs from the source. */
  private keeps(subject: string, state: string, wanted: string): boolean {
    if (state === wanted || !this.isChanged(subject, state)) return false;
    const verb = Object.hasOwn(this.present.record, PRESUMED) ? "may have been" : "was";
    const change = state === ABSENT ? "deleted" : "changed";
    this.refuse(subject, `it ${verb} ${change} ${CHANGED_IN_CAIRN}`);
    this.kept.add(subject);
    if (state !== ABSENT) for (const set of [this.carried, this.unchanged]) set.add(subject);
    return true;
  }

  private hasOthers(users: readonly string[]): boolean {
    return users.some((name) => !this.imported.has(name));
  }

  /** The policies of a user or a group. MinIO ignores a name that has no policy. */
  private policiesOf(mappings: MinioExport["user_mappings"], name: string): string[] {
    const names = (mappings[name]?.policy ?? "").split(",").map((each) => each.trim());
    return [...new Set(names)].filter((each) => Object.hasOwn(this.from.policies, each));
  }

  private planPolicy(name: string, document: PolicyDocument): void {
    const subject = `policy ${name}`;
    const old = this.present.policies.find((each) => each.name === name);
    const state = stateDigestOf(old ? canonical(JSON.parse(old.text)) : null);
    const wanted = stateDigestOf(canonical(document));
    const isRecorded = Object.hasOwn(this.present.record, subject);
    if (isRecorded && this.keeps(subject, state, wanted)) return;
    if (state !== wanted) {
      const { roles, issuers } = this.present;
      const groups = this.present.groups.filter((each) => old?.groups.includes(each.name));
      const users = [...(old?.users ?? []), ...groups.flatMap(({ members }) => members)];
      const isOfTokens =
        roles.some(({ policies }) => policies.includes(name)) ||
        (old?.isBuiltIn === false && issuers.some(({ policyClaim }) => policyClaim !== null));
      if (this.hasOthers(users) || (isOfTokens && !isRecorded && !this.source.overwrites)) {
        this.refuse(subject, "other users in Cairn have another policy of this name");
        return;
      }
      if (users.length > 0 && this.keeps(subject, state, wanted)) return;
      const fault = faultOf(document);
      if (fault !== null) {
        this.refuse(subject, fault);
        return;
      }
      const changes = { policies: { [name]: document } };
      this.changes.push({ subject, text: old ? "update it" : "create it", changes, needs: [] });
    } else this.unchanged.add(subject);
    this.states.set(subject, [state, wanted]);
    this.carried.add(subject);
  }

  private planGroup(name: string, { status }: MinioExport["groups"][string]): void {
    const subject = `group ${name}`;
    const policies = this.policiesOf(this.from.group_mappings, name).filter((each) =>
      this.carried.has(`policy ${each}`),
    );
    const wanted = { isDisabled: status !== "enabled", policies };
    const old = this.present.groups.find((each) => each.name === name);
    const [state = ABSENT, goal = ABSENT] = [old, wanted].map((each) =>
      stateDigestOf(
        each ? canonical({ isDisabled: each.isDisabled, policies: each.policies }) : null,
      ),
    );
    const isSame = state === goal;
    if (Object.hasOwn(this.present.record, subject) && this.keeps(subject, state, goal)) return;
    if (!isSame && this.hasOthers(old?.members ?? [])) {
      this.refuse(subject, "other users in Cairn are in another group of this name");
      return;
    }
    if (old?.members.length && this.keeps(subject, state, goal)) return;
    this.states.set(subject, [state, goal]);
    const needs = policies.map((each) => `policy ${each}`);
    if (isSame && needs.every((each) => this.unchanged.has(each))) this.unchanged.add(subject);
    const text = isSame ? null : old ? "update it" : "create it";
    this.changes.push({ subject, text, changes: { groups: { [name]: wanted } }, needs });
    this.carried.add(subject);
  }

  private planUser(
    name: string,
    { secretKey: secret, status }: MinioExport["users"][string],
  ): void {
    const { from, carried } = this;
    const subject = `user ${name}`;
    const own = this.policiesOf(from.user_mappings, name);
    const allGroups = Object.keys(from.groups).filter((each) =>
      from.groups[each]?.members?.includes(name),
    );
    const lacked = [
      ...own.filter((policy) => !carried.has(`policy ${policy}`)),
      ...allGroups.flatMap((group) =>
        this.policiesOf(from.group_mappings, group).filter(
          (policy) => !carried.has(`policy ${policy}`) || !carried.has(`group ${group}`),
        ),
      ),
    ];
    const lacksDenial = lacked.some((policy) =>
      /"Deny"/.test(JSON.stringify(from.policies[policy])),
    );
    const policies = own.filter((each) => carried.has(`policy ${each}`));
    const groups = allGroups.filter((each) => carried.has(`group ${each}`));
    // MinIO refuses the members of a disabled group everything. Cairn leaves them their other rights.
    const closed = allGroups.find((each) => from.groups[each]?.status !== "enabled");
    const isDisabled = status !== "enabled" || lacksDenial || closed !== undefined;
    const rights = { isDisabled, policies, groups };
    const needs = [
      ...policies.map((each) => `policy ${each}`),
      ...groups.map((each) => `group ${each}`),
    ];
    const changes = { users: { [name]: { ...rights, secret, name: this.source.mark } } };
    const wanted = { ...rights, parent: null, inlinePolicy: null, expiresMs: null };
    if (!this.planKey(name, wanted, { subject, changes, needs })) return;
    carried.add(subject);
    if (closed !== undefined && status === "enabled")
      this.notes.push({ subject, text: `it is disabled, because its group ${closed} is` });
    if (lacked.length > 0)
      this.refuse(
        subject,
        `it lacks the policy ${lacked.join(", ")}${lacksDenial ? ", which has a Deny, so it is disabled" : ""}`,
      );
  }

  private planAccount(name: string, account: MinioExport["svcaccts"][string]): void {
    const { from, source } = this;
    const subject = `service account ${name}`;
    // The export lacks only the root user, so a key that may read it and is not in it is that user.
    const isOfRoot =
      account.parent === source.accessKey && !Object.hasOwn(from.users, account.parent);
    if (!isOfRoot && !this.carried.has(`user ${account.parent}`)) {
      this.refuse(subject, `its parent ${account.parent} is no user that was imported`);
      return;
    }
    const parent = isOfRoot ? this.present.rootKey : account.parent;
    const { sessionPolicy: given, secretKey: secret, description = "" } = account;
    const policy = given?.Version || given?.Statement ? given : null;
    const fault = policy && faultOf(policy);
    if (fault) {
      this.refuse(subject, fault);
      return;
    }
    // MinIO writes "never" as the year 1 or 1970.
    const expiresMs = Math.max(0, Date.parse(account.expiration ?? "")) || null;
    const expires = expiresMs === null ? null : new Date(expiresMs).toISOString();
    const isDisabled = account.status !== "on";
    const label = `${account.name ?? ""} ${source.mark}`.trim();
    const entry = { parent, secret, policy, expires, isDisabled, description, name: label };
    const inlinePolicy = policy && JSON.stringify(policy);
    this.planKey(
      name,
      { isDisabled, parent, inlinePolicy, expiresMs, policies: [], groups: [] },
      {
        subject,
        changes: { serviceAccounts: { [name]: entry } },
        needs: isOfRoot ? [] : [`user ${parent}`],
      },
    );
  }

  /** Returns false if the access key belongs to somebody else in Cairn, or was changed there. */
  private planKey(name: string, wanted: KeyRights, step: Omit<IdentityStep, "text">): boolean {
    const old = this.imported.get(name);
    if (old === undefined && this.present.keys.some(({ accessKey }) => accessKey === name)) {
      this.refuse(step.subject, "Cairn has an access key of this name that no import made");
      return false;
    }
    const { subject } = step;
    const [state, goal] = [keyStateOf(old), keyStateOf(wanted)];
    if (this.keeps(subject, state, goal)) {
      // What the source has disabled is disabled here all the same.
      if (wanted.isDisabled) this.unchanged.delete(subject);
      return false;
    }
    this.states.set(subject, [state, keyStateOf(old && { ...old, isDisabled: true }), goal]);
    const isSame = state === goal;
    if (isSame && step.needs.every((each) => this.unchanged.has(each)))
      this.unchanged.add(step.subject);
    const text = `${old ? "update" : "create"} it${wanted.isDisabled ? ", disabled" : ""}`;
    const changes = old && this.hasOwnSecret(name) ? withoutSecrets(step.changes) : step.changes;
    // `withKnownSecrets` reports a secret of which the record knows nothing.
    if (changes !== step.changes && this.present.record[secretSubjectOf(name)]?.length !== 0)
      this.notes.push({ subject, text: `its secret was replaced ${CHANGED_IN_CAIRN}` });
    this.changes.push({ ...step, changes, text: isSame ? null : text });
    return true;
  }

  private hasOwnSecret(name: string): boolean {
    const mark = this.secretMarks.get(name);
    return mark !== undefined && this.isChanged(secretSubjectOf(name), mark, false);
  }
}

export const subjectOf = (name: string, { parent }: Pick<KeyRights, "parent">): string =>
  `${parent === null ? "user" : "service account"} ${name}`;

export const secretSubjectOf = (name: string): string => `secret ${name}`;

const withoutSecrets = (changes: Declaration): Declaration =>
  Object.fromEntries(
    Object.entries(changes).map(([section, entries]) => [
      section,
      Object.fromEntries(
        Object.entries(entries).map(([name, entry]) => {
          const { secret: _, ...rest } = entry as { readonly secret?: string };
          return [name, rest];
        }),
      ),
    ]),
  );

const keyStateOf = (key: KeyRights | undefined): string =>
  stateDigestOf(key ? meaningOf(key) : null);

const meaningOf = ({
  isDisabled,
  policies,
  groups,
  parent,
  inlinePolicy,
  expiresMs,
}: KeyRights): string =>
  canonical({
    isDisabled,
    policies,
    groups,
    parent,
    expiresMs,
    policy: JSON.parse(inlinePolicy ?? "null"),
  });

/** Why Cairn refuses a policy, or null if it does not. */
function faultOf(document: PolicyDocument): string | null {
  try {
    checkedPolicy(JSON.stringify(document));
    return null;
  } catch (error) {
    if (error instanceof EngineError) return error.message;
    throw error;
  }
}
