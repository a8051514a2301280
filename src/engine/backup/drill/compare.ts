/**
 * Reads all keys, objects, volumes and log entries of a restored cluster through its clients' ports, and
 * compares them with the backup.
 */
import { createHash } from "node:crypto";
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { forEachConcurrent } from "../../base/in-order.ts";
import { pluralized } from "../../base/text.ts";
import { callAdminPort } from "../../calls/admin-client.ts";
import { tryEachNode } from "../../client/ask-in-turn.ts";
import type { ClientNode } from "../../client/cluster.ts";
import { type ListedVersion, listBuckets, listVersions } from "../../client/copier/listing.ts";
import { findGateway } from "../../client/find-gateway.ts";
import { encodeKey, requestKv } from "../../client/kv.ts";
import { urlSource } from "../../client/log/client.ts";
import { ProvenTiles } from "../../client/log/proven-tiles.ts";
import { S3Client } from "../../client/s3.ts";
import { S3Refusal } from "../../client/s3-refusal.ts";
import { VolumeClient } from "../../client/volume.ts";
import { unfinishedProblems } from "../../health/unfinished.ts";
import { rowKeys as kvKeys, stateRow } from "../../kv/schema.ts";
import { BUNDLE_WIDTH } from "../../log/format/entry.ts";
import { random } from "../../os/random.ts";
import { KEY_SPLIT_BYTES } from "../../s3/metadata/rows.ts";
import { rowKeys } from "../../s3/metadata/schema.ts";
import { SNAPSHOTS_MAX } from "../../wire/volume-layers.ts";
import { rangesOf, readRanges } from "../live-snapshot.ts";
import { savedHead } from "../log.ts";
import { differingWindows, overlay, readSavedImage } from "../merged-layers.ts";
import type { ReportBytes } from "../progress.ts";
import { imagesOf, type SavedVolume } from "../repository/manifest.ts";
import type { OpenBackup } from "../repository/repository.ts";
import type { RestoreDestination } from "../restore/volume.ts";
import { RowSearch, sortPrefixes } from "../row-search.ts";
import { savedContents } from "../rows.ts";
import { TRANSIENT_CODES } from "../source.ts";

const READS_MAX = 8;
/** The most differences that are named for each service. */
const NAMED_COUNT_MAX = 10;

type Service = "kv" | "s3" | "volume" | "log";

export class DrillFindings {
  /** The first differences of each service. */
  readonly differences: { readonly service: Service; readonly text: string }[] = [];
  differenceCount = 0;
  /** What could not be compared. */
  readonly unchecked: string[] = [];

  differs(service: Service, text: string): void {
    this.differenceCount++;
    if (this.differences.filter((each) => each.service === service).length < NAMED_COUNT_MAX)
      this.differences.push({ service, text });
  }

  compareCount(service: Service, noun: string, found: number, saved: number): void {
    if (found !== saved)
      this.differs(service, `it has ${pluralized(found, noun)}, and the backup ${saved}`);
  }
}

/** Changes the cluster: it takes a snapshot of each volume, and deletes the buckets' policies. */
export async function compareWithBackup(
  backup: OpenBackup,
  trial: RestoreDestination,
  findings: DrillFindings,
): Promise<void> {
  const { blobs, manifest } = backup;
  await compareKeys(backup, trial, findings);
  await compareObjects(backup, trial, findings);
  for (const volume of manifest.volumes) await compareVolume(blobs, volume, trial, findings);
  await compareLog(backup, trial, findings);
  for (const name of manifest.skipped)
    findings.unchecked.push(`the volume ${name}, which the backup has left out`);
  const { kv, s3 } = unfinishedProblems((await savedContents(blobs, manifest)).unfinished);
  for (const { text } of [...kv, ...s3]) findings.unchecked.push(`what is missing because ${text}`);
}

async function compareKeys(
  { blobs, manifest }: OpenBackup,
  { cluster, timeoutMs, progress }: RestoreDestination,
  findings: DrillFindings,
): Promise<void> {
  const advance = progress("reading keys");
  let count = 0;
  for (let path: string | null = "?prefix="; path !== null;) {
    const { body, hasMore } = await requestKv(cluster, { method: "GET", path }, timeoutMs);
    const lines: string[] = fromUtf8(body).split("\n").filter(Boolean);
    const { key = "", keyBase64 } = JSON.parse(lines.at(-1) ?? "{}");
    const last = keyBase64 === undefined ? utf8(key) : Uint8Array.fromBase64(keyBase64);
    path = hasMore ? `?prefix=&after=${encodeKey(last)}` : null;
    count += lines.length;
    advance(body.length);
  }
  // The manifest counts rows, which differ from the keys while many are being deleted or moved.
  let isSettled = true;
  const search = await RowSearch.open(blobs, manifest);
  await search.each(sortPrefixes(kvKeys.state), ({ value }) => {
    const { removal, restore } = stateRow.decode(value);
    isSettled = removal === null && restore?.switched == null;
  });
  if (isSettled) findings.compareCount("kv", "key", count, manifest.store.keys);
  else findings.unchecked.push("the number of keys, since many were being deleted or restored");
}

async function compareObjects(
  { manifest }: OpenBackup,
  { cluster, timeoutMs, progress }: RestoreDestination,
  findings: DrillFindings,
): Promise<void> {
  const client = new S3Client(await findGateway(cluster, undefined, timeoutMs), timeoutMs);
  const advance = progress("reading objects");
  const buckets = [...(await listBuckets(client)).dates.keys()];
  let [count, customerCount] = [0, 0];
  async function* versionsOf(bucket: string): AsyncGenerator<ListedVersion> {
    let [lastKey, lastRow] = ["", ""];
    for await (const version of listVersions({ client, bucket, hasVersions: true }, "")) {
      const isCurrent = version.key !== lastKey;
      lastKey = version.key;
      if (version.isMarker) continue;
      // The manifest counts rows, and very long keys that begin alike share one.
      const whole = rowKeys.current(0, version.key);
      const row = `${whole.subarray(0, KEY_SPLIT_BYTES).toHex()} ${whole.length > KEY_SPLIT_BYTES}`;
      if (isCurrent && row !== lastRow) [count, lastRow] = [count + 1, row];
      yield version;
    }
  }
  for (const bucket of buckets) {
    // A policy may deny even the root key, such as a request without TLS.
    await client.headersOf({ method: "DELETE", path: bucket, query: { policy: "" } });
    await forEachConcurrent(versionsOf(bucket), READS_MAX, async (version) => {
      const name = `${JSON.stringify(`${bucket}/${version.key}`)}, version ${version.id},`;
      try {
        const etag = await etagOfData(client, bucket, version, advance);
        if (etag !== version.etag)
          findings.differs("s3", `${name} has data with the ETag ${etag}, not ${version.etag}`);
      } catch (error) {
        if (!(error instanceof S3Refusal) || error.code === "UNAVAILABLE") throw error;
        if (error.answer.s3Code === "InvalidRequest") customerCount++;
        else findings.differs("s3", `${name} cannot be read: ${error.words}`);
      }
    });
  }
  findings.compareCount("s3", "bucket", buckets.length, manifest.objects.buckets);
  findings.compareCount("s3", "object", count, manifest.objects.count);
  if (customerCount > 0)
    findings.unchecked.push(`${pluralized(customerCount, "object version")} with a customer's key`);
}

/** Downloads a version, in the parts in which it was uploaded, and computes its ETag. */
async function etagOfData(
  client: S3Client,
  bucket: string,
  { key, id, etag }: ListedVersion,
  advance: ReportBytes,
): Promise<string> {
  const md5Of = async (part: Record<string, string>): Promise<Uint8Array> => {
    const request = { method: "GET", path: `${bucket}/${key}`, query: { versionId: id, ...part } };
    const md5 = createHash("md5");
    for await (const piece of client.pieces(await client.send(request))) {
      md5.update(piece);
      advance(piece.length);
    }
    return md5.digest();
  };
  const [, partCount] = /-(\d+)"$/.exec(etag) ?? [];
  if (partCount === undefined) return `"${(await md5Of({})).toHex()}"`;
  const ofParts = createHash("md5");
  for (let number = 1; number <= Number(partCount); number++)
    ofParts.update(await md5Of({ partNumber: String(number) }));
  return `"${ofParts.digest("hex")}-${partCount}"`;
}

/**
 * Compares a volume's snapshots, and then one of the volume itself, which needs no assignment if it has a
 * claim. Each is read only where it differs from its base, which was compared before.
 */
export async function compareVolume(
  blobs: OpenBackup["blobs"],
  saved: SavedVolume,
  { cluster, timeoutMs, progress }: RestoreDestination,
  findings: DrillFindings,
): Promise<void> {
  const { name, snapshots = [] } = saved;
  const client = new VolumeClient(cluster, timeoutMs);
  const found = (await client.list()).find((each) => each.name === name);
  if (found?.sizeBytes !== saved.sizeBytes)
    return findings.differs("volume", `${name} is missing, or has another size`);
  const listed = (await client.request("GET /volumes/:name/snapshots", { name })).snapshots;
  const marks = new Map<number | undefined, string>();
  for (const { id, name: snapshot, sizeBytes } of snapshots) {
    const restored = listed.find((each) => each.name === snapshot);
    if (restored?.sizeBytes !== sizeBytes)
      return findings.differs("volume", `${name}:${snapshot} is missing, or has another size`);
    marks.set(id, restored.mark);
  }
  // A volume is suspended for a moment after the start.
  const onAny = <T>(ask: (node: ClientNode) => Promise<T>): Promise<T> =>
    tryEachNode(cluster, { timeoutMs, tryNext: TRANSIENT_CODES, ask });
  const takeOwn = async (): Promise<string> => {
    const spare =
      snapshots.length === SNAPSHOTS_MAX && snapshots.find(({ id }) => id !== saved.base);
    if (spare)
      await client.request("DELETE /volumes/:name/snapshots/:snapshot", {
        name,
        snapshot: spare.name,
      });
    return await onAny(async (node) => {
      const body = { name: `drill-${random(4).toHex()}` };
      return (await callAdminPort(node, "POST /volumes/:name/snapshots", timeoutMs, { name, body }))
        .name;
    });
  };
  const advance = progress(`reading volume ${name}`);
  for (const [at, image] of imagesOf(saved).entries()) {
    const names = { name, snapshot: snapshots[at]?.name ?? (await takeOwn()) };
    const live = { source: { onAny, timeoutMs }, names, sizeBytes: image.sizeBytes, advance };
    const extents = readRanges(live, rangesOf(live, marks.get(image.base)));
    const path = at < snapshots.length ? `${name}:${names.snapshot}` : name;
    for await (const offset of differingWindows(
      readSavedImage(blobs, image),
      overlay([extents], image.base !== undefined),
    ))
      findings.differs("volume", `${path} differs in the MiB from offset ${offset}`);
  }
}

async function compareLog(
  { manifest: { log } }: OpenBackup,
  { cluster, timeoutMs, progress }: RestoreDestination,
  findings: DrillFindings,
): Promise<void> {
  const head = savedHead(log);
  if (log.size !== (head?.size ?? 0))
    findings.differs("log", `it has size ${head?.size ?? 0}, and the backup ${log.size}`);
  if (head === null) return;
  const advance = progress("reading the log");
  try {
    const source = urlSource(cluster.nodes[0]?.log ?? "", timeoutMs, undefined, cluster.trust);
    const tiles = await ProvenTiles.open(source, head);
    for (let n = 0; n * BUNDLE_WIDTH < head.size; n++)
      advance((await tiles.file("entries", n)).length);
  } catch (error) {
    if (!(error instanceof EngineError) || error.row.retryable) throw error;
    findings.differs("log", `it does not match the saved checkpoint: ${error.message}`);
  }
}
