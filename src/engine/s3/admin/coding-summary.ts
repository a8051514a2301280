/**
 * What the status of S3 says about erasure coding. The status page reads it too, so this file imports nothing.
 */
export type CodingSummary = {
  readonly isStandardCoded: boolean;
  /** The form that a large new chunk of each class gets: a code such as `4+2`, or `copies`. */
  readonly standard: string;
  readonly reduced: string;
  /** The codes that protect some chunks. */
  readonly codes: readonly Readonly<
    Record<"dataCount" | "parityCount" | "chunks" | "bytes", number>
  >[];
  /** About how much more disk those chunks would take as copies. */
  readonly savedBytes: number;
  readonly unconverted: { readonly chunks: number; readonly bytes: number };
  /** Whether the leader is still looking for chunks to convert. */
  readonly isReviewing: boolean;
  /** Why the answering node converts nothing now, or null. */
  readonly pause: string | null;
};
