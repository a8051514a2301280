/**
 * Chooses the size that may be signed: `desc([currentsize, …positions])[k]`, zero-based
 * (docs/design/log.md). Also reports how each position counts and which secondary the next head
 * waits for. Pure; shared by `merge explain` and the signer.
 */

import { equalBytes, toHex } from "../../../base/bytes.ts";
import type { Snapshot } from "../../../base/effects.ts";
import type { NodeId } from "../../../base/ids.ts";
import { LogReader } from "../../format/reader.ts";
import type { MergeConfig } from "../config.ts";
import { readCurrentSize, readOtherZones, readPosition } from "../files.ts";
import { readEdge } from "../records.ts";

export type SecondaryPosition = {
  readonly secondary: NodeId;
  /** The secondary's verified size, or 0 if its position file is missing, unreadable or does not match the tree. */
  readonly size: number;
  readonly timeMs: number | null;
  /** Why the secondary's position file exists but is ignored, or null. */
  readonly why: string | null;
};

export type SignSizeChoice = {
  /** The size in `currentsize`, or 0 if the file is unreadable or does not match the tree. */
  readonly currentSize: number;
  readonly currentWhy: string | null;
  readonly standings: readonly SecondaryPosition[];
  readonly k: number;
  /** The size that may be signed. */
  readonly size: number;
  /** If `size` is lower than the formula gives, the secondaries in other zones that it waits for. */
  readonly awaited: readonly NodeId[];
  /**
   * `desc(positions)[k]`, the formula without the primary. It is shown but not used. Null if k is
   * at least the number of secondaries.
   */
  readonly otherReading: number | null;
  /** Secondaries whose verified size is at least `size`. */
  readonly counted: readonly NodeId[];
  /** How many more of `behind` must verify `currentSize` before it can be signed. */
  readonly missingCount: number;
  readonly behind: readonly NodeId[];
};

const desc = (sizes: readonly number[]): number[] => [...sizes].sort((a, b) => b - a);

/** The largest size that the primary and `k` secondaries all have, or null with fewer than `k` positions. */
export function signableSize(
  currentSize: number,
  positions: readonly number[],
  k: number,
): number | null {
  return desc([currentSize, ...positions])[k] ?? null;
}

export function chooseSignSize(
  snap: Snapshot,
  config: MergeConfig,
  k: number = config.backupquorum,
): SignSizeChoice {
  const reader = new LogReader(snap, config.log);
  const { currentSize, currentWhy } = readCurrent(snap, config, reader);
  const standings = config.secondaries.map((secondary) =>
    standing(snap, config, reader, secondary, currentSize),
  );
  const sizes = standings.map((each) => each.size);
  const byQuorum = signableSize(currentSize, sizes, k) ?? 0;
  const elsewhere = k === 0 ? [] : readOtherZones(snap, config);
  const far = standings.filter(({ secondary }) => elsewhere.includes(secondary));
  const size =
    far.length === 0 ? byQuorum : Math.min(byQuorum, Math.max(...far.map((each) => each.size)));
  const behind = standings.filter((each) => each.size < currentSize).map((each) => each.secondary);
  return {
    currentSize,
    currentWhy,
    standings,
    k,
    size,
    awaited: size < byQuorum ? far.map(({ secondary }) => secondary) : [],
    otherReading: desc(sizes)[k] ?? null,
    counted: standings
      .filter((each) => each.size >= size && size > 0)
      .map((each) => each.secondary),
    missingCount: Math.max(0, k - (standings.length - behind.length)),
    behind,
  };
}

/** Reads the `currentsize` file. It counts as 0 if it is ahead of the tree or has another root. */
function readCurrent(
  snap: Snapshot,
  config: MergeConfig,
  reader: LogReader,
): Pick<SignSizeChoice, "currentSize" | "currentWhy"> {
  const current = readCurrentSize(snap, config);
  if (current.kind !== "ok") return { currentSize: 0, currentWhy: current.why };
  const { size, root } = current.value;
  const edgeSize = readEdge(snap, config.log).size;
  if (size > edgeSize)
    return {
      currentSize: 0,
      currentWhy: `currentsize says ${size}, the order ends at ${edgeSize}`,
    };
  const mine = reader.rootAt(size);
  if (equalBytes(mine, root)) return { currentSize: size, currentWhy: null };
  return {
    currentSize: 0,
    currentWhy: `currentsize ${size} names root ${toHex(root)}, ours is ${toHex(mine)}`,
  };
}

function standing(
  snap: Snapshot,
  config: MergeConfig,
  reader: LogReader,
  secondary: NodeId,
  currentSize: number,
): SecondaryPosition {
  const file = readPosition(snap, config, secondary);
  if (file.kind !== "ok")
    return { secondary, size: 0, timeMs: null, why: file.kind === "missing" ? null : file.why };
  const { size, root, timeMs } = file.value;
  if (size > currentSize)
    return {
      secondary,
      size: 0,
      timeMs,
      why: `position ${size} is above currentsize ${currentSize}`,
    };
  const mine = reader.rootAt(size);
  if (!equalBytes(mine, root))
    return {
      secondary,
      size: 0,
      timeMs,
      why: `position ${size} names root ${toHex(root)}, ours is ${toHex(mine)}`,
    };
  return { secondary, size, timeMs, why: null };
}

/** Formats the computation of the signable size, with its numbers, as one line for operators. */
export function quorumFormula(choice: SignSizeChoice): string {
  const sizes = desc([choice.currentSize, ...choice.standings.map((each) => each.size)]);
  const left = `desc([${sizes.join(", ")}])[${choice.k}]`;
  if (choice.awaited.length === 0) return `${left} = ${choice.size}`;
  return `${left} = ${sizes[choice.k]}, but ${choice.size} in another zone (${choice.awaited.join(" or ")})`;
}
