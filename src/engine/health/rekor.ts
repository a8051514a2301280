/**
 * What `cairn doctor` finds about a Rekor log, or about a log that should be one (docs/sigstore.md).
 */
import type { CheckFinding, Survey, SurveyedNode } from "./machines.ts";

/** A host name or an IPv4 address, as the host of a URL spells it. */
const HOST = /^[a-z0-9._-]+$/;

export function rekorFindings({ nodes }: Pick<Survey, "nodes">): CheckFinding[] {
  const inState = (state: string): SurveyedNode[] =>
    nodes.filter(({ facts }) => facts?.logKind?.state === state);
  const found = inState("occupied").map(
    ({ id }): CheckFinding => ({
      node: id,
      problem: "log.rekor is ignored, since the log has other entries or audited buckets",
      gist: "the log cannot become a Rekor log",
      fix: "remove the setting, and found another cluster for Sigstore's entries",
    }),
  );
  const waitsFor = new Set(
    inState("switching").flatMap(({ facts }) => facts?.logKind?.waitsFor ?? []),
  );
  if (waitsFor.size > 0)
    found.push({
      node: null,
      problem: `the switch to a Rekor log waits for ${[...waitsFor].join(", ")}, and nodes with log.rekor take no entries until then`,
      gist: "the switch to a Rekor log is unfinished",
      fix: "start every member with `--log-kind rekor`, or else with `--log-kind plain`",
    });
  const origin = [...inState("rekor"), ...inState("switching")][0]?.status?.log?.origin;
  if (origin !== undefined && !HOST.test(origin))
    found.push({
      node: null,
      problem: `the origin of the Rekor log is ${origin}, but cosign needs it to be the host of the log's URL`,
      gist: "the Rekor log's origin is not a host name",
      fix: "found the cluster again with `--log-origin HOST`, or restore a backup with `--new-log HOST`",
    });
  return found;
}
