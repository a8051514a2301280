/**
 * The third stage of a daemon's start. It starts the cores of the log and the store on the open disk.
 */

import { EngineError } from "../../../base/errors.ts";
import { Traits } from "../../../operations/members/traits.ts";
import { ownTraitsOf } from "../../join/remembered.ts";
import { LaneReads } from "../../lane/reads.ts";
import { LogHost } from "../../log/log-host.ts";
import { ReceiptKeyFile } from "../../log/receipt-key-file.ts";
import { openReplica } from "../../replica/replica.ts";
import { DiskWatch } from "../disk-watch.ts";
import { nodePartsOf } from "../node-parts.ts";
import type { OpenLanes, OpenMember } from "../opened.ts";
import type { DaemonState } from "../state.ts";
import type { OpenStore } from "./store.ts";

export function openMember(
  daemon: DaemonState,
  { disk, guard }: OpenStore,
  lanes: OpenLanes,
): OpenMember {
  const { node, boot, lifecycle, damage, events, marks, mark, halt, s3 } = daemon;
  const log = new LogHost({ node, boot, disk, damage, events, marks, halt });
  lifecycle.defer(() => log.close());
  const receiptKeys = new ReceiptKeyFile(node);
  lifecycle.defer(() => receiptKeys.close());
  // The log's storage role takes no entries while the disk is too full for them.
  const onSpace = (isLow: boolean): void => log.setSpaceLow(isLow);
  const diskWatch = new DiskWatch({ dir: node.dir, disk, events, onSpace });
  lifecycle.defer(() => diskWatch.close());

  const isLowOnSpace = (): boolean => diskWatch.isLowOnSpace;
  const replica = openReplica(node, disk, { mark, linkLost: marks.linkLost, isLowOnSpace });
  lifecycle.defer(() => replica.close());
  void replica.ended.then(
    (end) => end.kind === "halt" && halt(new EngineError(end.code, end.detail)),
  );
  guard.watch(disk, replica);
  lifecycle.defer(() => guard.close());
  const laneReads = new LaneReads({ lanes: lanes.reads, disk, replica, onDamage: guard.onDamage });
  const nodeParts = nodePartsOf({ node, run: boot, events, replica, s3 });
  const traits = new Traits(nodeParts, ownTraitsOf(node, replica.birth, daemon.options));
  return { disk, lanes, diskWatch, log, receiptKeys, replica, laneReads, nodeParts, traits };
}
