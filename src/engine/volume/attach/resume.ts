/**
 * Decides whether `cairn volume attach` may resume the block device of its predecessor
 * (docs/design/volume-clients.md). It may only if the volume is the same, nobody else has taken it, and
 * it has every write that the predecessor answered. Whatever cannot be shown counts against resuming.
 */
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import type { Stamp } from "../stamp.ts";
import {
  DEVICE_SECTOR_BYTES,
  type Evidence,
  type RecordedWrite,
  sectorHashes,
} from "./evidence.ts";
import type { ExportLink, ExportOffer, LinkOperation } from "./finder.ts";
import { hasLostWrites, isSameVolume } from "./lineage.ts";
import { type BlockSample, matchesSample } from "./samples.ts";

const BLOCK_SECTORS = BLOCK_BYTES / DEVICE_SECTOR_BYTES;
export const VOLUME_TAKEN = "the volume was taken from this host, and another may have written";
const AGAIN = "unmount it, attach it again";
const HINTS = {
  unproved: `${AGAIN}, and check its file system`,
  otherCluster: `if the cluster was restored, ${AGAIN}; otherwise correct --cluster or --nodes first`,
  replaced: `the mounted file system is not the volume's any more: ${AGAIN}, and mount what it has now`,
  taken: `\`cairn volume status VOLUME\` shows who holds it; once this host may write, ${AGAIN}`,
  lost: `the volume is as after a power cut: ${AGAIN}, and check its file system`,
} as const;

/** `retry` means that this link cannot decide. */
export type ResumeVerdict =
  | { readonly kind: "resume" }
  | { readonly kind: "retry"; readonly why: string }
  | { readonly kind: "refuse"; readonly why: string; readonly hint: string };
const refusal = (cause: keyof typeof HINTS, why: string): ResumeVerdict => ({
  kind: "refuse",
  why,
  hint: HINTS[cause],
});

type Read = Extract<LinkOperation, { kind: "read" }>;
/** The reads of `readsFor`, and the stamp of a flush before them, which has made their data durable. It is missing after an error. */
export type Findings = { readonly reads: readonly Read[]; readonly newest: Stamp | undefined };

const writesOf = ({ entries }: Evidence): RecordedWrite[] =>
  entries.filter((entry) => typeof entry !== "number").sort((a, b) => a.id - b.id);

/** The samples of flushed blocks that no later write may have changed. */
export function standingSamples(evidence: Evidence): BlockSample[] {
  const writes = writesOf(evidence);
  const isChanged = ({ block }: BlockSample): boolean =>
    writes.some(({ from, to }) => from < (block + 1) * BLOCK_SECTORS && block * BLOCK_SECTORS < to);
  return evidence.samples.filter((sample) => !isChanged(sample));
}

/** The hashes that each sector may have: that of its newest answered write, or of one that was sent later. */
function allowedHashes(evidence: Evidence): Map<number, number[]> {
  const answered = new Set(evidence.entries.filter((entry) => typeof entry === "number"));
  const zeros = sectorHashes(new Uint8Array(DEVICE_SECTOR_BYTES));
  const allowed = new Map<number, number[]>();
  for (const { id, from, to, hashes } of writesOf(evidence)) {
    // A trim may be far longer than all writes together.
    if (hashes === null)
      for (const [sector, each] of allowed) if (sector >= from && sector < to) each.push(...zeros);
    for (const [index, hash] of hashes?.entries() ?? []) {
      if (answered.has(id)) allowed.set(from + index, [hash]);
      else allowed.get(from + index)?.push(hash);
    }
  }
  return allowed;
}

/** The reads that a successor must make. They are bounded, since a gateway's unflushed writes are. */
export function readsFor(evidence: Evidence): Read[] {
  const written = writesOf(evidence).flatMap(({ from, to, hashes }) => {
    const first = Math.floor(from / BLOCK_SECTORS);
    return hashes === null ? [] : { first, count: Math.ceil(to / BLOCK_SECTORS) - first };
  });
  const sampled = evidence.samples.map(({ block }) => ({ first: block, count: 1 }));
  return [...written, ...sampled].map((range) => {
    const target = new Uint8Array(range.count * BLOCK_BYTES);
    return { kind: "read", range, target, at: 0, done() {} };
  });
}

/** Names a write of the predecessor that the reads do not show, or returns null. */
function missingWrite(evidence: Evidence, reads: readonly Read[]): string | null {
  const samples = standingSamples(evidence);
  const allowed = allowedHashes(evidence);
  for (const { range, target } of reads) {
    const sample = samples.find(({ block }) => block === range.first);
    if (sample !== undefined && !matchesSample(sample, target))
      return `a flushed write at ${sample.block * BLOCK_BYTES}`;
    for (const [index, hash] of sectorHashes(target).entries()) {
      const sector = range.first * BLOCK_SECTORS + index;
      if (allowed.get(sector)?.includes(hash) === false)
        return `an unflushed write at ${sector * DEVICE_SECTOR_BYTES}`;
    }
  }
  return null;
}

/**
 * Judges the predecessor's evidence by what a link has shown. The link's generation has closed the
 * predecessor's connections, so none of its writes can land afterwards.
 */
export function judgeResume(
  evidence: Evidence,
  cluster: string | null,
  { lineage, isReadOnly, sizeBytes }: ExportOffer & Pick<ExportLink, "lineage">,
  { reads, newest }: Findings,
): ResumeVerdict {
  if (evidence.failure !== null) return refusal("unproved", evidence.failure);
  if (lineage === null || evidence.identity === null || evidence.cluster === null)
    return refusal("unproved", "the nodes do not tell the volume's identity");
  if (cluster !== evidence.cluster)
    return refusal("otherCluster", `it belongs to cluster ${evidence.cluster}, not ${cluster}`);
  if (!isSameVolume(lineage.identity, evidence.identity))
    return refusal("replaced", "the volume was restored, rolled back or created again");
  const hasLostHold = evidence.wasHolder && !lineage.isHolder && lineage.isExclusive;
  if (hasLostHold || (isReadOnly && !evidence.isReadOnly)) return refusal("taken", VOLUME_TAKEN);
  if (newest === undefined) return { kind: "retry", why: "it cannot read the last writes back" };
  if (evidence.flushed !== null && hasLostWrites(lineage, evidence.flushed, newest))
    return refusal("lost", "the volume has lost flushed writes");
  if (sizeBytes < evidence.sizeBytes)
    return { kind: "retry", why: "it does not know the volume's new size" };
  const missing = missingWrite(evidence, reads);
  return missing === null ? { kind: "resume" } : refusal("lost", `the volume has lost ${missing}`);
}
