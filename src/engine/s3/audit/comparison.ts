/**
 * Compares a bucket's listings with what its records add up to, without any I/O. Each listing must have
 * begun after the auditor's `watch`, and have ended before the last records were read.
 */
import type { Auditor } from "./auditor.ts";
import { versionName } from "./findings.ts";
import type { RecordedVersion } from "./versions.ts";

/** An entry of a bucket listing. A delete marker has neither size nor ETag. */
export type ListingEntry = Pick<RecordedVersion, "key" | "size" | "etag"> & {
  readonly dateS: number;
};
/** An entry of ListObjectVersions. */
export type VersionListingEntry = ListingEntry & {
  readonly version: string;
  readonly isLatest: boolean;
};

const factsOf = ({ size, etag, dateS }: ListingEntry): string => `${size} ${etag} ${dateS}`;
const dateText = (seconds: number): string =>
  new Date(seconds * 1_000).toJSON()?.replace(".000", "") ?? "no date";

function howItDiffers(listed: ListingEntry, wanted: ListingEntry): string | null {
  if (listed.size !== wanted.size || listed.etag !== wanted.etag) return "its size or ETag differs";
  if (listed.dateS === wanted.dateS) return null;
  return `its date is ${dateText(listed.dateS)}, not ${dateText(wanted.dateS)}`;
}

/** Compares a version listing with the records. Returns the missing versions, but only if the listing `isWhole`. */
export function compareVersions(
  auditor: Auditor,
  listing: Iterable<VersionListingEntry>,
  isWhole = true,
): Set<RecordedVersion> {
  const { findings, known, knowsAll } = auditor;
  const seen = new Set<RecordedVersion>();
  const covered = auditor.covered();
  for (const listed of listing) {
    if (auditor.hasChanged(listed)) continue;
    const { key, version } = listed;
    const recorded = known.get(key, version);
    if (recorded === undefined) {
      const message = `${versionName(listed)} is in the bucket, but no record put it there`;
      if (knowsAll) findings.add("new", message, { key, version, evidence: factsOf(listed) });
      continue;
    }
    seen.add(recorded);
    const { seq, size, etag, dateS = listed.dateS } = recorded;
    recorded.dateS = dateS;
    const how = howItDiffers(listed, { key, size, etag, dateS });
    if (how !== null) {
      const message = `${versionName(listed)} is not what record ${seq} stored: ${how}`;
      findings.add("different", message, { key, version, evidence: `${seq} ${factsOf(listed)}` });
    }
    // A version that came or went meanwhile may have hidden this one.
    const mayBeHidden = !listed.isLatest && (!knowsAll || auditor.hasKeyChanged(key));
    if (listed.isLatest === covered.has(recorded) && !mayBeHidden) {
      const message = `${JSON.stringify(key)} has another newest version than its records say`;
      findings.add("different", message, { key, version, evidence: `${seq} ${listed.isLatest}` });
    }
  }
  const gone = known
    .all()
    .filter((each) => isWhole && !seen.has(each) && !auditor.hasChanged(each));
  for (const each of gone) {
    const why = `record ${each.seq} stored it, and no record deleted it`;
    findings.add("gone", `${versionName(each)} is gone: ${why}`, each);
  }
  return new Set(gone);
}

/** Checks that ListObjects shows exactly the newest versions of the version listing. */
export function compareObjects(
  auditor: Auditor,
  listing: Iterable<VersionListingEntry>,
  objects: Iterable<ListingEntry>,
): void {
  const { findings } = auditor;
  const newest = new Map<string, VersionListingEntry>();
  for (const each of listing)
    if (each.isLatest && each.etag !== undefined && !auditor.hasKeyChanged(each.key))
      newest.set(each.key, each);
  for (const shown of objects) {
    const { key } = shown;
    if (auditor.hasKeyChanged(key)) continue;
    const wanted = newest.get(key);
    newest.delete(key);
    const how = wanted ? howItDiffers(shown, wanted) : "the bucket has no such object";
    if (how === null) continue;
    const message = `${JSON.stringify(key)} is wrong in the ordinary listing: ${how}`;
    findings.add(wanted ? "different" : "new", message, {
      key,
      evidence: `${how} ${factsOf(shown)}`,
    });
  }
  for (const each of newest.values()) {
    const message = `${JSON.stringify(each.key)} is gone from the ordinary listing, although it is among the versions`;
    findings.add("gone", message, { ...each, evidence: `unlisted ${factsOf(each)}` });
  }
}
