/**
 * The list of a CompleteMultipartUpload: checking it against the stored parts, and the ETag and
 * checksum that follow from it. It may have 10,000 parts, so the work is done in slices, between
 * which the node does other things.
 */
import { joinBytes } from "../../../base/bytes.ts";
import type { Task } from "../../../host/task.ts";
import { scanPages } from "../../chunks/deps.ts";
import { encodePart, PartList } from "../../metadata/manifest.ts";
import {
  type Checksum,
  partRow,
  rowKeys,
  type S3Part,
  type Upload,
} from "../../metadata/schema.ts";
import {
  ALGORITHM_NAMES,
  combinedCrcOf,
  compositeChecksum,
  isCrc,
  parseAlgorithm,
} from "../../protocol/checksums.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { XmlListItem } from "../../protocol/plans.ts";
import { parseS3Count } from "../../protocol/request.ts";
import { mapInSlices, requiredField, yieldToLoop } from "../body/long-lists.ts";
import type { S3Call } from "../call.ts";
import { unquoteEtag } from "./attributes.ts";

/** Reads an upload's parts, but not atomically. The leader checks that the chosen ones are still there. */
export function* uploadedParts({ services }: S3Call, upload: number): Task<S3Part[]> {
  const parts: S3Part[] = [];
  yield* // biome-ignore lint/correctness/useYield: a page needs no waiting
  scanPages(services.table.deps, rowKeys.partsOf(upload), function* (page) {
    for (const { value } of page) parts.push(partRow.decode(value));
  });
  return parts;
}

/** The stored parts that the request lists, after checking their order, ETags and checksums. */
export function* matchListedParts(
  call: S3Call,
  listed: readonly XmlListItem[],
  all: Iterable<S3Part>,
): Task<S3Part[]> {
  const stored = new Map(yield* mapInSlices(call, all, (slice) => slice.map(byNumber)));
  const numbered = yield* mapInSlices(call, listed, (slice) =>
    slice.map((xml) => ({
      xml,
      number: parseS3Count("PartNumber", requiredField(xml, "Part", "PartNumber")) ?? 0,
    })),
  );
  if (numbered.some(({ number }, at) => number <= (numbered[at - 1]?.number ?? -1)))
    throw new S3Error("InvalidPartOrder");
  const parts = yield* mapInSlices(call, numbered, (slice) =>
    slice.map(({ xml, number }) => checkedPart(xml, stored.get(number))),
  );
  if (parts.slice(0, -1).some(({ size }) => size < call.services.sizes.partBytesMin))
    throw new S3Error("EntityTooSmall");
  return parts;
}

const byNumber = (part: S3Part): [number, S3Part] => [part.number, part];

function checkedPart(wanted: XmlListItem, part: S3Part | undefined): S3Part {
  if (part?.etag !== unquoteEtag(requiredField(wanted, "Part", "ETag")))
    throw new S3Error("InvalidPart");
  for (const algorithm of ALGORITHM_NAMES) {
    const value = wanted[`Checksum${algorithm}`];
    if (value && (part.checksum?.algorithm !== algorithm || part.checksum.value !== value))
      throw new S3Error("InvalidPart");
  }
  return part;
}

export function* manifestOf(call: S3Call, parts: readonly S3Part[]): Task<PartList> {
  const slices = yield* mapInSlices(call, parts, (slice) => [joinBytes(slice.map(encodePart))]);
  const manifest = PartList.joined(slices, parts.length);
  // Yield first: the leader, which may be this node, reads every part's row in one step.
  if (slices.length > 1) yield* yieldToLoop(call);
  return manifest;
}

export function etagOf(parts: readonly S3Part[]): string {
  const digests = Uint8Array.fromHex(parts.map(({ etag }) => etag).join(""));
  return `${Bun.MD5.hash(digests, "hex")}-${parts.length}`;
}

/** Computes a multipart object's checksum. Without a declared algorithm, all parts must have the same CRC type. */
export function* objectChecksum(
  call: S3Call,
  upload: Upload,
  parts: readonly S3Part[],
): Task<Checksum | null> {
  const name = upload.algorithm || parts[0]?.checksum?.algorithm;
  if (name === undefined || parts.some(({ checksum }) => checksum?.algorithm !== name)) return null;
  const algorithm = parseAlgorithm(name);
  if (upload.algorithm !== "" && !upload.isFullObject)
    return { algorithm, value: compositeChecksum(algorithm, parts) };
  if (!isCrc(algorithm)) return null;
  const slices = yield* mapInSlices(call, parts, (slice) => [
    {
      size: slice.reduce((sum, { size }) => sum + size, 0),
      checksum: { algorithm, value: combinedCrcOf(algorithm, slice) },
    },
  ]);
  return { algorithm, value: combinedCrcOf(algorithm, slices) };
}
