/**
 * One of a node's data disks, on the main thread (docs/design/disks.md). Each check looks at the disk,
 * and reports what it found to `nextPhase`.
 */
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { DiskOverview } from "../../health/overview.ts";
import { reserveOf } from "../../s3/chunks/room.ts";
import { codeOf, isNoSpace } from "../../store/os/file-system.ts";
import { VOLUME_LIMITS } from "../../volume/host.ts";
import { type Activity, FLUSH } from "../store/activity.ts";
import { createMark, type KnownDisk, MARK_FILE } from "./marks.ts";
import {
  type DiskEvent,
  type DiskPhase,
  isListedIn,
  nextPhase,
  type Trouble,
  UNANSWERED,
  type Use,
} from "./phase.ts";
import {
  type DiskLocation,
  draftsIn,
  holdsData,
  look,
  PROBE_FILE,
  probe,
  refusalOf,
  type Sight,
} from "./sight.ts";

/** In checks. */
const PROBE_EVERY = 10;
/** With less room for chunks, a disk counts as full. */
const FULL_BYTES = 1_024 * 1_024;

export type DiskOwner = {
  readonly nodeDir: string;
  readonly cluster: string;
  readonly node: string;
  /** Another disk of the node that has the same mark or folder, and comes before this one. */
  twinOf(disk: NodeDisk): NodeDisk | undefined;
  isStalled(place: DiskLocation): boolean;
  newKey(): number;
};

const STALLED: Trouble = { state: "stalled", reason: "calls on its files do not finish" };

export class NodeDisk {
  readonly place: DiskLocation;
  readonly slot: number;
  /** Only `apply` changes it. */
  phase: DiskPhase = { name: "unchecked", isListed: true };
  /** Null until it has been marked. */
  known: KnownDisk | null;
  /** As of the last check. */
  sight: Sight | null = null;
  private readonly owner: DiskOwner;
  private readonly activity: Activity;
  private checking: Promise<void> | null = null;
  private checkCount = 0;

  constructor(
    owner: DiskOwner,
    place: DiskLocation,
    { slot, known, activity }: Pick<NodeDisk, "slot" | "known"> & { activity: Activity },
  ) {
    this.owner = owner;
    this.place = place;
    this.slot = slot;
    this.known = known;
    this.activity = activity;
    if (known?.leaving !== undefined) {
      const name = known.leaving === "given-up" ? "given-up" : "stranded";
      this.phase = { name, trouble: UNANSWERED };
    }
  }

  get isListed(): boolean {
    return isListedIn(this.phase);
  }

  get use(): Use | null {
    return "use" in this.phase ? this.phase.use : null;
  }

  get trouble(): Trouble | null {
    return "trouble" in this.phase ? this.phase.trouble : null;
  }

  /** Its entry in `disks.json`. */
  get record(): KnownDisk | null {
    const { known, phase } = this;
    if (known === null) return null;
    const { leaving: _, ...record } = known;
    if (this.isListed || phase.name === "unchecked") return record;
    return { ...record, leaving: phase.name === "given-up" ? "given-up" : "emptying" };
  }

  /** The ID in its mark, as of the last check. */
  get seenId(): string | null {
    const mark = this.sight?.mark;
    return mark == null || mark === "damaged" ? null : mark.id;
  }

  get markPath(): string | null {
    return this.seenId === null ? null : join(this.place.dir, MARK_FILE);
  }

  get isChecking(): boolean {
    return this.checking !== null;
  }

  get takesNew(): boolean {
    return this.phase.name === "serving" && this.sight?.hasInodes === true;
  }

  /** The node can forget it: it has been emptied, or it has left the list without ever being used. */
  get isOver(): boolean {
    if (this.place.isOwn || this.isListed) return false;
    if (this.phase.name === "emptied") return !this.isChecking;
    return this.known === null && this.trouble !== null;
  }

  get isGivenUp(): boolean {
    return !this.place.isOwn && this.phase.name === "given-up";
  }

  /** False for a plain folder in the node's directory. */
  get isSeparate(): boolean {
    return !this.place.isOwn || this.known !== null || this.sight?.isMounted === true;
  }

  get status(): Pick<DiskOverview, "state" | "reason"> {
    if (this.phase.name === "emptied") return { state: "empty", reason: null };
    if (this.use === null || this.sight === null) {
      const { state, reason } = this.trouble ?? UNANSWERED;
      return { state, reason };
    }
    if (!this.isListed) return { state: "emptying", reason: null };
    const { space, hasInodes } = this.sight;
    const keptBytes = this.place.folders.includes("chunks")
      ? reserveOf(space) + FULL_BYTES
      : 2 * VOLUME_LIMITS.reserveBytes;
    if (!hasInodes) return { state: "full", reason: "it has no free inodes" };
    return { state: space.freeBytes < keptBytes ? "full" : "ok", reason: null };
  }

  apply(event: DiskEvent): void {
    this.phase = nextPhase(this.phase, event);
  }

  /** Joins the check that is running. Never rejects. */
  check({ isAccepted = false } = {}): Promise<void> {
    this.checking ??= this.examine(isAccepted)
      .catch((error: unknown) => this.failedCheck(error))
      .finally(() => {
        this.checking = null;
      });
    return this.checking;
  }

  fail(reason: string): void {
    this.leave({ state: "failed", reason, isLasting: true });
  }

  leaveIfStalled(): void {
    if (this.isStalled) this.leave(STALLED);
  }

  /** Uses what is there, although it has failed or lacks the mark. A foreign disk stays out. */
  async accept(): Promise<void> {
    await this.checking;
    this.apply({ kind: "accepted" });
    await this.check({ isAccepted: true });
  }

  /** The store's disk is never taken out of use. */
  private get isStalled(): boolean {
    return this.isSeparate && this.owner.isStalled(this.place);
  }

  private leave(trouble: Trouble): void {
    this.apply({ kind: "troubled", trouble });
  }

  private failedCheck(error: unknown): void {
    const reason = error instanceof Error ? error.message : String(error);
    const code = codeOf(error);
    // The store's disk is not judged here, and a disk may be unmounted in the middle of a check.
    const mayPass = code === "EMFILE" || code === "ENFILE" || code === "ENOENT";
    if (this.use === null) this.leave({ state: "failed", reason });
    else if (this.use.isApart && !mayPass) this.fail(reason);
  }

  private counted<T>(call: Promise<T>): Promise<T> {
    return this.isSeparate ? this.activity.during(FLUSH, call) : call;
  }

  private async examine(isAccepted: boolean): Promise<void> {
    const { owner, place } = this;
    if (this.phase.name === "emptied") return;
    const before = { id: this.seenId, device: this.sight?.device };
    const sight = await this.counted(look(owner.nodeDir, place, this.known !== null));
    this.sight = sight;
    const expected = { ...owner, ...place, known: this.known, isAccepted };
    const refusal = this.twinTrouble() ?? refusalOf(sight, expected);
    if (refusal !== null) return this.leave(refusal);
    const isApart = !place.isOwn || sight.isMounted;
    const isSame = before.id === this.seenId && before.device === sight.device;
    if (this.use !== null && (!isSame || isApart !== this.use.isApart))
      return this.leave({ state: "missing", reason: "another disk has taken its place" });
    if (this.trouble?.isLasting === true) return;
    const wasInUse = this.use !== null;
    await this.counted(isApart ? this.keepMarked(sight) : this.unmark());
    if (isApart && (!wasInUse || ++this.checkCount % PROBE_EVERY === 0))
      await this.counted(probe(place)).catch(unlessFull);
    if (!wasInUse) await this.enter(isApart);
    else if (!this.isListed) await this.checkEmpty();
  }

  private twinTrouble(): Trouble | null {
    const twin = this.owner.twinOf(this);
    if (twin === undefined) return null;
    const sameAs = twin.place.dir;
    const reason =
      this.seenId !== null && this.seenId === (twin.seenId ?? twin.known?.id)
        ? `it is the same disk as ${sameAs}, or a copy of it`
        : `it shares a folder with ${sameAs}, through a link or a mount`;
    return { state: "foreign", reason, sameAs };
  }

  private async enter(isApart: boolean): Promise<void> {
    for (const draft of isApart ? await this.counted(draftsIn(this.place)) : [])
      await this.counted(rm(draft, { force: true }));
    // A second name for the same disk may have been checked side by side with this one.
    const trouble = this.isStalled ? STALLED : this.twinTrouble();
    if (trouble !== null) this.leave(trouble);
    else this.apply({ kind: "usable", use: { key: this.owner.newKey(), isApart } });
  }

  /** A full `chunks/` or `volumes/` is used without a mark until it has room for one. */
  private async keepMarked(sight: Sight): Promise<void> {
    const { dir, isOwn, folders } = this.place;
    if (this.seenId === null) {
      const { cluster, node } = this.owner;
      const mark = { cluster, node, id: crypto.randomUUID() };
      try {
        if (sight.mark === "damaged") await rm(join(dir, MARK_FILE));
        await createMark(dir, mark);
      } catch (error) {
        if (!isOwn || !isNoSpace(error)) throw error;
        this.known = null;
        return;
      }
      this.sight = { ...sight, mark };
    }
    const id = this.seenId as string;
    this.known = { dir: isOwn ? (folders[0] as string) : dir, id, isMounted: sight.isMounted };
  }

  private async unmark(): Promise<void> {
    if (this.known === null) return;
    for (const name of [PROBE_FILE, MARK_FILE])
      await rm(join(this.place.dir, name), { force: true });
    this.known = null;
    this.sight &&= { ...this.sight, mark: null };
  }

  private async checkEmpty(): Promise<void> {
    this.apply({ kind: "searched", hasData: await this.counted(holdsData(this.place)) });
    if (this.phase.name === "emptied") await this.counted(this.unmark());
  }
}

const unlessFull = (error: unknown): unknown => isNoSpace(error) || Promise.reject(error);
