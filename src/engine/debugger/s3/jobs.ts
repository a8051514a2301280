/**
 * The conditions for S3's background work: whether it is done by what the disks hold, and what the nodes
 * say of it while it is not.
 */
import type { BackgroundJob, OwedWork } from "../../base/backlog.ts";
import { EngineError, unlessFailed } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { awaitedMembers, owedRepairOf } from "../../s3/chunks/repair/owed.ts";
import { fileToTakeOver } from "../../s3/chunks/shard-placement.ts";
import { chunkAt, layoutRulesIn } from "../../s3/metadata/chunk-table.ts";
import { chunkOfFile, codeName } from "../../s3/metadata/codes.ts";
import {
  copyCountAmong,
  isFileListed,
  isReadable,
  isUnderReplicated,
  type Layout,
  needsConversion,
  nodesOf,
  wantedForm,
} from "../../s3/metadata/layout.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import { type Chunk, type ChunkId, chunkName } from "../../s3/metadata/schema.ts";
import type { S3Node } from "../../s3/service/node.ts";
import { liveChunks } from "../../sim/s3/checkers.ts";
import { BUCKET } from "../../sim/s3/cluster.ts";
import { layoutText } from "../../sim/s3/layout-text.ts";
import type { S3Sim } from "../../sim/s3/simulation.ts";
import { foundLayout } from "../../sim/s3/stored.ts";
import type { NodeWork } from "../subjects/subject.ts";
import type { Condition } from "../verbs/area.ts";
import { chunksOfObject } from "./erasure-verbs.ts";

const CHUNK_NAME = /^\d+\.\d+\/\d+$/;
const CHUNKS_SHOWN_MAX = 3;
const NO_ROWS = "no running node has the metadata";

const newestRows = ({ cluster }: S3Sim): S3Rows | null => cluster.rowsAt(cluster.newest());

/** The chunk with this name, those of the object `KEY` or `BUCKET/KEY`, or without a name all. */
function chunksNamed(sim: S3Sim, rows: S3Rows, name: string): Chunk[] {
  if (name === "") return liveChunks(rows);
  const [, bucket = "", key = ""] = /^([^/]+)\/(.+)$/s.exec(name) ?? [];
  const chunks = CHUNK_NAME.test(name)
    ? liveChunks(rows).filter(({ id }) => chunkName(id) === name)
    : sim.buckets().includes(bucket)
      ? chunksOfObject(rows, bucket, key)
      : chunksOfObject(rows, BUCKET, name);
  if (chunks.length > 0) return chunks;
  throw new EngineError("NOT_FOUND", `${name} is no chunk in use, and no object that has one`);
}

/** What each running node says. A node in a store sync says nothing. */
const askNodes = ({ cluster }: S3Sim, ask: (node: S3Node) => OwedWork[]): NodeWork[] =>
  cluster.ids.flatMap((node) => {
    const table = cluster.nodeAt(node)?.table;
    return ((table && unlessFailed(() => ask(table))) ?? []).map((work) => ({ node, work }));
  });

const jobsOf = (node: S3Node, ...jobs: BackgroundJob[]): OwedWork[] =>
  node.backlog().filter(({ job }) => jobs.includes(job));

/** The listed files of a chunk that are intact, and on a running node. */
function soundLayout({ cluster }: S3Sim, chunk: Chunk): Layout {
  const running = cluster.ids.filter((id) => cluster.nodeAt(id) !== null);
  return foundLayout(
    chunk,
    running,
    cluster.settings.blockBytes,
    (node, file) => isFileListed(chunk, file.id, node) && cluster.chunksAt(node).isIntact(file),
  );
}

const unrepaired = (sim: S3Sim, rows: S3Rows, name: string): Chunk[] =>
  chunksNamed(sim, rows, name).filter((chunk) =>
    isUnderReplicated(soundLayout(sim, chunk), copyCountAmong(layoutRulesIn(rows).staying)),
  );

function damageLines(sim: S3Sim, chunk: Chunk): string[] {
  const { cluster } = sim;
  const sound = nodesOf(soundLayout(sim, chunk));
  const stateOf = (node: NodeId): string | null => {
    if (!cluster.ids.includes(node)) return "removed";
    const table = cluster.nodeAt(node)?.table;
    if (table === undefined) return "down";
    if (sound.includes(node)) return null;
    const isKnown = (unlessFailed(() => owedRepairOf(table, chunk)) ?? []).length > 0;
    return `damaged or missing${isKnown ? "" : ", and not noticed yet"}`;
  };
  const noteOf = (node: NodeId): string => (stateOf(node) === null ? "" : ` (${stateOf(node)})`);
  const isLost = !isReadable(cluster.intactLayout(chunk));
  return [
    `chunk ${chunkName(chunk.id)} is listed ${layoutText(chunk, noteOf)}`,
    ...(isLost ? ["it is lost, since all disks together have too little of it intact"] : []),
  ];
}

const repaired: Condition<S3Sim> = {
  name: "REPAIRED",
  summary:
    "REPAIRED or REPAIRED(x): every chunk, or that of an object, has all its copies or shards intact on running nodes",
  isJob: true,
  holds(sim, name) {
    const rows = newestRows(sim);
    return rows !== null && unrepaired(sim, rows, name).length === 0;
  },
  explain(sim, name) {
    const rows = newestRows(sim);
    const chunks = rows === null ? [] : unrepaired(sim, rows, name).slice(0, CHUNKS_SHOWN_MAX);
    const workOf = (node: S3Node): OwedWork[] => [
      ...node.check.owed(),
      ...awaitedMembers(node, chunks),
      ...chunks.flatMap((chunk) => owedRepairOf(node, chunk)),
      ...jobsOf(node, "upkeep"),
    ];
    return {
      facts: rows === null ? [NO_ROWS] : chunks.flatMap((chunk) => damageLines(sim, chunk)),
      owed: askNodes(sim, workOf),
      remedies: ["scrub"],
    };
  },
};

const unconverted = (sim: S3Sim, rows: S3Rows, name: string): Chunk[] =>
  chunksNamed(sim, rows, name).filter((chunk) => needsConversion(layoutRulesIn(rows), chunk));

const converted: Condition<S3Sim> = {
  name: "CONVERTED",
  summary:
    "CONVERTED or CONVERTED(x): every chunk, or that of an object, has only the form that its class wants",
  isJob: true,
  holds(sim, name) {
    const rows = newestRows(sim);
    return rows !== null && unconverted(sim, rows, name).length === 0;
  },
  explain(sim, name) {
    const rows = newestRows(sim);
    const factOf = (known: S3Rows, chunk: Chunk): string => {
      const form = wantedForm(layoutRulesIn(known), chunk);
      const wanted = form === null ? "copies" : `the shards of ${codeName(form)}`;
      return `chunk ${chunkName(chunk.id)} is listed ${layoutText(chunk)}, and should have only ${wanted}`;
    };
    const chunks = rows === null ? [] : unconverted(sim, rows, name).slice(0, CHUNKS_SHOWN_MAX);
    return {
      facts: rows === null ? [NO_ROWS] : chunks.map((chunk) => factOf(rows, chunk)),
      owed: askNodes(sim, (node) => jobsOf(node, "conversion", "upkeep")),
      remedies: ["convert"],
    };
  },
};

/** The stored files of the named chunk, or without a name those that no row lists. */
function unwantedFiles(sim: S3Sim, rows: S3Rows, name: string): { node: NodeId; id: ChunkId }[] {
  if (name !== "" && !CHUNK_NAME.test(name))
    throw new EngineError(
      "PARSE",
      `${name}: expected a chunk such as 3.0/1; \`chunks\` lists them`,
    );
  const { cluster } = sim;
  const files = cluster.ids.flatMap((node) =>
    [...new Set(cluster.chunksAt(node).ids())].map((id) => ({ node, id })),
  );
  return files.filter(({ node, id }) =>
    name === ""
      ? !isFileListed(chunkAt(rows, chunkOfFile(id)), id, node)
      : chunkName(chunkOfFile(id)) === name,
  );
}

const collected: Condition<S3Sim> = {
  name: "COLLECTED",
  summary: "COLLECTED or COLLECTED(3.0/1): no disk has garbage, or a file of that chunk",
  isJob: true,
  holds(sim, name) {
    const rows = newestRows(sim);
    return rows !== null && unwantedFiles(sim, rows, name).length === 0;
  },
  explain(sim, name) {
    const rows = newestRows(sim);
    if (rows === null) return { facts: [NO_ROWS], owed: [], remedies: [] };
    const all = Map.groupBy(unwantedFiles(sim, rows, name), ({ id }) => chunkOfFile(id));
    const shown = [...all].slice(0, CHUNKS_SHOWN_MAX);
    const facts = shown.map(([id, files]) => {
      const chunk = chunkAt(rows, id);
      const places = files.map(({ node }) => (sim.cluster.nodeAt(node) ? node : `${node} (down)`));
      const isUsed = files.some((file) => isFileListed(chunk, file.id, file.node));
      const why = isUsed
        ? "which is no garbage, since an object or an upload uses it"
        : chunk === null
          ? "which no object uses"
          : "whose row does not list those files";
      return `${[...new Set(places)].join(", ")} ${places.length === 1 ? "keeps" : "keep"} chunk ${chunkName(id)}, ${why}`;
    });
    const files = shown.flatMap(([, each]) => each);
    const workOf = (table: S3Node): OwedWork[] => [
      ...table.owedCollections(
        files.flatMap(({ node, id }) => (node === table.deps.self ? id : [])),
      ),
      ...jobsOf(table, "upkeep"),
    ];
    return { facts, owed: askNodes(sim, workOf), remedies: ["gc"] };
  },
};

/** A sentence for each file that belongs on another member, or null if no node can tell. */
function misplaced({ cluster }: S3Sim): string[] | null {
  const table = cluster.nodeAt(cluster.newest())?.table;
  if (table === undefined) return null;
  const { deps, placement } = table;
  const linesOf = (chunk: Chunk): string[] =>
    placement
      .staying()
      .filter((node) => fileToTakeOver(placement, placement.rules(), chunk, node) !== null)
      .map(
        (node) =>
          `chunk ${chunkName(chunk.id)} is listed ${layoutText(chunk)}, and ${node} should have a file of it`,
      );
  return unlessFailed(() => deps.read(liveChunks).flatMap(linesOf)) ?? null;
}

const balanced: Condition<S3Sim> = {
  name: "BALANCED",
  summary: "no chunk that is whole has a file that belongs on another member",
  isJob: true,
  holds: (sim) => misplaced(sim)?.length === 0,
  explain: (sim) => ({
    facts: misplaced(sim)?.slice(0, CHUNKS_SHOWN_MAX) ?? [NO_ROWS],
    owed: askNodes(sim, (node) => jobsOf(node, "rebalancing", "upkeep")),
    remedies: ["scrub"],
  }),
};

export const s3JobConditions: readonly Condition<S3Sim>[] = [
  repaired,
  converted,
  balanced,
  collected,
];
