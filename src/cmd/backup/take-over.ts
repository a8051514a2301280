/**
 * `cairn backup take-over`: lets a restored cluster take the place of the old one (docs/backup.md).
 */
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { command } from "../cli/spec.ts";

/** The node may wait for three slow requests to each old address before it answers. */
const TIMEOUT_MS_MIN = 30_000;

export const backupTakeOver = command({
  name: "backup take-over",
  summary: "Let a restored cluster take the place of the old one",
  details:
    "It turns on the saved webhooks, publishing and witnesses, and ends a trial, which then gets its public address, and may be watched and backed up like the old cluster. A value that the restored nodes state themselves stays. It is refused while the old cluster answers. Running it again does no harm.",
  args: [],
  options: [],
  errors: ["NOT_ALLOWED", "NOT_FOUND", "NOT_READY", "NEEDS_ANSWER", "PAXOS_NO_QUORUM"],
  examples: ["cairn backup take-over", "cairn backup take-over --cluster ./restored --yes"],
  async run(ctx) {
    const { settingOf } = await import("../../engine/config/settings/table.ts");
    const cluster = await resolveCluster(ctx.cluster);
    const timeoutMs = Math.max(ctx.timeoutMs, TIMEOUT_MS_MIN * cluster.nodes.length);
    const request = (isDryRun: boolean) =>
      requestCluster(cluster, "POST /backup/take-over", timeoutMs, { body: { isDryRun } });
    const plan = await request(true);
    const old = `cluster ${plan.source.slice(0, 8)}`;
    if (plan.hadTakenOver)
      return ctx.answer(plan, `this cluster has taken over from ${old} already`);
    const saved = plan.settings.length === 0 ? "" : ` It gets ${plan.settings.join(", ")}.`;
    const question = `The old ${old} does not answer, and must never run again. This cluster takes its place${plan.wasTrial ? ", and is no trial any more" : ""}.${saved}`;
    if (!(await ctx.confirm(question))) return;
    const done = await request(false);
    await ctx.answer(done, `this cluster has taken over from ${old}`);
    const waiting = done.settings.filter((key) => settingOf(key)?.isLive !== true);
    if (waiting.length > 0)
      ctx.logLine(`restart the nodes, one at a time, to turn on ${waiting.join(", ")}`);
  },
});
