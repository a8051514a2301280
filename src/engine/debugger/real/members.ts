/**
 * Decides whether the nodes of an image are one cluster, and which settings each member has in its
 * world. The result is plain data, and refers to none of the image's rows or files.
 */
import type { ImageSettings, NodeImage } from "../../assembly/image.ts";
import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { treeSnapshot } from "../../store/memory.ts";
import { lazyTreeOver } from "../../store/ranked.ts";
import { versionRangeOf } from "../../store/versions.ts";

export type RealMember = Pick<
  NodeImage,
  "isBackup" | "hasLogKey" | "notes" | "events" | "disks"
> & {
  readonly settings: ImageSettings;
  /** Whether the image says which disk has each file, and how much space is free. */
  readonly knowsDisks: boolean;
  /** Whether the image has the member's directory. If not, the member gets an empty disk. */
  readonly hasImage: boolean;
};

export type RealMembers = {
  /** The members, sorted by name. */
  readonly byId: ReadonlyMap<NodeId, RealMember>;
  /** The settings of the most up-to-date node. */
  readonly newest: ImageSettings;
};

/** Derives the members from the images. Throws USAGE for nodes of different clusters, or for a duplicate. */
export function membersOfImage(nodes: readonly NodeImage[]): RealMembers {
  const lastOf = ({ dbs, id }: NodeImage): number =>
    versionRangeOf(treeSnapshot(lazyTreeOver(dbs.replicated), id)).last;
  const [first] = nodes.toSorted(
    (a, b) => b.settings.merge.epoch - a.settings.merge.epoch || lastOf(b) - lastOf(a),
  );
  if (first === undefined) throw new EngineError("NOT_FOUND", "there is no node to open");
  const newest = first.settings;
  const nameOf = ({ clusterId }: ImageSettings): string => clusterId.toHex().slice(0, 8);
  for (const node of nodes) {
    if (!equalBytes(node.settings.clusterId, newest.clusterId))
      throw new EngineError(
        "USAGE",
        `these nodes are of different clusters: ${first.id} is of ${nameOf(newest)}, and ${node.id} of ${nameOf(node.settings)}`,
      );
    if (nodes.some((other) => other !== node && other.id === node.id))
      throw new EngineError("USAGE", `node ${node.id} is given twice; name one of its directories`);
  }
  const ids = [...new Set([...newest.memberIds, ...nodes.map(({ id }) => id)])].sort();
  const memberOf = (id: NodeId): RealMember => {
    const node = nodes.find((each) => each.id === id);
    const { isBackup = false, hasLogKey = false, notes = [], settings = newest } = node ?? {};
    const hasImage = node !== undefined;
    const { events = [], disks = [] } = node ?? {};
    return {
      isBackup,
      hasLogKey,
      notes,
      events,
      disks,
      hasImage,
      knowsDisks: (node?.freeBytes.size ?? 0) > 0,
      settings: withMembers(settings, newest),
    };
  };
  return { byId: new Map(ids.map((id) => [id, memberOf(id)])), newest };
}

/** Updates a node's settings to the newest members, as a real node does once it has caught up. */
function withMembers(own: ImageSettings, newest: ImageSettings): ImageSettings {
  if (own.memberIds.join() === newest.memberIds.join()) return own;
  const { epoch, primary } = own.merge;
  const copies = [...newest.merge.secondaries, newest.merge.primary];
  const secondaries = copies.filter((id) => id !== primary).sort();
  const merge = { ...newest.merge, epoch, primary, secondaries };
  return { ...own, memberIds: newest.memberIds, merge };
}
