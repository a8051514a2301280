/**
 * `cairn token`: access to some keys or volumes, for an application (docs/security.md).
 */

import type { AnswerTo, JsonRoute } from "../../engine/admin/table.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import { tryEachNode } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { ETCD_ERRORS } from "../../engine/client/etcd.ts";
import { escapeCell } from "../../engine/client/kv.ts";
import type { RouteArgs } from "../../engine/operations/admin-calls.ts";
import { retryRulesFor } from "../../engine/operations/round-robin.ts";
import { random } from "../../engine/os/random.ts";
import { credentialCreator } from "../cli/ignore-existing.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";

const ask = async <R extends JsonRoute>(
  { cluster, timeoutMs }: Pick<Context, "cluster" | "timeoutMs">,
  route: R,
  request: RouteArgs<R>,
): Promise<AnswerTo<R>> =>
  tryEachNode(await resolveCluster(cluster), {
    timeoutMs,
    ...retryRulesFor(route),
    ifOlder: "UNAVAILABLE",
    ask: (node, leftMs) => callAdminPort(node, route, leftMs, request),
  });

const create = command({
  name: "token create",
  printsSecret: true,
  summary: "Create a token for some keys or volumes, and print it once",
  details: `It works on /kv/, with the kv and lock commands, and as an etcd password. A grant for volumes allows the volume commands. On a node without an admin token, root and the node's own user have all rights without it.`,
  args: [
    {
      name: "name",
      optional: true,
      description:
        "letters, digits, dots and dashes, or any common name of a certificate (default: a random name)",
    },
  ],
  options: [
    {
      name: "grant",
      type: "string",
      many: true,
      value: "GRANT",
      description:
        "kv:KEY:RIGHTS or kv:PREFIX*:RIGHTS, where RIGHTS is r or rw; volume:NAME:rw or volume:PREFIX*:rw",
    },
    {
      name: "certificate",
      type: "flag",
      description:
        "make no secret: on the etcd port, a client certificate with this common name has the grants; needs tls.clientCa",
    },
  ],
  errors: [...ETCD_ERRORS, "BAD_CONFIG", "KV_CONDITION"],
  hints: {
    KV_CONDITION: "`cairn token list` shows the tokens; rotate one to give it a new secret",
  },
  examples: [
    "cairn token create shop --grant 'kv:shop/*:rw' --grant 'kv:config/*:r'",
    "cairn token create kube-apiserver --certificate --grant 'kv:*:rw'",
    "cairn token create web --grant 'volume:web-*:rw'",
  ],
  async run(ctx) {
    const { grant: grants, certificate } = ctx.options;
    if (grants.length === 0) throw new EngineError("USAGE", "pass at least one --grant");
    if (certificate && ctx.args.name === undefined)
      throw new EngineError("USAGE", "--certificate needs the certificate's common name");
    const name = ctx.args.name ?? `t${random(4).toHex()}`;
    const made = await ask(ctx, "POST /tokens", { body: { name, grants, certificate } });
    await ctx.answer(made, escapeCell(made.token ?? name, null));
  },
});

const list = command({
  name: "token list",
  summary: "List the tokens and their grants",
  args: [],
  options: [],
  errors: ETCD_ERRORS,
  examples: ["cairn token list"],
  async run(ctx) {
    const { tokens } = await ask(ctx, "GET /tokens", {});
    const rows = tokens.map(({ name, certificate, isRotating, grants }) =>
      [
        name,
        certificate ? "certificate" : isRotating ? "two secrets" : "secret",
        grants.join(" "),
      ].map((cell) => escapeCell(cell, null)),
    );
    await ctx.answer(tokens, formatTable([["NAME", "PROOF", "GRANTS"], ...rows]));
  },
});

const revoke = command({
  name: "token delete",
  summary: "Revoke a token, and end its watches",
  args: [{ name: "name", description: "as `token list` shows it" }],
  options: [],
  errors: [...ETCD_ERRORS, "NOT_FOUND"],
  examples: ["cairn token delete shop"],
  async run(ctx) {
    const { name } = ctx.args;
    await ask(ctx, "POST /tokens/revoke", { body: { name } });
    await ctx.answer({ name }, `${escapeCell(name, null)} is revoked`);
  },
});

const rotate = command({
  name: "token rotate",
  printsSecret: true,
  summary: "Give a token a new secret, and print it once",
  details:
    "Both secrets work, with the same grants and leases, until --finish ends the former one. Before that, another rotation replaces the new secret.",
  args: [{ name: "name", description: "as `token list` shows it" }],
  options: [{ name: "finish", type: "flag", description: "end the former secret and its watches" }],
  errors: [...ETCD_ERRORS, "NOT_FOUND", "KV_CONDITION"],
  examples: ["cairn token rotate shop", "cairn token rotate shop --finish"],
  async run(ctx) {
    const { name } = ctx.args;
    const done = await ask(ctx, "POST /tokens/rotate", {
      body: { name, finish: ctx.options.finish },
    });
    await ctx.answer(done, done.token ?? `${name} has only its new secret`);
  },
});

const creator = credentialCreator(create, {
  async findExisting(ctx) {
    const { tokens } = await ask(ctx, "GET /tokens", {});
    const found = tokens.find(({ name }) => name === ctx.args["name"]);
    return found === undefined ? null : escapeCell(found.name, null);
  },
  makesSecret: ({ options }) => options["certificate"] !== true,
  missingName: ({ args }) => (args["name"] === undefined ? ["NAME"] : []),
  renewal: (name, file) => `give it a second secret with \`cairn token rotate ${name} > ${file}\``,
});

export const tokenCommands = [creator, list, rotate, revoke];
