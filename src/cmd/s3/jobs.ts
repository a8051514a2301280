/**
 * Starts a long-running S3 job on nodes through their admin ports, and polls it. A job goes on if the
 * command is interrupted.
 */

import { JOB_REPORTS, type JobName, type JobReport } from "../../engine/admin/answers.ts";
import type { BodyOf } from "../../engine/admin/table.ts";
import { EngineError } from "../../engine/base/errors.ts";
import type { ClientCluster, ClientNode } from "../../engine/client/cluster.ts";
import { asFailure, askNode } from "../../engine/node/http/ask-node.ts";
import { mustFit } from "../../engine/operations/admin-calls.ts";
import { longWork } from "../cli/long-work.ts";
import type { Context } from "../cli/spec.ts";

const POLL_MS = 50;

export type Ran<Report> = { readonly node: ClientNode; readonly result: Report | EngineError };

/** Runs a job on every node at once, and waits for all of them. */
export function runJob<Name extends JobName>(
  { timeoutMs, note }: Pick<Context, "timeoutMs" | "note">,
  cluster: ClientCluster,
  body: BodyOf<"POST /s3/job"> & { readonly name: Name },
  progress: (report: JobReport<Name>) => string,
): Promise<Ran<JobReport<Name>>[]> {
  const run = async (node: ClientNode): Promise<JobReport<Name>> => {
    const tell = longWork(note);
    let state = await askNode(node, "POST /s3/job", timeoutMs, { body });
    for (; state.name === body.name; state = await askNode(node, "GET /s3/job", timeoutMs)) {
      const report = mustFit(
        node.id,
        "GET /s3/job",
        JOB_REPORTS[body.name],
        state.report,
      ) as JobReport<Name>;
      if (state.isDone) return report;
      tell(() => `${node.id}: ${progress(report)}`);
      await Bun.sleep(POLL_MS);
    }
    throw new EngineError("LOG_BUSY", `${node.id} has begun another job`);
  };
  return Promise.all(
    cluster.nodes.map(async (node) => ({ node, result: await run(node).catch(asFailure) })),
  );
}
