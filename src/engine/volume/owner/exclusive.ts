/**
 * The rule of an exclusive volume: one client host writes. A host takes the volume with its first
 * write, and keeps it until it closes its last connection or is detached. The map records both, so
 * they outlive the owner. The writes of an heir wait until then.
 */
import type { Task } from "../../host/task.ts";
import { heirOf, withHeir } from "../access.ts";
import type { OwnerState } from "./state.ts";
import { idleMap, swapMap } from "./swap.ts";

export type Verdict = "go" | "wait" | "refuse";

export class Exclusive {
  private readonly owner: OwnerState;
  private readonly changed: () => void;
  private changeCount = 0;

  constructor(owner: OwnerState, changed: () => void) {
    this.owner = owner;
    this.changed = changed;
  }

  /** `refuse`: it gets a read-only export. */
  mayJoin(host: string): Verdict {
    const { map, proposed } = this.owner;
    const { exclusive } = map;
    if (this.changeCount > 0 || (proposed ?? map).exclusive !== exclusive) return "wait";
    if (exclusive === undefined || exclusive.holder === host) return "go";
    if (heirOf(exclusive) === host) return "go";
    return exclusive.holder === "" && !exclusive.detached.includes(host) ? "go" : "refuse";
  }

  mayWrite(host: string): Verdict {
    const verdict = this.mayJoin(host);
    const holder = this.owner.map.exclusive?.holder ?? host;
    if (verdict !== "go" || holder === host) return verdict;
    if (holder === "") this.pass("", host);
    return "wait";
  }

  /** Whether the host's writes cannot start before this other host has left. */
  waitsFor(host: string, other: string): boolean {
    return host !== other && this.owner.map.exclusive?.holder === other;
  }

  /** The host has closed its last connection. */
  release(host: string): void {
    if (this.owner.map.exclusive?.holder === host) this.pass(host, "");
  }

  private pass(from: string, to: string): void {
    this.changeCount++;
    this.owner.tasks.run(this.passing(from, to), () => {
      this.changeCount--;
      this.changed();
    });
  }

  private *passing(from: string, to: string): Task {
    const { owner } = this;
    yield* idleMap(owner);
    const { exclusive, name } = owner.map;
    if (exclusive?.holder !== from || exclusive.detached.includes(to)) return;
    const access = to === heirOf(exclusive) ? withHeir(exclusive, "") : exclusive;
    if (yield* swapMap(owner, { exclusive: { ...access, holder: to } }))
      owner.host.mark(
        "volume.holder",
        `${name}: ${to === "" ? `${from} has left` : `${to} writes`}`,
      );
  }
}
