/**
 * Computes what would be lost with the disks of some nodes: which signed entries, unsigned entries
 * and receipts, and who would still have the bytes. It is a pure function of the nodes' reports. A
 * copy counts as far as it was verified, and an unreachable node's disk counts as intact. An
 * unsigned entry is safe while one storage node that promised it remains.
 */
import { EngineError } from "../../base/errors.ts";
import type { MergeView, PrimaryView } from "./view.ts";

/** A range `[from, to)` of log entries. */
type Range = { readonly from: number; readonly to: number };

export type LogLossReport = {
  readonly burned: readonly string[];
  /** The remaining nodes that have every signed entry. */
  readonly keepers: readonly string[];
  /** The signed entries that are lost, or null if none is. */
  readonly signedLost: Range | null;
  /**
   * The sequenced but unsigned entries that no surviving node has in its log. A storage node that has
   * them submits them again under the old receipts.
   */
  readonly unsignedLost: Range | null;
  /** Whether so many storage nodes are lost that an unmerged entry with a receipt may be gone. */
  readonly receiptsBroken: boolean;
  readonly storagesLost: readonly string[];
  readonly storagequorum: number | null;
  /** The nodes that have every signed entry, all of which must be lost to lose one. Empty if nothing is signed. */
  readonly smallest: readonly string[];
};

/** How much of the log each node has, including the entries' bytes. */
export function logSizeByNode(
  { nodes, primary }: MergeView,
  merge: PrimaryView,
): ReadonlyMap<string, number> {
  return new Map(
    nodes.map(({ id, publishedSize }) => {
      const position = merge.standings.find(({ secondary }) => secondary === id)?.size ?? 0;
      return [id, Math.max(id === primary ? merge.currentSize : 0, position, publishedSize ?? 0)];
    }),
  );
}

export function assessLogLoss(
  view: MergeView,
  merge: PrimaryView,
  burned: readonly string[],
): LogLossReport {
  const sizes = [...logSizeByNode(view, merge)];
  const signed = merge.signedSize ?? 0;
  const left = sizes.filter(([id]) => !burned.includes(id));
  const longest = Math.max(0, ...left.map(([, size]) => size));
  const storages = view.nodes.filter(({ roles }) => roles.includes("storage")).map(({ id }) => id);
  const storagesLost = storages.filter((id) => burned.includes(id));
  const { storagequorum } = view;
  const holders = sizes.filter(([, size]) => size >= signed).map(([id]) => id);
  return {
    burned,
    keepers: left.filter(([, size]) => size >= signed).map(([id]) => id),
    signedLost: rangeOf(longest, signed),
    unsignedLost: rangeOf(Math.max(longest, signed), merge.currentSize),
    receiptsBroken:
      storagequorum === null ? storagesLost.length > 0 : storagesLost.length >= storagequorum,
    storagesLost,
    storagequorum,
    smallest: signed === 0 ? [] : holders,
  };
}

const rangeOf = (from: number, to: number): Range | null => (from < to ? { from, to } : null);

export function logLossText(
  {
    burned,
    keepers,
    signedLost,
    unsignedLost,
    receiptsBroken,
    storagesLost,
    storagequorum,
    smallest,
  }: LogLossReport,
  primary: string,
): string {
  const onlyAll =
    smallest.length === 0
      ? "Nothing is signed yet."
      : `Signed entries are lost only if all of these disks are: ${smallest.join(", ")}.`;
  if (burned.length === 0) return onlyAll;
  const promised = storagequorum === null ? "" : `each is on ${storagequorum} storage nodes, `;
  return [
    `If the disks of ${burned.join(", ")} were lost:`,
    `  signed    ${signedLost === null ? `nothing is lost, ${keepers.join(", ")} ${keepers.length === 1 ? "has" : "have"} it all` : `entries ${rangeText(signedLost)} are lost`}`,
    `  unsigned  ${unsignedLost === null ? "nothing is lost" : `entries ${rangeText(unsignedLost)} lose their place in the order${receiptsBroken ? "" : ", and are merged again from the storage nodes"}`}`,
    `  receipts  ${receiptsBroken ? "may be broken for entries that no remaining node has ordered" : "none is broken"}: ${promised}${storagesLost.length} of them lost`,
    ...(burned.includes(primary)
      ? [`  signing   stops: ${primary} is the primary, and the log's key was in its directory`]
      : []),
    onlyAll,
  ].join("\n");
}

const rangeText = ({ from, to }: Range): string =>
  to === from + 1 ? `${from}` : `${from} to ${to - 1}`;

/** Parses the node names of `--burn`. Throws UNKNOWN_NODE. */
export function parseBurnOption(words: string, { nodes }: MergeView): string[] {
  const ids = words === "none" ? [] : [...new Set(words.split(","))];
  for (const id of ids)
    if (!nodes.some((node) => node.id === id))
      throw new EngineError(
        "UNKNOWN_NODE",
        `--burn ${id}: unknown node; the nodes are ${nodes.map((node) => node.id).join(", ")}`,
      );
  return ids;
}
