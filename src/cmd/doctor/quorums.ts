/**
 * What `cairn doctor` says about quorum margins. A margin of 0 is a finding, unless the service has
 * only one node and so was never meant to have any.
 */
import { quorumFix, quorumText } from "../../engine/health/quorums.ts";
import type { Found } from "./machines.ts";
import type { Survey } from "./survey.ts";

export function quorums({ health }: Survey): Found[] {
  return health.quorums.flatMap((quorum) => {
    const { members, unknown, loss } = quorum;
    // A member whose state is unknown is a finding of its own.
    const margin = quorum.margin + unknown.length;
    if (margin > 0 || (margin === 0 && members.length === 1)) return [];
    const effect = margin < 0 ? `so ${loss}` : `so after one more failure ${loss}`;
    return { node: null, problem: `${quorumText(quorum)}, ${effect}`, fix: quorumFix(quorum) };
  });
}
