/**
 * The key `zones=` of a world, which names the zone of each node in order.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { ZONE_PATTERN, ZONE_SYNTAX } from "../../base/zones.ts";
import { assignZonesRequest } from "../../sim/seeds/zones.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import type { ClientCall } from "../../sim/world/process.ts";
import { runFor } from "../../sim/world/steer.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import type { VerbArgs } from "./words.ts";

export const ZONES_USAGE = "[zones=x,y,z]";
/** After this time every node has the new cluster map. */
const SPREAD_MS = 1_000;

export function readZonesArg(words: VerbArgs, nodeCount: number): readonly string[] {
  const zones = words.key("zones")?.split(",") ?? [];
  if (zones.length > 0 && zones.length !== nodeCount)
    throw words.refuse(
      `zones has ${zones.length} names, expected one for each of ${nodeCount} nodes`,
    );
  const wrong = zones.find((zone) => !ZONE_PATTERN.test(zone));
  if (wrong !== undefined) throw words.refuse(`invalid zone "${wrong}": expected ${ZONE_SYNTAX}`);
  return zones;
}

/** Assigns the nodes to zones. The cluster must have a leader. */
export function placeInZones(
  world: AnyWorld & { request(node: NodeId, body: WireRequest): ClientCall<Answer> },
  ids: readonly NodeId[],
  zones: readonly string[],
): void {
  if (zones.length === 0) return;
  const call = world.request(ids[0] as NodeId, assignZonesRequest(ids, zones));
  runFor(world, SPREAD_MS);
  const answer = call.body;
  if (answer === null || answer.kind === "refused")
    throw new EngineError("PARSE", `zones: ${answer?.text ?? "the cluster did not answer"}`);
}
