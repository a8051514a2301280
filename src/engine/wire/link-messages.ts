/**
 * The greeting that opens a link, and its answer (docs/design/wire.md). Nodes of any two releases
 * must be able to read both, so neither ever gets another field.
 */
import { text, u32 } from "./codec.ts";

/** What a link carries. The lanes of a node serve `chunks` and `volumes`, and its main thread `requests`. */
export const LINK_PURPOSES = ["requests", "chunks", "volumes"] as const;

/** A link's purpose, and the number of the lane that has opened it, which is 0 for any other thread. */
export type LinkUse = { readonly purpose: (typeof LINK_PURPOSES)[number]; readonly lane: number };

export const FOR_REQUESTS: LinkUse = { purpose: "requests", lane: 0 };

export const linkRequests = {
  /** `release` is the caller's number, and `floor` that of the oldest release that it works with. */
  "link.greeting": [255, { release: u32, floor: u32, purpose: text(32), lane: u32 }],
} as const;

export const linkAnswers = { "link.welcome": [255, { release: u32 }] } as const;
