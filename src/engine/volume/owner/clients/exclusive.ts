/**
 * The rule of an exclusive volume: one client host or attachment, the holder, writes. It takes the
 * volume with its first write, and keeps it until it closes its last connection or is detached. The
 * map records both, so they outlive the owner. The writes of a successor wait until then.
 * Of the holder's plain connections, only one writes. Only its assigned attachment takes a claimed volume.
 */
import type { Task } from "../../../host/task.ts";
import type { ExclusiveState } from "../../../wire/volume-messages.ts";
import {
  admitsWriter,
  claimExclusive,
  effectiveHost,
  holdingAttachment,
  pruneBindings,
  type VolumeCaller,
} from "../../access.ts";
import { claimAdmits, isFenced } from "../../assignment/rules.ts";
import type { Stamp } from "../../stamp.ts";
import type { OwnerState } from "../state.ts";
import { awaitIdleMap, swapMap } from "../swap.ts";
import { attachmentOf, isOtherProcess } from "./generations.ts";
import { PlainWriter } from "./plain-writer.ts";

/** A holder that has lost its connection has this many lease periods to return, before a new process may replace it. */
const RETURN_LEASES = 3;

export type AccessVerdict = "go" | "wait" | "refuse";

export type ExclusiveHooks = {
  callers(): ReadonlySet<VolumeCaller>;
  disconnect(isMeant: (caller: VolumeCaller) => boolean): void;
  changed(): void;
};

export class ExclusiveGuard {
  readonly plainWriter: PlainWriter;
  private readonly owner: OwnerState;
  private readonly hooks: ExclusiveHooks;
  /** Caches the exclusive state under which each connection was last allowed to write. */
  private readonly writers = new WeakMap<VolumeCaller, ExclusiveState>();
  private changeCount = 0; // changes of the holder that are in progress
  /** For how long this owner has served clients without a connection of the holder's process. */
  private absentMs = 0;

  constructor(owner: OwnerState, hooks: ExclusiveHooks) {
    this.owner = owner;
    this.hooks = hooks;
    this.plainWriter = new PlainWriter(owner);
  }

  hostOf(caller: VolumeCaller): string {
    return effectiveHost(this.owner.map.exclusive, caller);
  }

  holds(caller: VolumeCaller): boolean {
    return this.owner.map.exclusive?.holder === this.hostOf(caller);
  }

  isHeldAgainst(caller: VolumeCaller): boolean {
    if (this.isSecondWriter(caller)) return true;
    return (this.owner.map.exclusive?.holder ?? "") !== "" && !this.holds(caller);
  }

  /** Gives a plain connection that wrote through an earlier stream its place back, unless another has it. */
  resumeWriter(caller: VolumeCaller): void {
    if (this.holds(caller) && !this.plainWriter.isConnected) this.plainWriter.take(caller);
  }

  /** Decides on a new connection. With `refuse`, the caller gets a read-only export. */
  mayJoin(caller: VolumeCaller): AccessVerdict {
    const { map, proposed } = this.owner;
    const { exclusive, claim } = map;
    const next = proposed ?? map;
    if (this.changeCount > 0 || next.exclusive !== exclusive || next.claim !== claim) return "wait";
    if (exclusive === undefined || this.writers.get(caller) === exclusive) return "go";
    if (!claimAdmits(map, caller.id)) return "refuse";
    if (!admitsWriter(exclusive, caller) || this.displacesPlainHolder(caller)) return "refuse";
    return this.isNewProcess(caller) && this.mayHolderLive() ? "wait" : "go";
  }

  /** Whether a lost write with this stamp may be written again: no other attachment has got the volume since. */
  mayReplay(lost: Stamp): boolean {
    const { map, proposed } = this.owner;
    return !isFenced(proposed ?? map, lost);
  }

  /** Counts time in which clients were served. */
  tick(elapsedMs: number): void {
    this.plainWriter.tick(elapsedMs);
    if (this.owner.map.exclusive === undefined) return;
    this.absentMs = this.isHolderConnected() ? 0 : this.absentMs + elapsedMs;
  }

  mayWrite(caller: VolumeCaller): AccessVerdict {
    const verdict = this.mayJoin(caller);
    const { exclusive } = this.owner.map;
    if (verdict !== "go" || exclusive === undefined || this.writers.get(caller) === exclusive)
      return verdict;
    if (claimExclusive(exclusive, caller) !== exclusive) this.change(this.taking(caller));
    else if (this.isSecondWriter(caller)) return this.plainWriter.verdictOn(caller);
    else if (this.holds(caller)) {
      if (caller.isPlain === true) this.plainWriter.take(caller);
      this.writers.set(caller, exclusive);
      return "go";
    }
    return "wait";
  }

  /** Whether the writes of `caller` cannot start until `other`, the volume's holder, has disconnected. */
  waitsFor(caller: VolumeCaller, other: VolumeCaller): boolean {
    if (other === this.plainWriter.current && this.isSecondWriter(caller)) return true;
    return (
      this.holds(other) &&
      (!this.holds(caller) || (this.isNewProcess(caller) && !this.isNewProcess(other)))
    );
  }

  /** Releases the volume if this host, which has closed its last connection, holds it. */
  release(host: string): void {
    if (this.owner.map.exclusive?.holder === host) this.change(this.releasing(host));
  }

  /** Whether `caller` is a plain connection of the holder's host, and another one writes. */
  private isSecondWriter(caller: VolumeCaller): boolean {
    const writer = this.plainWriter.current;
    if (caller.isPlain !== true || writer === null || writer === caller) return false;
    return this.holds(caller) && this.holds(writer);
  }

  /** Whether `caller` is an attachment at the address of a plain client that holds the volume and is connected. */
  private displacesPlainHolder(caller: VolumeCaller): boolean {
    if (attachmentOf(caller.id) === null || !this.holds(caller)) return false;
    return this.hooks
      .callers()
      .values()
      .some((each) => attachmentOf(each.id) === null && this.holds(each));
  }

  /** Whether `caller` has the holder's ID but is another process: a restart, or a clone or container beside it. */
  private isNewProcess(caller: VolumeCaller): boolean {
    return this.isHoldingRun(caller) === false;
  }

  /** Whether `caller` is the holder's process. It is undefined for a caller that lacks the holder's ID. */
  private isHoldingRun({ id }: VolumeCaller): boolean | undefined {
    const { exclusive } = this.owner.map;
    const [holder, own] = [exclusive && holdingAttachment(exclusive), attachmentOf(id)];
    return own === null || holder?.id !== own.id ? undefined : holder.run === own.run;
  }

  private isHolderConnected(): boolean {
    return this.hooks
      .callers()
      .values()
      .some((each) => this.isHoldingRun(each) === true);
  }

  private mayHolderLive(): boolean {
    const returnMs = RETURN_LEASES * this.owner.host.limits.leaseMs;
    return this.absentMs < returnMs || this.isHolderConnected();
  }

  private change(task: Task): void {
    this.changeCount++;
    this.owner.tasks.run(task, () => {
      this.changeCount--;
      this.hooks.changed();
    });
  }

  private *taking(caller: VolumeCaller): Task {
    const { owner } = this;
    yield* awaitIdleMap(owner);
    if (!claimAdmits(owner.map, caller.id)) return;
    const { exclusive: before, name } = owner.map;
    const exclusive = before && claimExclusive(before, caller);
    if (exclusive === before || !(yield* swapMap(owner, { exclusive }))) return;
    this.absentMs = 0;
    this.hooks.disconnect((each) => isOtherProcess(each.id, caller.id));
    owner.host.mark("volume.holder", { volume: name, detail: `${this.hostOf(caller)} writes` });
  }

  private *releasing(host: string): Task {
    const { owner } = this;
    yield* awaitIdleMap(owner);
    const { exclusive, name } = owner.map;
    if (exclusive?.holder !== host) return;
    if (yield* swapMap(owner, { exclusive: pruneBindings({ ...exclusive, holder: "" }) }))
      owner.host.mark("volume.holder", { volume: name, detail: `${host} has left` });
  }
}
