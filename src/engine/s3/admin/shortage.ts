/**
 * What `s3 status` says about chunks that lack copies or shards, on real nodes and in the REPL. It takes the
 * statuses of all nodes, since only the node that should have a file knows that the file is damaged or lost.
 */
import { nodesAre } from "../../base/backlog.ts";
import { pluralized } from "../../base/text.ts";
import {
  type ChunkSpreads,
  chunkCountOf,
  lacksFilesOn,
  type Spread,
  sparesOf,
} from "../metadata/spread-counts.ts";

type Counted = "version" | "underReplicated" | "lostChunks" | "suspects" | "copyCount";

/** The fields of `GET /s3/status` that count. A node that is not ready omits some. */
export type ChunkStatus = Readonly<Partial<Record<Counted, number | undefined>>> & {
  readonly id: string;
  readonly isMaster: boolean;
  readonly away?: readonly string[] | undefined;
  readonly isRefilling?: boolean | undefined;
  readonly spreads?: ChunkSpreads | undefined;
};

export type ChunkShortage = {
  /** At least this many chunks lack a copy or a shard that can be read now. */
  readonly chunkCount: number;
  /** A sentence for each known cause, the worst first. */
  readonly causes: readonly string[];
};

/** `silent` are the nodes that were asked for their status, and gave none. */
export function chunkShortageOf(
  statuses: readonly ChunkStatus[],
  silent: readonly string[],
): ChunkShortage {
  // Several nodes count the same chunks, so their counts cannot be added.
  const most = (name: Counted): number => Math.max(0, ...statuses.map((each) => each[name] ?? 0));
  const newest = statuses.filter(({ version }) => version === most("version"));
  const {
    spreads,
    copyCount = 0,
    away = [],
  } = newest.find((each) => each.isMaster) ?? newest[0] ?? {};
  const isPresent = (node: string): boolean => !silent.includes(node) && !away.includes(node);
  const lacking = (spreads?.counted ?? []).filter((each) =>
    lacksFilesOn(each, isPresent, copyCount),
  );
  const lostCount = most("lostChunks");
  // The attempts to repair a lost chunk report its files again and again.
  const suspected = statuses
    .filter((each) => each.suspects && !each.lostChunks)
    .map(({ id }) => id);
  const lost = `at least ${pluralized(lostCount, "chunk is", "chunks are")} lost: \`cairn s3 scrub\` names the objects`;
  const unchecked = `readers have found damaged or missing files on ${suspected.join(", ")}, whose repair is still to come`;
  const refilling = statuses.filter(({ isRefilling }) => isRefilling).map(({ id }) => id);
  const uncounted = `${nodesAre(refilling, "still looking for lost files")}, so more chunks may lack one than are counted`;
  return {
    chunkCount: Math.max(
      chunkCountOf(lacking),
      most("underReplicated"),
      lostCount,
      most("suspects"),
    ),
    causes: [
      ...(lostCount > 0 ? [lost] : []),
      ...absenceCauses(lacking, isPresent),
      ...(suspected.length > 0 ? [unchecked] : []),
      ...(refilling.length > 0 ? [uncounted] : []),
    ],
  };
}

function absenceCauses(lacking: readonly Spread[], isPresent: (node: string) => boolean): string[] {
  const absentOf = ({ forms }: Spread): string[] =>
    forms.flatMap(({ nodes }) => nodes).filter((node) => !isPresent(node));
  const affected = lacking.filter((spread) => absentOf(spread).length > 0);
  if (affected.length === 0) return [];
  const absent = [...new Set(affected.flatMap(absentOf))].sort();
  const unreadableCount = chunkCountOf(affected.filter((each) => sparesOf(each, isPresent) < 0));
  const chunks = pluralized(chunkCountOf(affected), "chunk has", "chunks have");
  const cause = `${chunks} files on ${absent.join(", ")}, which ${absent.length === 1 ? "does" : "do"} not answer`;
  return [unreadableCount === 0 ? cause : `${cause}; ${unreadableCount} cannot be read meanwhile`];
}
