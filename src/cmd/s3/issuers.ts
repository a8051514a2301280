/**
 * `cairn s3 issuer`: the identity providers whose tokens can be exchanged for temporary keys.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import type { IssuerChange } from "../../engine/s3/identity/issuers.ts";
import { type CommandSpec, type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { quoteIfUnsafe } from "./address.ts";
import {
  changeIdentities,
  creatorOf,
  endingWith,
  IDENTITY_ERRORS as errors,
  fetchIdentities,
  IDENTITY_HINTS as hints,
  mustChange,
  nameArg,
  namesIn,
} from "./identity-options.ts";
import { textOf } from "./settings.ts";

type Asking = Pick<Context, "cluster" | "timeoutMs" | "logLine">;

const text = <const Name extends string>(name: Name, value: string, description: string) =>
  ({ name, type: "string", value, description }) as const;

const issuerOptions = [
  {
    ...text("audience", "ID", "the audience of its tokens, which is Cairn's client ID there"),
    spellings: ["client-id"],
  },
  text(
    "policy-claim",
    "CLAIM",
    "the claim that names policies; without it, only roles give rights",
  ),
  text("groups-claim", "CLAIM", "the claim that names groups (default: groups)"),
  text("client-secret-file", "FILE", "the client's secret, for signing in to the console"),
  text("provider-ca", "FILE", "the authority of the provider's certificate, if it is not public"),
  text("label", "TEXT", "the text of its button in the console"),
  { ...text("scope", "SCOPE", "a scope that the console asks for, besides openid"), many: true },
  {
    name: "max-session",
    type: "duration",
    value: "DURATION",
    isAge: true,
    description: "the longest life of a temporary key (default: 12h)",
  },
  text("keys-url", "URL", "its key set, if the nodes cannot reach the one that it names"),
  text("bearer-token-file", "FILE", "a token that the provider wants before it shows its keys"),
  text("console", "on|off", "whether the console has a button for it (default: on)"),
  text("userinfo", "on|off", "whether to add the claims of its userinfo endpoint (default: off)"),
  text("azp", "on|off", "whether a token's azp may stand for its audience (default: off)"),
] as const;

function isOn(option: string, word: string | undefined): boolean | undefined {
  if (word === undefined || word === "on" || word === "off") return word && word === "on";
  throw new EngineError("USAGE", `--${option} takes on or off, not ${quoteIfUnsafe(word)}`);
}

/** An option's value as a change: an empty one removes the setting. */
const valueOrNone = (value: string | undefined): string | null | undefined =>
  value === "" ? null : value;
const textOrNone = async (file: string | undefined): Promise<string | null | undefined> =>
  file ? (await textOf(file)).trim() : valueOrNone(file);

async function changeIn(options: Context<typeof issuerOptions>["options"]): Promise<IssuerChange> {
  const { audience, label, "max-session": sessionMs } = options;
  const isShown = isOn("console", options.console);
  return {
    audience,
    label,
    scopes: namesIn(options.scope),
    policyClaim: valueOrNone(options["policy-claim"]),
    groupsClaim: valueOrNone(options["groups-claim"]),
    keysUrl: valueOrNone(options["keys-url"]),
    clientSecret: await textOrNone(options["client-secret-file"]),
    bearerToken: await textOrNone(options["bearer-token-file"]),
    authority: await textOrNone(options["provider-ca"]),
    sessionSecondsMax: sessionMs === undefined ? undefined : Math.floor(sessionMs / 1_000),
    isHidden: isShown === undefined ? undefined : !isShown,
    usesUserinfo: isOn("userinfo", options.userinfo),
    acceptsAzp: isOn("azp", options.azp),
  };
}

const check = async (ctx: Asking, name: string) =>
  requestCluster(await resolveCluster(ctx.cluster), "POST /s3/check-issuer", ctx.timeoutMs, {
    body: { name },
  });

/** Says whether a node can use an issuer that was just stored. A provider may be down for now. */
async function reportCheck(ctx: Asking, name: string): Promise<void> {
  const { iss, problem } = await check(ctx, name);
  ctx.logLine(
    problem === null
      ? `a node has fetched the provider's keys, and accepts tokens of ${escapeLine(iss ?? "")}`
      : `nobody can sign in yet: ${escapeLine(problem)}; \`cairn s3 issuer update ${name}\` corrects its --url or --provider-ca`,
  );
}

const issuerCreate = command({
  name: "s3 issuer create",
  summary: "Trust an OpenID Connect provider, whose tokens then give temporary keys",
  details: `Nobody gets in until --policy-claim or a role gives them a policy. For the console, register its address followed by /oauth_callback as a redirect URI at the provider.`,
  args: [
    ...nameArg("issuer"),
    { name: "url", description: "the provider's issuer URL, or that of its discovery document" },
  ],
  options: issuerOptions,
  errors,
  hints,
  examples: [
    "cairn s3 issuer create corp https://id.example.org --audience cairn --policy-claim policy",
  ],
  async run(ctx) {
    const { name, url } = ctx.args;
    const issuers = { [name]: { ...(await changeIn(ctx.options)), url } };
    await changeIdentities(ctx, { issuers }, "absent");
    await ctx.answer({ name }, `created ${name}`);
    await reportCheck(ctx, name);
    if (!ctx.options["policy-claim"])
      ctx.logLine(
        `its tokens give no rights until they have a role, such as by \`cairn s3 role create staff --issuer ${name} --group staff --policy readonly\``,
      );
  },
});

const issuerUpdate = command({
  name: "s3 issuer update",
  summary: "Change an issuer",
  details:
    'An empty option ("") removes its setting. A new URL, audience or claim ends the issuer\'s sessions.',
  args: nameArg("issuer"),
  options: [text("url", "URL", "the provider's issuer URL"), ...issuerOptions],
  errors,
  examples: ["cairn s3 issuer update corp --max-session 8h"],
  async run(ctx) {
    const { name } = ctx.args;
    const issuer = mustChange({ ...(await changeIn(ctx.options)), url: ctx.options.url });
    await changeIdentities(ctx, { issuers: { [name]: issuer } }, "present");
    await ctx.answer({ name }, `updated ${name}`);
    await reportCheck(ctx, name);
  },
});

const issuerList = command({
  name: "s3 issuer list",
  summary: "List the issuers, and check that a node can fetch their keys",
  args: [],
  options: [],
  errors,
  examples: ["cairn s3 issuer list"],
  async run(ctx) {
    const { issuers } = await fetchIdentities(ctx);
    const checked = await Promise.all(
      issuers.map(async (issuer) => ({ ...issuer, ...(await check(ctx, issuer.name)) })),
    );
    const rows = checked.map(({ name, url, audience, policyClaim, problem }) => [
      name,
      ...[url ?? "(this Kubernetes)", audience, policyClaim ?? "", problem ?? "ok"].map(escapeLine),
    ]);
    await ctx.answer(
      checked,
      formatTable([["ISSUER", "URL", "AUDIENCE", "CLAIM", "KEYS"], ...rows]),
    );
  },
});

const issuerDelete = command({
  name: "s3 issuer delete",
  summary: "Delete an issuer with its roles, and end its sessions",
  args: nameArg("issuer"),
  options: [],
  errors: [...errors, "NEEDS_ANSWER"],
  examples: ["cairn s3 issuer delete corp --yes"],
  async run(ctx) {
    const [{ name }, { roles }] = [ctx.args, await fetchIdentities(ctx)];
    const own = roles.filter(({ issuer }) => issuer === name).map((role) => role.name);
    const plan = `Delete the issuer ${quoteIfUnsafe(name)}, and end all of its sessions.`;
    if (!(await ctx.confirm(`${plan}${endingWith("roles", own)} This cannot be undone.`))) return;
    await changeIdentities(ctx, { issuers: { [name]: null } }, "present");
    await ctx.answer({ name }, `deleted ${name}`);
  },
});

const issuerRevoke = command({
  name: "s3 issuer revoke",
  summary: "End the sessions of one person or workload, and refuse the tokens that it has so far",
  details:
    "After 30 s, the subject can sign in again with a new token. To keep it out, first disable it at the provider, or take it out of its roles.",
  args: [
    ...nameArg("issuer"),
    { name: "subject", description: "the subject, user name, email address or name in its tokens" },
  ],
  options: [],
  errors,
  examples: ["cairn s3 issuer revoke corp ada", "cairn s3 issuer revoke corp 248289761001"],
  async run(ctx) {
    const body = { issuer: ctx.args.name, subject: ctx.args.subject };
    const cluster = await resolveCluster(ctx.cluster);
    await requestCluster(cluster, "POST /s3/revoke-subject", ctx.timeoutMs, { body });
    await ctx.answer(
      body,
      `ended any sessions with the subject, user name, email address or name ${quoteIfUnsafe(body.subject)}`,
    );
    ctx.logLine(
      'the cluster keeps no list of sessions, so a mistyped name is accepted too; the lines "signed in" of the nodes\' logs have the subjects',
    );
  },
});

export const issuerCommands: readonly CommandSpec[] = [
  creatorOf("issuers", issuerCreate),
  issuerList,
  issuerUpdate,
  issuerRevoke,
  issuerDelete,
];
