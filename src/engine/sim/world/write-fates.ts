/**
 * What simulated clients note of their writes, and what can become of one.
 */

export type KeyWrite = {
  /** The value or the ETag. It is null for a delete, and undefined until the gateway has an ETag. */
  content: string | null | undefined;
  /** A version that is not after the write's own, or null if its client got no ok. */
  version: number | null;
  /** Whether its client still waits for an answer. */
  readonly isOpen: boolean;
  /** Whether the key's lease may have ended. */
  readonly mayExpire?: boolean;
};

/**
 * What became of a write. Its client got an ok for `stored`, `deleted` and `lost`, and none for
 * `stored-anyway`, `deleted-anyway`, `absent` and `unchanged`. An `open` write has no effect so far, and
 * its client still waits. With `unknown`, nothing can be read, or nothing is decided.
 */
export type Fate =
  | "stored"
  | "deleted"
  | "lost"
  | "stored-anyway"
  | "deleted-anyway"
  | "absent"
  | "unchanged"
  | "open"
  | "unknown";
