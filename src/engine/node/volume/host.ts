/**
 * The real `VolumeHost`: the common host, the volume links, and the store's count of map changes.
 */

import type { NodeId } from "../../base/ids.ts";
import { NO_TOPOLOGY } from "../../base/zones.ts";
import type { BufferPool } from "../../volume/buffer-pool.ts";
import {
  type MemberLayout,
  VOLUME_LIMITS,
  type VolumeHost,
  type VolumeLimits,
} from "../../volume/host.ts";
import type { LaneContext } from "../../volume/lanes.ts";
import type { VolumeMessage } from "../../wire/volume-messages.ts";
import { LaneHost, type LaneHostOptions } from "../host/host.ts";
import type { LaneConfig } from "../lane/protocol.ts";
import type { VolumeLinks } from "./links.ts";

export class NodeVolumeHost extends LaneHost implements VolumeHost {
  readonly limits: VolumeLimits;
  readonly bufferPool: BufferPool;
  readonly lane: LaneContext;
  readonly pass: VolumeHost["pass"];
  readonly isTracing = false;
  /** The count of volume map changes. The main thread keeps it and `memberLayout` up to date. */
  counter: number;
  memberLayout: MemberLayout = { places: NO_TOPOLOGY, leaving: [] };
  private readonly messages: VolumeLinks;

  constructor(
    options: LaneHostOptions & { config: LaneConfig },
    messages: VolumeLinks,
    { counter, lane, pass }: Pick<NodeVolumeHost, "counter" | "lane" | "pass">,
  ) {
    super(options, lane.count);
    this.lane = lane;
    this.pass = pass;
    this.limits = { ...VOLUME_LIMITS, ...options.config.volumes };
    this.messages = messages;
    this.bufferPool = messages.bufferPool;
    this.counter = counter;
  }

  send(to: NodeId, message: VolumeMessage): void {
    this.messages.send(to, message);
  }

  release(message: VolumeMessage): void {
    this.messages.release(message);
  }

  partialBytes(from: NodeId): number {
    return this.messages.partialBytes(from);
  }

  isBacklogged(to: NodeId): boolean {
    return this.messages.isBacklogged(to);
  }

  layout(): MemberLayout {
    return this.memberLayout;
  }

  mapCounter(): number {
    return this.counter;
  }
}
