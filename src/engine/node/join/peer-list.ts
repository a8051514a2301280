/**
 * Warns when `--peers` lacks members. A node that has lost its disk finds its cluster through that
 * list, and founds another if every listed node is empty too (docs/design/founding.md).
 */
import type { NodeConfig } from "../config/config.ts";
import type { EventLog } from "../events/event-log.ts";

/** Returns a function to call whenever the members may have changed. It warns once of each change. */
export function peerListCheck(
  node: Pick<NodeConfig, "members">,
  listed: readonly string[] | undefined,
  events: EventLog,
): () => void {
  let reported = "";
  return () => {
    if (listed === undefined) return;
    const missing = node.members.flatMap(({ name }) => (listed.includes(name) ? [] : name)).join();
    if (missing !== "" && missing !== reported)
      events.warn(
        "--peers lacks members: add them, or a start on empty disks may found a second cluster",
        { missing },
      );
    reported = missing;
  };
}
