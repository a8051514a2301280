/**
 * `cairn debug sync offline`: replaces a stopped node's store with a verified copy of another
 * directory's, chunk by chunk and without a network. It is meant for a first copy when the link is
 * slow, or for a node that has no provider.
 */
import { pluralized } from "../../engine/base/text.ts";
import { command } from "../cli/spec.ts";
import { resolveNodeDir } from "../store/open.ts";

export const syncOffline = command({
  name: "debug sync offline",
  summary: "Replace a stopped node's store with a verified copy of another's",
  args: [
    { name: "from", description: "the node or directory to copy from; it may be running" },
    {
      name: "to",
      description: "the node or directory whose store is replaced; it must be stopped",
    },
  ],
  options: [
    {
      name: "mode",
      type: ["resume", "full", "delta"],
      value: "MODE",
      default: "resume",
      description:
        "full clears and copies everything, delta copies only differences, resume continues an interrupted copy",
    },
    { name: "dry-run", type: "flag", description: "print the plan without changing anything" },
  ],
  errors: [
    "NODE_RUNNING",
    "SYNC_BEHIND",
    "SYNC_REFUSED",
    "NEEDS_ANSWER",
    "NOT_ALLOWED",
    "NOT_FOUND",
    "UNKNOWN_NODE",
    "NOT_READY",
    "STORE_CORRUPT",
    "STORE_FULL",
  ],
  examples: [
    "cairn debug sync offline a c --yes",
    "cairn debug sync offline /mnt/copy-of-a ./cluster/c --dry-run",
  ],
  async run(ctx) {
    const { loadNode } = await import("../../engine/config/config.ts");
    const { openOfflineSync } = await import("../../engine/node/directory/offline-sync.ts");
    const [fromDir, toDir] = await Promise.all([
      resolveNodeDir(ctx.args.from, ctx.cluster),
      resolveNodeDir(ctx.args.to, ctx.cluster),
    ]);
    const [from, to] = await Promise.all([loadNode(fromDir), loadNode(toDir)]);
    await using sync = await openOfflineSync(from, to, ctx.options.mode);
    const { plan } = sync;
    const had = plan.to.isHalf
      ? "an incomplete copy"
      : plan.to.last === 0
        ? "nothing"
        : `versions ${plan.to.first} to ${plan.to.last}`;
    const isDelta = ctx.options.mode === "delta" && !plan.to.isHalf && plan.to.last > 0;
    const how = isDelta
      ? `would be updated with only the differences: it has ${had}`
      : plan.resumes
        ? "would resume its interrupted copy"
        : `would be cleared: it has ${had}`;
    const text = `the store of ${plan.to.id} in ${toDir} ${how}; afterwards it would equal that of ${plan.from.id} in ${fromDir}, versions ${plan.from.first} to ${plan.from.last}. Its identity, promises and log are kept. Until then it does not count towards a majority: a write that only ${plan.to.id} and ${plan.from.id} have is on one disk.`;
    if (ctx.options["dry-run"]) return ctx.answer({ dryRun: true, ...plan }, text);
    if (!(await ctx.confirm(text))) return;
    // Read the signal only now, so that a signal at the prompt ends the command.
    const done = await sync.run(ctx.logLine, ctx.signal);
    if (done === null)
      return ctx.logLine(
        "interrupted: the data copied so far is kept, and the next run resumes from there",
      );
    await ctx.answer(
      { ...plan, ...done },
      `${plan.to.id} is equal to ${plan.from.id} at ${done.version}: ${pluralized(done.chunks, "chunk")}, ${done.bytes} bytes, digest ${done.digest}`,
    );
  },
});
