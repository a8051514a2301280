/**
 * Finds what a request of a gateway waits for at the volume's owner.
 */
import type { NodeId } from "../base/ids.ts";
import type { Wait } from "../base/waits.ts";
import { Connection } from "./attach/connection.ts";
import type { TrackedRequest } from "./attach/requests.ts";
import type { Owner } from "./owner/owner.ts";
import { mirrorsObstacle, sessionWaits } from "./owner/waits.ts";

/** The wait of a request, or of a connection that is joining. Null if the owner does not have it. */
export function ownerWaitOf(
  owner: Owner,
  gateway: NodeId,
  asked: TrackedRequest | Connection,
): Wait | null {
  if (owner.state.phase === "attaching") return { ...mirrorsObstacle(owner), leftMs: null };
  for (const session of owner.gateways.sessions.all) {
    if (session.node !== gateway) continue;
    for (const { message, wait } of sessionWaits(owner, session)) {
      const isMeant =
        message.kind === "volume.client-join"
          ? asked instanceof Connection && message.client === asked.number
          : message.request === asked.id;
      if (isMeant) return wait;
    }
  }
  return null;
}
