/**
 * How a world of whole nodes shows its real assessment: the end of `status`, and `doctor`.
 */
import { drainedNodeText, slowAdvice, slowLine } from "../../health/overview.ts";
import { assessWorld, findingsOfWorld, SKIPPED_CHECKS } from "../../sim/operations/assessment.ts";
import type { Operations } from "../../sim/operations/operations.ts";
import type { Verb } from "../verbs/area.ts";
import type { OperatorSim } from "./verbs.ts";

export const problemLine = (text: string): string => `problem: ${text}`;

/** The last lines of `status`, for problems, drains and slow parts. Any state but healthy fails the verb. */
export function healthLines(operations: Operations): string[] {
  const { state, services, problems, reserved, slow, nodes } = assessWorld(operations).overview;
  if (state !== "healthy")
    operations.operator.world.trace.report(
      state === "unavailable" ? "UNAVAILABLE" : "DIFFERENCES",
      `the cluster is ${state}`,
    );
  if (nodes.length === 0) return ["the cluster is unavailable: no node answers"];
  const states = Object.entries(services).map(([name, each]) => `${name} ${each.state}`);
  return [
    ...(state === "healthy" ? [] : [`the cluster is ${state}: ${states.join(", ")}`]),
    ...(reserved === null ? [] : [drainedNodeText(reserved)]),
    ...slow.map(slowLine),
    ...problems.map(problemLine),
  ];
}

export const doctorVerb: Verb<OperatorSim> = {
  name: "doctor",
  usages: [""],
  example: "doctor",
  summary: "check the nodes, links, clocks and quorum margins, and say what to fix",
  isReading: true,
  run({ operations, world }, words) {
    words.done();
    const lines = findingsOfWorld(operations).flatMap(({ check, node, problem, fix }) => [
      `${check}: ${node === null ? "" : `${node}: `}${problem}`,
      `  fix: ${fix}`,
    ]);
    if (lines[0] !== undefined) world.trace.report("DIFFERENCES", lines[0]);
    return [
      ...(lines.length === 0 ? ["no findings"] : lines),
      ...assessWorld(operations).overview.slow.flatMap(slowAdvice),
      `not simulated: ${SKIPPED_CHECKS.join(", ")}`,
    ];
  },
};
