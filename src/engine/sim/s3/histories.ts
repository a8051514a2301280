/**
 * What the simulated clients know of each key of a bucket, and the invariants that follow from the
 * acknowledged writes alone:
 *   S-copy    no write to its source lies between the version that a copy read and the copy
 *   S-once    a key that is only written with If-None-Match, and never deleted, has one winner
 */
import type { KeyWrite } from "../world/write-fates.ts";
import type { SimS3Request } from "./replies.ts";

export type ObjectWrite = Pick<KeyWrite, "content" | "version"> & { request: SimS3Request | null };

export type KeyHistory = {
  /** The commit stamp (position in the write order) of the key's newest acknowledged write or delete. */
  stamp: number;
  isDeleted: boolean;
  /** Deletes that were sent and not acknowledged. They may take effect at any time. */
  openDeletes: number;
  /** Whether the key got any write other than a PUT with If-None-Match. */
  isMixed: boolean;
  winners: number;
  /** The stamps of all acknowledged writes and deletes. */
  readonly stamps: number[];
  /** Every write and delete that was sent, oldest first. */
  readonly writes: ObjectWrite[];
  /** For each copy from this key, the commit stamps of the source version and of the copy. */
  readonly copies: (readonly [number, number])[];
};

export class KeyHistories {
  readonly byKey = new Map<string, KeyHistory>();
  /** Keeps the first broken invariant. */
  private readonly checker: { violation: string | null };

  constructor(checker: { violation: string | null }) {
    this.checker = checker;
  }

  of(key: string): KeyHistory {
    const empty = {
      stamp: 0,
      isDeleted: true,
      openDeletes: 0,
      isMixed: false,
      winners: 0,
      stamps: [],
      writes: [],
      copies: [],
    };
    const history = this.byKey.get(key) ?? empty;
    this.byKey.set(key, history);
    return history;
  }

  /** Records that a write is sent. Its sender fills in what it learns later. */
  sent(key: string, content?: null): ObjectWrite {
    const write = { content, version: null, request: null };
    this.of(key).writes.push(write);
    return write;
  }

  /** Records an acknowledged write. `isOnce` says that it had If-None-Match. */
  written(key: string, stamp: number, isOnce: boolean): void {
    const history = this.of(key);
    if (stamp > history.stamp) Object.assign(history, { stamp, isDeleted: false });
    history.stamps.push(stamp);
    this.checkCopies(key);
    if (isOnce && ++history.winners > 1 && !history.isMixed)
      this.checker.violation ??= `S-once two conditional writers of ${key} succeeded`;
  }

  /** Records an acknowledged copy of the key's version with the stamp `readStamp`. */
  copied(key: string, readStamp: number, copyStamp: number): void {
    this.of(key).copies.push([readStamp, copyStamp]);
    this.checkCopies(key);
  }

  private checkCopies(key: string): void {
    const { stamps, copies } = this.of(key);
    if (copies.some(([read, own]) => stamps.some((stamp) => read < stamp && stamp < own)))
      this.checker.violation ??= `S-copy a replaced version of ${key} was copied`;
  }
}
