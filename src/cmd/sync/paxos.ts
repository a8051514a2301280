/**
 * `cairn paxos`: shows the leader and the versions that each member holds (docs/design/paxos.md).
 * It asks every node for its own view, and shows where the views differ.
 */

import {
  askNodes,
  type ClientCluster,
  mustHaveAnswered,
  resolveCluster,
} from "../../engine/client/cluster.ts";
import { wholeCluster } from "../../engine/client/discover.ts";
import { type Fields, fieldsOf } from "../../engine/client/http-answer.ts";
import { postCluster } from "../../engine/client/operate.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";

const status = command({
  name: "paxos status",
  summary: "Show the leader and the versions that each member holds",
  args: [],
  options: [],
  errors: ["UNAVAILABLE", "NOT_FOUND"],
  examples: ["cairn paxos status", "cairn paxos status --json"],
  async run(ctx) {
    const answers = await askNodes(
      await resolveCluster(ctx.cluster),
      "/status",
      ctx.timeoutMs,
      ctx.note,
    );
    const rows = answers.map(({ node, value, error }) =>
      error === null
        ? { id: String(value["id"]), ...fieldsOf(value["paxos"]), error: null }
        : { id: node.id, error: { code: error.code, message: error.message } },
    );
    const table = answers.map(({ node, value, error }) => {
      if (error !== null) return [node.id, error.code];
      const facts = fieldsOf(value["paxos"]);
      const isVoteless =
        typeof facts["voteless"] === "string" ||
        facts["isMember"] === false ||
        [facts["nonVoters"]].flat().includes(value["id"]) ||
        facts["phase"] === "syncing";
      return [
        String(value["id"]),
        ...COLUMNS.map((name) => String(facts[name] ?? "-")),
        isVoteless ? "no" : "yes",
        trimCell(value),
      ];
    });
    await ctx.answer(
      rows,
      formatTable([
        ["NODE", "PHASE", "LEADER", "ROUND", "FIRST", "LAST", "APPLIED", "VOTES", "TRIM"],
        ...table,
      ]),
    );
    for (const { node, value } of answers) tellVoteless(ctx, node.id, value);
    mustHaveAnswered(answers);
  },
});

/** Such a node still reports ready, since nothing is missing until another member fails. */
export function tellVoteless(
  { note }: Pick<Context, "note">,
  id: string,
  status: Fields | null,
): void {
  const why = fieldsOf(status?.["paxos"])["voteless"];
  if (typeof why === "string")
    note(
      `the vote of ${id} is not counted: ${why}; stop it, then run \`cairn node replace ${id}\`, or \`cairn node add\` if it was removed`,
    );
}

const COLUMNS = ["phase", "leader", "round", "first", "last", "applied"] as const;

/** Only the leader decides trimming, so only it reports this. */
function trimCell(value: Fields): string {
  const trim = fieldsOf(value["paxos"])["trim"];
  return trim === null || trim === undefined
    ? "-"
    : `to ${fieldsOf(trim)["next"]}: ${reasonOf(fieldsOf(trim), value)}`;
}

const trim = command({
  name: "paxos trim",
  summary: "Trim old versions now, and show why the rest are kept",
  args: [],
  options: [],
  errors: ["PAXOS_NO_QUORUM", "PAXOS_OUTCOME_UNKNOWN", "NOT_READY", "UNAVAILABLE", "NOT_FOUND"],
  examples: ["cairn paxos trim", "cairn paxos trim --json"],
  async run(ctx) {
    const cluster = await wholeCluster(ctx.cluster);
    const untilMs = performance.now() + ctx.timeoutMs;
    await untilApplied(cluster, Math.min(APPLIED_MS, ctx.timeoutMs / 4));
    let done = await postCluster(
      cluster,
      "/paxos/trim",
      {},
      Math.max(1, untilMs - performance.now()),
    );
    const from = Number(done["first"]);
    let versions = done["version"] === 0 ? [] : [done["version"]];
    // one proposal trims a limited number of versions, and those in flight finish by themselves
    while (GOES_ON.includes(String(done["by"])) && performance.now() < untilMs) {
      if (done["version"] === 0) await Bun.sleep(AGAIN_MS);
      done = await postCluster(
        cluster,
        "/paxos/trim",
        {},
        Math.max(1, untilMs - performance.now()),
      );
      if (done["version"] !== 0) versions = [...versions, done["version"]];
    }
    const reason = reasonOf(done, (await askLeader(cluster, ctx.timeoutMs)).status);
    const next = Number(done["next"]);
    const what =
      next > from
        ? `trimmed [${from}, ${next}) in version ${versions.join(", ")}`
        : `nothing was trimmed, the oldest version is still ${from}`;
    await ctx.answer(
      { first: from, next, versions, by: done["by"], waitMs: done["waitMs"], reason },
      `${what}: ${reason}`,
    );
  },
});

/** Reasons that limit only this proposal, not trimming as a whole. */
const GOES_ON: readonly string[] = ["count", "trim", "proposals", "commit"];
const AGAIN_MS = 50;
/**
 * Timeout for fetching the reason. The trim is done by then, so a hung node must not delay the
 * result.
 */
const REASON_MS = 1_000;

/** Within this time, a recent write is in every store and the leader knows it. */
const APPLIED_MS = 2_500;

/** The leader's status (empty if there is no leader), and the nodes that answered. */
async function askLeader(
  cluster: ClientCluster,
  timeoutMs: number,
): Promise<{ readonly status: Fields; readonly present: readonly unknown[] }> {
  const statuses = (await askNodes(cluster, "/status", Math.min(timeoutMs, REASON_MS))).flatMap(
    ({ value }) => (value === null ? [] : [value]),
  );
  return {
    status: statuses.find(({ paxos }) => fieldsOf(paxos)["phase"] === "leading") ?? {},
    present: statuses.map(({ id }) => id),
  };
}

/**
 * Waits while a running node's store holds trimming back. A stopped node's store will not advance.
 */
async function untilApplied(cluster: ClientCluster, withinMs: number): Promise<void> {
  for (
    const untilMs = performance.now() + withinMs;
    performance.now() < untilMs;
    await Bun.sleep(AGAIN_MS)
  ) {
    const { status, present } = await askLeader(cluster, withinMs);
    const { by } = fieldsOf(fieldsOf(status["paxos"])["trim"]);
    if (by !== "apply" && !present.includes(by)) return;
  }
}

/** Why trimming goes no further, by the leader's status. */
export function reasonOf({ by, waitMs }: Fields, status: Fields): string {
  switch (by) {
    case "keep":
      return "the newest versions are kept";
    case "hold":
      return holdsOf(status) || "trimming is held for an unknown node";
    case "new-leader":
      return `a new leader does not trim for ${Math.ceil(Number(waitMs) / 1_000)} s, as the previous leader's holds may still be live`;
    case "apply":
      return "the leader has not applied more";
    case "commit":
      return "the leader is writing earlier trims to its store";
    case "count":
      return "one proposal cannot trim more";
    case "trim":
      return "a trim is under way";
    case "proposals":
      return "proposals are under way";
    default:
      return `member ${by} has not caught up further`;
  }
}

function holdsOf(status: Fields): string {
  const holds = fieldsOf(status["sync"])["holds"];
  if (!Array.isArray(holds)) return "";
  return holds
    .map(fieldsOf)
    .map(
      (hold) =>
        `held from ${hold["lowest"]} on for ${hold["for"]}, ${hold["phase"]}, ${Math.ceil(Number(hold["leftMs"]) / 1_000)} s left unless renewed`,
    )
    .join("; ");
}

export const paxosCommands = [status, trim];
