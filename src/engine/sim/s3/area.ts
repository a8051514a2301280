/**
 * The area `table` of scenarios and seed runs: the S3 service. Its verbs are S3 requests at any
 * node, the operator's commands, and faults of chunk stores.
 */

import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { pluralized } from "../../base/text.ts";
import { isBucketName } from "../../s3/api/request.ts";
import { DEFAULT_SETTINGS } from "../../s3/chunks/deps.ts";
import { readManifestParts } from "../../s3/chunks/transfer/reader.ts";
import { findVersion } from "../../s3/metadata/objects.ts";
import {
  type ChunkId,
  chunkName,
  INLINE_BYTES_MAX,
  OBJECT_KEY_BYTES_MAX,
  prefixes,
} from "../../s3/metadata/schema.ts";
import { MEMBERS_COUNT_MAX } from "../../wire/paxos-messages.ts";
import { type Area, type Condition, defineArea, type Verb } from "../scenario/area.ts";
import { probeLine } from "../scenario/grammar.ts";
import { markNames } from "../scenario/mark-names.ts";
import { nodeAmong, type VerbArgs } from "../scenario/words.ts";
import { placeInZones, readZonesArg, ZONES_USAGE } from "../scenario/zones.ts";
import { s3Subject } from "../whatif/s3-subject.ts";
import { withFoldedTrace } from "../world/fold.ts";
import { delayText } from "../world/trace.ts";
import type { S3Clients } from "./clients.ts";
import { BUCKET, bucketOf } from "./cluster.ts";
import { runErasureSeed } from "./erasure-seed.ts";
import { runExpirySeed } from "./expiry-seed.ts";
import { failureCodeOf, outcomeText, type SimS3Request } from "./replies.ts";
import { runS3Seed } from "./seed.ts";
import { S3Sim, type SentPut } from "./simulation.ts";

export const BLOCK_BYTES = 1_000;
const OBJECT_BYTES_MAX = 1_024 * 1_024;
const LOAD_COUNT_MAX = 1_000;

function makeWorld(words: VerbArgs): S3Sim {
  const nodeCount = words.count("nodes", 3, MEMBERS_COUNT_MAX);
  if (nodeCount === 0) throw words.refuse(`nodes is 0, expected 1 to ${MEMBERS_COUNT_MAX}`);
  const sim = new S3Sim({
    seed: words.count("seed", 1),
    nodeCount,
    settings: {
      blockBytes: BLOCK_BYTES,
      inlineBytes: words.size("inline", 0, INLINE_BYTES_MAX),
      gateway: words.oneOf("gateway", ["all", "slaves-only"], "all"),
      goneAfterMs: words.ms("gone-after", DEFAULT_SETTINGS.goneAfterMs),
    },
  });
  sim.cluster.begin();
  placeInZones(sim.world, sim.cluster.ids, readZonesArg(words, nodeCount));
  sim.world.trace.recording = true;
  return sim;
}

function status({ cluster }: S3Sim): string[] {
  const stateOf = (id: NodeId): string => {
    const node = cluster.nodeAt(id);
    if (node === null) return "down";
    const gate = node.isServing
      ? `${cluster.isGateOpen(id) ? "" : "not "}serving S3`
      : "port closed";
    return `at version ${cluster.versionAt(id)}, ${gate}`;
  };
  const groups = [...Map.groupBy(cluster.ids, stateOf)].map(
    ([text, ids]) => `${ids.join(" ")} ${text}`,
  );
  const leader = cluster.leader();
  return [`${leader === null ? "no leader" : `leader ${leader}`}; ${groups.join("; ")}`];
}

const lineOf = (request: SimS3Request): string =>
  `${request.text}: ${outcomeText(request) ?? "waiting"}`;

/** Runs `act` and puts its trace before its output: every line with `trace on`, otherwise only S3's marks. */
function withTrace(sim: S3Sim, act: () => readonly string[]): string[] {
  return withFoldedTrace(sim.world.trace, (line) => / \[table\.[a-z-]+\]$/.test(line), act);
}

/** Waits for the requests and returns their outcomes. With `isStarted`, a later verb prints them instead. */
export function awaitOutcomes(
  sim: S3Sim,
  requests: readonly SimS3Request[],
  isStarted: boolean,
): string[] {
  const { trace } = sim.world;
  const startMs = sim.world.nowMs;
  // Requests that are awaited together end together, so only a single one is timed.
  const took = (): string => (requests.length > 1 ? "" : delayText(sim.world.nowMs - startMs));
  const ended = (each: SimS3Request): string =>
    `${trace.report(failureCodeOf(each), lineOf(each))}${took()}`;
  if (!isStarted) sim.wait(requests);
  return requests.map((each) => {
    if (!isStarted || outcomeText(each) !== null) return ended(each);
    trace.started.push(() => (outcomeText(each) === null ? null : ended(each)));
    return lineOf(each);
  });
}

/** Reads `via=` and `start`, then sends the request. `via=*` is a node that serves. */
export function request(
  sim: S3Sim,
  words: VerbArgs,
  send: (via: NodeId) => SimS3Request,
): string[] {
  const { cluster } = sim;
  const inTurn = [...cluster.ids.slice(1), ...cluster.ids];
  const named = words.key("via");
  const chosen = named === "*" ? inTurn.find((id) => cluster.isGateOpen(id)) : named;
  const via = nodeAmong(cluster.ids, chosen ?? inTurn[0] ?? "");
  const isStarted = words.endsWithStart();
  return withTrace(sim, () => awaitOutcomes(sim, [send(via)], isStarted));
}

/** The bucket that the user named. By default it is `docs`, or else the first. Throws NOT_FOUND. */
export function bucketNamed(sim: S3Sim, named: string | null): string {
  const buckets = sim.buckets();
  const bucket = named ?? (buckets.includes(BUCKET) ? BUCKET : (buckets[0] ?? BUCKET));
  // If no node can list the buckets, the request is sent and fails as it would for any bucket.
  if (buckets.includes(bucket) || sim.cluster.rowsAt(sim.cluster.newest()) === null) return bucket;
  throw new EngineError(
    "NOT_FOUND",
    `no bucket ${bucket}: ${buckets.length === 0 ? "`s3 bucket create` makes one" : `there are ${buckets.join(", ")}`}`,
  );
}

const clientsIn = (sim: S3Sim, words: VerbArgs): S3Clients =>
  sim.clientsOf(bucketNamed(sim, words.key("bucket")));

function keyIn(words: VerbArgs): string {
  const key = words.text("key");
  if (key === "" || key.includes("\0") || utf8(key).length > OBJECT_KEY_BYTES_MAX)
    throw words.refuse(`a key has 1 to ${OBJECT_KEY_BYTES_MAX} bytes, and no NUL`);
  return key;
}

function bucket(sim: S3Sim, words: VerbArgs): string[] {
  const action = words.text("action");
  if (action === "list") return request(sim, words, (via) => sim.clients.listBuckets(via));
  if (action !== "create" && action !== "delete")
    throw words.refuse(`${action}: expected create, list or delete`);
  const name = words.text("name");
  if (!isBucketName(name))
    throw words.refuse(`${name}: a name has 3 to 63 lower-case letters, digits, dots and hyphens`);
  const isPublic = action === "create" && words.flag("public");
  if (action === "delete") bucketNamed(sim, name);
  return request(sim, words, (via) => {
    const clients = sim.clientsOf(name);
    return action === "create" ? clients.createBucket(via, isPublic) : clients.deleteBucket(via);
  });
}

const sizeIn = (words: VerbArgs): number => words.size("bytes", undefined, OBJECT_BYTES_MAX);

/** The node that the command names, or else all running nodes. */
function nodesIn({ cluster }: S3Sim, words: VerbArgs): readonly NodeId[] {
  const name = words.key("node") ?? words.next(/^(?!start$)/);
  return name === null
    ? cluster.ids.filter((id) => cluster.nodeAt(id))
    : [nodeAmong(cluster.ids, name)];
}

/** Fails a job for all nodes if some are down, as the real commands do. */
function leftOutLines({ cluster, world }: S3Sim): string[] {
  const down = cluster.ids.filter((id) => cluster.nodeAt(id) === null);
  if (down.length === 0) return [];
  return [world.trace.report("UNAVAILABLE", `down, and left out: ${down.join(" ")}`)];
}

const namesNode = (words: VerbArgs): boolean => (words.peek("node") ?? "start") !== "start";

function firstChunkOf({ cluster }: S3Sim, bucket: string, key: string): ChunkId {
  const rows = cluster.rowsAt(cluster.newest());
  const version = rows && findVersion(rows, bucketOf(rows, bucket), key, null)?.version;
  const id = version ? (version.chunk ?? readManifestParts(rows, version)?.at(0)?.chunk) : null;
  if (id === null || id === undefined) throw new EngineError("NOT_FOUND", `${key} has no chunk`);
  return id;
}

function chunkLines(sim: S3Sim): string[] {
  const { cluster, checkers } = sim;
  const stored = cluster.ids.map((node) => ({
    node,
    chunks: new Set(cluster.chunksAt(node).ids()),
  }));
  const ids = new Set([
    ...checkers.chunks.map(({ id }) => id),
    ...stored.flatMap(({ chunks }) => [...chunks]),
  ]);
  const lines = [...ids].sort().map((id) => {
    const chunk = checkers.chunks.find((each) => each.id === id);
    const disks = stored
      .filter(({ chunks }) => chunks.has(id))
      .map(({ node }) =>
        chunk && !cluster.chunksAt(node).isIntact(chunk) ? `${node} (damaged)` : node,
      );
    const row = chunk === undefined ? "no row" : `listed on ${chunk.holders.toSorted().join(" ")}`;
    const line = `${chunkName(id)}: ${row}; on disk at ${disks.join(" ") || "no node"}`;
    return sim.isProbeChunk(id) ? probeLine(line) : line;
  });
  return lines.length === 0 ? ["no chunks"] : lines;
}

function upload(sim: S3Sim, words: VerbArgs): string[] {
  const clients = clientsIn(sim, words);
  const [key, step] = [keyIn(words), words.text("step")];
  if (step === "begin" || step === "complete" || step === "abort")
    return request(sim, words, (via) => clients[step](via, key));
  if (step !== "part") throw words.refuse(`${step}: expected begin, part, complete or abort`);
  const [number, size] = [words.count("number", undefined, 8), sizeIn(words)];
  return request(sim, words, (via) => clients.part(via, key, number, size));
}

/** PUTs and then GETs `count` objects at once. Each client tries the nodes in turn until it can connect. */
function load(sim: S3Sim, count: number, size: number): string[] {
  const { cluster } = sim;
  const clients = sim.clientsOf(bucketNamed(sim, null));
  const { ids } = cluster;
  const listening = (from: number): NodeId =>
    [...ids, ...ids].slice(from % ids.length).find((id) => cluster.nodeAt(id)?.isServing) ??
    (ids[0] as NodeId);
  const phase = (verb: string, send: (at: number) => SimS3Request): string => {
    const requests = Array.from({ length: count }, (_, at) => send(at));
    sim.wait(requests);
    const codes = requests.flatMap((each) => failureCodeOf(each) ?? []);
    const line = `${count - codes.length} of ${count} ${verb} succeeded`;
    return sim.world.trace.report(codes[0] ?? null, line);
  };
  return [
    phase("PUTs", (at) => clients.put(listening(at), `load/${at}`, size)),
    phase("GETs", (at) => clients.get(listening(at + 1), `load/${at}`)),
  ];
}

function traffic({ cluster, clients }: S3Sim): string[] {
  const leader = cluster.leader();
  const line = (name: string, ids: readonly NodeId[]): string => {
    const sum = (of: (id: NodeId) => number | undefined): number =>
      ids.reduce((total, id) => total + (of(id) ?? 0), 0);
    const moved = (id: NodeId) => cluster.nodeAt(id)?.table.store.traffic;
    return `${name}: ${sum((id) => clients.served.get(id))} S3 requests, ${sum((id) => moved(id)?.writtenBytes)} chunk bytes written, ${sum((id) => moved(id)?.readBytes)} read`;
  };
  const followers = cluster.ids.filter((id) => id !== leader);
  return [
    ...(leader === null ? [] : [line(`leader ${leader}`, [leader])]),
    line(`${followers.length} followers`, followers),
  ];
}

/** Says which way the data of the last `put` went, which is the point of tabled's design. */
export function dataPathNotes({ lastPut, cluster }: S3Sim, sinceMs: number): string[] {
  const { holders = [], atMs = 0 } = lastPut?.commit ?? {};
  const leader = cluster.leader();
  if (lastPut === null || holders.length === 0 || atMs < sinceMs) return [];
  const sent = `${lastPut.gateway} sent the data straight to the chunk stores ${holders.toSorted().join(" ")}`;
  if (leader === null || leader === lastPut.gateway) return [sent];
  return [
    holders.includes(leader)
      ? `${sent}; ${leader} keeps a copy like any store, and as the leader got only the metadata`
      : `${sent}; the leader ${leader} got only the metadata`,
  ];
}

export const s3Verbs: readonly Verb<S3Sim>[] = [
  {
    name: "put",
    usages: ["KEY BYTES [if-none-match] [start] [via=b] [cut=BYTES] [bucket=docs]"],
    example: "put x 2500 via=b",
    summary:
      "PUT an object in blocks of 1,000 bytes; cut= hangs up after so many bytes, which leaves garbage if they were all; start does not wait",
    run(sim, words) {
      const key = keyIn(words);
      const size = sizeIn(words);
      const isOnce = words.flag("if-none-match");
      const cut = words.has("cut") ? words.size("cut", 0, size) : null;
      const clients = clientsIn(sim, words);
      return request(sim, words, (via) => {
        const sent: SentPut = { bucket: clients.bucket, key, gateway: via, commit: null };
        sim.lastPut = sent;
        return clients.put(via, key, size, {
          cut,
          isOnce,
          onCommit: ({ chunk }) => {
            sent.commit = { holders: chunk?.holders ?? [], atMs: sim.world.nowMs };
          },
        });
      });
    },
  },
  {
    name: "get",
    usages: ["KEY [local] [start] [via=b] [bucket=docs]"],
    example: "get x via=c",
    summary: "GET an object and compare its bytes; local does not ask the leader",
    run(sim, words) {
      const key = keyIn(words);
      const isLocal = words.flag("local");
      const clients = clientsIn(sim, words);
      return request(sim, words, (via) => clients.get(via, key, isLocal));
    },
  },
  {
    name: "head",
    usages: ["KEY [start] [via=b] [bucket=docs]"],
    example: "head x",
    summary: "show an object's ETag and size, and whether it is encrypted",
    run(sim, words) {
      const key = keyIn(words);
      const clients = clientsIn(sim, words);
      return request(sim, words, (via) => clients.head(via, key));
    },
  },
  {
    name: "du",
    usages: ["[prefix=TEXT] [start] [via=b] [bucket=NAME]"],
    example: "du bucket=docs",
    summary: "count the objects, old versions and parts of each bucket, or of one",
    run(sim, words) {
      const named = words.key("bucket");
      const buckets = named === null ? sim.buckets() : [bucketNamed(sim, named)];
      const prefix = words.key("prefix") ?? "";
      return request(sim, words, (via) => sim.usage(via, buckets, prefix));
    },
  },
  {
    name: "rm",
    usages: ["KEY [start] [via=b] [bucket=docs]"],
    example: "rm x",
    summary: "DELETE an object",
    run(sim, words) {
      const key = keyIn(words);
      const clients = clientsIn(sim, words);
      return request(sim, words, (via) => clients.remove(via, key));
    },
  },
  {
    name: "copy",
    usages: ["SOURCE KEY [start] [via=b] [bucket=docs] [from=BUCKET]"],
    example: "copy x y",
    summary: "copy an object, which shares the chunks of its source",
    run(sim, words) {
      const [from, key] = [keyIn(words), keyIn(words)];
      const clients = clientsIn(sim, words);
      const origin = sim.clientsOf(bucketNamed(sim, words.key("from") ?? clients.bucket));
      return request(sim, words, (via) => clients.copy(via, from, key, null, origin));
    },
  },
  {
    name: "objects",
    usages: ["[prefix=TEXT] [delimiter=TEXT] [start] [via=b] [bucket=docs]"],
    example: "objects prefix=x",
    summary: "list the first 50 objects of a bucket, or of those with a prefix",
    run(sim, words) {
      const prefix = words.key("prefix") ?? "";
      const delimiter = words.key("delimiter") ?? "";
      const clients = clientsIn(sim, words);
      return request(sim, words, (via) => clients.list(via, prefix, delimiter));
    },
  },
  {
    name: "bucket",
    usages: [
      "create NAME [public] [start] [via=b]",
      "delete NAME [start] [via=b]",
      "list [start] [via=b]",
    ],
    example: "bucket create photos",
    summary: "create a bucket, delete an empty one, or list them",
    run: bucket,
  },
  {
    name: "s3 status",
    usages: [""],
    example: "s3 status",
    summary: "show the leader, each node's gateway, and the chunks that lack copies",
    isReading: true,
    run(sim) {
      const rows = sim.cluster.rowsAt(sim.cluster.newest());
      if (rows === null) return status(sim);
      const owed = pluralized([...rows.scan(prefixes.owed)].length, "chunk");
      return [
        ...status(sim),
        `${pluralized(sim.buckets().length, "bucket")}; ${owed} with too few copies`,
      ];
    },
  },
  {
    name: "upload",
    usages: [
      "KEY begin|complete|abort [start] [via=b] [bucket=docs]",
      "KEY part NUMBER BYTES [start] [via=b] [bucket=docs]",
    ],
    example: "upload x begin",
    summary: "one step of a multipart upload; complete takes all its parts",
    run: upload,
  },
  {
    name: "load",
    usages: ["COUNT BYTES"],
    example: "load 20 4000",
    summary: "PUT so many objects at once, spread over the nodes that listen, then GET them",
    run(sim, words) {
      const count = words.count("count", undefined, LOAD_COUNT_MAX);
      const size = words.size("bytes", undefined, 10 * BLOCK_BYTES);
      words.done();
      return load(sim, count, size);
    },
  },
  {
    name: "clients",
    usages: ["[COUNT]"],
    example: "clients 2",
    summary: "show the outcome of the last request, or of the last few",
    isReading: true,
    run: ({ clients }, words) => {
      const lines = clients.requests.slice(-Number(words.next(/^[1-9]\d{0,3}$/) ?? 1)).map(lineOf);
      return lines.length === 0 ? ["no requests yet"] : lines;
    },
  },
  {
    name: "chunks",
    usages: [""],
    example: "chunks",
    summary: "show each chunk's listed holders, and the disks that really have it",
    isReading: true,
    run: chunkLines,
  },
  {
    name: "traffic",
    usages: [""],
    example: "traffic",
    summary: "show the requests and object data that the leader and the followers have handled",
    isReading: true,
    run: traffic,
  },
  {
    name: "gc",
    usages: ["[NODE] [grace=0]"],
    example: "gc",
    summary:
      "expire uploads, raise commit floors, and delete garbage, by default without a grace period",
    run(sim, words) {
      const isForAll = !namesNode(words);
      const ids = nodesIn(sim, words);
      const graceMs = words.ms("grace", 0);
      words.done();
      const everywhere = (send: (id: NodeId) => SimS3Request): string[] =>
        awaitOutcomes(sim, ids.map(send), false);
      const counts = new Map<NodeId | undefined, number>();
      const expire = (id: NodeId): SimS3Request => sim.expire(id, (count) => counts.set(id, count));
      return withTrace(sim, () => [
        ...everywhere(expire).filter((_, at) => counts.get(ids[at]) !== 0),
        ...everywhere((id) => sim.collect(id, false, graceMs)),
        ...(isForAll ? leftOutLines(sim) : []),
      ]);
    },
  },
  {
    name: "scrub",
    usages: ["[NODE] [start]"],
    example: "scrub",
    summary: "read every copy of the objects, and repair what is damaged or lacking",
    run(sim, words) {
      const isForAll = !namesNode(words);
      const ids = nodesIn(sim, words);
      const isStarted = words.endsWithStart();
      return withTrace(sim, () => [
        ...awaitOutcomes(
          sim,
          ids.map((id) => sim.scrub(id)),
          isStarted,
        ),
        ...(isForAll && !isStarted ? leftOutLines(sim) : []),
      ]);
    },
  },
  {
    name: "damage",
    usages: ["KEY NODE [block=0] [bucket=docs]", "KEY NODE lose [bucket=docs]"],
    example: "damage x b block=1",
    summary: "flip a bit in a node's copy of an object's first chunk, or remove the copy",
    run(sim, words) {
      const key = keyIn(words);
      const node = nodeAmong(sim.cluster.ids, words.text("node"));
      const index = words.flag("lose") ? null : words.count("block", 0);
      const { bucket } = clientsIn(sim, words);
      words.done();
      const id = firstChunkOf(sim, bucket, key);
      if (!sim.checkers.damageCopy(node, id, index))
        throw new EngineError("NOT_FOUND", `${node} has no such block of ${chunkName(id)}`);
      return [
        `${node}: ${chunkName(id)} ${index === null ? "is gone" : `has a flipped bit in block ${index}`}`,
      ];
    },
  },
  {
    name: "space",
    usages: ["NODE full|free"],
    example: "space c full",
    summary: "leave a node's disk without room for chunks, while metadata still fits",
    run({ cluster }, words) {
      const node = nodeAmong(cluster.ids, words.text("node"));
      const isFull = words.either("full", "free");
      words.done();
      cluster.setFull(node, isFull);
      return [`${node}: ${isFull ? "no room" : "room"} for chunks`];
    },
  },
];

const leads: Condition<S3Sim> = {
  name: "LEADER",
  summary: "LEADER(b): the node is the leader",
  holds: ({ cluster }, node) => cluster.leader() === nodeAmong(cluster.ids, node),
};

export const s3Conditions: readonly Condition<S3Sim>[] = [
  {
    name: "ANSWERED",
    summary: "ANSWERED: no client waits",
    holds: ({ clients }) => clients.requests.every((request) => outcomeText(request) !== null),
  },
  {
    name: "OPEN",
    summary: "OPEN(b): the node's gateway serves requests",
    holds: ({ cluster }, node) => cluster.isGateOpen(nodeAmong(cluster.ids, node)),
  },
  leads,
];

/** Where S3 is the only service, `ls` lists objects. With a node, it lists files as in every world. */
const lsVerb: Verb<S3Sim> = {
  name: "ls",
  usages: ["[BUCKET[/PREFIX]] [via=b]"],
  example: "ls docs",
  summary: "list the first 50 objects of a bucket, or of those with a prefix",
  run(sim, words) {
    if (sim.cluster.ids.some((id) => id === words.peek("path"))) return null;
    const [name = null, ...prefix] = words.optional("path")?.split("/") ?? [];
    const clients = sim.clientsOf(bucketNamed(sim, name));
    return request(sim, words, (via) => clients.list(via, prefix.join("/"), ""));
  },
};

export const s3AreaSpec: Parameters<typeof defineArea<S3Sim>>[0] = {
  name: "table",
  summary: "the S3 service: gateways, leader, chunk stores, garbage and repair",
  example: "world table nodes=4",
  usages: [
    `[nodes=3] [seed=1] [gateway=all|slaves-only] [gone-after=600000] [inline=0] ${ZONES_USAGE}`,
  ],
  service: "s3",
  makeWorld,
  verbs: [...s3Verbs, lsVerb],
  conditions: s3Conditions,
  status,
  examples: {
    run: "run 5s until=ANSWERED show=table",
    deliver: "deliver paxos.call b→a",
    drop: "drop chunk.ack c→b",
    dup: "dup chunk.write b→c",
    delay: "delay b→c 50ms",
    hold: "hold paxos.call b→a",
    release: "release paxos.call b→a",
    partition: "partition a b,c",
    crash: "crash c at=commit:small when=after",
    diff: "diff a b db=replicated",
    flip: "flip b db=replicated key=7461626c652f622f646f6373",
    whatif: "whatif crash gateway during put x 2500",
    break: "break message paxos.call b→a",
  },
  marks: markNames(["table", "paxos"]),
  answerNotes: dataPathNotes,
  subjects: (sim) => [s3Subject(sim)],
  isPlain: ({ cluster }) => cluster.ids.every((id) => cluster.nodeAt(id)?.isAtRest ?? true),
  isRestless: true,
  show: "table",
  runSeed: runS3Seed,
  nodeCounts: { min: 3, max: 7 },
};

export const s3Area: Area = defineArea(s3AreaSpec);

export const erasureArea: Area = {
  ...s3Area,
  name: "erasure",
  summary: "the same service; its seeds store objects as shards, and convert them",
  example: "world erasure nodes=3",
  runSeed: runErasureSeed,
};

export const expiryArea: Area = {
  ...s3Area,
  name: "expiry",
  summary: "the same service; its seeds let objects expire while one node's clock is wrong",
  example: "world expiry nodes=3",
  runSeed: runExpirySeed,
};
