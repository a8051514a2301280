/**
 * What the simulated clients know of each key of a bucket, and the invariants that follow from their
 * responses alone:
 *   S-order   a GET sees every write that was acknowledged before it began, or a later one
 *   S-copy    no write to its source lies between the version that a copy read and the copy
 *   S-once    a key that is only written with If-None-Match, and never deleted, has one winner
 */
import type { KeyWrite } from "../world/write-fates.ts";
import type { SimS3Request } from "./replies.ts";

export type ObjectWrite = Pick<KeyWrite, "content" | "version"> & {
  request: SimS3Request | null;
  /** Whether the content is only a guess, as that of a copy is until its response. */
  isGuess: boolean;
};

export type KeyHistory = {
  /** The Paxos version of the key's newest acknowledged write or delete, or 0. */
  version: number;
  /** Whether the key got any write other than a PUT with If-None-Match. */
  isMixed: boolean;
  winners: number;
  /** Every write and delete that was sent, oldest first. */
  readonly writes: ObjectWrite[];
  /** For each copy from this key, the Paxos version that it read, and its own. */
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
    const empty = { version: 0, isMixed: false, winners: 0, writes: [], copies: [] };
    return this.byKey.getOrInsert(key, empty);
  }

  /** The ETag of the key's newest acknowledged write. It is null after a delete. */
  contentOf(key: string): ObjectWrite["content"] {
    const history = this.byKey.get(key);
    return history?.writes.findLast(({ version }) => version === history.version)?.content;
  }

  /** Records that a write is sent. `isOnce` says that it has If-None-Match. */
  sent(key: string, content: ObjectWrite["content"], isOnce = false): ObjectWrite {
    const history = this.of(key);
    const write = { content, version: null, request: null, isGuess: false };
    history.isMixed ||= !isOnce;
    history.writes.push(write);
    return write;
  }

  acknowledged(key: string, write: ObjectWrite, version: number): void {
    const history = this.of(key);
    write.version = version;
    history.version = Math.max(history.version, version);
    this.checkCopies(key);
    if (!history.isMixed && ++history.winners > 1)
      this.checker.violation ??= `S-once two conditional writers of ${key} succeeded`;
  }

  /** Records an acknowledged copy from the key. */
  copied(key: string, readVersion: number, ownVersion: number): void {
    this.of(key).copies.push([readVersion, ownVersion]);
    this.checkCopies(key);
  }

  /** Whether a read that began when the key had `version` must no longer find this ETag, or null for no object. */
  isReplaced(key: string, content: string | null, version: number): boolean {
    const fitting = this.of(key).writes.filter(
      (write) => write.content === content || (write.isGuess && content !== null),
    );
    // An object may also come from a write that no simulated client sent.
    if (version === 0 || (content !== null && fitting.length === 0)) return false;
    return fitting.every((write) => write.version !== null && write.version < version);
  }

  private checkCopies(key: string): void {
    const { writes, copies } = this.of(key);
    const isOvertaken = ([read, own]: readonly [number, number]): boolean =>
      writes.some(({ version }) => version !== null && read < version && version < own);
    if (copies.some(isOvertaken))
      this.checker.violation ??= `S-copy a replaced version of ${key} was copied`;
  }
}
