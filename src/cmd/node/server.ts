/**
 * `cairn server`: runs a single node from MinIO's command line (docs/s3-from-minio.md).
 */

import { invariant } from "../../engine/base/invariant.ts";
import { settingOption } from "../../engine/config/settings/start-options.ts";
import { widenThreadPool } from "../../engine/os/thread-pool.ts";
import { parseCommandLine } from "../cli/parse.ts";
import { command, contextWith } from "../cli/spec.ts";
import { nodeRun, type RunContext, runNode } from "./run.ts";

const address = { type: "string", value: "[HOST]:PORT" } as const;

export const serverCommand = command({
  name: "server",
  finishesUnread: true,
  summary: "Run a single node from MinIO's command line and variables",
  details:
    "Needs MINIO_ROOT_USER and MINIO_ROOT_PASSWORD. Only S3, the console and websites listen beyond loopback. docs/reference/server.md lists the other variables.",
  args: [
    {
      name: "dir",
      many: true,
      optional: true,
      description:
        "one directory, whose empty folders become buckets. MINIO_VOLUMES wins over one that holds no node",
    },
  ],
  options: [
    { name: "address", ...address, description: "where S3 listens (default: :9000)" },
    {
      name: "console-address",
      ...address,
      description: "the console (default: the port after S3's)",
    },
    {
      name: "certs-dir",
      short: "S",
      type: "string",
      value: "DIR",
      description: "MinIO's folder, in which a certificate is refused",
    },
    settingOption("website-port"),
    settingOption("website-domain"),
    settingOption("tls"),
    settingOption("tls-names"),
    { name: "quiet", type: "flag", description: "log only warnings and errors" },
  ],
  errors: nodeRun.errors,
  hints: {
    NOT_ALLOWED:
      "the directory's owner must own all that is in it, so name buckets in MINIO_DEFAULT_BUCKETS instead of making folders as root",
  },
  examples: ["cairn server ./data --console-address :9001"],
  async run(ctx) {
    widenThreadPool();
    const { translateMinio } = await import("../../engine/node/join/minio-settings.ts");
    const read = (): ReturnType<typeof translateMinio> =>
      translateMinio(ctx.args.dir, ctx.options, process.env);
    const translation = await read();
    const call = parseCommandLine(translation.words, [nodeRun]);
    invariant(call.kind === "run", "the translation is a command");
    const { hasNoConsole, sealKeyVariable } = translation;
    const options = { ...(call.options as RunContext["options"]), hasNoConsole, sealKeyVariable };
    await runNode(contextWith(ctx, { options }), translation, read);
  },
});
