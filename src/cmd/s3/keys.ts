/**
 * `cairn s3 key`: create, update, list and revoke access keys, through a node's admin port.
 */

import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import {
  expiryOf,
  expiryText,
  type ReceivedKey,
  withStates,
} from "../../engine/admin/key-state.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { KEY_RANDOM_BYTES, makeCredentials } from "../../engine/s3/policy/keys.ts";
import { credentialCreator } from "../cli/ignore-existing.ts";
import { makeStdoutPrivate } from "../cli/out.ts";
import { Refusal } from "../cli/refusal.ts";
import { type AnyContext, type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { quoteIfUnsafe } from "./address.ts";
import {
  accountsEndingWith,
  changeIdentities,
  fetchLastingKeys,
  IDENTITY_ERRORS,
  isDisabledBy,
  keyRenewal,
  missingKeyName,
  namesText,
  reportDisabled,
  secondKeyError,
  secretFrom,
  secretOptions,
  statusOptions,
} from "./identity-options.ts";
import { textOf } from "./settings.ts";

const SECRET_VARIABLE = "CAIRN_S3_SECRET_KEY";

const errors = ["NOT_READY", "UNAVAILABLE", "TIMEOUT", "PAXOS_NO_QUORUM"] as const;
const grantOption = { name: "grant", type: "string", value: "GRANT", many: true } as const;
const nameOption = { name: "name", type: "string", value: "TEXT" } as const;

const grantsText = ({ grants }: { readonly grants: readonly string[] }): string =>
  grants.map(quoteIfUnsafe).join(" ");

const accountOptions = [
  {
    name: "policy",
    type: "string",
    value: "FILE",
    description: "a service account's inline policy, which narrows its parent's rights",
  },
  {
    name: "expires",
    type: "duration",
    value: "DURATION",
    isAge: true,
    description: "how long from now the key works",
  },
] as const;

function inlinePolicyIn(file: string): Promise<string> {
  if (file === "-" || existsSync(file)) return textOf(file);
  throw new EngineError(
    "USAGE",
    `--policy takes a file, and there is no ${quoteIfUnsafe(file)}; \`cairn s3 policy show NAME\` prints a named policy`,
  );
}

async function accountFields({
  policy,
  expires,
}: Context<typeof accountOptions>["options"]): Promise<
  Record<"policy" | "expires", string | undefined>
> {
  return {
    policy: policy === undefined ? undefined : await inlinePolicyIn(policy),
    expires: expires === undefined ? undefined : new Date(Date.now() + expires).toISOString(),
  };
}

async function takenOverSecret(options: Parameters<typeof secretFrom>[0]): Promise<string> {
  const secret = (await secretFrom(options)) ?? process.env[SECRET_VARIABLE]?.trim();
  if (secret !== undefined) return secret;
  throw new EngineError(
    "USAGE",
    `--access-key needs its secret: give --secret-key-file or set ${SECRET_VARIABLE}`,
  );
}

/** The key that has the ID or the name of a new one. A service account's name counts only below its parent. */
async function findNamesake(
  ctx: Pick<AnyContext, "cluster" | "timeoutMs" | "options">,
): Promise<ReceivedKey | undefined> {
  const { name, parent = null, "access-key": accessKey } = ctx.options;
  if (!name && accessKey === undefined) return undefined;
  return (await fetchLastingKeys(ctx)).find((key) =>
    accessKey === undefined
      ? key.name === name && (key.identity?.parent ?? null) === parent
      : key.accessKey === accessKey,
  );
}

const keyMaker = command({
  name: "s3 key create",
  printsSecret: true,
  summary: "Create an access key and print its secret, once",
  details: `A grant is BUCKET[/PREFIX*]:RIGHTS, and the bucket may be *. The rights are r (read), w (write), l (list), d (delete), a (create, delete and configure the bucket), k (set retentions and legal holds) and b (bypass governance retention).\nWith --access-key, it takes over a key that applications already use. The secret then comes from an option or from ${SECRET_VARIABLE}, and is not printed.`,
  args: [],
  options: [
    { ...grantOption, description: "what the key may do; a key needs one, or a --parent" },
    { ...nameOption, description: "what the key is for; no other key may have that name" },
    {
      name: "access-key",
      type: "string",
      value: "ID",
      description: "an existing access key to take over",
    },
    ...secretOptions,
    {
      name: "parent",
      spellings: ["user"],
      type: "string",
      value: "USER",
      description: "make a service account, which has the rights of this user or key",
    },
    ...accountOptions,
  ],
  errors: IDENTITY_ERRORS,
  examples: [
    "cairn s3 key create --grant 'docs/drafts/*:rwl'",
    "cairn s3 key create --name backups --grant backups:rwld --json",
    "cairn s3 key create --name app --grant docs:rl --ignore-existing --output app.env",
    "cairn s3 key create --parent alice --expires 30d",
    "cairn s3 key create --access-key web-app --secret-key-file secret.txt --grant docs:rl",
  ],
  async run(ctx) {
    const {
      name,
      "access-key": accessKey,
      "secret-key": given,
      "secret-key-file": file,
    } = ctx.options;
    if (accessKey === undefined && (given ?? file) !== undefined)
      throw new EngineError("USAGE", "a secret needs its --access-key");
    const secretKey = accessKey === undefined ? undefined : await takenOverSecret(ctx.options);
    const { parent, policy, expires } = ctx.options;
    if (parent === undefined && policy !== undefined)
      throw new EngineError("USAGE", "--policy is for a service account: give its --parent");
    const grants = ctx.options.grant;
    if (parent === undefined && grants.length === 0)
      throw new Refusal("USAGE", "a key needs a grant, for one bucket or for all of them", [
        [...ctx.words, "--grant", "BUCKET:rwld"],
        [...ctx.words, "--grant", "*:rwlda"],
      ]);
    const namesake = accessKey === undefined ? await findNamesake(ctx) : undefined;
    if (namesake !== undefined) throw secondKeyError(namesake);
    if (parent !== undefined) {
      if (grants.length > 0)
        throw new EngineError(
          "USAGE",
          "a service account has its parent's rights: narrow them with --policy",
        );
      const id = accessKey ?? makeCredentials(randomBytes(KEY_RANDOM_BYTES)).accessKey;
      const account = { parent, name, secret: secretKey, ...(await accountFields(ctx.options)) };
      const made = (
        await changeIdentities(ctx, { serviceAccounts: { [id]: account } }, "absent")
      ).get(id);
      const text = made
        ? `AWS_ACCESS_KEY_ID=${id}\nAWS_SECRET_ACCESS_KEY=${made}`
        : `created ${id}`;
      return ctx.answer({ accessKey: id, secretKey: made, name, parent }, text);
    }
    const cluster = await resolveCluster(ctx.cluster);
    const expiresMs = expires === undefined ? undefined : Date.now() + expires;
    const key =
      (name ?? accessKey ?? expiresMs) === undefined
        ? await requestCluster(cluster, "POST /s3/keys", ctx.timeoutMs, { body: { grants } })
        : await requestCluster(cluster, "POST /s3/add-key", ctx.timeoutMs, {
            body: { grants, name, accessKey, secretKey, expiresMs },
          });
    if (accessKey !== undefined)
      return ctx.answer(
        { ...key, secretKey: undefined },
        `created ${accessKey}: ${grantsText({ grants })}`,
      );
    await ctx.answer(
      key,
      `AWS_ACCESS_KEY_ID=${key.accessKey}\nAWS_SECRET_ACCESS_KEY=${key.secretKey}`,
    );
    ctx.logLine(`grants: ${grantsText({ grants })}; the secret is not shown again`);
    ctx.logLine(
      "`cairn s3 bucket share BUCKET` makes a key that comes with the endpoint and authority",
    );
  },
});

export const keyCreate = credentialCreator(keyMaker, {
  async findExisting(ctx) {
    const found = await findNamesake(ctx);
    return found === undefined ? null : quoteIfUnsafe(found.accessKey);
  },
  makesSecret: ({ options }) => options["access-key"] === undefined,
  missingName: missingKeyName,
  renewal: keyRenewal,
});

const updateOptions = [
  { ...grantOption, description: "what the key may do from now on, in place of all its grants" },
  { ...nameOption, description: "its new name; an empty one removes the name" },
  ...accountOptions,
  { name: "no-expiry", type: "flag", description: "let it work until it is disabled or deleted" },
  { name: "new-secret", type: "flag", description: "give it a random secret, and print that once" },
  ...secretOptions,
  ...statusOptions,
] as const;

/** The changes beyond grants and the name that the options ask for. */
async function stateChangeIn(options: Context<typeof updateOptions>["options"]) {
  const [{ policy, expires }, given] = [await accountFields(options), await secretFrom(options)];
  if (options["new-secret"] && given !== undefined)
    throw new EngineError("USAGE", "--new-secret and a given secret exclude each other");
  if (options["no-expiry"] && expires !== undefined)
    throw new EngineError("USAGE", "--expires and --no-expiry exclude each other");
  return {
    policy,
    expires: options["no-expiry"] ? null : expires,
    secret: options["new-secret"]
      ? makeCredentials(randomBytes(KEY_RANDOM_BYTES)).secretKey
      : given,
    isDisabled: isDisabledBy(options),
  };
}

export const keyUpdate = command({
  name: "s3 key update",
  summary: "Change an access key's grants, name, secret or expiry, or disable it",
  details:
    "The change holds on every node at once. --disable also shuts out a user or a key that a node's settings declare, and no restart undoes it. A new secret disables the key's service accounts, until you enable each.",
  args: [{ name: "key", description: "the access key ID" }],
  options: updateOptions,
  errors: IDENTITY_ERRORS,
  examples: [
    "cairn s3 key update CK0123456789ABCDEF01 --grant docs:rl --grant 'docs/drafts/*:w'",
    "cairn s3 key update CK0123456789ABCDEF01 --disable",
    "cairn s3 key update CK0123456789ABCDEF01 --new-secret --enable --expires 90d",
  ],
  async run(ctx) {
    const [{ key: accessKey }, { grant, name }] = [ctx.args, ctx.options];
    const change = await stateChangeIn(ctx.options);
    if (ctx.options["new-secret"]) makeStdoutPrivate();
    const { policy, expires, secret, isDisabled } = change;
    const cluster = await resolveCluster(ctx.cluster);
    const { keys } = Object.values(change).some((value) => value !== undefined)
      ? await requestCluster(cluster, "GET /s3/keys", ctx.timeoutMs)
      : { keys: [] };
    const identity = keys.find((key) => key.accessKey === accessKey)?.identity;
    if (policy !== undefined && !identity?.parent)
      throw new EngineError(
        "USAGE",
        `--policy is for a service account, which ${quoteIfUnsafe(accessKey)} is not`,
      );
    const answer = (key: object, text: string): Promise<void> =>
      ctx.options["new-secret"]
        ? ctx.answer(
            { ...key, secretKey: secret },
            `AWS_ACCESS_KEY_ID=${accessKey}\nAWS_SECRET_ACCESS_KEY=${secret}`,
          )
        : ctx.answer(key, isDisabled ? `disabled ${accessKey}` : text);
    if (identity === undefined) {
      const expiresMs = typeof expires === "string" ? Date.parse(expires) : expires;
      const grants = grant.length > 0 ? grant : undefined;
      const body = { accessKey, grants, name, secretKey: secret, isDisabled, expiresMs };
      const key = await requestCluster(cluster, "POST /s3/update-key", ctx.timeoutMs, { body });
      reportDisabled(ctx, key.disabledAccounts);
      return answer(key, `updated ${key.accessKey}: ${grantsText(key)}`);
    }
    const isUser = identity.parent === null;
    if (grant.length > 0)
      throw new EngineError(
        "USAGE",
        isUser
          ? "change a user's grants in a command of their own"
          : "a service account has no grants",
      );
    if (isUser && expires !== undefined) throw new EngineError("USAGE", "a user does not expire");
    const changes = isUser
      ? { users: { [accessKey]: { secret, isDisabled, name } } }
      : { serviceAccounts: { [accessKey]: { ...change, name } } };
    await changeIdentities(ctx, changes, "present");
    await answer({ accessKey }, `updated ${accessKey}`);
  },
});

export const keyList = command({
  name: "s3 key list",
  summary: "List the access keys, with their grants, parents, policies and expiry",
  args: [],
  options: [],
  errors,
  examples: ["cairn s3 key list"],
  async run(ctx) {
    const cluster = await resolveCluster(ctx.cluster);
    const { keys } = await requestCluster(cluster, "GET /s3/keys", ctx.timeoutMs);
    const hasUsers = keys.some(({ identity }) => identity !== undefined);
    const ofUsers = (...cells: string[]): string[] => (hasUsers ? cells : []);
    const hasEnds = keys.some((key) => expiryOf(key) !== null);
    const rows = withStates(keys, Date.now()).map(({ identity, ...key }) => [
      ...[key.accessKey, key.state, grantsText(key)],
      ...ofUsers(
        identity?.parent ?? "",
        identity?.inlinePolicy ? "(inline)" : namesText(identity?.policies ?? []),
        namesText(identity?.groups ?? []),
      ),
      ...(hasEnds ? [expiryText(expiryOf({ ...key, identity }))] : []),
      key.name ?? "",
    ]);
    const header = ["KEY", "STATE", "GRANTS", ...ofUsers("PARENT", "POLICIES", "GROUPS")];
    if (hasEnds) header.push("EXPIRES");
    header.push(keys.some(({ name }) => name) ? "NAME" : "");
    await ctx.answer(keys, formatTable([header, ...rows]));
  },
});

export const keyRevoke = command({
  name: "s3 key delete",
  summary: "Revoke an access key for good, with its service accounts and presigned URLs",
  args: [{ name: "key", description: "the access key ID" }],
  options: [],
  errors: [...errors, "NOT_FOUND", "S3_CONFLICT", "PAXOS_OUTCOME_UNKNOWN", "NEEDS_ANSWER"],
  examples: ["cairn s3 key delete CK0123456789ABCDEF01 --yes"],
  async run(ctx) {
    const accessKey = ctx.args.key;
    const cluster = await resolveCluster(ctx.cluster);
    const ending = await accountsEndingWith(ctx, accessKey);
    const plan = `Revoke ${quoteIfUnsafe(accessKey)}.${ending} This cannot be undone.`;
    if (!(await ctx.confirm(plan))) return;
    const revoked = await requestCluster(cluster, "POST /s3/revoke", ctx.timeoutMs, {
      body: { accessKey },
    });
    await ctx.answer(revoked, `revoked ${accessKey}`);
    if (revoked.isRoot === true)
      ctx.logLine(
        "that was the root key, which the s3 commands use: `cairn secret rotate` makes a new one",
      );
  },
});
