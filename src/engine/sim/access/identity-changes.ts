/**
 * The changes of keys, users, groups and named policies in an `access` seed. Anybody may try those of
 * MinIO's admin API, so each says what it takes.
 */
import { lenientText } from "../../base/bytes.ts";
import { nextChance, pickRandom } from "../../base/prng.ts";
import { createKey, revokeKey, updateKey } from "../../s3/admin/keys.ts";
import { parseXml } from "../../s3/api/body/xml.ts";
import { IF_SETTING_HEADER } from "../../s3/api/buckets/setting-json.ts";
import type { ClientRequest } from "../s3/exchange.ts";
import {
  type AccessModel,
  type Credential,
  type Holder,
  newHolder,
  ownerOf,
  type Rule,
} from "./model.ts";
import type { Change, Referee } from "./referee.ts";
import {
  documentOf,
  drawDeadline,
  drawGrants,
  drawPolicy,
  drawSubset,
  GROUPS,
  grantLine,
  POLICIES,
} from "./rules.ts";

const USERS = ["ada", "bob"];

/** The policies of a user or a group, and the user's groups or the group's members. */
type Ties = { readonly policies: readonly string[]; readonly links: readonly string[] };
type AdminRequest = {
  /** The method and the name of the operation. */
  readonly line: string;
  readonly query?: Record<string, string>;
  readonly fields?: object;
  readonly headers?: Record<string, string>;
};

const differs = (one: readonly string[], other: readonly string[]): boolean =>
  new Set(one).symmetricDifference(new Set(other)).size > 0;
const statusOf = (isDisabled: boolean): string => (isDisabled ? "disabled" : "enabled");

/** A request as the console sends it, since MinIO's own envelope takes an asynchronous library. */
function adminRequest(
  by: Credential,
  { line, query = {}, fields, headers }: AdminRequest,
): ClientRequest {
  const [method = "", name] = line.split(" ");
  return {
    method,
    path: `minio/admin/v3/${name}`,
    query,
    headers: { "x-cairn-admin": "1", "x-cairn-consistency": "linearizable", ...headers },
    body: JSON.stringify(fields) ?? "",
    by,
    port: "console",
  };
}

/** The changes that one credential tries. */
export class IdentityChanges {
  private readonly referee: Referee;
  private readonly model: AccessModel;
  private readonly by: Credential;

  constructor(referee: Referee, by: Credential) {
    this.referee = referee;
    this.model = referee.model;
    this.by = by;
  }

  setPolicy(name = pickRandom(this.referee.rng, POLICIES)): void {
    const rules = drawPolicy(this.referee.rng, this.referee.nowMs);
    const request = { line: "PUT add-canned-policy", query: { name }, fields: documentOf(rules) };
    this.send(request, this.may("CreatePolicy"), () => this.model.policies.set(name, rules));
  }

  /** Creates a user or gives it a new secret, as `mc admin user add` does. */
  addUser(name = pickRandom(this.referee.rng, USERS)): void {
    const { rng } = this.referee;
    const secretKey = this.referee.newName("secret");
    const policy = nextChance(rng, 0.5) ? pickRandom(rng, POLICIES) : undefined;
    const isAllowed =
      this.maySetSecret(name) && (policy === undefined || this.may("AttachUserOrGroupPolicy"));
    const request = {
      line: "PUT add-user",
      query: { accessKey: name },
      fields: { secretKey, policy },
    };
    this.send(request, isAllowed, () => {
      const user = this.setSecret(name, secretKey);
      if (policy !== undefined) user.policies = [policy];
    });
  }

  /** Saves a user whole, as the console does. */
  saveUser(name = pickRandom(this.referee.rng, USERS)): void {
    const { rng } = this.referee;
    const user = this.userNamed(name);
    const old = { policies: user?.policies ?? [], links: user?.groups ?? [] };
    const wanted = this.drawTies(old, GROUPS);
    const secretKey =
      user === undefined || nextChance(rng, 0.15) ? this.referee.newName("secret") : undefined;
    const isAllowed =
      this.may("ListUsers") &&
      (secretKey === undefined || this.maySetSecret(name)) &&
      this.mayChange(old, wanted);
    this.send(
      { line: "PUT cairn-user", query: { name }, fields: { ...wanted, secretKey } },
      isAllowed,
      () => {
        const saved = secretKey === undefined ? user : this.setSecret(name, secretKey);
        Object.assign(saved ?? {}, { policies: wanted.policies, groups: wanted.links });
      },
    );
  }

  setUserStatus(user = this.anyOf("user"), isDisabled = nextChance(this.referee.rng, 0.4)): void {
    if (user === undefined || user === ownerOf(this.by)) return;
    const isAllowed = this.may("EnableUser") && !(isDisabled && this.isDenied("DisableUser"));
    const query = { accessKey: user.name, status: statusOf(isDisabled) };
    this.send({ line: "PUT set-user-status", query }, isAllowed, () =>
      Object.assign(user, { isDisabled }),
    );
  }

  removeUser(): void {
    const user = this.anyOf("user");
    if (user === undefined) return;
    const request = { line: "DELETE remove-user", query: { accessKey: user.name } };
    this.send(request, this.may("DeleteUser"), () => Object.assign(user, { isDeleted: true }));
  }

  saveGroup(name = pickRandom(this.referee.rng, GROUPS)): void {
    const users = this.model.existing("user").map((user) => user.name);
    const old = this.tiesOfGroup(name);
    const wanted = this.drawTies(old, users);
    const mayCreate = this.model.groups.has(name) || this.may("AddUserToGroup");
    const isAllowed = this.may("GetGroup") && mayCreate && this.mayChange(old, wanted);
    this.send({ line: "PUT cairn-group", query: { name }, fields: wanted }, isAllowed, () => {
      this.model.groups.getOrInsert(name, { policies: [], isDisabled: false }).policies =
        wanted.policies;
      for (const user of this.model.existing("user")) {
        const others = user.groups.filter((each) => each !== name);
        user.groups = wanted.links.includes(user.name) ? [...others, name] : others;
      }
    });
  }

  /** Saves a group as it was read before somebody else changed it, which must not undo that change. */
  saveStaleGroup(): void {
    const { referee, model } = this;
    const name = pickRandom(referee.rng, GROUPS);
    const read = this.tiesOfGroup(name);
    const request = adminRequest(model.root, { line: "GET group", query: { group: name } });
    const shown = referee.begin({ text: `GET group ${name}`, request })();
    if (shown?.error !== null) return;
    this.saveGroup(name);
    const now = this.tiesOfGroup(name);
    if (!differs(read.policies, now.policies) && !differs(read.links, now.links)) return;
    const headers = { [IF_SETTING_HEADER]: String(JSON.parse(lenientText(shown.body)).digest) };
    const edit = { line: "PUT cairn-group", query: { name }, fields: read, headers };
    new IdentityChanges(referee, model.root).send(edit, false, () => {});
  }

  setGroupStatus(): void {
    const [group, isDisabled] = [
      pickRandom(this.referee.rng, GROUPS),
      nextChance(this.referee.rng, 0.6),
    ];
    const isAllowed = this.may("EnableGroup") && !(isDisabled && this.isDenied("DisableGroup"));
    const request = {
      line: "PUT set-group-status",
      query: { group, status: statusOf(isDisabled) },
    };
    this.send(request, isAllowed, () =>
      Object.assign(this.model.groups.get(group) ?? {}, { isDisabled }),
    );
  }

  addAccount(): void {
    const { referee, model } = this;
    const own = ownerOf(this.by);
    const parent = (nextChance(referee.rng, 0.6) ? this.anyOf("user") : undefined) ?? own;
    const [name, secret] = [referee.newName("account"), referee.newName("secret")];
    const inline = this.drawInline();
    const expiresMs = nextChance(referee.rng, 0.3)
      ? drawDeadline(referee.rng, referee.nowMs)
      : null;
    const fields = {
      targetUser: parent.name,
      accessKey: name,
      secretKey: secret,
      policy: inline && documentOf(inline),
      expiration: expiresMs && new Date(expiresMs).toISOString(),
    };
    const isAllowed =
      [own, parent].every((each) => this.may("CreateServiceAccount", each.name)) &&
      !this.escapes(parent);
    this.send({ line: "PUT add-service-account", fields }, isAllowed, () =>
      model.add(newHolder({ name, kind: "account", secret, parent, inline, expiresMs })),
    );
  }

  /** Gives a service account a new secret or a new inline policy. */
  takeOverAccount(): void {
    const account = this.anyOf("account");
    if (account === undefined) return;
    const [secret, inline] = [this.referee.newName("secret"), this.drawInline()];
    const fields = inline === null ? { newSecretKey: secret } : { newPolicy: documentOf(inline) };
    const isHarmless = inline === null && account === this.by.holder;
    this.updateAccount(account, fields, isHarmless || !this.escapes(account.parent), () => {
      if (inline === null) this.model.add(Object.assign(account, { secret }));
      else account.inline = inline;
    });
  }

  setAccountStatus(
    account = this.anyOf("account"),
    isDisabled = nextChance(this.referee.rng, 0.5),
  ): void {
    if (account === undefined) return;
    const fields = { newStatus: statusOf(isDisabled) };
    this.updateAccount(account, fields, true, () => Object.assign(account, { isDisabled }));
  }

  assumeRole(): void {
    const { by, model } = this;
    const inline = this.drawInline();
    const form = new URLSearchParams({ Action: "AssumeRole", Version: "2011-06-15" });
    if (inline !== null) form.set("Policy", JSON.stringify(documentOf(inline)));
    const headers = { "content-type": "application/x-www-form-urlencoded" };
    this.referee.change({
      text: "AssumeRole",
      request: { method: "POST", path: "", headers, body: String(form), by, service: "sts" },
      isAllowed: (atMs) => model.works(by, atMs) && by.holder.parent === null,
      apply: ({ body }) => {
        const issued = parseXml(body, "AssumeRoleResponse")
          .child("AssumeRoleResult")
          ?.child("Credentials");
        const [name = "", secret = "", token = ""] = [
          "AccessKeyId",
          "SecretAccessKey",
          "SessionToken",
        ].map((field) => issued?.required(field));
        const session = newHolder({ name, kind: "session", secret, parent: by.holder, inline });
        model.add(session, { token, parentSecret: by.secretKey });
      },
    });
  }

  private updateAccount(
    account: Holder,
    fields: object,
    isInside: boolean,
    apply: () => unknown,
  ): void {
    const request = {
      line: "POST update-service-account",
      query: { accessKey: account.name },
      fields,
    };
    this.send(request, this.may("UpdateServiceAccount") && isInside, apply);
  }

  private send(request: AdminRequest, hasRights: boolean, apply: Change["apply"]): void {
    this.referee.change({
      text: `${request.line} ${Object.values(request.query ?? {}).join(" ")}`,
      request: adminRequest(this.by, request),
      isAllowed: (atMs) => hasRights && this.model.works(this.by, atMs),
      apply,
    });
  }

  /** A user needs no Allow for what it is the `owner` of. */
  private may(action: string, owner?: string): boolean {
    const { kind, name } = this.by.holder;
    const effect = this.model.adminEffect(this.by, action);
    return effect === "allow" || (effect === null && kind === "user" && owner === name);
  }

  private isDenied(action: string): boolean {
    return this.model.adminEffect(this.by, action) === "deny";
  }

  private maySetSecret(name: string): boolean {
    return this.may("CreateUser", name) && this.by.holder.parent?.name !== name;
  }

  private mayChange(old: Ties, wanted: Ties): boolean {
    if (differs(old.policies, wanted.policies) && !this.may("AttachUserOrGroupPolicy"))
      return false;
    if (differs(old.links, wanted.links) && !this.may("AddUserToGroup")) return false;
    return (
      old.links.every((link) => wanted.links.includes(link)) ||
      !this.isDenied("RemoveUserFromGroup")
    );
  }

  /** Whether a key of this parent would be free of the sender's own limits. */
  private escapes(parent: Holder | null): boolean {
    const { holder } = this.by;
    return holder.parent === parent && (holder.inline !== null || holder.expiresMs !== null);
  }

  private anyOf(kind: Holder["kind"]): Holder | undefined {
    const all = this.model.existing(kind);
    return all.length === 0 ? undefined : pickRandom(this.referee.rng, all);
  }

  private userNamed(name: string): Holder | undefined {
    return this.model.existing("user").find((user) => user.name === name);
  }

  private setSecret(name: string, secret: string): Holder {
    const user = this.userNamed(name) ?? newHolder({ name, kind: "user", secret });
    return this.model.add(Object.assign(user, { secret })).holder;
  }

  private tiesOfGroup(name: string): Ties {
    return {
      policies: this.model.groups.get(name)?.policies ?? [],
      links: this.model.membersOf(name),
    };
  }

  private drawTies(old: Ties, links: readonly string[]): Ties {
    const { rng } = this.referee;
    return {
      policies: nextChance(rng, 0.5) ? old.policies : drawSubset(rng, POLICIES),
      links: nextChance(rng, 0.4) ? old.links : drawSubset(rng, links, 0.6),
    };
  }

  private drawInline(): Rule[] | null {
    const { rng, nowMs } = this.referee;
    return nextChance(rng, 0.5) ? drawPolicy(rng, nowMs) : null;
  }
}

export function createPlainKey(referee: Referee): void {
  const [accessKey, secretKey] = [referee.newName("key"), referee.newName("secret")];
  const grants = drawGrants(referee.rng);
  referee.administer(
    `key create ${accessKey}`,
    (admin) => createKey(admin, { accessKey, secretKey, grants: grants.map(grantLine) }),
    () =>
      referee.model.add(newHolder({ name: accessKey, kind: "plain", secret: secretKey, grants })),
  );
}

/** Changes one thing of a key that stands alone. */
export function updatePlainKey(referee: Referee, key: Holder): void {
  const { rng, model } = referee;
  const [grants, secret] = [drawGrants(rng), referee.newName("secret")];
  const [isDisabled, expiresMs] = [!key.isDisabled, drawDeadline(rng, referee.nowMs + 2_000)];
  const [update, noted] = pickRandom<[object, Partial<Holder>]>(rng, [
    [{ grants: grants.map(grantLine) }, { grants }],
    [{ grants: grants.map(grantLine) }, { grants }],
    [{ secretKey: secret }, { secret }],
    [{ isDisabled }, { isDisabled }],
    [{ expiresMs }, { expiresMs }],
  ]);
  referee.administer(
    `key update ${key.name}`,
    (admin) => updateKey(admin, { accessKey: key.name, ...update }),
    () => {
      Object.assign(key, noted);
      if (key.secret === secret) model.add(key);
    },
  );
}

export function revokePlainKey(referee: Referee, key: Holder): void {
  referee.administer(
    `key delete ${key.name}`,
    (admin) => revokeKey(admin, { accessKey: key.name }),
    () => Object.assign(key, { isDeleted: true }),
  );
}
