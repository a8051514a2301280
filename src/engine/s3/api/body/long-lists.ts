/**
 * The two XML bodies that may have megabytes: the keys of a DeleteObjects, and the parts of a
 * CompleteMultipartUpload. A worker thread parses a long body, and the main thread works on it in
 * slices.
 */
import { sleep } from "../../../host/host.ts";
import type { Task } from "../../../host/task.ts";
import { DELETE_COUNT_MAX } from "../../../wire/s3-messages.ts";
import { PART_COUNT_MAX } from "../../metadata/schema.ts";
import { ALGORITHM_NAMES } from "../../protocol/checksums.ts";
import type { XmlList, XmlListItem, XmlListRoot } from "../../protocol/plans.ts";
import { LONG_XML_BYTES_MAX, type S3Call } from "../call.ts";
import { malformedXml, parseXml } from "./xml.ts";

/** The main thread parses a body of up to this size itself. */
const SHORT_BYTES = 16 * 1_024;
/** JSON above this length is parsed in its own event-loop iteration. */
const LONG_JSON_LENGTH = 512 * 1_024;
const SLICE_COUNT = 500;
/** A long object key counts as one extra item of a slice for every this many characters. */
const ITEM_LENGTH = 64;

const LISTS = {
  Delete: {
    item: "Object",
    fields: ["Key", "VersionId", "ETag", "Size", "LastModifiedTime"],
    countMax: DELETE_COUNT_MAX,
    rule: `Delete must name 1 to ${DELETE_COUNT_MAX} objects.`,
  },
  CompleteMultipartUpload: {
    item: "Part",
    fields: ["PartNumber", "ETag", ...ALGORITHM_NAMES.map((name) => `Checksum${name}`)],
    countMax: PART_COUNT_MAX,
    rule: `The upload must have 1 to ${PART_COUNT_MAX} parts.`,
  },
} as const;

function parseList(root: XmlListRoot, body: Uint8Array): XmlList {
  const { item, fields, countMax, rule } = LISTS[root];
  const xml = parseXml(body, root);
  const all = xml.all(item);
  if (all.length === 0 || all.length > countMax) throw malformedXml(rule);
  const items = all.map((each) => {
    const texts: Record<string, string> = {};
    for (const name of fields) {
      const text = each.text(name);
      if (text !== null) texts[name] = text;
    }
    return texts;
  });
  return { items, isQuiet: xml.text("Quiet") === "true" };
}

/** Parses an XML list in a worker thread. Parts return as JSON; keys do not, as escapes can grow them sixfold. */
export function parseListInWorker(root: XmlListRoot, body: Uint8Array): XmlList | string {
  const list = parseList(root, body);
  return root === "Delete" ? list : JSON.stringify(list);
}

export function* readLongList(call: S3Call, root: XmlListRoot): Task<XmlList> {
  const body = yield* call.payload(LONG_XML_BYTES_MAX, root === "Delete").bytes();
  if (body.length <= SHORT_BYTES) return parseList(root, body);
  const json = yield* call.services.lanes.parseList(root, body);
  if (typeof json !== "string") return json;
  if (json.length <= LONG_JSON_LENGTH) return JSON.parse(json);
  yield* yieldToLoop(call);
  const list = JSON.parse(json);
  yield* yieldToLoop(call);
  return list;
}

export function requiredField(item: XmlListItem, itemName: string, name: string): string {
  const text = item[name];
  if (text === undefined) throw malformedXml(`${itemName} has no ${name}.`);
  return text;
}

export const yieldToLoop = ({ services }: S3Call): Task => sleep(services.table.deps, 1, "parts");

/** Runs `work` on slices of the items and joins the results. Other work runs between slices. */
export function* mapInSlices<T, Result>(
  call: S3Call,
  items: Iterable<T>,
  work: (slice: readonly T[]) => readonly Result[],
  keyOf?: (item: T) => string | undefined,
): Task<Result[]> {
  const results: Result[] = [];
  const slice: T[] = [];
  let count = 0;
  for (const item of items) {
    slice.push(item);
    count += 1 + Math.floor((keyOf?.(item)?.length ?? 0) / ITEM_LENGTH);
    if (count < SLICE_COUNT) continue;
    count = 0;
    results.push(...work(slice.splice(0)));
    yield* yieldToLoop(call);
  }
  return slice.length === 0 ? results : results.concat(work(slice));
}
