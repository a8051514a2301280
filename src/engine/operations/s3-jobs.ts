/**
 * Starts a long-running S3 job on nodes through their admin ports, and polls it. A job goes on if the
 * command is interrupted.
 */

import { JOB_REPORTS, type JobName, type JobReport } from "../admin/job-answers.ts";
import type { BodyOf } from "../admin/table.ts";
import { EngineError } from "../base/errors.ts";
import { sleep } from "../host/host.ts";
import type { Task } from "../host/task.ts";
import { type AdminNode, validateReply } from "./admin-calls.ts";
import { attempt, joinTasks } from "./tasks.ts";
import { type NoPromptDeps, throttledProgress } from "./waiting.ts";

const POLL_MS = 50;

export type NodeJobResult<Report> = {
  readonly node: AdminNode;
  readonly result: Report | EngineError;
};

/** Runs a job on every node at once, and waits for all of them. */
export function runJob<Name extends JobName>(
  deps: NoPromptDeps,
  body: BodyOf<"POST /s3/job"> & { readonly name: Name },
  progress: (report: JobReport<Name>) => string,
): Task<NodeJobResult<JobReport<Name>>[]> {
  const { cluster, timeoutMs } = deps;
  function* run(node: AdminNode): Task<JobReport<Name>> {
    const showProgress = throttledProgress(deps);
    let state = yield* deps.admin(node, "POST /s3/job", timeoutMs, { body });
    for (; state.name === body.name; state = yield* deps.admin(node, "GET /s3/job", timeoutMs)) {
      const report = validateReply(
        node.id,
        "GET /s3/job",
        JOB_REPORTS[body.name],
        state.report,
      ) as JobReport<Name>;
      if (state.isDone) return report;
      showProgress(() => `${node.id}: ${progress(report)}`);
      yield* sleep(deps, POLL_MS, "job");
    }
    throw new EngineError("LOG_BUSY", `${node.id} has begun another job`);
  }
  return joinTasks(
    cluster.nodes.map(function* (node) {
      return { node, result: yield* attempt(run(node)) };
    }),
  );
}
