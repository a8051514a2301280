/**
 * Stages volumes on this machine: the record, the assignment, the device and its file system, in that
 * order. Unstaging undoes them in reverse. Each step first looks whether an earlier try has done it.
 */
import type { VolumeAnswer } from "../admin/answers.ts";
import type { AnswerTo } from "../admin/table.ts";
import { EngineError } from "../base/errors.ts";
import { mayFormat } from "../volume/assignment/rules.ts";
import { type CsiCluster, findVolume } from "./cluster.ts";
import { CsiError, toCsiError, unlessRefused } from "./errors.ts";
import { fateOfMachine, type KubernetesApi } from "./kubernetes.ts";
import type { CsiMounts, CsiRecords, StageRecord } from "./machine.ts";
import {
  checkGivenUp,
  checkNotForeign,
  holdingMachine,
  isAssignedBy,
  newAttachment,
  originInUseBy,
} from "./ownership.ts";
import type { VolumeUse } from "./requests.ts";
import { checkNotCopy } from "./site-mark.ts";
import { AttachSupervisor, type SupervisorDeps } from "./supervisor.ts";

export type StagingDeps = Omit<SupervisorDeps, "markLost"> & {
  readonly cluster: CsiCluster;
  readonly kubernetes: KubernetesApi;
  readonly records: CsiRecords;
  readonly mounts: CsiMounts;
  /** The name of this machine's Node. */
  readonly machine: string;
  /** Draws `ATTACHMENT_DIGITS` hexadecimal digits. */
  randomText(): string;
};

type AssignAnswer = AnswerTo<"POST /volumes/:name/assign">;
type Assigned = { readonly record: StageRecord; readonly answer: AssignAnswer };

export class VolumeStaging {
  readonly supervisor: AttachSupervisor;
  private readonly deps: StagingDeps;

  constructor(deps: StagingDeps) {
    this.deps = deps;
    const markLost = (record: StageRecord): Promise<void> =>
      deps.records.write({ ...record, phase: "lost" });
    this.supervisor = new AttachSupervisor({ ...deps, markLost });
  }

  /** Makes the volume ready for pods, and returns the path of its device. */
  async stage(volume: string, path: string, use: VolumeUse): Promise<string> {
    try {
      const assigned = (await this.confirm(volume, path, use)) ?? (await this.assign(volume, use));
      await this.markOrRelease(assigned, path);
      return await this.prepare(assigned, path, use);
    } catch (error) {
      if (error instanceof CsiError || (await this.deps.records.read(volume)) === null) throw error;
      // After most other codes the kubelet would not unstage, and the volume would stay assigned.
      throw new CsiError("UNAVAILABLE", toCsiError(error).message);
    }
  }

  async unstage(volume: string, path: string): Promise<void> {
    const record = await this.deps.records.read(volume);
    if (record === null) await this.reconcile(volume);
    else await this.release(record, path);
  }

  /**
   * Brings a volume that is assigned to this machine in line with its record. Without one, as after a
   * reboot, the assignment is cleared.
   */
  async reconcile(volume: string): Promise<void> {
    const { cluster, kubernetes, records, machine } = this.deps;
    const [record, found] = [await records.read(volume), await findVolume(cluster, volume)];
    if (found?.assignment?.machine !== machine) return;
    const { attachment } = found.assignment;
    const isRecorded = record?.attachment === attachment;
    if (!isRecorded && !isAssignedBy(found, await kubernetes.site())) return;
    if (!isRecorded) await checkNotCopy(found, kubernetes);
    await this.mark(found);
    if (record !== null) return;
    checkGivenUp(found, "restarted");
    await this.clear(volume, attachment);
  }

  /** Records in the cluster that a volume which this machine holds is in use by this Kubernetes. */
  private async mark(volume: VolumeAnswer): Promise<void> {
    const claimOrigin = originInUseBy(volume, await this.deps.kubernetes.site());
    if (claimOrigin === null) return;
    const request = { name: volume.name, body: { claimOrigin } };
    await this.deps.cluster.request("POST /volumes/:name/set", request);
  }

  /** The volume may have gone to another Kubernetes just before it was assigned. */
  private async markOrRelease({ record, answer }: Assigned, path: string): Promise<void> {
    const site = await this.deps.kubernetes.site();
    try {
      checkNotForeign(answer, site);
    } catch (error) {
      await this.release(record, path);
      throw error;
    }
    await this.mark(answer);
  }

  /**
   * Has the cluster confirm an earlier staging. One that has lost its assignment, its device or its
   * file system is released, since the kernel's cache of it may be out of date.
   */
  private async confirm(volume: string, path: string, use: VolumeUse): Promise<Assigned | null> {
    const record = await this.deps.records.read(volume);
    if (record === null) return null;
    if (record.phase === "assigned" && !this.supervisor.isSpent(volume)) {
      if (record.isBlock !== use.isBlock)
        throw new CsiError("ALREADY_EXISTS", `${volume} is staged here in the other volumeMode`);
      const request = this.swap(record, record.attachment);
      const answer = await unlessRefused(request, "VOLUME_ASSIGNED", "NOT_FOUND");
      if (answer !== null && (await this.isWorking(record, path))) return { record, answer };
    }
    await this.release(record, path);
    return null;
  }

  /** An ext4 that errors have stopped takes no write until it is mounted anew, even if its device works again. */
  private async isWorking(record: StageRecord, path: string): Promise<boolean> {
    const { mounts } = this.deps;
    if (!(await this.supervisor.isWorking(record))) return false;
    return (await mounts.at(path)) === null || (await mounts.isWorking(path));
  }

  private async assign(volume: string, { isBlock }: VolumeUse): Promise<Assigned> {
    const { cluster, records, kubernetes, machine, randomText } = this.deps;
    const site = await kubernetes.site();
    const found = await cluster.request("GET /volumes/:name", { name: volume });
    const holder = holdingMachine(found, site);
    await checkNotCopy(found, kubernetes);
    if (holder === machine) checkGivenUp(found, "restarted");
    else if (holder !== null) checkGivenUp(found, await fateOfMachine(kubernetes, holder));
    const drawn = { volume, attachment: newAttachment(site, randomText()), isBlock };
    await records.write({ ...drawn, phase: "assigning" });
    const answer = await this.swap(drawn, found.assignment?.attachment ?? null);
    const record = { ...drawn, phase: "assigned" } as const;
    await records.write(record);
    return { record, answer };
  }

  private swap(
    { volume, attachment }: Pick<StageRecord, "volume" | "attachment">,
    expected: string | null,
  ): Promise<AssignAnswer> {
    const body = { expected, attachment, machine: this.deps.machine };
    return this.deps.cluster.request("POST /volumes/:name/assign", { name: volume, body });
  }

  private async clear(name: string, expected: string): Promise<void> {
    const body = { expected, attachment: null, machine: null };
    const request = this.deps.cluster.request("POST /volumes/:name/assign", { name, body });
    await unlessRefused(request, "VOLUME_ASSIGNED", "NOT_FOUND");
  }

  private async prepare(
    { record, answer }: Assigned,
    path: string,
    use: VolumeUse,
  ): Promise<string> {
    const { cluster, mounts } = this.deps;
    const { volume: name, attachment } = record;
    const device = await this.supervisor.deviceOf(record);
    // Nothing that is read from the device decides this, so a failed read cannot lead to mkfs.
    if (mayFormat(answer, attachment)) {
      if (!use.isBlock) await mounts.format(device);
      await cluster.request("POST /volumes/:name/formatted", { name, body: { attachment } });
    }
    if (use.isBlock) return device;
    if ((await mounts.at(path)) === null) await mounts.mount(device, path, use.mountFlags);
    const mounted = await mounts.at(path);
    if (mounted?.device !== device)
      throw new EngineError(
        "VOLUME_DEVICE",
        `${path} has another file system than that of ${name}`,
      );
    if (!mounted.isReadOnly) await this.grow(device, path);
    return device;
  }

  /** Linux grows no file system that has errors. If no pod uses it, it is unmounted, so that the next try checks it. */
  private async grow(device: string, path: string): Promise<void> {
    const { mounts } = this.deps;
    try {
      await mounts.grow(device);
    } catch (error) {
      if ((await mounts.of(device)).length === 1) await mounts.unmount(path);
      throw error;
    }
  }

  private async release({ volume, attachment, isBlock }: StageRecord, path: string): Promise<void> {
    const { mounts, devices, records } = this.deps;
    const [staged, device] = [await mounts.at(path), devices.find(volume)];
    const users = device === null ? [] : await mounts.of(device);
    const user = users.find(({ point }) => point !== staged?.point);
    if (user !== undefined)
      throw new CsiError(
        "UNAVAILABLE",
        `${volume} must be unmounted before it can be used again, but a pod still has it at ${user.point}; delete that pod`,
      );
    // A refusal has left the staging in place, since the next try must find the same failure there.
    if (staged !== null) await mounts.unmount(path);
    // A container that mounts the machine's root has its own copy of the mount, which keeps the device
    // open. Linux drops such copies when their folder is removed, and the kubelet would do that too late.
    if (!isBlock) await mounts.removeTarget(path);
    await this.supervisor.stop(volume);
    await this.clear(volume, attachment);
    await records.remove(volume);
  }
}
