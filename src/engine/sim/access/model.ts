/**
 * What the operator of an `access` seed has set up, and who may therefore do what. It follows
 * docs/reference/identities.md, and shares no code with the gateway that it judges.
 */
import { ROOT_KEY, type SimCredentials } from "../s3/exchange.ts";

export type RuleCondition =
  | { readonly kind: "group"; readonly group: string }
  | { readonly kind: "before"; readonly atMs: number }
  | { readonly kind: "once" };

/** A statement of a policy. */
export type Rule = {
  readonly isAllow: boolean;
  readonly actions: readonly string[];
  /** The bucket's name. It is empty for the actions of administrators. */
  readonly bucket: string;
  /** The beginning of the objects' keys, or null for actions on the bucket itself. */
  readonly folder: string | null;
  readonly condition: RuleCondition | null;
  /** In a bucket's policy, an access key or `*`. */
  readonly principal?: string;
};

export type ModelGrant = {
  readonly bucket: string;
  readonly folder: string;
  readonly rights: string;
};

/** The owner of an access key. */
export type Holder = {
  readonly name: string;
  readonly kind: "root" | "plain" | "user" | "account" | "session";
  readonly parent: Holder | null;
  secret: string;
  grants: readonly ModelGrant[];
  policies: readonly string[];
  groups: readonly string[];
  inline: readonly Rule[] | null;
  isDisabled: boolean;
  isDeleted: boolean;
  expiresMs: number | null;
};

/** A key and a secret that somebody was once given. A session also notes its parent's secret of that time. */
export type Credential = SimCredentials & {
  readonly holder: Holder;
  readonly parentSecret?: string;
};
/** Who sends a request. Null is a stranger. */
export type Sender = Credential | null;

export type Group = { policies: readonly string[]; isDisabled: boolean };
export type ModelObject = { readonly data: Uint8Array; readonly isPublic: boolean };

export type Ask = {
  readonly action: string;
  readonly bucket: string;
  /** The object's key, or the prefix of a listing. */
  readonly key?: string;
  /** Whether a write has `If-None-Match: *`. */
  readonly isOnce?: boolean;
};

export const PRIVATE_BUCKET = "docs";
export const PUBLIC_BUCKET = "site";
const KEPT_FOLDER = ".cairn-kept/";
const RIGHT_OF: Readonly<Record<string, string>> = {
  GetObject: "r",
  GetObjectTagging: "r",
  PutObject: "w",
  DeleteObject: "d",
  ListBucket: "l",
};

export const newHolder = (
  known: Pick<Holder, "name" | "kind" | "secret"> & Partial<Holder>,
): Holder => ({
  parent: null,
  grants: [],
  policies: [],
  groups: [],
  inline: null,
  isDisabled: false,
  isDeleted: false,
  expiresMs: null,
  ...known,
});

/** The holder whose rights a credential has. */
export const ownerOf = ({ holder }: Credential): Holder => holder.parent ?? holder;

export class AccessModel {
  readonly root: Credential;
  readonly holders: Holder[] = [];
  /** Every credential that was ever made. */
  readonly credentials: Credential[] = [];
  readonly groups = new Map<string, Group>();
  readonly policies = new Map<string, readonly Rule[]>();
  /** The policy of the private bucket. */
  bucketPolicy: readonly Rule[] = [];
  /** Whether the private bucket honours ACLs. */
  areAclsOn = false;
  /** The objects by `bucket/key`. */
  readonly objects = new Map<string, ModelObject>();

  constructor() {
    const grants = [{ bucket: "*", folder: "", rights: "rwlda" }];
    const { accessKey: name, secretKey: secret } = ROOT_KEY;
    this.root = this.add(newHolder({ name, kind: "root", secret, grants }));
  }

  /** Notes a holder, or its new secret. */
  add(holder: Holder, more: Pick<Credential, "token" | "parentSecret"> = {}): Credential {
    const credential = { accessKey: holder.name, secretKey: holder.secret, holder, ...more };
    if (!this.holders.includes(holder)) this.holders.push(holder);
    // A new secret disables the service accounts that the former one could have made.
    for (const account of this.existing("account"))
      if (account.parent === holder) account.isDisabled = true;
    this.credentials.push(credential);
    return credential;
  }

  existing(...kinds: Holder["kind"][]): Holder[] {
    return this.holders.filter(
      ({ kind, isDeleted, parent }) => kinds.includes(kind) && !isDeleted && !parent?.isDeleted,
    );
  }

  membersOf(group: string): string[] {
    return this.existing("user").flatMap(({ name, groups }) =>
      groups.includes(group) ? name : [],
    );
  }

  works({ holder, secretKey, parentSecret }: Credential, atMs: number): boolean {
    const isLive = ({ isDeleted, isDisabled, expiresMs }: Holder): boolean =>
      !isDeleted && !isDisabled && atMs < (expiresMs ?? Number.POSITIVE_INFINITY);
    const { parent } = holder;
    if (holder.secret !== secretKey || !isLive(holder)) return false;
    return parent === null || (isLive(parent) && (parentSecret ?? parent.secret) === parent.secret);
  }

  may(sender: Sender, ask: Ask, atMs: number): boolean {
    if (sender !== null && !this.works(sender, atMs)) return false;
    const { action, bucket, key = "" } = ask;
    const object = this.objects.get(`${bucket}/${key}`);
    const isOpen =
      action === "GetObject" &&
      object?.isPublic === true &&
      (bucket === PUBLIC_BUCKET || this.areAclsOn);
    // Reading a kept object also takes the right to read it under the name that it had.
    const names = RIGHT_OF[action] === "r" ? [key, key.replace(KEPT_FOLDER, "")] : [key];
    return names.every(
      (name) => this.effectOf(sender, { ...ask, key: name }, atMs, isOpen) === "allow",
    );
  }

  /** What the policies say of an action of administrators, whether or not the credential works. */
  adminEffect(sender: Credential, action: string): "allow" | "deny" | null {
    return this.effectOf(
      sender,
      { action: `admin:${action}`, bucket: "" },
      0,
      ownerOf(sender).kind === "root",
    );
  }

  /** `isOpen` says that the action is allowed without any grant or policy. */
  private effectOf(
    sender: Sender,
    ask: Ask,
    atMs: number,
    isOpen: boolean,
  ): "allow" | "deny" | null {
    const owner = sender && ownerOf(sender);
    const inline = sender?.holder.inline ?? null;
    const ofBucket = this.bucketPolicy.filter(
      ({ principal, isAllow }) =>
        principal === "*" ||
        principal === owner?.name ||
        (!isAllow && principal === sender?.accessKey),
    );
    const applies = (rule: Rule): boolean => this.applies(rule, owner, ask, atMs);
    const rules = [...ofBucket, ...this.rulesOf(owner)].filter(applies);
    const inlineRules = inline?.filter(applies) ?? [];
    if ([...rules, ...inlineRules].some(({ isAllow }) => !isAllow)) return "deny";
    if (inline !== null && inlineRules.length === 0) return null;
    const isGranted = owner?.grants.some(
      ({ bucket, folder, rights }) =>
        (bucket === "*" || bucket === ask.bucket) &&
        (ask.key ?? "").startsWith(folder) &&
        rights.includes(RIGHT_OF[ask.action] ?? "a"),
    );
    return isOpen || isGranted || rules.length > 0 ? "allow" : null;
  }

  /** The statements of a user's policies and of its groups'. Of a disabled group only each Deny holds. */
  private rulesOf(owner: Holder | null): Rule[] {
    const rulesIn = (names: readonly string[]): Rule[] =>
      names.flatMap((name) => this.policies.get(name) ?? []);
    const ofGroups = (owner?.groups ?? []).flatMap((name) => {
      const { policies = [], isDisabled = false } = this.groups.get(name) ?? {};
      return rulesIn(policies).filter(({ isAllow }) => !(isAllow && isDisabled));
    });
    return [...rulesIn(owner?.policies ?? []), ...ofGroups];
  }

  private applies(rule: Rule, owner: Holder | null, ask: Ask, atMs: number): boolean {
    const { isAllow, actions, bucket, folder, condition } = rule;
    if (!actions.includes(ask.action) || bucket !== ask.bucket) return false;
    if (folder !== null && !ask.key?.startsWith(folder)) return false;
    if (condition === null) return true;
    if (condition.kind === "before") return atMs < condition.atMs;
    if (condition.kind === "once") return ask.isOnce === true;
    const isMember = owner?.groups.includes(condition.group) === true;
    return isMember && !(isAllow && this.groups.get(condition.group)?.isDisabled);
  }
}
