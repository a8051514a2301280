/** The merge's last step for tests that read from a frontend next: a run leaves one behind that says nothing for a moment. */

import type { StepResult } from "../../src/engine/log/merge/config.ts";
import type { StepHost } from "../../src/engine/node/log/steps.ts";
import { eventually } from "../cluster/eventually.ts";

const isOwed = ({ counts, error }: StepResult): boolean =>
  error === undefined && counts["published"] !== counts["frontends"];

/** Runs dist, and again while a frontend is owed the head; gives what the first run said. */
export async function distributed(steps: StepHost): Promise<StepResult> {
  const first = await steps.run({ step: "dist" });
  if (isOwed(first))
    await eventually(
      () => steps.run({ step: "dist" }),
      (again) => !isOwed(again),
    );
  return first;
}
