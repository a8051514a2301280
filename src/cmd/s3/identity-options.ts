/**
 * What the commands for access keys, users, groups, policies, issuers and roles share.
 */
import { expiryOf, type ReceivedKey } from "../../engine/admin/key-state.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { shellQuote } from "../../engine/base/text.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { readText, type SizeLimit } from "../../engine/os/read-whole.ts";
import type { Declaration, DeclarationMode } from "../../engine/s3/identity/declaration.ts";
import { ignoringExisting } from "../cli/ignore-existing.ts";
import type { CommandWords } from "../cli/refusal.ts";
import { type AnyContext, type CommandSpec, type Context, command } from "../cli/spec.ts";
import { quoteIfUnsafe } from "./address.ts";

const SECRET_FILE_LIMIT: SizeLimit = { of: "a secret", bytesMax: 1_024 };
const NAMED_COUNT_MAX = 50;

export const IDENTITY_ERRORS = [
  "NOT_READY",
  "UNAVAILABLE",
  "TIMEOUT",
  "PAXOS_NO_QUORUM",
  "PAXOS_OUTCOME_UNKNOWN",
  "S3_CONFLICT",
  "NOT_FOUND",
  "INPUT_TOO_LARGE",
] as const;

export const IDENTITY_HINTS = {
  S3_CONFLICT:
    "`update` changes one that exists, and `list` shows who has a policy or is in a group",
};

export const secretOptions = [
  {
    name: "secret-key-file",
    type: "string",
    value: "FILE",
    description: "the file that holds its secret",
  },
  {
    name: "secret-key",
    type: "string",
    value: "SECRET",
    description: "its secret; other users of the machine can see a command's options",
  },
] as const;

export const statusOptions = [
  { name: "disable", type: "flag", description: "turn it off, and keep it" },
  { name: "enable", type: "flag", description: "turn it on again" },
] as const;

export const namesText = (names: readonly string[]): string => names.map(quoteIfUnsafe).join(" ");

export function isDisabledBy({
  disable,
  enable,
}: Context<typeof statusOptions>["options"]): boolean | undefined {
  if (disable && enable)
    throw new EngineError("USAGE", "--disable and --enable exclude each other");
  return disable || (enable ? false : undefined);
}

/** The secret that an option gives, if any. */
export async function secretFrom({
  "secret-key": given,
  "secret-key-file": file,
}: Context<typeof secretOptions>["options"]): Promise<string | undefined> {
  if (file === undefined) return given?.trim();
  if (given !== undefined)
    throw new EngineError("USAGE", "--secret-key and --secret-key-file are mutually exclusive");
  const text = await readText(file, SECRET_FILE_LIMIT).catch((cause: unknown) => {
    if (cause instanceof EngineError) throw cause;
    throw new EngineError("NOT_FOUND", `cannot read the secret in ${file}`, { cause });
  });
  return text.trim();
}

/** Names the service accounts that a new secret of their parent has disabled. */
export function reportDisabled(
  ctx: Pick<Context, "logLine">,
  accounts: readonly string[] = [],
): void {
  if (accounts.length > 0)
    ctx.logLine(
      `the former secret may have made these service accounts, so they are now disabled: ${namesText(accounts)}\nenable each one that you know with \`cairn s3 key update --enable KEY\``,
    );
}

/** Sends a change, and returns the secrets that the cluster has generated for it. */
export async function changeIdentities(
  ctx: Pick<Context, "cluster" | "timeoutMs" | "logLine">,
  changes: Declaration,
  expects?: DeclarationMode,
): Promise<Map<string, string>> {
  const cluster = await resolveCluster(ctx.cluster);
  const body = { changes, expects };
  const answer = await requestCluster(cluster, "POST /s3/identities", ctx.timeoutMs, { body });
  reportDisabled(ctx, answer.disabledAccounts);
  return new Map(Object.entries(answer.secrets));
}

/** A sentence of a plan that names what a deletion takes with it, or an empty text. */
export function endingWith(what: string, names: readonly string[]): string {
  if (names.length === 0) return "";
  const more = names.length > NAMED_COUNT_MAX ? `, and ${names.length - NAMED_COUNT_MAX} more` : "";
  return ` These ${what} end with it: ${namesText(names.slice(0, NAMED_COUNT_MAX))}${more}.`;
}

/** The same for the service accounts of a user or an access key. */
export async function accountsEndingWith(
  ctx: Pick<Context, "cluster" | "timeoutMs">,
  parent: string,
): Promise<string> {
  const cluster = await resolveCluster(ctx.cluster);
  const { keys } = await requestCluster(cluster, "GET /s3/keys", ctx.timeoutMs);
  const accounts = keys.filter(({ identity }) => identity?.parent === parent);
  const names = accounts.map(({ accessKey }) => accessKey);
  return endingWith("service accounts", names);
}

export const policyOption = {
  name: "policy",
  type: "string",
  value: "NAME",
  many: true,
  description: "a named policy, such as readwrite",
} as const;

export const REPLACES = 'The options replace all that it had, and an empty one ("") leaves none.';

export const nameArg = (what: string): readonly [{ name: "name"; description: string }] => [
  { name: "name", description: `the ${what}'s name` },
];
export const namesIn = (given: readonly string[]): string[] | undefined =>
  given.length === 0 ? undefined : given.flatMap((each) => each.split(",")).filter(Boolean);

export const fetchIdentities = async (ctx: Pick<Context, "cluster" | "timeoutMs">) =>
  requestCluster(await resolveCluster(ctx.cluster), "GET /s3/identities", ctx.timeoutMs);

/** Makes a `create` of a group, a policy, an issuer or a role take `--ignore-existing`. */
export const creatorOf = (
  section: "groups" | "policies" | "issuers" | "roles",
  spec: CommandSpec,
): CommandSpec =>
  ignoringExisting(spec, async (ctx) => {
    const found = (await fetchIdentities(ctx))[section].find(
      ({ name }) => name === ctx.args["name"],
    );
    return found === undefined ? null : quoteIfUnsafe(found.name);
  });

/** The keys and users that have neither been revoked nor expired. A disabled one can be enabled again. */
export async function fetchLastingKeys(
  ctx: Pick<Context, "cluster" | "timeoutMs">,
): Promise<ReceivedKey[]> {
  const { keys } = await requestCluster(
    await resolveCluster(ctx.cluster),
    "GET /s3/keys",
    ctx.timeoutMs,
  );
  return keys.filter(
    (key) => !key.isRevoked && (expiryOf(key) ?? Number.POSITIVE_INFINITY) > Date.now(),
  );
}

/** The refusal of a second key for one purpose, which nobody would know to revoke. */
export const secondKeyError = ({ accessKey, name }: ReceivedKey): EngineError =>
  new EngineError(
    "S3_CONFLICT",
    `the key ${quoteIfUnsafe(accessKey)} has the name ${quoteIfUnsafe(name ?? "")} already`,
    {
      hint: `choose another name, or give that key a new secret with \`cairn s3 key update ${shellQuote(accessKey)} --new-secret\``,
    },
  );

/** The words that give a name to a key whose line has none. */
export const missingKeyName = ({ options }: Pick<AnyContext, "options">): CommandWords =>
  options["name"] || options["access-key"] !== undefined ? [] : ["--name", "NAME"];

export const keyRenewal = (key: string, file: string): string =>
  `replace the secret with \`cairn s3 key update ${key} --new-secret > ${file}\``;

export function mustChange<T extends object>(change: T): T {
  if (Object.values(change).some((value) => value !== undefined)) return change;
  throw new EngineError("USAGE", "give an option that says what to change");
}

export const deleter = (
  what: "user" | "group" | "policy" | "role",
  section: "users" | "groups" | "policies" | "roles",
  example: string,
  condition: string,
): CommandSpec =>
  command({
    name: `s3 ${what} delete`,
    summary: `Delete a ${what} ${condition}`,
    args: nameArg(what),
    options: [],
    errors: [...IDENTITY_ERRORS, "NEEDS_ANSWER"],
    hints: IDENTITY_HINTS,
    examples: [example],
    async run(ctx) {
      const [{ name }, shown] = [ctx.args, quoteIfUnsafe(ctx.args.name)];
      const ending = what === "user" ? await accountsEndingWith(ctx, name) : "";
      if (!(await ctx.confirm(`Delete the ${what} ${shown}.${ending} This cannot be undone.`)))
        return;
      await changeIdentities(ctx, { [section]: { [name]: null } }, "present");
      await ctx.answer({ name }, `deleted ${shown}`);
    },
  });
