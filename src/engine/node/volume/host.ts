/**
 * The real `VolumeHost`: the common host, the volume links, and the store's count of map changes.
 */

import type { NodeId } from "../../base/ids.ts";
import type { Bodies } from "../../volume/bodies.ts";
import { VOLUME_LIMITS, type VolumeHost, type VolumeLimits } from "../../volume/host.ts";
import type { LanePlace } from "../../volume/lanes.ts";
import type { VolumeMessage } from "../../wire/volume-messages.ts";
import { OPEN_FILES_MAX } from "../host/files.ts";
import { type HostOptions, NodeHost } from "../host/host.ts";
import type { LaneConfig } from "../lane/protocol.ts";
import { descriptorShare } from "../os/descriptors.ts";
import type { VolumeLinks } from "./links.ts";

export const VOLUMES_FOLDER = "volumes";

export class NodeVolumeHost extends NodeHost implements VolumeHost {
  readonly limits: VolumeLimits;
  readonly bodies: Bodies;
  readonly lane: LanePlace;
  readonly pass: VolumeHost["pass"];
  readonly isTracing = false;
  /** The main thread keeps it up to date. */
  counter: number;
  private readonly messages: VolumeLinks;

  constructor(
    options: Omit<HostOptions, "folder"> & { config: LaneConfig },
    messages: VolumeLinks,
    { counter, lane, pass }: Pick<NodeVolumeHost, "counter" | "lane" | "pass">,
  ) {
    const openFilesMax = Math.max(4, Math.ceil(descriptorShare(OPEN_FILES_MAX) / lane.count));
    super({ ...options, folder: VOLUMES_FOLDER, openFilesMax });
    this.lane = lane;
    this.pass = pass;
    this.limits = { ...VOLUME_LIMITS, ...options.config.volumes };
    this.messages = messages;
    this.bodies = messages.bodies;
    this.counter = counter;
  }

  send(to: NodeId, message: VolumeMessage): void {
    this.messages.send(to, message);
  }

  release(message: VolumeMessage): void {
    this.messages.release(message);
  }

  isBacklogged(to: NodeId): boolean {
    return this.messages.isBacklogged(to);
  }

  mapCounter(): number {
    return this.counter;
  }
}
