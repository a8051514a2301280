/**
 * Keeps one `volume attach` running for each volume that is staged on this machine. A device outlives
 * that process, so a restart only pauses it.
 */
import { CsiError } from "./errors.ts";
import type { AttachProcess, CsiDevices, StageRecord } from "./machine.ts";

/** The longest wait of a call for a process. The kubelet gives up after two minutes. */
const WAIT_MS = 30_000;
const RESTART_MS_MIN = 100;
const RESTART_MS_MAX = 5_000;

export type SupervisorDeps = {
  readonly devices: CsiDevices;
  /** Waits. An abort ends the wait early, without an error. */
  sleep(ms: number, signal?: AbortSignal): Promise<void>;
  /** Notes that a device has lost writes, so that no later plugin starts its process. */
  markLost(record: StageRecord): Promise<void>;
  logLine(text: string): void;
};

/** The processes of one staged volume, one after the other. */
class Attached {
  readonly over: Promise<void>;
  /** The path of the device, once the present process serves it. It is null if none ever will. */
  served = Promise.withResolvers<string | null>();
  lastError = "it waits for the cluster";
  isLost = false;
  private goal: "serve" | "stop" | "leave" = "serve";
  private process: AttachProcess | null = null;
  private isServing = false;
  private isSignalled = false;
  private readonly record: StageRecord;
  private readonly deps: SupervisorDeps;

  constructor(record: StageRecord, deps: SupervisorDeps) {
    this.record = record;
    this.deps = deps;
    this.over = this.keep().finally(() => this.served.resolve(null));
  }

  /** Ends the device. One that awaits its process is resumed first, since it may have writes to flush. */
  stop(): void {
    this.goal = "stop";
    if (this.isServing || this.deps.devices.find(this.record.volume) === null) this.signal("stop");
  }

  /** Ends the process, and keeps the device. */
  leave(): void {
    this.goal = "leave";
    this.signal("leave");
  }

  /** A process gets one signal, since a second would end it without its last writes. */
  private signal(kind: "stop" | "leave"): void {
    if (!this.isSignalled) this.process?.[kind]();
    this.isSignalled = true;
  }

  private get isDone(): boolean {
    if (this.isLost || this.goal === "leave") return true;
    return this.goal === "stop" && this.deps.devices.find(this.record.volume) === null;
  }

  private async keep(): Promise<void> {
    for (let restartMs = 0; !this.isDone;) {
      const hasServed = await this.runProcess();
      restartMs = hasServed
        ? RESTART_MS_MIN
        : Math.min(2 * restartMs + RESTART_MS_MIN, RESTART_MS_MAX);
      if (this.isDone) return;
      this.deps.logLine(`${this.record.volume}: restarting its process: ${this.lastError}`);
      await this.deps.sleep(restartMs);
    }
  }

  private async runProcess(): Promise<boolean> {
    const started = this.deps.devices.start(this.record);
    this.process = started;
    this.isSignalled = false;
    const device = await started.ready;
    this.isServing = device !== null;
    if (device !== null) this.served.resolve(device);
    if (device !== null && this.goal === "stop") this.signal("stop");
    const { isLost, reason } = await started.exited;
    if (device !== null) this.served = Promise.withResolvers();
    this.process = null;
    this.isServing = false;
    this.isLost = isLost;
    this.lastError = reason;
    if (isLost) await this.deps.markLost(this.record);
    return device !== null;
  }
}

export class AttachSupervisor {
  private readonly attached = new Map<string, Attached>();
  /** The volumes whose device is ending. */
  private readonly stopping = new Set<string>();
  private readonly deps: SupervisorDeps;

  constructor(deps: SupervisorDeps) {
    this.deps = deps;
  }

  /** Starts the volume's process, unless it has one. */
  resume(record: StageRecord): Attached {
    const attached = this.attached.get(record.volume) ?? new Attached(record, this.deps);
    this.attached.set(record.volume, attached);
    return attached;
  }

  /** Whether the volume's device has failed or is ending, and so must get no new user. */
  isSpent(volume: string): boolean {
    return this.stopping.has(volume) || this.attached.get(volume)?.isLost === true;
  }

  /** Returns the path of the volume's device, once a process serves it. Throws UNAVAILABLE. */
  async deviceOf(record: StageRecord): Promise<string> {
    const attached = this.resume(record);
    const device = await this.within(WAIT_MS, attached.served.promise);
    if (typeof device === "string") return device;
    throw new CsiError("UNAVAILABLE", `${record.volume} has no device yet: ${attached.lastError}`);
  }

  /** Whether the volume's device answers a read. A process goes on running after its device has failed. */
  async isWorking(record: StageRecord): Promise<boolean> {
    await this.deviceOf(record);
    return await this.deps.devices.isWorking(record.volume);
  }

  /** Ends the volume's device and its process. Throws UNAVAILABLE while that has writes to flush. */
  async stop(volume: string): Promise<void> {
    const attached = this.attached.get(volume);
    this.stopping.add(volume);
    attached?.stop();
    const isOver = attached?.over.then(() => true) ?? Promise.resolve(true);
    if ((await this.within(WAIT_MS, isOver)) !== true)
      throw new CsiError("UNAVAILABLE", `${volume} is still open, or has writes for the cluster`);
    await this.deps.devices.discard(volume);
    this.attached.delete(volume);
    this.stopping.delete(volume);
  }

  /** Leaves every device to the next plugin. */
  async handOver(): Promise<void> {
    for (const each of this.attached.values()) each.leave();
    await Promise.all([...this.attached.values()].map(({ over }) => over));
  }

  /** Returns the result of `work`, or undefined if it takes longer than `ms`. */
  async within<T>(ms: number, work: Promise<T>): Promise<T | undefined> {
    const done = new AbortController();
    const late = this.deps.sleep(ms, done.signal).then(() => undefined);
    return await Promise.race([work, late]).finally(() => done.abort());
  }
}
