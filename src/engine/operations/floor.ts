/**
 * The release floor (docs/design/releases.md): nodes and commands work only with nodes of the previous
 * release or a later one. Between nodes, the greeting of each link tells the release.
 */
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { FLOOR_FORMAT, RELEASE_FORMAT } from "../paxos/cluster/finalized.ts";
import { LINK_PURPOSES, type LinkUse } from "../wire/link-messages.ts";
import type { Answer, RequestOf, WireRequest } from "../wire/messages.ts";

/** The previous release, whose number on the wire is `FLOOR_FORMAT`, and the one before it. */
const [FLOOR_RELEASE, REFUSED_RELEASE] = ["0.10.0", "0.9.0"];
const STEP = `upgrade every node to ${FLOOR_RELEASE} first, or stop all nodes and upgrade them together`;

/** The error for a node that is below the floor. */
export const belowFloorError = (node: string): EngineError =>
  new EngineError("OLD_RELEASE", `${node} runs ${REFUSED_RELEASE} or older: ${STEP}`);

/** Whether the `version` in a node's status, such as `cairn 1.2.3 (…)`, is below the floor. A run from source has 0.0.0. */
export const isBelowFloor = (version: string): boolean =>
  Bun.semver.satisfies(version.split(" ")[1] ?? "0.0.0", `>0.0.0 <${FLOOR_RELEASE}`);

/** Whether the release's number in a header is at the floor or above. Older releases send none. */
export const isAcceptedRelease = (header: string | null): boolean => Number(header) >= FLOOR_FORMAT;

/** Throws OLD_RELEASE if an empty node could not read the cluster's `format`. One that tells no release is below the floor. */
export function mustReadFormat(node: string, release: number | undefined, format: number): void {
  if (release === undefined) throw belowFloorError(node);
  if (release < format)
    throw new EngineError(
      "OLD_RELEASE",
      `${node} runs ${FLOOR_RELEASE}, which cannot read this cluster's data: start it with the members' release`,
    );
}

export const greetingOf = ({ purpose, lane }: LinkUse): WireRequest => ({
  kind: "link.greeting",
  release: RELEASE_FORMAT,
  floor: FLOOR_FORMAT,
  purpose,
  lane,
});

export const WELCOME: Answer = { kind: "link.welcome", release: RELEASE_FORMAT };

/**
 * Returns the use of a link that `self` has been greeted on, or its refusal. This end applies the floors
 * of both nodes, so that the caller can send requests without waiting for the answer.
 */
export function judgeGreeting(
  self: NodeId,
  caller: NodeId,
  { release, floor, purpose: told, lane }: RequestOf<"link.greeting">,
): LinkUse | EngineError {
  if (release < FLOOR_FORMAT) return belowFloorError(caller);
  if (RELEASE_FORMAT < floor)
    return new EngineError(
      "OLD_RELEASE",
      `${self} runs release ${RELEASE_FORMAT} of the links, and ${caller} needs ${floor} or later`,
    );
  const purpose = LINK_PURPOSES.find((each) => each === told);
  if (purpose !== undefined) return { purpose, lane };
  return new EngineError("UNKNOWN_REQUEST", `${self} has no links for ${JSON.stringify(told)}`);
}
