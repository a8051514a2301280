/**
 * Decides when `volume attach` gives up its device under systemd. A dead device must show as a failed
 * unit, and a shutdown must end. A unit's own timeout cannot tell a slow unmount from a stuck one.
 */
import { EngineError } from "../../base/errors.ts";

export const WATCH_MS = 1_000;
/** A request counts as stalled after this time. A slow volume may take a minute to answer. */
const STALLED_MS = 90_000;
/** How long a shutdown waits for the unmount. It exceeds the 90 s after which systemd kills the mount's users. */
const BUSY_MS = 120_000;

export type DeviceHealth = {
  /** Why the device fails its requests. */
  readonly failure: string | null;
  /** The number of the oldest request that no node has answered. */
  readonly oldestId: number | undefined;
  /** Whether the process was told to stop, and the device is still mounted. */
  readonly awaitsUnmount: boolean;
};

type Machine = {
  isShuttingDown(): Promise<boolean>;
  unmount(): Promise<unknown>;
};

export class Watchdog {
  private readonly machine: Machine;
  private oldestId: number | undefined;
  private stalledMs = 0;
  private busyMs = 0;
  private isShuttingDown = false;
  private unmounting: Promise<unknown> | null = null;

  constructor(machine: Machine) {
    this.machine = machine;
  }

  /** Throws if the process must exit. Call it every `WATCH_MS`. */
  async check({ failure, oldestId, awaitsUnmount }: DeviceHealth): Promise<void> {
    if (failure !== null) throw lost(failure);
    const isWaiting = oldestId !== undefined && oldestId === this.oldestId;
    this.stalledMs = isWaiting ? this.stalledMs + WATCH_MS : 0;
    this.oldestId = oldestId;
    const isStalled = this.stalledMs >= STALLED_MS;
    if (!isStalled && !awaitsUnmount) return;
    this.isShuttingDown ||= await this.machine.isShuttingDown();
    if (!this.isShuttingDown) return;
    if (isStalled) throw lost("the machine is shutting down, and no node serves the volume");
    this.busyMs += WATCH_MS;
    if (this.busyMs >= BUSY_MS)
      throw lost("the machine is shutting down, and the device is in use");
    // Retry the unmount, which systemd does not do after a failure. It may hang, so it is not awaited.
    this.unmounting ??= this.machine.unmount().finally(() => {
      this.unmounting = null;
    });
  }
}

const lost = (why: string): EngineError => new EngineError("VOLUME_WRITES_LOST", why);
