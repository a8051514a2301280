/**
 * The screen of `cairn status`: the cluster's state, a table of services, a table of nodes, and the
 * problems.
 */

import type { OverviewAnswer } from "../../engine/admin/answers.ts";
import { escapeLine, sizeText } from "../../engine/base/text.ts";
import { AWAITS_FINALIZE, roughDuration } from "../../engine/health/overview.ts";
import { formatTable } from "../cli/table.ts";

export function statusLines(overview: OverviewAnswer): string[] {
  const { cluster, state, leader, services, nodes, problems } = overview;
  const table = (rows: readonly (readonly unknown[])[]): string[] =>
    formatTable(rows.map((row) => row.map((cell) => escapeLine(String(cell ?? "-"))))).split("\n");
  const sized = (bytes: number | null): string | null => (bytes === null ? null : sizeText(bytes));
  const disks = nodes.flatMap(({ id, disks = [] }) =>
    disks.map((each) => [id, each.dir, each.state, sized(each.freeBytes), sized(each.totalBytes)]),
  );
  return [
    escapeLine(`cluster ${cluster?.slice(0, 8)}: ${state}`),
    "",
    ...table([
      ["SERVICE", "STATE", "SUMMARY"],
      ...Object.entries(services).map(([name, each]) => [name, each.state, each.summary]),
    ]),
    "",
    ...table([
      ["NODE", "STATE", "ROLE", "KV VERSION", "LOG SIZE", "UPTIME", "ADMIN"],
      ...nodes.map((node) => nodeRow(node, leader)),
    ]),
    ...(disks.length === 0
      ? []
      : ["", ...table([["NODE", "DISK", "STATE", "FREE", "SIZE"], ...disks])]),
    "",
    `last backup: ${backupAge(overview)}`,
    ...(overview.awaitsFinalize === true ? [AWAITS_FINALIZE] : []),
    ...(problems.length === 0 ? [] : ["", "PROBLEMS"]),
    ...problems.map((problem) => `- ${escapeLine(problem)}`),
  ];
}

/** An older release does not report it. */
const backupAge = ({ lastBackup, time }: OverviewAnswer): string =>
  lastBackup
    ? `${roughDuration(Math.max(0, Date.parse(time) - Date.parse(lastBackup)))} ago`
    : "none";

function nodeRow(node: OverviewAnswer["nodes"][number], leader: string | null): unknown[] {
  const { id, state, sync, roles, applied, logSize, uptimeMs, admin } = node;
  const logRoles = roles.filter((role) => role === "primary" || role === "secondary");
  return [
    id,
    sync === null ? state : `${state} ${sync.percent}%`,
    [...(id === leader ? ["leader"] : []), ...logRoles].join(",") || null,
    applied,
    logSize,
    uptimeMs === null ? null : roughDuration(uptimeMs),
    admin,
  ];
}
