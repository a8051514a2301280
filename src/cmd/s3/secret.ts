/**
 * `cairn secret rotate`: one node commits a new cluster secret, and then seals the stored keys with it.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import { tryEachNode } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { NO_EFFECT_CODES } from "../../engine/operations/round-robin.ts";
import { runJob } from "../../engine/operations/s3-jobs.ts";
import type { ResealReport } from "../../engine/s3/api/data/reseal.ts";
import { runOperation } from "../cli/operate.ts";
import { command } from "../cli/spec.ts";
import { reportDisabled } from "./identity-options.ts";

export const secretRotate = command({
  name: "secret rotate",
  summary: "Replace the cluster secret, and with it the root key of S3",
  details:
    "Access keys and encrypted objects keep working. The old root key keeps its rights until you revoke it. Its service accounts move to the new root key, and are disabled until you enable each. A node that is down takes up the new secret when it returns. The authority of --tls auto stays, so after a leak run `cairn tls rotate` as well. If the command is interrupted, nothing is lost: run it again.",
  args: [],
  options: [
    {
      name: "accept-loss",
      type: "flag",
      description:
        "if no node has the secret any more, give up the keys and objects that it sealed",
    },
  ],
  errors: [
    "NOT_READY",
    "UNAVAILABLE",
    "PAXOS_NO_QUORUM",
    "TIMEOUT",
    "PAXOS_OUTCOME_UNKNOWN",
    "LOG_BUSY",
    "NEEDS_ANSWER",
  ],
  examples: ["cairn secret rotate --yes"],
  async run(ctx) {
    const acceptsLoss = ctx.options["accept-loss"];
    const cluster = await resolveCluster(ctx.cluster);
    const loss = acceptsLoss
      ? " If the old secret is lost, its access keys and encrypted objects stay unreadable for good, and --tls auto gets another authority."
      : "";
    if (!(await ctx.confirm(`Replace the cluster secret and the root key of S3.${loss}`))) return;
    const [node, rotated] = await tryEachNode(cluster, {
      timeoutMs: ctx.timeoutMs,
      tryNext: NO_EFFECT_CODES,
      ask: async (to, leftMs) =>
        [
          to,
          await callAdminPort(to, "POST /s3/rotate-secret", leftMs, { body: { acceptsLoss } }),
        ] as const,
    });
    const { rootKey, oldRootKeys } = rotated;
    ctx.logLine(`the secret is replaced, and the root key is now ${rootKey}`);
    ctx.logLine(
      "the admin token stays, and so does the secret that the nodes start with: docs/security.md#change-a-token changes those",
    );
    for (const oldRootKey of oldRootKeys)
      ctx.logLine(
        `an old root key still works, and its secret yields it: once its users have another, run \`cairn s3 key delete ${oldRootKey}\``,
      );
    const text = ({ keys, objects }: Pick<ResealReport, "keys" | "objects">): string =>
      `sealed with the new secret: access keys ${keys}, encrypted objects and uploads ${objects}`;
    const ran = await runOperation(ctx, { ...cluster, nodes: [node] }, (deps) =>
      runJob(deps, { name: "reseal" }, text),
    );
    for (const { result } of ran) {
      if (result instanceof EngineError) {
        ctx.logLine(
          "everything stays readable, but some of it with the old secret too: run this again",
        );
        throw result;
      }
      reportDisabled(ctx, result.rootAccounts);
      await ctx.answer({ ...rotated, resealed: result }, text(result));
    }
  },
});
