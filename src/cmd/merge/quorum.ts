/**
 * Explains the merge's quorum in words (docs/design/log.md): the two readings of the quorum
 * formula, the size that each backupquorum would sign, and which secondary the next head waits for.
 * Pure; the formula itself is the signer's `signableSize`.
 */
import { signableSize } from "../../engine/log/merge/publish/choose.ts";

export type QuorumSizes = {
  readonly currentSize: number;
  readonly positions: readonly { readonly secondary: string; readonly size: number }[];
};

export type QuorumEvaluation = {
  readonly k: number;
  /** The signable size, `desc([currentsize, …positions])[k]`. It is null if k exceeds the number of secondaries. */
  readonly size: number | null;
  readonly formula: string;
  /** The secondaries that have verified at least `size` entries. */
  readonly counted: readonly string[];
  /** The size that the formula gives without the primary, which would require one more copy. For display only. */
  readonly otherReading: number | null;
  readonly otherFormula: string;
};

export type QuorumShortfall = {
  readonly size: number;
  /** How many more secondaries must verify `size` entries. `behind` lists the candidates, nearest first. */
  readonly missingCount: number;
  readonly behind: readonly { readonly secondary: string; readonly toGo: number }[];
};

const desc = (sizes: readonly number[]): number[] => [...sizes].sort((a, b) => b - a);

export function evaluateQuorum(
  { currentSize, positions }: QuorumSizes,
  k: number,
): QuorumEvaluation {
  const sizes = positions.map((each) => each.size);
  const size = signableSize(currentSize, sizes, k);
  const otherReading = desc(sizes)[k] ?? null;
  return {
    k,
    size,
    formula: `desc([${desc([currentSize, ...sizes]).join(", ")}])[${k}]`,
    counted:
      size === null || size === 0
        ? []
        : positions.filter((each) => each.size >= size).map(({ secondary }) => secondary),
    otherReading,
    otherFormula: `desc([${desc(sizes).join(", ")}])[${k}]`,
  };
}

/** Which secondaries must catch up before `wanted` entries can be signed. Null if none must, or if none could help. */
export function quorumShortfall(
  { currentSize, positions }: QuorumSizes,
  k: number,
  wanted: number,
): QuorumShortfall | null {
  if (k > positions.length || wanted > currentSize) return null;
  const behind = positions
    .filter(({ size }) => size < wanted)
    .map(({ secondary, size }) => ({ secondary, toGo: wanted - size }));
  const missingCount = k - (positions.length - behind.length);
  return missingCount <= 0
    ? null
    : {
        size: wanted,
        missingCount,
        behind: behind.sort((a, b) => a.toGo - b.toGo || (a.secondary < b.secondary ? -1 : 1)),
      };
}

/** The next size that one more secondary would make signable: the smallest one above what can be signed now. */
export function nextSignableSize(
  { currentSize, positions }: QuorumSizes,
  signable: number,
): number | null {
  const above = [currentSize, ...positions.map(({ size }) => size)].filter(
    (size) => size > signable,
  );
  return above.length === 0 ? null : Math.min(...above);
}

/** Formats what the next head waits for, such as `To sign 90, s2 must verify 20 more.` */
export function quorumShortfallText({ size, missingCount, behind }: QuorumShortfall): string {
  const nearest = behind.slice(0, missingCount);
  const names = nearest
    .map(({ secondary, toGo }) => `${secondary} must verify ${toGo} more`)
    .join(" and ");
  const others = behind.slice(missingCount).map(({ secondary, toGo }) => `${secondary} ${toGo}`);
  return `To sign ${size}, ${names}${others.length === 0 ? "" : ` (or ${others.join(", or ")})`}.`;
}
