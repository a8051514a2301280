/**
 * `cairn log status` and `cairn merge explain`: each node's progress, the size that the quorum
 * formula allows under its two readings, and which nodes the next head waits for. Both only read
 * `/status`.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { REAL_ADMIN_DEPS } from "../../engine/calls/task-deps.ts";
import { fetchStatuses, namedNode } from "../../engine/client/cluster.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { mustBeMainLog } from "../../engine/client/log/client.ts";
import { toPromise } from "../../engine/host/task.ts";
import { owedPublications, stepsAwaited } from "../../engine/log/api/backlog.ts";
import { assessLogLoss, logLossText, parseBurnOption } from "../../engine/operations/log/burn.ts";
import {
  fetchMergeView,
  type MergeView,
  mergeViewOf,
  type PrimaryView,
  requirePrimaryView,
} from "../../engine/operations/log/view.ts";
import { POLL_TIMEOUT_MS, pollAndDisplay } from "../cli/live-block.ts";
import { command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { logOption, nodeOption } from "../log/options.ts";
import { drawMerge, paintColours, paintPlain } from "./picture.ts";
import {
  evaluateQuorum,
  nextSignableSize,
  type QuorumEvaluation,
  type QuorumShortfall,
  type QuorumSizes,
  quorumShortfall,
  quorumShortfallText,
} from "./quorum.ts";

const WATCH_EVERY_MS = 200;
/** The age of a lagging secondary's position is shown once the position has not moved for this long. */
const OLD_MS = 5_000;
/** The width without a terminal, so that the output is the same everywhere. */
const PIPE_COLUMNS = 100;

export const mergeStatus = command({
  name: "log status",
  summary: "Show each node's progress in the log and what the next head waits for",
  args: [],
  options: [
    { ...nodeOption, description: "show only this node's progress" },
    logOption,
    {
      name: "watch",
      type: "flag",
      description: "redraw on every change until interrupted; in a pipe, print one line per change",
    },
  ],
  errors: ["UNAVAILABLE", "NOT_FOUND", "UNKNOWN_NODE"],
  examples: ["cairn log status", "cairn log status --watch", "cairn log status --json"],
  async run(ctx) {
    const cluster = await discoverCluster(ctx.cluster);
    mustBeMainLog(ctx.options.log, cluster.name);
    const { node } = ctx.options;
    const shownId = node === undefined ? null : namedNode(cluster, node).id;
    // The other nodes are still asked, since only the primary knows how far this one has come.
    const narrowed = (view: MergeView): MergeView => ({
      ...view,
      nodes: view.nodes.filter(({ id }) => id === (shownId ?? id)),
    });
    if (!ctx.options.watch) {
      const view = narrowed(
        await toPromise(fetchMergeView({ ...REAL_ADMIN_DEPS, cluster, timeoutMs: ctx.timeoutMs })),
      );
      return ctx.answer(
        statusRow(view),
        [logStatusTitle(view), ...drawMerge(view, { columns: PIPE_COLUMNS })].join("\n"),
      );
    }
    const paint = process.env["NO_COLOR"] ? paintPlain : paintColours;
    await pollAndDisplay(ctx, WATCH_EVERY_MS, async (columns) => {
      // Keep watching even if no node answers, since they may come back.
      const view = narrowed(
        mergeViewOf(await fetchStatuses(cluster, Math.min(ctx.timeoutMs, POLL_TIMEOUT_MS))),
      );
      const row = statusRow(view);
      return {
        lines: [logStatusTitle(view), ...drawMerge(view, { columns, paint })],
        row,
        text: changeLine(view),
        state: JSON.stringify(row),
      };
    });
  },
});

export function logStatusTitle(view: MergeView): string {
  const { origin, epoch, primary, merge } = view;
  return `log ${origin ?? "unknown"}   primary ${primary ?? "unknown"}   epoch ${epoch ?? "unknown"}${merge === null ? "" : `   ${gateText(merge, view)}`}`;
}

function gateText(merge: PrimaryView, view: MergeView): string {
  const { gate, latch } = merge;
  if (latch !== null) return `latched by ${latch.code}`;
  if (gate === null || !gate.open) return shutText(merge, view);
  return gate.floor === 0 ? "gate open" : `gate open from ${gate.floor}`;
}

/** Explains why the primary does not sign yet: secondaries must first show that its directory is not an old copy. */
function shutText({ standings, k }: PrimaryView, { primary, nodes }: MergeView): string {
  const own = nodes.find(({ id }) => id === primary)?.verifiedSize ?? null;
  const ahead = nodes.find(({ verifiedSize }) => own !== null && (verifiedSize ?? 0) > own);
  if (ahead !== undefined)
    return `gate shut, MERGE_BEHIND_SECONDARY: the log of ${primary} ends at ${own}, ${ahead.id} has verified ${ahead.verifiedSize}`;
  const silent = standings
    .filter(({ secondary }) => nodes.some(({ id, error }) => id === secondary && error !== null))
    .map(({ secondary }) => secondary);
  const whom =
    silent.length === 0
      ? ""
      : `: ${k} secondaries must answer after the primary's start, no answer from ${silent.join(", ")}`;
  return `gate not opened yet${whom}`;
}

/** Summarises the state in one line, for output to a pipe. */
function changeLine({ merge, nodes }: MergeView): string {
  const served = nodes
    .map(
      ({ id, error, publishedSize }) =>
        `${id} ${error === null ? (publishedSize ?? "none") : error.code}`,
    )
    .join(", ");
  const damaged = nodes.filter(({ damage }) => damage !== undefined).map(({ id }) => id);
  const end = `served ${served}${damaged.length === 0 ? "" : `; damaged ${damaged.join(", ")}`}`;
  if (merge === null) return `primary silent; ${end}`;
  const positions = merge.standings.map(({ secondary, size }) => `${secondary} ${size}`).join(", ");
  const reading = evaluateQuorum(sizesOf(merge), merge.k);
  return `current ${merge.currentSize}; positions ${positions || "none"}; ${reading.formula} = ${reading.size ?? "impossible"}; signed ${merge.signedSize ?? "none"}; ${end}`;
}

function statusRow(view: MergeView): object {
  const { merge } = view;
  const shared = { log: view.origin, primary: view.primary, epoch: view.epoch, nodes: view.nodes };
  if (merge === null) return { ...shared, merge: null };
  const sizes = sizesOf(merge);
  const { size, formula, counted, otherReading } = evaluateQuorum(sizes, merge.k);
  const { currentSize, signedSize, k, standings, latch, gate, notes, publish } = merge;
  const { witnesses, withheld } = merge;
  return {
    ...shared,
    merge: {
      currentSize,
      signedSize,
      k,
      size,
      formula,
      counted,
      otherReading,
      standings,
      waits: nextWait(sizes, k, size),
      latch,
      gate,
      notes,
      ...(publish === undefined ? {} : { publish }),
      ...(witnesses === undefined ? {} : { witnesses }),
      ...(withheld === undefined ? {} : { withheld }),
    },
  };
}

export const mergeExplain = command({
  name: "merge explain",
  summary: "Explain which size can be signed and which secondaries lag",
  args: [],
  options: [
    logOption,
    { name: "k", type: "count", value: "N", description: "as if backupquorum were N" },
    {
      name: "burn",
      type: "string",
      value: "NODE,…",
      description:
        "show what would be lost with the disks of these nodes; `none` shows which disks it would take to lose signed entries",
    },
  ],
  errors: ["UNAVAILABLE", "NOT_FOUND", "MERGE_QUORUM_IMPOSSIBLE", "UNKNOWN_NODE", "BAD_OPTION"],
  examples: [
    "cairn merge explain",
    "cairn merge explain --k 2 --json",
    "cairn merge explain --burn a,b",
  ],
  async run(ctx) {
    const cluster = await discoverCluster(ctx.cluster);
    mustBeMainLog(ctx.options.log, cluster.name);
    const view = await toPromise(
      fetchMergeView({ ...REAL_ADMIN_DEPS, cluster, timeoutMs: ctx.timeoutMs }),
    );
    const merge = requirePrimaryView(view);
    if (ctx.options.burn !== undefined) {
      if (ctx.options.k !== undefined)
        throw new EngineError("BAD_OPTION", "--burn and --k are mutually exclusive");
      const burned = assessLogLoss(view, merge, parseBurnOption(ctx.options.burn, view));
      return ctx.answer(burned, logLossText(burned, view.primary ?? "primary"));
    }
    const k = ctx.options.k ?? merge.k;
    if (k > merge.standings.length)
      throw new EngineError(
        "MERGE_QUORUM_IMPOSSIBLE",
        `k ${k}: there are only ${merge.standings.length} secondaries`,
      );
    const explained = explainQuorum(view.primary ?? "primary", merge, k, view.nodes);
    const isShut = merge.latch === null && merge.gate?.open !== true;
    await ctx.answer(
      { ...explained, gate: merge.gate },
      `${isShut ? `${shutText(merge, view)}\n` : ""}${quorumExplanationText(explained, Date.now())}`,
    );
  },
});

type Explained = {
  readonly primary: string;
  readonly currentSize: number;
  readonly signedSize: number | null;
  /** The backupquorum being explained, which --k can set to differ from the configured `backupquorum`. */
  readonly k: number;
  readonly backupquorum: number;
  readonly standings: PrimaryView["standings"];
  readonly reading: QuorumEvaluation;
  /** What the secondaries lack before the next size can be signed. `all` is the same for the whole log. */
  readonly next: QuorumShortfall | null;
  readonly all: QuorumShortfall | null;
  readonly each: readonly {
    readonly k: number;
    readonly size: number;
    readonly otherReading: number | null;
    readonly waits: QuorumShortfall | null;
  }[];
  /** The entries that each storage node does not know to be signed, or null if it has not said. */
  readonly storages: readonly { readonly id: string; readonly unsettledCount: number | null }[];
  /** A sentence for each target that lacks signed entries. */
  readonly unpublished: readonly string[];
  readonly notes: readonly string[];
};

/** Everything that `merge explain` prints; pure. */
export function explainQuorum(
  primary: string,
  merge: PrimaryView,
  k: number,
  nodes: MergeView["nodes"] = [],
): Explained {
  const sizes = sizesOf(merge);
  const reading = evaluateQuorum(sizes, k);
  const { currentSize, signedSize, standings, notes } = merge;
  const each = Array.from({ length: standings.length + 1 }, (_, at) => {
    const { size, otherReading } = evaluateQuorum(sizes, at);
    return { k: at, size: size ?? 0, otherReading, waits: quorumShortfall(sizes, at, currentSize) };
  });
  const next = nextWait(sizes, k, reading.size);
  return {
    primary,
    currentSize,
    signedSize,
    k,
    backupquorum: merge.k,
    standings,
    reading,
    next,
    all: quorumShortfall(sizes, k, currentSize),
    each,
    storages: nodes
      .filter(({ roles }) => roles.includes("storage"))
      .map(({ id, unsettledCount = null }) => ({ id, unsettledCount })),
    unpublished: owedPublications(merge).map(
      ({ subject, reason }) => `The publication of ${subject} waits: ${reason}.`,
    ),
    notes,
  };
}

export function quorumExplanationText(explained: Explained, nowMs: number): string {
  const {
    primary,
    currentSize,
    signedSize,
    k,
    backupquorum,
    standings,
    reading,
    next,
    all,
    storages,
    notes,
  } = explained;
  const ageOf = (timeMs: number | null): string =>
    timeMs === null || nowMs - timeMs < OLD_MS ? "" : ` (${formatAge(nowMs - timeMs)} old)`;
  const positions = standings.map(
    ({ secondary, size, timeMs }) =>
      `position.${secondary} ${size}${size < currentSize ? ageOf(timeMs) : ""}`,
  );
  const inForce = k === backupquorum ? "effective" : "hypothetical";
  const formula = `  ${inForce}  ${reading.formula} = ${reading.size}   ${verifiedText(reading)}`;
  const waits = [
    ...stepsAwaited({ currentSize, signedSize, signableSize: reading.size ?? 0, storages }),
    ...(next === null ? [] : [quorumShortfallText(next)]),
    ...(all === null || all.size === next?.size ? [] : [quorumShortfallText(all)]),
    ...explained.unpublished,
  ];
  return [
    [
      `currentsize ${currentSize} ${primary}`,
      ...positions,
      `backupquorum = ${k}${k === backupquorum ? "" : ` (effective: ${backupquorum})`}`,
    ].join("     "),
    formula,
    `signed ${signedSize ?? "nothing yet"}. ${waits.join(" ") || "Nothing waits."}`,
    "",
    eachTable(explained),
    ...notes.map((note) => `note: ${note}`),
  ].join("\n");
}

function eachTable({ each, backupquorum }: Explained): string {
  const rows = each.map(({ k, size, waits }) => [
    `${k}${k === backupquorum ? " *" : ""}`,
    size,
    waits === null
      ? "nobody"
      : `${waits.missingCount} of ${waits.behind.map(({ secondary, toGo }) => `${secondary} (${toGo} to go)`).join(", ")}`,
  ]);
  return formatTable([["K", "SIGNS NOW", "WAITS FOR, TO SIGN ALL"], ...rows]);
}

function verifiedText({ size, counted }: QuorumEvaluation): string {
  if (size === 0) return "nothing to sign";
  if (counted.length === 0) return "no copy needed";
  return counted.length === 1
    ? `1 secondary verified it: ${counted[0]}`
    : `${counted.length} secondaries verified it: ${counted.join(", ")}`;
}

function nextWait(sizes: QuorumSizes, k: number, signable: number | null): QuorumShortfall | null {
  const next = nextSignableSize(sizes, signable ?? 0);
  return next === null ? null : quorumShortfall(sizes, k, next);
}

const sizesOf = ({ currentSize, standings }: PrimaryView): QuorumSizes => ({
  currentSize,
  positions: standings,
});

function formatAge(ageMs: number): string {
  const seconds = Math.round(ageMs / 1_000);
  if (seconds < 120) return `${seconds} s`;
  return seconds < 7_200 ? `${Math.floor(seconds / 60)} min` : `${Math.floor(seconds / 3_600)} h`;
}
