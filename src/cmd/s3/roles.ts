/**
 * `cairn s3 role`: which subjects and groups of an issuer get which named policies.
 */
import { type CommandSpec, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import {
  changeIdentities,
  creatorOf,
  deleter,
  IDENTITY_ERRORS as errors,
  fetchIdentities,
  IDENTITY_HINTS as hints,
  mustChange,
  nameArg,
  namesIn,
  namesText,
  policyOption,
  REPLACES,
} from "./identity-options.ts";

const roleOptions = [
  { name: "issuer", type: "string", value: "NAME", description: "the issuer of its tokens" },
  policyOption,
  {
    ...policyOption,
    name: "subject",
    value: "SUB",
    description: "a token's claim sub, in which * stands for any text",
  },
  { ...policyOption, name: "group", description: "a name in a token's claim for groups" },
  {
    ...policyOption,
    name: "claim",
    value: "NAME=VALUE",
    description: "a claim that a token must also have; * stands for any text",
  },
  {
    name: "everyone",
    type: "flag",
    description: "admit every token of an issuer that is not public",
  },
] as const;

const arnOf = (name: string): string => `arn:aws:iam::000000000000:role/${name}`;
/** A subject or a group may have a comma in it. */
const exactly = (given: readonly string[]): string[] | undefined =>
  given.length === 0 ? undefined : given.filter(Boolean);

const roleSetter = (verb: "create" | "update", summary: string, example: string): CommandSpec =>
  command({
    name: `s3 role ${verb}`,
    summary,
    details:
      verb === "update"
        ? `${REPLACES} The change holds for the role's sessions at once.`
        : "It prints the role's ARN, which an AWS SDK takes in AWS_ROLE_ARN. A service account of Kubernetes is the subject system:serviceaccount:NAMESPACE:NAME.",
    args: nameArg("role"),
    options: roleOptions,
    errors,
    hints,
    examples: [example],
    async run(ctx) {
      const [{ name }, { issuer, policy, subject, group, claim, everyone }] = [
        ctx.args,
        ctx.options,
      ];
      const none = everyone ? [] : undefined;
      const [subjects = none, groups = none, claims = none] = [subject, group, claim].map(exactly);
      const isForEveryone = everyone || ((subjects ?? groups ?? claims) && false);
      const role = { issuer, policies: namesIn(policy), subjects, groups, claims, isForEveryone };
      const roles = { [name]: mustChange(role) };
      await changeIdentities(ctx, { roles }, verb === "create" ? "absent" : "present");
      await ctx.answer({ name, arn: arnOf(name) }, `${verb}d ${arnOf(name)}`);
    },
  });

const roleList = command({
  name: "s3 role list",
  summary: "List the roles, with their policies and whom they admit",
  args: [],
  options: [],
  errors,
  examples: ["cairn s3 role list"],
  async run(ctx) {
    const { roles } = await fetchIdentities(ctx);
    const rows = roles.map(
      ({ name, issuer, policies, subjects, groups, claims = [], isForEveryone }) => [
        ...[name, issuer, namesText(policies)],
        ...[
          isForEveryone ? "(everyone)" : namesText(subjects),
          namesText(groups),
          namesText(claims),
        ],
      ],
    );
    const hasClaims = roles.some(({ claims }) => claims?.length);
    await ctx.answer(
      roles.map((role) => ({ ...role, arn: arnOf(role.name) })),
      formatTable([
        ["ROLE", "ISSUER", "POLICIES", "SUBJECTS", "GROUPS", hasClaims ? "CLAIMS" : ""],
        ...rows,
      ]),
    );
  },
});

export const roleCommands: readonly CommandSpec[] = [
  creatorOf(
    "roles",
    roleSetter(
      "create",
      "Give named policies to some subjects or groups of an issuer",
      "cairn s3 role create staff --issuer corp --group staff --policy readonly",
    ),
  ),
  roleList,
  roleSetter(
    "update",
    "Change a role's policies, or whom it admits",
    "cairn s3 role update staff --policy readwrite",
  ),
  deleter("role", "roles", "cairn s3 role delete staff --yes", "and end its sessions"),
];
