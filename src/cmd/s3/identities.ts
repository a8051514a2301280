/**
 * `cairn s3 user`, `s3 group` and `s3 policy`: who may use S3, and with which named policies.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { credentialCreator } from "../cli/ignore-existing.ts";
import { type CommandSpec, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { quoteIfUnsafe } from "./address.ts";
import {
  changeIdentities,
  creatorOf,
  deleter,
  IDENTITY_ERRORS as errors,
  fetchIdentities,
  fetchLastingKeys,
  IDENTITY_HINTS as hints,
  isDisabledBy,
  keyRenewal,
  mustChange,
  nameArg,
  namesIn,
  namesText,
  policyOption,
  REPLACES,
  secretFrom,
  secretOptions,
  statusOptions,
} from "./identity-options.ts";
import { textOf } from "./settings.ts";

const groupOption = { ...policyOption, name: "group", description: "a group to be in" } as const;
const stateOf = (isDisabled: boolean): string => (isDisabled ? "disabled" : "active");

const userCreate = command({
  name: "s3 user create",
  printsSecret: true,
  summary: "Create a user, whose name is its access key",
  details: `Without a given secret, it prints a new one, once. The user can do nothing until it has a policy or a group.`,
  args: [
    ...nameArg("user"),
    { name: "secret", optional: true, description: "the same as --secret-key" },
  ],
  options: [policyOption, groupOption, ...secretOptions],
  errors,
  hints,
  examples: ["cairn s3 user create alice --policy readwrite"],
  async run(ctx) {
    const { name } = ctx.args;
    const { policy, group } = ctx.options;
    const user = { policies: namesIn(policy), groups: namesIn(group) };
    const secret = await secretFrom(ctx.options);
    if (secret !== undefined && ctx.args.secret !== undefined)
      throw new EngineError("USAGE", "the secret is given twice");
    const users = { [name]: { ...user, secret: secret ?? ctx.args.secret?.trim() } };
    const secretKey = (await changeIdentities(ctx, { users }, "absent")).get(name);
    const keys = `AWS_ACCESS_KEY_ID=${name}\nAWS_SECRET_ACCESS_KEY=${secretKey}`;
    await ctx.answer({ accessKey: name, secretKey }, secretKey ? keys : `created ${name}`);
  },
});

const userUpdate = command({
  name: "s3 user update",
  summary: "Change a user's policies, groups or secret",
  details: `${REPLACES} A new secret disables the user's service accounts, until you enable each.`,
  args: nameArg("user"),
  options: [policyOption, groupOption, ...secretOptions, ...statusOptions],
  errors,
  examples: ["cairn s3 user update alice --group staff"],
  async run(ctx) {
    const { options } = ctx;
    const { name } = ctx.args;
    const user = {
      policies: namesIn(options.policy),
      groups: namesIn(options.group),
      secret: await secretFrom(options),
      isDisabled: isDisabledBy(options),
    };
    await changeIdentities(ctx, { users: { [name]: mustChange(user) } }, "present");
    await ctx.answer({ name }, `updated ${name}`);
  },
});

const userSwitch = (verb: "disable" | "enable", summary: string, example: string): CommandSpec =>
  command({
    name: `s3 user ${verb}`,
    summary,
    args: nameArg("user"),
    options: [],
    errors,
    examples: [example],
    async run(ctx) {
      const { name } = ctx.args;
      await changeIdentities(
        ctx,
        { users: { [name]: { isDisabled: verb === "disable" } } },
        "present",
      );
      await ctx.answer({ name }, `${verb}d ${name}`);
    },
  });

const userList = command({
  name: "s3 user list",
  summary: "List the users, with their policies and groups",
  args: [],
  options: [],
  errors,
  examples: ["cairn s3 user list"],
  async run(ctx) {
    const cluster = await resolveCluster(ctx.cluster);
    const { keys } = await requestCluster(cluster, "GET /s3/keys", ctx.timeoutMs);
    const users = keys.flatMap(({ accessKey: name, identity }) => {
      if (identity?.parent !== null) return [];
      const { isDisabled, policies, groups } = identity;
      return { name, isDisabled, policies, groups };
    });
    const rows = users.map(({ name, isDisabled, policies, groups }) => [
      ...[name, stateOf(isDisabled)],
      ...[policies, groups].map(namesText),
    ]);
    await ctx.answer(users, formatTable([["USER", "STATE", "POLICIES", "GROUPS"], ...rows]));
  },
});

const groupCreate = command({
  name: "s3 group create",
  summary: "Create a group, whose users get its policies",
  details: "With users, the group may exist already, and they are added to it.",
  args: [
    ...nameArg("group"),
    { name: "users", optional: true, many: true, description: "its users" },
  ],
  options: [policyOption],
  errors,
  hints,
  examples: ["cairn s3 group create staff --policy readonly"],
  async run(ctx) {
    const { name } = ctx.args;
    const groups = { [name]: { policies: namesIn(ctx.options.policy) } };
    const members = ctx.args.users;
    await changeIdentities(ctx, { groups }, members.length === 0 ? "absent" : undefined);
    const users = Object.fromEntries(members.map((user) => [user, { groups: [name] }]));
    if (members.length > 0) await changeIdentities(ctx, { users }, "add");
    const done = members.length === 0 ? "created" : `added ${namesText(members)} to`;
    await ctx.answer({ name }, `${done} ${quoteIfUnsafe(name)}`);
  },
});

const groupUpdate = command({
  name: "s3 group update",
  summary: "Change a group's policies, or disable it",
  details: `${REPLACES} The policies of a disabled group allow nothing, but what they deny stays denied.`,
  args: nameArg("group"),
  options: [policyOption, ...statusOptions],
  errors,
  examples: ["cairn s3 group update staff --policy readwrite"],
  async run(ctx) {
    const { name } = ctx.args;
    const group = { policies: namesIn(ctx.options.policy), isDisabled: isDisabledBy(ctx.options) };
    await changeIdentities(ctx, { groups: { [name]: mustChange(group) } }, "present");
    await ctx.answer({ name }, `updated ${quoteIfUnsafe(name)}`);
  },
});

const groupList = command({
  name: "s3 group list",
  summary: "List the groups, with their policies and users",
  args: [],
  options: [],
  errors,
  examples: ["cairn s3 group list"],
  async run(ctx) {
    const { groups } = await fetchIdentities(ctx);
    const rows = groups.map(({ name, isDisabled, policies, members }) => [
      ...[quoteIfUnsafe(name), stateOf(isDisabled)],
      ...[policies, members].map(namesText),
    ]);
    await ctx.answer(groups, formatTable([["GROUP", "STATE", "POLICIES", "USERS"], ...rows]));
  },
});

const policySetter = (verb: "create" | "update", summary: string, example: string): CommandSpec =>
  command({
    name: `s3 policy ${verb}`,
    summary,
    details:
      "The file has the JSON of a policy of MinIO or AWS IAM. One with anything that Cairn cannot enforce is refused whole. For a bucket's own policy, use `cairn s3 bucket policy BUCKET FILE`.",
    args: [...nameArg("policy"), { name: "file", description: "the policy, or - for stdin" }],
    options: [],
    errors,
    hints,
    examples: [example],
    async run(ctx) {
      const { name, file } = ctx.args;
      const policies = { [name]: await textOf(file) };
      await changeIdentities(ctx, { policies }, verb === "create" ? "absent" : "present");
      await ctx.answer({ name }, `${verb}d ${quoteIfUnsafe(name)}`);
    },
  });

const policyMover = (verb: "attach" | "detach", summary: string, example: string): CommandSpec =>
  command({
    name: `s3 policy ${verb}`,
    summary,
    args: [{ name: "policies", many: true, description: "the policies' names" }],
    options: [
      { ...groupOption, name: "user", description: "a user" },
      { ...groupOption, description: "a group" },
    ],
    errors,
    examples: [example],
    async run(ctx) {
      const [{ policies }, { user, group }] = [ctx.args, ctx.options];
      if (user.length + group.length === 0)
        throw new EngineError("USAGE", "give --user or --group");
      const [users, groups] = [user, group].map((names) =>
        Object.fromEntries(names.map((name) => [name, { policies }])),
      );
      const changes = { users: users ?? {}, groups: groups ?? {} };
      await changeIdentities(ctx, changes, verb === "attach" ? "add" : "remove");
      await ctx.answer(
        { policies, users: user, groups: group },
        `${verb}ed ${namesText(policies)}`,
      );
    },
  });

const policyList = command({
  name: "s3 policy list",
  summary: "List the named policies, and who has them",
  args: [],
  options: [],
  errors,
  examples: ["cairn s3 policy list"],
  async run(ctx) {
    const policies = (await fetchIdentities(ctx)).policies.map(({ text: _, ...policy }) => policy);
    const rows = policies.map(({ name, isBuiltIn, users, groups }) => [
      ...[quoteIfUnsafe(name), isBuiltIn ? "built-in" : "stored"],
      ...[users, groups].map(namesText),
    ]);
    await ctx.answer(policies, formatTable([["POLICY", "KIND", "USERS", "GROUPS"], ...rows]));
  },
});

const policyShow = command({
  name: "s3 policy show",
  summary: "Print a named policy",
  args: nameArg("policy"),
  options: [],
  errors,
  examples: ["cairn s3 policy show readonly"],
  async run(ctx) {
    const found = (await fetchIdentities(ctx)).policies.find(({ name }) => name === ctx.args.name);
    if (found === undefined)
      throw new EngineError("NOT_FOUND", `there is no policy ${JSON.stringify(ctx.args.name)}`);
    const policy = JSON.parse(found.text);
    await ctx.answer(policy, JSON.stringify(policy, null, 2));
  },
});

export const identityCommands: readonly CommandSpec[] = [
  credentialCreator(userCreate, {
    async findExisting(ctx) {
      const user = (await fetchLastingKeys(ctx)).find(
        ({ accessKey, identity }) => accessKey === ctx.args["name"] && identity?.parent === null,
      );
      return user === undefined ? null : quoteIfUnsafe(user.accessKey);
    },
    makesSecret: ({ args, options }) =>
      (args["secret"] ?? options["secret-key"] ?? options["secret-key-file"]) === undefined,
    missingName: () => [],
    renewal: keyRenewal,
  }),
  userList,
  userUpdate,
  userSwitch(
    "disable",
    "End a user's keys, tokens and presigned URLs, until it is enabled",
    "cairn s3 user disable alice",
  ),
  userSwitch("enable", "Let a disabled user work again", "cairn s3 user enable alice"),
  deleter(
    "user",
    "users",
    "cairn s3 user delete alice --yes",
    "with its service accounts and temporary keys",
  ),
  creatorOf("groups", groupCreate),
  groupList,
  groupUpdate,
  deleter("group", "groups", "cairn s3 group delete staff --yes", "that has no users"),
  creatorOf(
    "policies",
    policySetter(
      "create",
      "Create a named policy, for users and groups",
      "cairn s3 policy create uploads policy.json",
    ),
  ),
  policyList,
  policyShow,
  policyMover(
    "attach",
    "Give policies to users or groups",
    "cairn s3 policy attach readonly --user alice",
  ),
  policyMover(
    "detach",
    "Take policies from users or groups",
    "cairn s3 policy detach readonly --group staff",
  ),
  policySetter(
    "update",
    "Replace a named policy, for all who have it",
    "cairn s3 policy update uploads policy.json",
  ),
  deleter(
    "policy",
    "policies",
    "cairn s3 policy delete uploads --yes",
    "that no user or group has",
  ),
];
