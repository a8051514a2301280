/**
 * `cairn doctor`: looks for what goes wrong in practice, and says what to do about each finding
 * (docs/operations.md). It changes nothing. The nodes report on their own machines, so an address
 * and a token are enough.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import { command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { resolveCluster } from "../client/cluster.ts";
import { wholeCluster } from "../client/discover.ts";
import { type Finding, type Survey, survey } from "./survey.ts";

const FOUND_PROBLEMS = 8;

type Report = {
  readonly ok: boolean;
  /** Those that answered. */
  readonly nodes: readonly string[];
  readonly checks: readonly string[];
  readonly quorums: readonly { readonly name: string; readonly margin: number }[];
  readonly findings: readonly Finding[];
};

export const doctor = command({
  name: "doctor",
  summary: "Check the nodes and their machines, and say what to fix",
  details:
    "Checks reachability between each pair of nodes, health, clocks, versions, disk space, descriptor limits, key file modes, quorum margins and unprotected ports.\nExits with 0 if it finds nothing, and 8 otherwise. A read-only token is enough.",
  args: [],
  options: [],
  errors: ["NOT_FOUND"],
  examples: ["cairn doctor", "cairn doctor --cluster https://alpha:7102 --json"],
  async run(ctx) {
    const report = await examine(ctx.cluster, ctx.timeoutMs);
    if (!report.ok) ctx.exitWith(FOUND_PROBLEMS);
    await ctx.answer(report, reportText(report));
  },
});

async function examine(given: string | undefined, timeoutMs: number): Promise<Report> {
  const machines = await import("./machines.ts");
  const { quorums, quorumsOf } = await import("./quorums.ts");
  const { answerModes } = await import("./volumes.ts");
  let surveyed: Survey;
  try {
    // If the given nodes refuse to name the others, the survey finds out why.
    const cluster = await wholeCluster(given).catch(() => resolveCluster(given));
    surveyed = await survey(cluster, timeoutMs);
  } catch (error) {
    // The cluster was named by a node's directory, whose config is not read without its key.
    if (!(error instanceof EngineError) || error.code !== "IDENTITY_MODE") throw error;
    const check = "key-files";
    const findings = [{ check, node: null, problem: error.message, fix: error.row.hint }];
    return { ok: false, nodes: [], checks: [check], quorums: [], findings };
  }
  const checks = {
    reachability: machines.reachability,
    health: machines.health,
    clocks: machines.clocks,
    versions: machines.versions,
    disk: machines.disk,
    descriptors: machines.descriptors,
    "key-files": machines.keyFiles,
    quorums,
    volumes: answerModes,
    ports: machines.ports,
  };
  const findings = Object.entries(checks).flatMap(([check, run]) =>
    run(surveyed).map((found) => ({ check, ...found })),
  );
  return {
    ok: findings.length === 0,
    nodes: surveyed.nodes.filter(({ status }) => status !== null).map(({ id }) => id),
    checks: Object.keys(checks),
    quorums: quorumsOf(surveyed).map(({ loss: _loss, grow: _grow, ...quorum }) => quorum),
    findings,
  };
}

function reportText({ nodes, checks, quorums, findings }: Report): string {
  const rows = checks.map((name) => {
    const count = findings.filter(({ check }) => check === name).length;
    if (count > 0) return [name, count === 1 ? "1 finding" : `${count} findings`];
    return [name, nodes.length === 0 ? "not checked" : "ok"];
  });
  const margins = quorums.map(({ name, margin }) => `${name} ${margin < 0 ? "lost" : margin}`);
  const paragraphs = [
    formatTable(rows),
    ...(margins.length === 0 ? [] : [escapeLine(`can lose: ${margins.join(", ")}`)]),
    ...findings.map(({ check, node, problem, fix }) =>
      [`${check}: ${node === null ? "" : `${node}: `}${problem}`, `  fix: ${fix}`]
        .map(escapeLine)
        .join("\n"),
    ),
    nodes.length === 0 ? "no node answered" : escapeLine(`checked ${nodes.join(", ")}`),
  ];
  return paragraphs.join("\n\n");
}
