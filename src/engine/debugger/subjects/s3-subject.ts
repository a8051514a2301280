/**
 * S3 as a subject of `whatif`: the objects that clients wrote, garbage, and chunks that lack copies or shards.
 */

import { readManifestParts } from "../../s3/chunks/transfer/reader.ts";
import { chunkAt } from "../../s3/metadata/chunk-table.ts";
import { chunkOfFile, codeName, shardCountOf } from "../../s3/metadata/codes.ts";
import {
  copyCountAmong,
  isReadable,
  isUnderReplicated,
  nodesOfForm,
  strongestForm,
} from "../../s3/metadata/layout.ts";
import { findVersion } from "../../s3/metadata/objects.ts";
import { S3Rows } from "../../s3/metadata/rows.ts";
import { bucketRow, type Chunk, chunkName, rowKeys, versionOf } from "../../s3/metadata/schema.ts";
import { authoritativeStores } from "../../sim/probes/kv.ts";
import { S3Probe } from "../../sim/probes/s3.ts";
import { liveChunks } from "../../sim/s3/checkers.ts";
import { outcomeText } from "../../sim/s3/replies.ts";
import type { S3Sim } from "../../sim/s3/simulation.ts";
import { CONVERSION_DESIGN, REPAIR_DESIGN, S3_DESIGN } from "../steps/designs.ts";
import { type Fact, factsOf } from "./facts.ts";
import { fateOf, type HeldKey } from "./fates.ts";
import {
  clusterFacts,
  haveFollowersCaughtUp,
  paxosRoles,
  settledLeader,
  storeBacklog,
} from "./store-subjects.ts";
import type { Subject } from "./subject.ts";

const fact = factsOf("s3");

/** Says what is left of a chunk that has no complete form. */
function shortageFacts({ cluster }: S3Sim, chunk: Chunk): Fact[] {
  const usable = cluster.usableLayout(chunk);
  if (!isUnderReplicated(usable, copyCountAmong(cluster.ids))) return [];
  const subject = `chunk ${chunkName(chunk.id)}`;
  const form = strongestForm(usable);
  const { length } = nodesOfForm(usable, form);
  return [
    form === null
      ? fact("copies", subject, length)
      : fact(
          "shards",
          subject,
          `${length} of the ${shardCountOf(form)} shards of ${codeName(form)}`,
        ),
  ];
}

/** The current version of an object, or null if there is none, or no disk has some of its data intact. */
function heldObject({ cluster }: S3Sim, rows: S3Rows, name: string, key: string): HeldKey | null {
  const bucket = rows.get(rowKeys.bucket(name), bucketRow);
  const version = bucket && findVersion(rows, bucket, key, null)?.version;
  if (!version || version.isMarker) return null;
  const isWhole = [...(readManifestParts(rows, version) ?? [version])].every(({ chunk: id }) => {
    const chunk = id === null ? null : chunkAt(rows, id);
    return id === null || (chunk !== null && isReadable(cluster.intactLayout(chunk)));
  });
  return isWhole ? { content: version.etag, version: versionOf(version.stamp) } : null;
}

function objectFacts(s3: S3Sim, rows: S3Rows | null): Fact[] {
  const isDecided = settledLeader(s3.cluster.paxos) !== undefined;
  return s3.userClients().flatMap((clients) =>
    [...clients.histories.byKey].flatMap(([key, { writes }]) => {
      if (writes.length === 0) return [];
      const held = rows && heldObject(s3, rows, clients.bucket, key);
      const sent = writes.map(({ request, ...write }) => ({
        ...write,
        isOpen: request !== null && outcomeText(request) === null,
      }));
      return fact("write", clients.nameOf(key), fateOf(sent, held, isDecided));
    }),
  );
}

function chunkFacts(s3: S3Sim, rows: S3Rows): Fact[] {
  const { cluster } = s3;
  const live = liveChunks(rows);
  const named = new Set(live.map(({ id }) => id));
  const strays = cluster.ids.flatMap((node) =>
    cluster
      .chunksAt(node)
      .ids()
      .map(chunkOfFile)
      .flatMap((id) => (named.has(id) || s3.isProbeChunk(id) ? [] : { id, node })),
  );
  const garbage = [...Map.groupBy(strays, ({ id }) => id)].map(([id, copies]) =>
    fact(
      "garbage",
      `chunk ${chunkName(id)}`,
      [...new Set(copies.map(({ node }) => node))].join(" "),
    ),
  );
  const short = live.flatMap((chunk) =>
    s3.isProbeChunk(chunk.id) ? [] : shortageFacts(s3, chunk),
  );
  return [...garbage, ...short];
}

/** Repairs and conversions add only their steps, since `s3Subject` has the clients and the facts. */
export const UPKEEP_SUBJECTS: readonly Subject[] = [REPAIR_DESIGN, CONVERSION_DESIGN].map(
  (design) => ({
    design,
    roles: () => ({}),
    probes: () => [],
    work: () => [],
    isSettled: () => true,
    facts: () => [],
    sumsUp: () => false,
  }),
);

export function s3Subject(s3: S3Sim): Subject {
  const { paxos } = s3.cluster;
  return {
    design: S3_DESIGN,
    roles: () => paxosRoles(paxos),
    probes: () => [new S3Probe(s3, paxos)],
    work: (up, turn) => [
      ...up.flatMap((id) => [`put x ${2_500 + turn} via=${id} start`, `get x via=${id} start`]),
      "rm x start",
      "gc",
    ],
    isSettled: () => haveFollowersCaughtUp(paxos),
    backlog: () => [
      ...storeBacklog(paxos),
      ...s3.cluster.ids.flatMap((node) =>
        (s3.cluster.nodeAt(node)?.table.backlog() ?? []).map((work) => ({ node, work })),
      ),
    ],
    repairs: () =>
      s3.cluster.ids.flatMap((id) =>
        s3.cluster.nodeAt(id)?.table.store.isRoomy === false ? `space ${id} free` : [],
      ),
    facts() {
      const [store] = authoritativeStores(paxos);
      const rows = store === undefined ? null : new S3Rows(store.view, store.version);
      const chunks = rows === null ? [] : chunkFacts(s3, rows);
      return [...clusterFacts(paxos), ...objectFacts(s3, rows), ...chunks];
    },
    sumsUp: ({ service, kind, subject }) =>
      service === "s3" &&
      kind === "write" &&
      s3.lastPut !== null &&
      subject === s3.clientsOf(s3.lastPut.bucket).nameOf(s3.lastPut.key),
  };
}
