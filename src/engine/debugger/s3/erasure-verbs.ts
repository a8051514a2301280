/**
 * The verbs of a simulated S3 cluster that concern storage classes and shards, and those that show or damage
 * the files of chunks.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { pluralized } from "../../base/text.ts";
import { ALIVE } from "../../http/health.ts";
import type { CodingSummary } from "../../s3/admin/coding-summary.ts";
import { s3StatusOf } from "../../s3/admin/routes.ts";
import { chunkShortageOf } from "../../s3/admin/shortage.ts";
import { fileOf } from "../../s3/chunks/blocks.ts";
import { readManifestParts } from "../../s3/chunks/transfer/reader.ts";
import { chunkAt, codingIn } from "../../s3/metadata/chunk-table.ts";
import { chunkOfFile, codeName, codeOf, shardIdOf } from "../../s3/metadata/codes.ts";
import { filesOn, type Layout } from "../../s3/metadata/layout.ts";
import { findVersion } from "../../s3/metadata/objects.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import { type Chunk, type ChunkId, chunkName, type Shard } from "../../s3/metadata/schema.ts";
import { bucketOf } from "../../sim/s3/cluster.ts";
import { layoutText } from "../../sim/s3/layout-text.ts";
import type { S3Sim } from "../../sim/s3/simulation.ts";
import { layoutOfFiles } from "../../sim/s3/stored.ts";
import { probeLine } from "../grammar/grammar.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import { awaitOutcomes, bucketNamed, request, withTrace } from "./requests.ts";

/** Reads `class=`. Returns nothing without it, so that the bucket's class applies. */
export function classIn(words: VerbArgs): { readonly isReduced?: boolean } {
  if (!words.has("class")) return {};
  return { isReduced: words.oneOf("class", ["standard", "reduced"], "standard") === "reduced" };
}

/** The lines of `s3 status` about buckets, chunks and codes, from the statuses that real nodes would give. */
export function storageLines(sim: S3Sim): string[] {
  const { cluster, world } = sim;
  const rows = cluster.rowsAt(cluster.newest());
  if (rows === null) return [];
  const statuses = cluster.ids.flatMap((id) => {
    const node = cluster.nodeAt(id);
    if (node === null || world.node(id).paused) return [];
    const health = { ...ALIVE, ready: node.isWhole };
    return s3StatusOf(node.table, { url: null, health, isSecretWrong: false });
  });
  const silent = cluster.ids.filter((id) => !statuses.some((status) => status.id === id));
  const { chunkCount, causes } = chunkShortageOf(statuses, silent);
  const mayHaveShards = codingIn(rows) !== null;
  const coding = statuses.find(({ id }) => id === cluster.newest())?.coding;
  return [
    `${pluralized(sim.buckets().length, "bucket")}; ${pluralized(chunkCount, "chunk")} with too few ${mayHaveShards ? "copies or shards" : "copies"}`,
    ...causes,
    ...(mayHaveShards && coding !== undefined ? [codingLine(coding)] : []),
  ];
}

function codingLine({ isStandardCoded, codes, unconverted, isReviewing }: CodingSummary): string {
  return [
    `coding is ${isStandardCoded ? "on" : "off"} for the standard class`,
    ...codes.map((code) => `${pluralized(code.chunks, "chunk")} in ${codeName(codeOf(code))}`),
    ...(isReviewing && unconverted.chunks === 0 ? [] : [`${unconverted.chunks} to convert`]),
    ...(isReviewing ? ["the leader is looking for chunks to convert"] : []),
  ].join("; ");
}

export function chunksOfObject(rows: S3Rows, bucket: string, key: string): Chunk[] {
  const version = findVersion(rows, bucketOf(rows, bucket), key, null)?.version;
  const parts = version ? [...(readManifestParts(rows, version) ?? [version])] : [];
  return parts.flatMap(({ chunk }) => (chunk === null ? null : chunkAt(rows, chunk)) ?? []);
}

function firstChunkOf({ cluster }: S3Sim, bucket: string, key: string): Chunk {
  const rows = cluster.rowsAt(cluster.newest());
  const [chunk] = rows === null ? [] : chunksOfObject(rows, bucket, key);
  if (chunk === undefined) throw new EngineError("NOT_FOUND", `${key} has no chunk`);
  return chunk;
}

/** Flips a bit in a node's copy or shard of an object's first chunk, or removes that file if `index` is null. */
export function damageFile(
  sim: S3Sim,
  { bucket, key }: { readonly bucket: string; readonly key: string },
  node: NodeId,
  index: number | null,
): string {
  const chunk = firstChunkOf(sim, bucket, key);
  const [id = chunk.id] = filesOn(chunk, node);
  if (!sim.checkers.damageCopy(node, id, index))
    throw new EngineError("NOT_FOUND", `${node} has no such block of ${chunkName(id)}`);
  return `${node}: ${chunkName(id)} ${index === null ? "is gone" : `has a flipped bit in block ${index}`}`;
}

export function chunkLines(sim: S3Sim): string[] {
  const { cluster, checkers } = sim;
  const files = cluster.ids.flatMap((node) =>
    [...new Set(cluster.chunksAt(node).ids())].map((id) => ({ node, id })),
  );
  const stored = Map.groupBy(files, ({ id }) => chunkOfFile(id));
  const rows = new Map(checkers.chunks.map((chunk) => [chunk.id, chunk]));
  const lineOf = (id: ChunkId, chunk: Chunk | undefined, onDisk: Layout): string => {
    const noteOf = (node: NodeId, shard: Shard | null): string => {
      const fileId = shard === null ? id : shardIdOf(id, shard);
      const file = chunk && fileOf(chunk, fileId, cluster.settings.blockBytes);
      return file && !cluster.chunksAt(node).isIntact(file) ? " (damaged)" : "";
    };
    const row = chunk === undefined ? "no row" : `listed ${layoutText(chunk)}`;
    return `${chunkName(id)}: ${row}; on disk ${layoutText(onDisk, noteOf, "at")}`;
  };
  const lines = [...new Set([...rows.keys(), ...stored.keys()])].sort().map((id) => {
    const line = lineOf(id, rows.get(id), layoutOfFiles(stored.get(id) ?? []));
    return sim.isProbeChunk(id) ? probeLine(line) : line;
  });
  return lines.length === 0 ? ["no chunks"] : lines;
}

export const erasureVerbs: readonly Verb<S3Sim>[] = [
  {
    name: "class",
    usages: ["BUCKET standard|reduced [start] [via=b]"],
    example: "class docs reduced",
    summary: "give a storage class to a bucket and its objects; reduced survives one lost disk",
    run(sim, words) {
      const clients = sim.clientsOf(bucketNamed(sim, words.text("bucket")));
      const isReduced = words.either("reduced", "standard");
      return request(sim, words, (via) => clients.setClass(via, isReduced));
    },
  },
  {
    name: "coding",
    usages: ["on|off [start] [via=b]"],
    example: "coding on",
    summary: "say whether five or more nodes store the standard class as shards",
    run(sim, words) {
      const isOn = words.either("on", "off");
      return request(sim, words, (via) => sim.setCoding(via, isOn));
    },
  },
  {
    name: "convert",
    usages: ["[NODE] [start]"],
    example: "convert",
    summary: "let each running node in turn, or one, build its files of the chunks to convert",
    run(sim, words) {
      const { cluster } = sim;
      const named = words.next(/^(?!start$)/);
      const isStarted = words.endsWithStart();
      // The leader comes first, since it marks the chunks.
      const running = cluster.ids
        .filter((id) => cluster.nodeAt(id) !== null)
        .sort((a, b) => Number(b === cluster.leader()) - Number(a === cluster.leader()));
      const ids = named === null ? running : [nodeAmong(cluster.ids, named)];
      return withTrace(sim, () =>
        ids.flatMap((id) => awaitOutcomes(sim, [sim.convert(id)], isStarted)),
      );
    },
  },
];
