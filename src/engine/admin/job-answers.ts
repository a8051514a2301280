/**
 * The answers about the jobs of S3, such as a scrub or a garbage collection.
 */
import {
  flag,
  list,
  number,
  optional,
  type ReceivedJson,
  type Shape,
  text,
  texts,
  uint,
  uncheckedObject,
} from "../base/shape.ts";
import type { LostObject, LostObjects } from "../s3/chunks/repair/lost.ts";

const tally = { chunks: uint, bytes: number };
const repaired = { ...tally, damaged: uint, repaired: uint, copied: uint, failed: uint };
const lostObject = { bucket: text, key: text, versionId: text, isCurrent: flag };
const lost = {
  lost: optional(list(lostObject satisfies Record<keyof LostObject, Shape>)),
  lostCount: optional(uint),
} satisfies Record<keyof LostObjects, Shape>;

/** What each job of S3 reports, while it runs and at its end. */
export const JOB_REPORTS = {
  expire: { versions: uint, uploads: uint },
  collect: {
    live: tally,
    pending: tally,
    waiting: tally,
    deleted: tally,
    held: tally,
  },
  scrub: { ...repaired, ...lost },
  census: {
    chunks: uint,
    short: uint,
    shortBytes: number,
    last: uint,
    lastBytes: number,
    coded: optional(uint),
    converted: optional(uint),
    neededBytes: optional(number),
    eligibleBytes: optional(number),
    roomBytes: optional(number),
    ...lost,
  },
  relieve: { ...repaired, ...lost },
  reseal: { keys: uint, objects: uint, rootAccounts: optional(texts) },
};
export type JobName = keyof typeof JOB_REPORTS;
export type JobReport<Name extends JobName> = ReceivedJson<(typeof JOB_REPORTS)[Name]>;

export const jobSchema = {
  name: text,
  isDone: flag,
  report: uncheckedObject<(typeof JOB_REPORTS)[JobName]>(),
};
