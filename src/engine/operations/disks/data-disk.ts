/**
 * One of a node's data disks (docs/design/disks.md). Each check looks at the disk, and reports what it
 * found to `nextDiskPhase`.
 */
import type { DiskOverview } from "../../health/overview.ts";
import { usableInodes } from "../../host/disks.ts";
import { Future, spawn, type Task } from "../../host/task.ts";
import { diskReserveOf } from "../../s3/chunks/storage/space.ts";
import { errnoOf, isNoSpace } from "../../store/os/file-system.ts";
import { VOLUME_LIMITS } from "../../volume/host.ts";
import type { Clock, Events } from "../deps.ts";
import {
  type DiskLocation,
  type DiskMarker,
  type DiskObservation,
  diskProblemOf,
  type KnownDisk,
} from "./observation.ts";
import {
  DISK_UNRESPONSIVE,
  type DiskEvent,
  type DiskPhase,
  type DiskProblem,
  type DiskUsePeriod,
  isDiskListed,
  nextDiskPhase,
} from "./phase.ts";

/** A disk gets a test write once in this many health checks, unless it has been idle since the last. */
const PROBE_EVERY = 10;
/** The free space for chunks below which a disk counts as full. */
const FULL_BYTES = 1_024 * 1_024;

/** The I/O operations on a node's data disks. They throw system errors unchanged. */
export type DiskDeps = Pick<Clock, "timer"> & {
  /** The absolute path of the node's directory. */
  readonly nodeDir: string;
  readonly names: Omit<DiskMarker, "id">;
  readonly events: Events;
  newId(): string;
  look(place: DiskLocation, isKnown: boolean): Task<DiskObservation>;
  /** Writes the ownership marker, and fails if one exists. With `isDamaged`, one must exist and is replaced. */
  writeMark(place: DiskLocation, mark: DiskMarker, isDamaged: boolean): Task;
  removeMark(place: DiskLocation): Task;
  /** Tests a disk with a write and a sync. A disk that is merely full passes. */
  probe(place: DiskLocation): Task;
  /** A number that changes whenever a worker thread uses the disk. */
  callCount(place: DiskLocation): number;
  holdsData(place: DiskLocation): Task<boolean>;
  draftsIn(place: DiskLocation): Task<readonly string[]>;
  removeDraft(place: DiskLocation, draft: string): Task;
  /** Replaces `disks.json`. */
  saveKnown(disks: readonly KnownDisk[]): Task;
  /** Runs a disk operation under stall detection. */
  watched<T>(place: DiskLocation, call: Task<T>): Task<T>;
  isStalled(place: DiskLocation): boolean;
};

type DiskOwner = {
  readonly deps: DiskDeps;
  /** Finds another of the node's disks that has the same marker or folder, and takes precedence. */
  twinOf(disk: NodeDisk): NodeDisk | undefined;
  newKey(): number;
};

const STALLED: DiskProblem = { state: "stalled", reason: "calls on its files do not finish" };

export class NodeDisk {
  readonly place: DiskLocation;
  readonly slot: number;
  /** The disk's lifecycle phase. Only `apply` changes it. */
  phase: DiskPhase = { name: "unchecked", isListed: true };
  /** The disk's entry in the node's list of known disks, or null until it has an ownership marker. */
  known: KnownDisk | null;
  /** What the disk's last health check observed. */
  observed: DiskObservation | null = null;
  /** The disk's state that was last logged. */
  logged: string | null = null;
  private readonly owner: DiskOwner;
  private checking = new Future<void>().resolve();
  private checkCount = 0;
  private probedCallCount = 0;

  constructor(owner: DiskOwner, place: DiskLocation, slot: number, known: KnownDisk | null) {
    this.owner = owner;
    this.place = place;
    this.slot = slot;
    this.known = known;
    if (known?.leaving !== undefined) {
      const name = known.leaving === "given-up" ? "given-up" : "stranded";
      this.phase = { name, trouble: DISK_UNRESPONSIVE };
    }
  }

  get isListed(): boolean {
    return isDiskListed(this.phase);
  }

  get use(): DiskUsePeriod | null {
    return "use" in this.phase ? this.phase.use : null;
  }

  get trouble(): DiskProblem | null {
    return "trouble" in this.phase ? this.phase.trouble : null;
  }

  /** The disk's entry in `disks.json`. */
  get record(): KnownDisk | null {
    const { known, phase } = this;
    if (known === null) return null;
    const { leaving: _, ...record } = known;
    if (this.isListed || phase.name === "unchecked") return record;
    return { ...record, leaving: phase.name === "given-up" ? "given-up" : "emptying" };
  }

  /** The ID in the disk's ownership marker, as of the last check. */
  get seenId(): string | null {
    const mark = this.observed?.mark;
    return mark == null || mark === "damaged" ? null : mark.id;
  }

  get isChecking(): boolean {
    return !this.checking.isDone;
  }

  get takesNew(): boolean {
    return (
      this.phase.name === "serving" &&
      this.observed !== null &&
      usableInodes(this.observed.space) > 0
    );
  }

  /** Whether the node can forget the disk: it has been emptied, or was unlisted before it was ever used. */
  get isOver(): boolean {
    if (this.place.isOwn || this.isListed) return false;
    if (this.phase.name === "emptied") return !this.isChecking;
    return this.known === null && this.trouble !== null;
  }

  get isGivenUp(): boolean {
    return !this.place.isOwn && this.phase.name === "given-up";
  }

  /** Whether this is a disk of its own, and not a plain folder in the node's directory. */
  get isSeparate(): boolean {
    return !this.place.isOwn || this.known !== null || this.observed?.isMounted === true;
  }

  get status(): Pick<DiskOverview, "state" | "reason"> {
    if (this.phase.name === "emptied") return { state: "empty", reason: null };
    if (this.use === null || this.observed === null) {
      const { state, reason } = this.trouble ?? DISK_UNRESPONSIVE;
      return { state, reason };
    }
    if (!this.isListed) return { state: "emptying", reason: null };
    const { space } = this.observed;
    const keptBytes = this.place.folders.includes("chunks")
      ? diskReserveOf(space) + FULL_BYTES
      : 2 * VOLUME_LIMITS.reserveBytes;
    if (usableInodes(space) <= 0) return { state: "full", reason: "it has too few free inodes" };
    return { state: space.freeBytes < keptBytes ? "full" : "ok", reason: null };
  }

  apply(event: DiskEvent): void {
    this.phase = nextDiskPhase(this.phase, event);
  }

  /** Checks the disk, or joins the check in progress. The future never rejects. */
  check({ isAccepted = false } = {}): Future<void> {
    if (!this.isChecking) this.checking = spawn(this.examineOrFail(isAccepted));
    return this.checking;
  }

  fail(reason: string): void {
    this.leave({ state: "failed", reason, isLasting: true });
  }

  leaveIfStalled(): void {
    if (this.isStalled) this.leave(STALLED);
  }

  /** Puts the disk into use even if it has failed or lacks its marker. Another node's disk is still refused. */
  *accept(): Task {
    yield* this.checking;
    this.apply({ kind: "accepted" });
    yield* this.check({ isAccepted: true });
  }

  /** Whether a separate disk is stalled. The store's own disk is never taken out of use. */
  private get isStalled(): boolean {
    return this.isSeparate && this.owner.deps.isStalled(this.place);
  }

  private leave(trouble: DiskProblem): void {
    this.apply({ kind: "troubled", trouble });
  }

  private failedCheck(error: unknown): void {
    const reason = error instanceof Error ? error.message : String(error);
    const code = errnoOf(error);
    // These errors may be transient: too many open files, or an unmount in the middle of the check.
    const mayPass = code === "EMFILE" || code === "ENFILE" || code === "ENOENT";
    if (this.use === null) this.leave({ state: "failed", reason });
    else if (this.use.isApart && !mayPass) this.fail(reason);
  }

  private counted<T>(call: Task<T>): Task<T> {
    return this.isSeparate ? this.owner.deps.watched(this.place, call) : call;
  }

  private *examineOrFail(isAccepted: boolean): Task {
    try {
      yield* this.examine(isAccepted);
    } catch (error) {
      this.failedCheck(error);
    }
  }

  private *examine(isAccepted: boolean): Task {
    const { deps } = this.owner;
    const { place } = this;
    if (this.phase.name === "emptied") return;
    const before = { id: this.seenId, device: this.observed?.device };
    const observed = yield* this.counted(deps.look(place, this.known !== null));
    this.observed = observed;
    const expected = { ...deps.names, ...place, known: this.known, isAccepted };
    const refusal = this.twinTrouble() ?? diskProblemOf(observed, expected);
    if (refusal !== null) return this.leave(refusal);
    const isApart = !place.isOwn || observed.isMounted;
    const isSame = before.id === this.seenId && before.device === observed.device;
    if (this.use !== null && (!isSame || isApart !== this.use.isApart))
      return this.leave({ state: "missing", reason: "another disk has taken its place" });
    if (this.trouble?.isLasting === true) return;
    const wasInUse = this.use !== null;
    yield* this.counted(isApart ? this.keepMarked(observed) : this.unmark());
    if (isApart && (!wasInUse || this.takeProbeTurn() || isAccepted))
      yield* this.counted(deps.probe(place));
    if (!wasInUse) yield* this.enter(isApart);
    else if (!this.isListed) yield* this.checkEmpty();
  }

  /** Whether this check includes a test write. An idle disk gets none, so that it can spin down. */
  private takeProbeTurn(): boolean {
    if (++this.checkCount % PROBE_EVERY !== 0) return false;
    const before = this.probedCallCount;
    this.probedCallCount = this.owner.deps.callCount(this.place);
    return this.probedCallCount !== before;
  }

  private twinTrouble(): DiskProblem | null {
    const twin = this.owner.twinOf(this);
    if (twin === undefined) return null;
    const sameAs = twin.place.dir;
    const reason =
      this.seenId !== null && this.seenId === (twin.seenId ?? twin.known?.id)
        ? `it is the same disk as ${sameAs}, or a copy of it`
        : `it shares a folder with ${sameAs}, through a link or a mount`;
    return { state: "foreign", reason, sameAs };
  }

  private *enter(isApart: boolean): Task {
    const { deps } = this.owner;
    const { place } = this;
    for (const draft of isApart ? yield* this.counted(deps.draftsIn(place)) : [])
      yield* this.counted(deps.removeDraft(place, draft));
    // Check for duplicates again, since another path to the same disk may have been checked
    // concurrently.
    const trouble = this.isStalled ? STALLED : this.twinTrouble();
    if (trouble !== null) this.leave(trouble);
    else this.apply({ kind: "usable", use: { key: this.owner.newKey(), isApart } });
  }

  /** Ensures that the disk has its marker. A full `chunks/` or `volumes/` is used without one until space is free. */
  private *keepMarked(observed: DiskObservation): Task {
    const { dir, isOwn, folders } = this.place;
    if (this.seenId === null) {
      const { deps } = this.owner;
      const mark = { ...deps.names, id: deps.newId() };
      try {
        yield* deps.writeMark(this.place, mark, observed.mark === "damaged");
      } catch (error) {
        if (!isOwn || !isNoSpace(error)) throw error;
        this.known = null;
        return;
      }
      this.observed = { ...observed, mark };
    }
    const id = this.seenId as string;
    this.known = { dir: isOwn ? (folders[0] as string) : dir, id, isMounted: observed.isMounted };
  }

  private *unmark(): Task {
    if (this.known === null) return;
    yield* this.owner.deps.removeMark(this.place);
    this.known = null;
    this.observed &&= { ...this.observed, mark: null };
  }

  private *checkEmpty(): Task {
    const hasData = yield* this.counted(this.owner.deps.holdsData(this.place));
    this.apply({ kind: "searched", hasData });
    if (this.phase.name === "emptied") yield* this.counted(this.unmark());
  }
}
