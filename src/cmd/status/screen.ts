/**
 * The screen of `cairn status`: the cluster's state, a table of services, tables of nodes and zones,
 * and the problems.
 */

import type { OverviewAnswer } from "../../engine/admin/answers.ts";
import { escapeLine, sizeText } from "../../engine/base/text.ts";
import {
  backupAge,
  drainedNodeText,
  FINALIZE_REMINDER,
  roughDuration,
  slowLine,
  ZONE_SERVICES,
} from "../../engine/health/overview.ts";
import { formatTable } from "../cli/table.ts";

const TRIAL_REMINDER =
  "this is a trial restore: it has no public address, webhooks, publishing, witnesses or watched copies until `cairn backup take-over`";

const table = (rows: readonly (readonly unknown[])[]): string[] =>
  formatTable(rows.map((row) => row.map((cell) => escapeLine(String(cell ?? "-"))))).split("\n");

export function statusLines(overview: OverviewAnswer): string[] {
  const { cluster, state, leader, services, nodes, problems } = overview;
  const sized = (bytes: number | null): string | null => (bytes === null ? null : sizeText(bytes));
  const disks = nodes.flatMap(({ id, disks = [] }) =>
    disks.map((each) => [id, each.dir, each.state, sized(each.freeBytes), sized(each.totalBytes)]),
  );
  const scrubs = Object.entries(overview.scrubAgesMs).map(
    ([part, ageMs]) => `${part} ${ageMs === null ? "none" : `${roughDuration(ageMs)} ago`}`,
  );
  const console = nodes.find((node) => node.console !== undefined)?.console;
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
    ...zoneLines(overview),
    ...(console === undefined ? [] : [escapeLine(`console: ${console}/`)]),
    escapeLine(sealLine(nodes)),
    `last backup: ${backupAge(overview)}`,
    ...(scrubs.length === 0 ? [] : [escapeLine(`last scrub: ${scrubs.join(", ")}`)]),
    ...(overview.isTrial ? [TRIAL_REMINDER] : []),
    ...(overview.awaitsFinalize ? [FINALIZE_REMINDER] : []),
    ...(overview.reserved ? [escapeLine(drainedNodeText(overview.reserved))] : []),
    ...(overview.slow ?? []).map((part) => escapeLine(slowLine(part))),
    ...(problems.length === 0 ? [] : ["", "PROBLEMS"]),
    ...problems.map((problem) => `- ${escapeLine(problem)}`),
  ];
}

function sealLine(nodes: OverviewAnswer["nodes"]): string {
  const groups = Map.groupBy(nodes, ({ sealKeyId }) => {
    if (sealKeyId === undefined) return "unknown";
    return sealKeyId === null ? "not sealed" : `sealed with key ${sealKeyId}`;
  });
  const parts = [...groups].map(
    ([state, all]) => `${state} on ${all.map(({ id }) => id).join(", ")}`,
  );
  return `secrets: ${parts.join("; ")}`;
}

function zoneLines({ zones = [], nodes }: OverviewAnswer): string[] {
  if (zones.length === 0) return [];
  const rows = zones.map((zone) => [
    zone.name,
    zone.nodes.join(),
    ...ZONE_SERVICES.map((service) => (zone[service].survives ? "survives" : "fails")),
  ]);
  // If losing the zone stops Paxos, every service fails, so only that reason is shown.
  const reasons = zones.flatMap((zone) =>
    (zone.paxos.survives ? ZONE_SERVICES : (["paxos"] as const)).flatMap((service) =>
      zone[service].survives
        ? []
        : `without zone ${zone.name}, ${service} fails: ${zone[service].reason}`,
    ),
  );
  const others = nodes
    .map(({ id }) => id)
    .filter((id) => !zones.some((zone) => zone.nodes.includes(id)));
  return [
    ...table([["LOSS OF ZONE", "NODES", "PAXOS", "LOG", "S3", "VOLUMES"], ...rows]),
    ...reasons.map((line) => escapeLine(line)),
    ...(others.length === 0 ? [] : [escapeLine(`in no zone: ${others.join(", ")}`)]),
    "",
  ];
}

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
