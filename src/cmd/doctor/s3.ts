/**
 * What `cairn doctor` says about S3, beyond the problems that `cairn status` lists.
 */
import type { Found } from "./machines.ts";
import type { Survey } from "./survey.ts";

/** Every recovery puts the hold, also on a cluster that has no use for S3. */
export function heldGarbage({ s3 }: Survey): Found[] {
  if (s3 === null || s3 === "none" || !s3.isGcHeld || s3.buckets === 0) return [];
  return [
    {
      node: null,
      problem:
        "garbage collection is held since a restore, so deleting an object from before it frees no space",
      fix: "once you are sure that no newer store will be restored, run `cairn s3 gc --release`",
    },
  ];
}
