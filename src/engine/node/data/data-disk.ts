/**
 * One of a node's data disks, on the main thread (docs/design/disks.md). Each check looks at the disk,
 * and takes it into use or out of it.
 */
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { DiskState } from "../../health/overview.ts";
import { DRAFTS_FOLDER } from "../../s3/chunks/chunks.ts";
import { reserveOf } from "../../s3/chunks/room.ts";
import { codeOf, isNoSpace } from "../../store/os/file-system.ts";
import { VOLUME_LIMITS } from "../../volume/host.ts";
import { type Activity, FLUSH } from "../disk/activity.ts";
import { createMark, type KnownDisk, MARK_FILE } from "./marks.ts";
import { holdsData, look, type Place, PROBE_FILE, probe, refusalOf, type Sight } from "./sight.ts";

/** In checks. */
const PROBE_EVERY = 10;
/** The disk must be found empty so many times in a row, so that every lane has stopped filling it. */
const EMPTY_CHECKS = 3;
/** With less room for chunks, a disk counts as full. */
const FULL_BYTES = 1_024 * 1_024;

export type DiskOwner = {
  readonly nodeDir: string;
  readonly cluster: string;
  readonly node: string;
  /** Another disk of the node with this mark, which comes before this one. */
  twinOf(disk: NodeDisk, id: string): NodeDisk | undefined;
  newKey(): number;
};

type Trouble = { readonly state: DiskState; readonly reason: string | null };

const UNANSWERED: Trouble = { state: "stalled", reason: "it has not answered yet" };

export class NodeDisk {
  readonly place: Place;
  readonly slot: number;
  /** Null until it has been marked. */
  known: KnownDisk | null;
  /** False if the config no longer has it. */
  isListed = true;
  /** Null while it is out of use. */
  use: { readonly key: number; readonly isApart: boolean } | null = null;
  /** As of the last check. */
  sight: Sight | null = null;
  private trouble: Trouble | null = UNANSWERED;
  private readonly owner: DiskOwner;
  private readonly activity: Activity;
  /** What has failed while it was in use. That is not tried again by itself. */
  private failure: string | null = null;
  private isAccepted = false;
  private isStalled = false;
  private checking: Promise<void> | null = null;
  private checkCount = 0;
  private emptyCount = 0;

  constructor(
    owner: DiskOwner,
    place: Place,
    { slot, known, activity }: Pick<NodeDisk, "slot" | "known"> & { activity: Activity },
  ) {
    this.owner = owner;
    this.place = place;
    this.slot = slot;
    this.known = known;
    this.activity = activity;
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
    return this.use !== null && this.isListed && this.sight?.hasInodes === true;
  }

  /** The config no longer has it, and there is nothing to fetch from it. */
  get isOver(): boolean {
    const { place, isListed, use, isChecking, isStalled } = this;
    return !place.isOwn && !isListed && use === null && (isStalled || !isChecking);
  }

  /** False for a plain folder in the node's directory. */
  get isSeparate(): boolean {
    return !this.place.isOwn || this.known !== null || this.sight?.isMounted === true;
  }

  get status(): Trouble {
    if (this.trouble !== null || this.sight === null) return this.trouble ?? UNANSWERED;
    if (!this.isListed) return { state: "emptying", reason: null };
    const { space, hasInodes } = this.sight;
    const keptBytes = this.place.folders.includes("chunks")
      ? reserveOf(space) + FULL_BYTES
      : 2 * VOLUME_LIMITS.reserveBytes;
    if (!hasInodes) return { state: "full", reason: "it has no free inodes" };
    return { state: space.freeBytes < keptBytes ? "full" : "ok", reason: null };
  }

  /** Joins the check that is running. Never rejects. */
  check(): Promise<void> {
    this.checking ??= this.examine()
      .catch((error: unknown) => this.failedCheck(error))
      .finally(() => {
        this.checking = null;
      });
    return this.checking;
  }

  fail(reason: string): void {
    this.failure = reason;
    this.leave("failed", reason);
  }

  /** The store's disk is never taken out of use. */
  setStalled(isStalled: boolean): void {
    this.isStalled = isStalled && this.isSeparate;
    if (this.isStalled) this.leave("stalled", "calls on its files do not finish");
  }

  /** Uses what is there, although it has failed or lacks the mark. A foreign disk stays out. */
  async accept(): Promise<void> {
    await this.checking;
    this.failure = null;
    this.isAccepted = true;
    await this.check();
    this.isAccepted = false;
  }

  private leave(state: DiskState, reason: string | null): void {
    this.use = null;
    this.trouble = { state, reason };
  }

  private failedCheck(error: unknown): void {
    const reason = error instanceof Error ? error.message : String(error);
    const code = codeOf(error);
    // The store's disk is not judged here, and a disk may be unmounted in the middle of a check.
    const mayPass = code === "EMFILE" || code === "ENFILE" || code === "ENOENT";
    if (this.use === null) this.leave("failed", reason);
    else if (this.use.isApart && !mayPass) this.fail(reason);
  }

  private counted<T>(call: Promise<T>): Promise<T> {
    return this.isSeparate ? this.activity.during(FLUSH, call) : call;
  }

  private async examine(): Promise<void> {
    const { owner, place, isAccepted } = this;
    if (this.trouble?.state === "empty" && !this.isListed) return;
    const before = { id: this.seenId, device: this.sight?.device };
    const sight = await this.counted(look(owner.nodeDir, place, this.known !== null));
    this.sight = sight;
    const refusal = refusalOf(sight, { ...owner, ...place, known: this.known, isAccepted });
    if (refusal !== null) {
      this.failure = null; // whatever is mounted next gets its chance
      return this.leave(refusal.state, refusal.reason);
    }
    const twin = this.seenId === null ? undefined : owner.twinOf(this, this.seenId);
    if (twin !== undefined)
      return this.leave("foreign", `it is the same disk as ${twin.place.dir}, or a copy of it`);
    const isApart = !place.isOwn || sight.isMounted;
    const isSame = before.id === this.seenId && before.device === sight.device;
    if (this.use !== null && (!isSame || isApart !== this.use.isApart))
      return this.leave("missing", "another disk has taken its place");
    if (this.failure !== null) return this.leave("failed", this.failure);
    const wasInUse = this.use !== null;
    await this.counted(isApart ? this.keepMarked(sight) : this.unmark());
    if (isApart && (!wasInUse || ++this.checkCount % PROBE_EVERY === 0))
      await this.counted(probe(place)).catch(unlessFull);
    if (!wasInUse) await this.enter(isApart);
    else await this.checkEmpty();
  }

  private async enter(isApart: boolean): Promise<void> {
    const { base, folders } = this.place;
    const drafts = join(base, "chunks", DRAFTS_FOLDER);
    if (isApart && folders.includes("chunks"))
      await this.counted(rm(drafts, { recursive: true, force: true }));
    // A second name for the same disk may have been checked side by side with this one.
    if (this.isStalled || this.owner.twinOf(this, this.seenId ?? "") !== undefined) return;
    this.use = { key: this.owner.newKey(), isApart };
    this.trouble = null;
    this.emptyCount = 0;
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
    const isEmpty = !this.isListed && !(await this.counted(holdsData(this.place)));
    this.emptyCount = isEmpty ? this.emptyCount + 1 : 0;
    if (this.emptyCount < EMPTY_CHECKS || this.isListed || this.use === null) return;
    this.leave("empty", null);
    await this.counted(this.unmark());
  }
}

const unlessFull = (error: unknown): unknown => isNoSpace(error) || Promise.reject(error);
