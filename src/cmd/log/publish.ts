/**
 * `cairn log publish`: copies the log to a directory or a bucket, once (docs/log.md).
 */

import { toHex } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { Trust } from "../../engine/calls/client-trust.ts";
import { followCluster } from "../../engine/client/follow.ts";
import { openLogAccess } from "../../engine/client/log/client.ts";
import { freshestLogSource } from "../../engine/client/log/head.ts";
import { parseTarget, TARGET_SYNTAX } from "../../engine/config/publish-config.ts";
import { command, contextWith } from "../cli/spec.ts";
import { logOption, nodeOption } from "./options.ts";

const PROGRESS_MS = 2_000;

export const logPublish = command({
  name: "log publish",
  finishesUnread: true,
  summary: "Copy the log to a directory or an S3 bucket, as static files",
  details:
    "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and takes AWS_REGION and AWS_SESSION_TOKEN.\n--timeout applies to each file. To keep a target current, list it in `[merge] publish`.",
  args: [{ name: "target", description: TARGET_SYNTAX }],
  options: [
    {
      name: "endpoint",
      type: "string",
      value: "URL",
      description: "the S3 service (default: AWS_ENDPOINT_URL or S3_ENDPOINT)",
    },
    {
      name: "new-only",
      type: "flag",
      description: "do not compare the files that the target's checkpoint already covers",
    },
    nodeOption,
    logOption,
  ],
  errors: [
    "UNKNOWN_NODE",
    "LOG_PUBLISH_CONFLICT",
    "LOG_HEAD_ROLLBACK",
    "MERGE_STEP_BUSY",
    "UNAVAILABLE",
    "S3_DENIED",
    "NOT_FOUND",
    "STORE_FULL",
  ],
  examples: [
    "cairn log publish dir:public",
    "cairn log publish s3:logs/main --endpoint https://s3.example.org",
  ],
  async run(ctx) {
    const where = parseTarget(ctx.args.target, ".");
    if (where === null)
      throw new EngineError(
        "USAGE",
        `target ${JSON.stringify(ctx.args.target)}: expected ${TARGET_SYNTAX}`,
      );
    const { endpoint = null } = ctx.options;
    if (endpoint !== null && where.kind !== "s3")
      throw new EngineError("BAD_OPTION", "--endpoint applies only to an s3: target");
    const { openTarget } = await import("../../engine/client/target/open-target.ts");
    const { copyLog, PUBLISHED_FILES } = await import("../../engine/client/publish/copy.ts");
    const trust = new Trust();
    const target = openTarget(
      where,
      PUBLISHED_FILES,
      { timeoutMs: ctx.timeoutMs, logLine: ctx.logLine, trust },
      { endpoint },
    );
    using cluster = await followCluster(ctx.cluster, trust);
    const access = await openLogAccess(contextWith(ctx, { cluster }));
    const { becomeOwnerOfTarget } = await import("../../engine/client/target/owner.ts");
    becomeOwnerOfTarget(target, "checkpoint");
    let notedMs = performance.now();
    const { checkpoint, previousSize, files } = await copyLog(target, {
      source: freshestLogSource(access),
      vkey: access.vkey,
      isNewOnly: ctx.options["new-only"],
      logLine: ctx.logLine,
      onProgress: (count) => {
        if (performance.now() - notedMs < PROGRESS_MS) return;
        notedMs = performance.now();
        ctx.logLine(`${target.name}: ${written(count)}`);
      },
    });
    const { origin, size, root } = checkpoint;
    await ctx.answer(
      { target: target.name, origin, size, root: toHex(root), previousSize, files },
      `${target.name}: size ${size}, ${written(files)}`,
    );
  },
});

const written = (files: number): string => `${files} ${files === 1 ? "tile" : "tiles"} written`;
