/**
 * The node service of the CSI driver (docs/design/csi.md): it stages volumes, binds them into pods,
 * and takes over the devices of its predecessor.
 */
import { CsiError, toCsiError } from "./errors.ts";
import { rpcCapabilities } from "./identity.ts";
import type { CsiHandlers, CsiRequests } from "./messages.ts";
import { originOf } from "./ownership.ts";
import { requireField, requirePath, volumeUseOf } from "./requests.ts";
import { retryUntilDone } from "./retry.ts";
import { type StagingDeps, VolumeStaging } from "./staging.ts";
import { CallTurns } from "./turns.ts";

const CAPABILITIES = { staging: 1, statistics: 2, expansion: 3 };
const [BYTES, INODES] = [1, 2];
/** A device follows its volume's size within moments. A call looks this often, and this many times. */
const GROWTH_POLL_MS = 100;
const GROWTH_POLLS_MAX = 100;
/** The wait for running calls at a stop, and then that for the flushes. Both fit a pod's 30 s of grace. */
const STOP_MS = 10_000;

export class CsiNode {
  private readonly deps: StagingDeps;
  private readonly staging: VolumeStaging;
  private readonly turns = new CallTurns();

  constructor(deps: StagingDeps) {
    this.deps = deps;
    this.staging = new VolumeStaging(deps);
  }

  readonly handlers: CsiHandlers = {
    NodeGetCapabilities: () => rpcCapabilities(CAPABILITIES),
    NodeGetInfo: () => ({ nodeId: this.deps.machine }),
    NodeStageVolume: ({ volumeId, stagingPath, capability }) => {
      const [path, use] = [requirePath(stagingPath, "staging path"), volumeUseOf(capability)];
      return this.inTurn(volumeId, () => this.staging.stage(volumeId, path, use));
    },
    NodeUnstageVolume: ({ volumeId, path }) => {
      requirePath(path, "staging path");
      return this.inTurn(volumeId, () => this.staging.unstage(volumeId, path));
    },
    NodePublishVolume: (request) =>
      this.inTurn(request.volumeId, () =>
        this.inTargetTurn(request.path, (target) => this.publish(request, target)),
      ),
    NodeUnpublishVolume: ({ volumeId, path }) => {
      requireField(volumeId, "volume ID");
      return this.inTargetTurn(path, (target) => this.unpublish(target));
    },
    NodeGetVolumeStats: (request) => this.statistics(request),
    NodeExpandVolume: (request) => this.turns.take(request.volumeId, () => this.expand(request)),
  };

  /** Starts the process of every staged volume, since the kubelet does not stage again. */
  async resume(): Promise<void> {
    const { records, logLine } = this.deps;
    for (const volume of await records.list()) {
      // One damaged record must not freeze the other disks.
      const record = await records
        .read(volume)
        .catch((error) => logLine(toCsiError(error).message));
      if (record?.phase === "assigned") this.staging.supervisor.resume(record);
    }
  }

  /** Reconciles the volumes that are assigned to this machine. It tries until that succeeds, or `until` aborts. */
  sweep(until: AbortSignal): Promise<void> {
    const { cluster, records, machine } = this.deps;
    return retryUntilDone(this.deps, "check this machine's assignments", until, async () => {
      const { volumes } = await cluster.request("GET /volumes", {});
      const recorded = await records.list();
      const assigned = volumes.filter(
        (each) =>
          each.assignment?.machine === machine &&
          (!recorded.includes(each.name) || originOf(each).site === null),
      );
      await Promise.all(
        assigned.map(({ name }) => this.turns.take(name, () => this.staging.reconcile(name))),
      );
    });
  }

  /** Leaves every device to the next plugin. Calls end first, since their tools need the devices. */
  async handOver(): Promise<void> {
    const { supervisor } = this.staging;
    await supervisor.within(STOP_MS, this.turns.close());
    await supervisor.within(STOP_MS, supervisor.handOver());
  }

  private async inTurn(volumeId: string, work: () => Promise<unknown>): Promise<object> {
    await this.turns.take(requireField(volumeId, "volume ID"), work);
    return {};
  }

  /** Unpublishing takes only this turn, so that a pod can end while a call for another pod is at work. */
  private async inTargetTurn(
    path: string,
    work: (target: string) => Promise<void>,
  ): Promise<object> {
    await this.turns.take(requirePath(path, "target path"), () => work(path));
    return {};
  }

  private async publish(request: CsiRequests["NodePublishVolume"], target: string): Promise<void> {
    const { mounts } = this.deps;
    const { volumeId, stagingPath } = request;
    const use = volumeUseOf(request.capability);
    const [{ isBlock }, isReadOnly] = [use, request.readonly || use.isReadOnly];
    if (stagingPath === "")
      throw new CsiError("FAILED_PRECONDITION", "the request has no staging path");
    // A read-only mount of a device's file would still let writes through.
    if (isBlock && isReadOnly)
      throw new CsiError("INVALID_ARGUMENT", "raw blocks cannot be published read-only");
    const staged = requirePath(stagingPath, "staging path");
    // The kubelet may believe in a staging that is gone, and the pod would write to the bare folder.
    const device = await this.staging.stage(volumeId, staged, use);
    const found = await mounts.at(target);
    if (found !== null) {
      const isWritable = !isReadOnly && (await mounts.at(staged))?.isReadOnly !== true;
      if (found.device !== device || (found.isReadOnly && isWritable))
        throw new CsiError("ALREADY_EXISTS", `${target} has another volume, or is read-only`);
      if (found.isReadOnly || !isReadOnly) return;
      // A bind becomes read-only in a second step, which was interrupted.
      await mounts.unmount(target);
    }
    const source = isBlock ? device : stagingPath;
    await mounts.bind({ source, target, isBlock, isReadOnly, flags: use.mountFlags });
  }

  private async unpublish(target: string): Promise<void> {
    const { mounts } = this.deps;
    if ((await mounts.at(target)) !== null) await mounts.unmount(target);
    await mounts.removeTarget(target);
  }

  /** Returns the device that a pod has at this path. Throws NOT_FOUND. */
  private async published({ volumeId, path }: CsiRequests["NodeGetVolumeStats"]): Promise<{
    readonly device: string;
    readonly isBlock: boolean;
  }> {
    const { records, devices, mounts } = this.deps;
    requireField(volumeId, "volume ID");
    requireField(path, "volume path");
    const record = await records.read(volumeId);
    const device = record && devices.find(volumeId);
    if (record === null || device === null || (await mounts.at(path))?.device !== device)
      throw new CsiError("NOT_FOUND", `${volumeId} is not mounted at ${path}`);
    return { device, isBlock: record.isBlock };
  }

  private async statistics(request: CsiRequests["NodeGetVolumeStats"]): Promise<object> {
    const { device, isBlock } = await this.published(request);
    if (isBlock) return { usage: [{ total: await this.deps.devices.sizeOf(device), unit: BYTES }] };
    const { bytes, inodes } = await this.deps.mounts.usage(request.path);
    return {
      usage: [
        { ...bytes, unit: BYTES },
        { ...inodes, unit: INODES },
      ],
    };
  }

  private async expand(request: CsiRequests["NodeExpandVolume"]): Promise<object> {
    const { devices, mounts, sleep } = this.deps;
    const { device, isBlock } = await this.published(request);
    const wantedBytes = request.range?.requiredBytes ?? 0;
    let capacityBytes = await devices.sizeOf(device);
    for (let polls = 0; capacityBytes < wantedBytes; polls++) {
      if (polls === GROWTH_POLLS_MAX)
        throw new CsiError("UNAVAILABLE", `${device} has ${capacityBytes} of ${wantedBytes} bytes`);
      await sleep(GROWTH_POLL_MS);
      capacityBytes = await devices.sizeOf(device);
    }
    if (!isBlock) await mounts.grow(device);
    return { capacityBytes };
  }
}
