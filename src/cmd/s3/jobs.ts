/**
 * Starts a long-running S3 job on nodes through their admin ports, and polls it. A job goes on if the
 * command is interrupted.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { askNode, type ClientCluster, type ClientNode } from "../../engine/client/cluster.ts";
import { postNode } from "../../engine/client/operate.ts";
import { longWork } from "../cli/long-work.ts";
import type { Context } from "../cli/spec.ts";

const POLL_MS = 50;

export type Ran<Report> = { readonly node: ClientNode; readonly result: Report | EngineError };
type Job = {
  readonly name: string;
  readonly node?: string;
  readonly graceMs?: number | undefined;
  readonly isDryRun?: boolean;
};

/** Runs a job on every node at once, and waits for all of them. */
export function runJob<Report>(
  { timeoutMs, note }: Pick<Context, "timeoutMs" | "note">,
  cluster: ClientCluster,
  job: Job,
  progress: (report: Report) => string,
): Promise<Ran<Report>[]> {
  return Promise.all(
    cluster.nodes.map(async (node): Promise<Ran<Report>> => {
      const tell = longWork(note);
      try {
        let state = await postNode(node, "/s3/job", job, timeoutMs);
        while (state["isDone"] !== true) {
          await Bun.sleep(POLL_MS);
          state = await askNode(node, "/s3/job", timeoutMs);
          if (state["name"] !== job.name)
            throw new EngineError("LOG_BUSY", `${node.id} has begun another job`);
          tell(() => `${node.id}: ${progress(state["report"] as Report)}`);
        }
        return { node, result: state["report"] as Report };
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        return { node, result: error };
      }
    }),
  );
}
