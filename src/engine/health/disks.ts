/**
 * The part of the health model that judges a node's data disks (docs/deployment.md). Pure.
 */
import { shellQuote, sizeText } from "../base/text.ts";
import { isLowOnInodes, usableInodes } from "../host/disks.ts";
import type { DiskOverview, Problem } from "./overview.ts";
import { dataDiskAdvice, INODES_FIX, type StoredBytes } from "./space.ts";

const GIVE_UP =
  "to give up its data instead, put it back in [data] dirs, and take it off again ten seconds later";

export function diskProblems(
  node: string,
  disks: readonly DiskOverview[],
  holdings: StoredBytes = { chunkBytes: null, mirrorBytes: 0 },
): Problem[] {
  const hasRoom = disks.some(({ state }) => state === "ok");
  return disks.flatMap((disk): Problem[] => {
    const { dir, state, reason, isSeparate, freeBytes, totalBytes, sameAs, isStranded } = disk;
    const problem = (what: string, fix: string, condition: string = state): Problem[] => {
      const text = `the disk ${dir} of node ${node} ${what}`;
      const gist = `a data disk of node ${node} is ${condition}`;
      return isStranded === true
        ? [
            {
              check: "disk",
              node,
              text: `${text}; it is not empty yet`,
              gist,
              fix: `${fix}; ${GIVE_UP}`,
            },
          ]
        : [{ check: "disk", node, text, gist, fix }];
    };
    const use = `\`cairn node use-disk ${shellQuote(node)} ${shellQuote(dir)}\``;
    const addDisk = "add a disk to [data] dirs";
    switch (state) {
      case "missing":
        return problem(`is missing: ${reason}`, `mount it; if it was replaced, run ${use}`);
      case "foreign":
        return problem(
          `is not used: ${reason}`,
          sameAs === undefined
            ? "mount the right disk, or correct [data] dirs; if nobody needs its data, erase it"
            : `do not erase it, since its files may be those of ${sameAs}; correct [data] dirs, or stop the node and remove the link or the second mount`,
        );
      case "failed":
        return problem(
          `has failed: ${reason}`,
          `check the kernel's log, and that the node's user may write there; repair or replace the disk, and run ${use}`,
        );
      case "stalled":
        return problem(`is stalled: ${reason}`, "check the disk and the kernel's log");
      case "full": {
        const free = `${sizeText(freeBytes ?? 0)} of ${sizeText(totalBytes ?? 0)} are free`;
        // For a folder in the node's directory, this is already reported as a problem of the node.
        if (!isSeparate) return [];
        return problem(
          `is full: ${reason ?? free}`,
          usableInodes(disk) <= 0 ? INODES_FIX : dataDiskAdvice(holdings),
        );
      }
      case "ok": {
        if (!isSeparate || !isLowOnInodes(disk)) return [];
        const what = `has ${disk.freeInodes} of ${disk.totalInodes} inodes free, and will soon take no new data`;
        return problem(what, INODES_FIX, "low on inodes");
      }
      case "emptying":
        return hasRoom ? [] : problem("cannot be emptied: no other disk has room", addDisk);
      default:
        return [];
    }
  });
}
