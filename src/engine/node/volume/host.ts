/**
 * The real `VolumeHost`: the common host, the volume links, and the store's count of map changes.
 */
import { readU64be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { Bodies } from "../../volume/bodies.ts";
import { VOLUME_LIMITS, type VolumeHost, type VolumeLimits } from "../../volume/host.ts";
import type { VolumeMessage } from "../../wire/volume-messages.ts";
import type { Disk } from "../disk/disk.ts";
import { type HostOptions, NodeHost } from "../host/host.ts";
import type { VolumeLinks } from "./links.ts";

export const VOLUMES_FOLDER = "volumes";

export class NodeVolumeHost extends NodeHost implements VolumeHost {
  readonly limits: VolumeLimits;
  readonly bodies: Bodies;
  readonly isTracing = false;
  private readonly messages: VolumeLinks;
  private readonly disk: Disk;

  constructor(options: Omit<HostOptions, "folder">, messages: VolumeLinks, disk: Disk) {
    super({ ...options, folder: VOLUMES_FOLDER });
    this.limits = { ...VOLUME_LIMITS, ...options.config.volumes };
    this.messages = messages;
    this.bodies = messages.bodies;
    this.disk = disk;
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
    try {
      using snap = this.disk.snapshot();
      const row = snap.get("replicated", replicatedKeys.serviceLast("volume"));
      return row === undefined ? 0 : (readU64be(row) ?? 0);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return 0; // the replica and the store's own checks report damage
    }
  }
}
