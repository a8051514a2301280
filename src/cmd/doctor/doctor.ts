/**
 * `cairn doctor`: looks for what goes wrong in practice, and says what to do about each finding
 * (docs/operations.md). It changes nothing. The nodes report on their own machines, so an address
 * and a token are enough.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine, sizeText } from "../../engine/base/text.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import type { NodeMemory, Survey } from "../../engine/health/machines.ts";
import {
  type DoctorFinding,
  FINALIZE_REMINDER,
  type SlowPart,
  slowAdvice,
  zoneVoteWarnings,
} from "../../engine/health/overview.ts";
import { LOG_PRIMARY } from "../../engine/health/quorums.ts";
import { command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { type NodeOwedRow, type NodeWaitRow, owedLine, waitLine } from "./waiting.ts";

const FOUND_PROBLEMS = 8;
const WAITING_HINT = "  `cairn debug waiting` lists all that waits";
/** The checks that need a node's report from `/doctor`. */
const MACHINE_CHECKS = ["clocks", "settings", "descriptors", "key-files", "ports"];

type Report = {
  readonly ok: boolean;
  /** The nodes that answered. */
  readonly nodes: readonly string[];
  readonly checks: readonly string[];
  readonly quorums: readonly { readonly name: string; readonly margin: number }[];
  /** The secondaries that would take over the log automatically if its primary failed. */
  readonly successors: readonly string[];
  readonly findings: readonly DoctorFinding[];
  /** An upgrade is not finalized yet. That is not a finding, because an operator may wait on purpose. */
  readonly awaitsFinalize: boolean;
  /** Slow components are not findings, because the cluster still works. */
  readonly slow: readonly SlowPart[];
  readonly memory: readonly NodeMemory[];
  /** The requests that have waited long. They are no findings: what they wait for is, if it is a fault. */
  readonly waiting: readonly NodeWaitRow[];
  /** The background work that is blocked, which is no finding either. */
  readonly backlog: readonly NodeOwedRow[];
};

export const doctor = command({
  name: "doctor",
  summary: "Check the nodes and their machines, and say what to fix",
  details:
    "Reports every problem that `cairn status` lists. Also checks the links between each pair of nodes, clocks, versions, descriptor limits, key file modes, quorum margins, unprotected ports, and whether each node could start again and take over the log. Shows memory limits, and names low ones and slow disks, links and nodes, requests that have waited for over a second and background work that is blocked, which are not findings.\nExits with 0 if it finds nothing, and 8 otherwise. A read-only token is enough.",
  args: [],
  options: [],
  errors: ["NOT_FOUND"],
  examples: ["cairn doctor", "cairn doctor --cluster https://alpha:7102 --json"],
  async run(ctx) {
    const { unsure, ...report } = await examine(ctx.cluster, ctx.timeoutMs, ctx.logLine);
    if (!report.ok) ctx.exitWith(FOUND_PROBLEMS);
    await ctx.answer(report, reportText(report, unsure));
  },
});

/** Runs all checks. `unsure` names the checks and quorums that cannot be judged, as a node's report is missing. */
async function examine(
  given: string | undefined,
  timeoutMs: number,
  logLine: (text: string) => void,
): Promise<Report & { readonly unsure: readonly string[] }> {
  const { surveyCluster } = await import("../../engine/client/health.ts");
  const { runDoctorChecks, findingsIn, failoverCandidates } = await import(
    "../../engine/health/findings.ts"
  );
  const { quorumOverview } = await import("../../engine/health/assess.ts");
  const { memoryOfNodes } = await import("../../engine/health/machines.ts");
  let surveyed: Survey;
  try {
    // If the given nodes refuse to name the others, the survey finds out why.
    const cluster = await discoverCluster(given).catch(() => resolveCluster(given));
    surveyed = await surveyCluster(cluster, timeoutMs);
  } catch (error) {
    // The cluster was given as a node's directory, whose config cannot be loaded without its identity
    // key.
    if (!(error instanceof EngineError) || error.code !== "IDENTITY_MODE") throw error;
    const check = "key-files";
    const findings = [{ check, node: null, problem: error.message, fix: error.hint }];
    return {
      ok: false,
      nodes: [],
      checks: [check],
      quorums: [],
      successors: [],
      findings,
      awaitsFinalize: false,
      slow: [],
      memory: [],
      waiting: [],
      backlog: [],
      unsure: [],
    };
  }
  const { health } = surveyed;
  for (const text of zoneVoteWarnings(health.overview)) logLine(text);
  const checks = runDoctorChecks(surveyed);
  const findings = findingsIn(checks);
  const unknown = [
    ...Object.entries(health.overview.services).flatMap(([name, { state }]) =>
      state === "unknown" ? name : [],
    ),
    ...health.quorums.flatMap(({ name, unknown }) => (unknown.length > 0 ? name : [])),
  ];
  const lacksNode =
    surveyed.reports.every(({ status }) => status === null) ||
    health.nodes.some(({ isReached, gap }) => isReached && gap !== null);
  const lacksFacts = surveyed.nodes.some(({ status, facts }) => status !== null && facts === null);
  return {
    unsure: [
      ...unknown,
      ...(lacksNode ? Object.keys(checks) : []),
      ...(lacksFacts ? MACHINE_CHECKS : []),
    ],
    ok: findings.length === 0,
    nodes: surveyed.nodes.filter(({ status }) => status !== null).map(({ id }) => id),
    checks: Object.keys(checks),
    quorums: health.quorums.map(quorumOverview),
    findings,
    awaitsFinalize: health.overview.awaitsFinalize,
    slow: health.overview.slow,
    memory: memoryOfNodes(surveyed),
    waiting: surveyed.nodes.flatMap(({ id, facts }) =>
      (facts?.waiting ?? []).map((row) => ({ node: id, ...row })),
    ),
    backlog: surveyed.nodes.flatMap(({ id, facts }) =>
      (facts?.backlog ?? []).map((row) => ({ node: id, ...row })),
    ),
    successors: failoverCandidates(surveyed),
  };
}

function reportText(report: Report, unsure: readonly string[]): string {
  const { nodes, checks, quorums, findings, awaitsFinalize, slow, successors, memory } = report;
  const waiting = [...report.waiting.map(waitLine), ...report.backlog.map(owedLine)];
  const rows = checks.map((name) => {
    const count = findings.filter(({ check }) => check === name).length;
    if (count > 0) return [name, count === 1 ? "1 finding" : `${count} findings`];
    return [name, nodes.length === 0 ? "not checked" : unsure.includes(name) ? "unknown" : "ok"];
  });
  const margins = quorums.map(({ name, margin }) =>
    name === LOG_PRIMARY && margin === 0 && successors.length > 0
      ? `${name} 1 (${successors.join(" or ")} takes over)`
      : `${name} ${unsure.includes(name) ? "unknown" : margin < 0 ? "none (too few work already)" : margin}`,
  );
  const limits = memory.map(
    (each) =>
      `${each.node} ${sizeText(each.limitBytes)} (${each.source}; ${sizeText(each.transitBytes)} for S3 transfers)`,
  );
  const paragraphs = [
    formatTable(rows),
    ...(margins.length === 0 ? [] : [escapeLine(`can lose: ${margins.join(", ")}`)]),
    ...(limits.length === 0 ? [] : [escapeLine(`memory limit: ${limits.join(", ")}`)]),
    ...findings.map(({ check, node, problem, fix }) =>
      [`${check}: ${node === null ? "" : `${node}: `}${problem}`, `  fix: ${fix}`]
        .map(escapeLine)
        .join("\n"),
    ),
    ...memory.flatMap(({ node, warning }) =>
      warning === null
        ? []
        : `warning: ${escapeLine(node)}: ${warning.problem}\n  fix: ${warning.fix}`,
    ),
    ...slow.map((part) => slowAdvice(part).map(escapeLine).join("\n")),
    ...(waiting.length === 0 ? [] : [[...waiting, WAITING_HINT].join("\n")]),
    ...(awaitsFinalize ? [FINALIZE_REMINDER] : []),
    nodes.length === 0 ? "no node answered" : escapeLine(`checked ${nodes.join(", ")}`),
  ];
  return paragraphs.join("\n\n");
}
