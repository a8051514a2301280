/**
 * `cairn kv status`: shows the leader and the versions that each member holds (docs/design/paxos.md).
 * It asks every node for its own view, and shows where the views differ.
 */

import type { NodeStatus } from "../../engine/admin/answers.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import {
  type ClientCluster,
  fetchStatuses,
  throwIfAllFailed,
} from "../../engine/client/cluster.ts";
import { discoverCluster, listedCluster } from "../../engine/client/discover.ts";
import { countdown } from "../../engine/os/pause.ts";
import { trimLimitText } from "../../engine/paxos/trim-limit.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";

const status = command({
  name: "kv status",
  summary: "Show the leader and the versions that each member holds",
  args: [],
  options: [],
  errors: ["UNAVAILABLE", "NOT_FOUND"],
  examples: ["cairn kv status", "cairn kv status --json"],
  async run(ctx) {
    const answers = await fetchStatuses(
      await listedCluster(ctx.cluster),
      ctx.timeoutMs,
      ctx.logLine,
    );
    const rows = answers.map(({ node, value, error }) =>
      error === null
        ? { id: value.id, ...value.paxos, error: null }
        : { id: node.id, error: { code: error.code, message: error.message } },
    );
    // Take the voters from the most advanced node. A new node believes its config, where it votes
    // already.
    const [newest] = answers
      .flatMap(({ value }) => value?.paxos ?? [])
      .sort((a, b) => b.last - a.last);
    const table = answers.map(({ node, value, error }) => {
      if (error !== null) return [node.id, error.code];
      const { id, paxos } = value;
      const isVoteless =
        paxos !== null &&
        (paxos.voteless !== null ||
          !paxos.isMember ||
          newest?.members.includes(id) === false ||
          paxos.nonVoters.includes(id) ||
          paxos.phase === "syncing");
      // Only the leader decides trimming, so only it reports that.
      const trim = paxos?.trim
        ? `to ${paxos.trim.next}: ${leaderLimitText(paxos.trim, value)}`
        : "-";
      return [id, ...COLUMNS.map((name) => paxos?.[name] ?? "-"), isVoteless ? "no" : "yes", trim];
    });
    await ctx.answer(
      rows,
      formatTable([
        ["NODE", "PHASE", "LEADER", "ROUND", "FIRST", "LAST", "APPLIED", "VOTES", "TRIM"],
        ...table,
      ]),
    );
    for (const { node, value } of answers) warnIfNotVoting(ctx, node.id, value);
    throwIfAllFailed(answers);
  },
});

/** Warns about a node that does not vote. It still reports ready, since all works until another member fails. */
export function warnIfNotVoting(
  { logLine }: Pick<Context, "logLine">,
  id: string,
  status: NodeStatus | null,
): void {
  const why = status?.paxos?.voteless;
  if (why != null)
    logLine(
      `the vote of ${id} is not counted: ${why}; stop it, then run \`cairn node replace ${id}\`, or \`cairn node add ${id}\` if it was removed`,
    );
}

const COLUMNS = ["phase", "leader", "round", "first", "last", "applied"] as const;

const trim = command({
  name: "debug paxos trim",
  summary: "Trim old versions now, and show why the rest are kept",
  args: [],
  options: [],
  errors: ["PAXOS_NO_QUORUM", "PAXOS_OUTCOME_UNKNOWN", "NOT_READY", "UNAVAILABLE", "NOT_FOUND"],
  examples: ["cairn debug paxos trim", "cairn debug paxos trim --json"],
  async run(ctx) {
    const cluster = await discoverCluster(ctx.cluster);
    const leftMs = countdown(ctx.timeoutMs);
    await untilApplied(cluster, Math.min(APPLIED_MS, ctx.timeoutMs / 4));
    let done = await requestCluster(cluster, "POST /paxos/trim", leftMs());
    const from = done.first;
    let versions = done.version === 0 ? [] : [done.version];
    // Repeat, since one proposal trims a limited number of versions, and none while others are in
    // flight.
    while (GOES_ON.includes(done.by) && leftMs() > 1) {
      if (done.version === 0) await Bun.sleep(AGAIN_MS);
      done = await requestCluster(cluster, "POST /paxos/trim", leftMs());
      if (done.version !== 0) versions = [...versions, done.version];
    }
    const reason = leaderLimitText(done, (await fetchLeaderStatus(cluster, ctx.timeoutMs)).status);
    const { next } = done;
    const what =
      next > from
        ? `trimmed [${from}, ${next}) in version ${versions.join(", ")}`
        : `nothing was trimmed, the oldest version is still ${from}`;
    await ctx.answer(
      { first: from, next, versions, by: done.by, waitMs: done.waitMs, reason },
      `${what}: ${reason}`,
    );
  },
});

/** The limits on a trim that are temporary, so that another request may trim more. */
const GOES_ON: readonly string[] = ["count", "trim", "proposals", "commit"];
const AGAIN_MS = 50;
/** The timeout for fetching the leader's status. It is short, so that a hung node cannot delay the result. */
const REASON_MS = 1_000;

/** How long `debug paxos trim` first waits for all running nodes to apply recent writes. */
const APPLIED_MS = 2_500;

/** The leader's status (null if there is no leader), and the nodes that answered. */
async function fetchLeaderStatus(
  cluster: ClientCluster,
  timeoutMs: number,
): Promise<{ readonly status: NodeStatus | null; readonly present: readonly string[] }> {
  const statuses = (await fetchStatuses(cluster, Math.min(timeoutMs, REASON_MS))).flatMap(
    ({ value }) => (value === null ? [] : [value]),
  );
  return {
    status: statuses.find(({ paxos }) => paxos?.phase === "leading") ?? null,
    present: statuses.map(({ id }) => id),
  };
}

/** Waits until trimming is no longer limited by a running node that has yet to apply versions. */
async function untilApplied(cluster: ClientCluster, withinMs: number): Promise<void> {
  for (
    const untilMs = performance.now() + withinMs;
    performance.now() < untilMs;
    await Bun.sleep(AGAIN_MS)
  ) {
    const { status, present } = await fetchLeaderStatus(cluster, withinMs);
    const by = status?.paxos?.trim?.by ?? "";
    if (by !== "apply" && !present.includes(by)) return;
  }
}

/** Explains why the leader cannot trim more, and names the holders that its status lists. */
export const leaderLimitText = (
  trim: Parameters<typeof trimLimitText>[0],
  status: NodeStatus | null,
): string => (trim.by === "hold" && holdsOf(status)) || trimLimitText(trim);

function holdsOf(status: NodeStatus | null): string {
  return (status?.sync?.holds ?? [])
    .map(
      (hold) =>
        `held from ${hold.lowest} on for ${hold.for}, ${hold.phase}, ${Math.ceil(hold.leftMs / 1_000)} s left unless renewed`,
    )
    .join("; ");
}

export const paxosCommands = [status, trim];
