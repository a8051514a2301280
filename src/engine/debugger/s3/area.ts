/**
 * The area `table` of scenarios and seed runs: the S3 service. Its verbs are S3 requests at any
 * node, the operator's commands, and faults of chunk stores.
 */

import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { pluralized } from "../../base/text.ts";
import { NO_TOPOLOGY } from "../../base/zones.ts";
import { DEFAULT_SETTINGS } from "../../s3/chunks/deps.ts";
import { diskReserveOf } from "../../s3/chunks/storage/space.ts";
import { chunkAt } from "../../s3/metadata/chunk-table.ts";
import { type Layout, nodesOf } from "../../s3/metadata/layout.ts";
import { findVersion } from "../../s3/metadata/objects.ts";
import { reviewedRow } from "../../s3/metadata/review.ts";
import { INLINE_BYTES_MAX, OBJECT_KEY_BYTES_MAX, rowKeys } from "../../s3/metadata/schema.ts";
import { isBucketName } from "../../s3/protocol/request.ts";
import { runAccessSeed } from "../../sim/access/seed.ts";
import type { S3Clients } from "../../sim/s3/clients.ts";
import { bucketOf, type S3ClusterOptions } from "../../sim/s3/cluster.ts";
import { runErasureSeed } from "../../sim/s3/erasure-seed.ts";
import { runExpirySeed } from "../../sim/s3/expiry-seed.ts";
import { runHealingSeed } from "../../sim/s3/healing-seed.ts";
import { layoutText } from "../../sim/s3/layout-text.ts";
import { failureCodeOf, outcomeText, type SimS3Request } from "../../sim/s3/replies.ts";
import { runS3Seed } from "../../sim/s3/seed.ts";
import { S3Sim, type SentPut } from "../../sim/s3/simulation.ts";
import { MEMBERS_COUNT_MAX } from "../../wire/paxos-messages.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import { placeInZones, readZonesArg, ZONES_USAGE } from "../grammar/zones.ts";
import { s3Subject, UPKEEP_SUBJECTS } from "../subjects/s3-subject.ts";
import { markNames } from "../topics/mark-names.ts";
import { type Area, type Condition, defineArea, type Verb } from "../verbs/area.ts";
import { accessVerbs, signerIn } from "./access-verbs.ts";
import { chunkLines, classIn, damageFile, erasureVerbs, storageLines } from "./erasure-verbs.ts";
import { s3JobConditions } from "./jobs.ts";
import {
  awaitOutcomes,
  bucketNamed,
  noteLines,
  request,
  requestLine,
  withTrace,
} from "./requests.ts";

export const BLOCK_BYTES = 1_000;
const OBJECT_BYTES_MAX = 1_024 * 1_024;
const LOAD_COUNT_MAX = 1_000;
/** The nodes that the widest code, 4+2, needs. */
const CODED_NODE_COUNT = 6;

const worldUsage = (nodeCount: number): string =>
  `[nodes=${nodeCount}] [seed=1] [gateway=all|slaves-only] [gone-after=600000] [inline=0] ${ZONES_USAGE}`;

export const readS3Settings = (words: VerbArgs): S3ClusterOptions["settings"] => ({
  blockBytes: BLOCK_BYTES,
  inlineBytes: words.size("inline", 0, INLINE_BYTES_MAX),
  goneAfterMs: words.ms("gone-after", DEFAULT_SETTINGS.goneAfterMs),
});

function makeWorld(words: VerbArgs, coding?: S3ClusterOptions["coding"]): S3Sim {
  const nodeCount = words.count("nodes", coding ? CODED_NODE_COUNT : 3, MEMBERS_COUNT_MAX);
  if (nodeCount === 0) throw words.refuse(`nodes is 0, expected 1 to ${MEMBERS_COUNT_MAX}`);
  const sim = new S3Sim({
    seed: words.count("seed", 1),
    nodeCount,
    coding,
    settings: {
      ...readS3Settings(words),
      gateway: words.oneOf("gateway", ["all", "slaves-only"], "all"),
    },
  });
  if (coding !== undefined) {
    // Like a real new cluster, it has no older chunks that its leader would have to look through.
    const { ids, paxos } = sim.cluster;
    const rules = {
      staying: ids,
      places: NO_TOPOLOGY,
      coding: { ...coding, blockBytes: BLOCK_BYTES },
    };
    paxos.foundingOps.push({ op: "put", key: rowKeys.chunkReview(), value: reviewedRow(rules) });
  }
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
    const requests = pluralized(
      sum((id) => clients.served.get(id)),
      "S3 request",
    );
    return `${name}: ${requests}, ${sum((id) => moved(id)?.writtenBytes)} chunk bytes written, ${sum((id) => moved(id)?.readBytes)} read`;
  };
  const followers = cluster.ids.filter((id) => id !== leader);
  return [
    ...(leader === null ? [] : [line(`leader ${leader}`, [leader])]),
    line(pluralized(followers.length, "follower"), followers),
  ];
}

/** Where the gateway's replica says that an object's data is. */
function layoutOfObject({ cluster }: S3Sim, { bucket, key, gateway }: SentPut): Layout {
  const rows = cluster.rowsAt(gateway);
  const id = rows && findVersion(rows, bucketOf(rows, bucket), key, null)?.version.chunk;
  return (rows && id ? chunkAt(rows, id) : null) ?? { holders: [], shards: [] };
}

/** Says which way the data of the last `put` went, which is the point of tabled's design. */
export function dataPathNotes({ lastPut, cluster }: S3Sim, sinceMs: number): string[] {
  const leader = cluster.leader();
  if (lastPut?.commit == null || lastPut.commit.atMs < sinceMs) return [];
  const { gateway, commit } = lastPut;
  const nodes = nodesOf(commit);
  if (nodes.length === 0) return [];
  const isCoded = commit.shards.length > 0;
  const where = isCoded ? `stores, ${layoutText(commit)}` : `stores ${nodes.toSorted().join(" ")}`;
  const sent = `${gateway} sent the data straight to the chunk ${where}`;
  if (leader === null || leader === gateway) return [sent];
  return [
    nodes.includes(leader)
      ? `${sent}; ${leader} keeps a ${isCoded ? "shard" : "copy"} like any store, and as the leader got only the metadata`
      : `${sent}; the leader ${leader} got only the metadata`,
  ];
}

export const s3Verbs: readonly Verb<S3Sim>[] = [
  {
    name: "put",
    usages: [
      "KEY BYTES [if-none-match] [start] [via=b] [cut=BYTES] [class=standard|reduced] [as=NAME] [bucket=docs]",
    ],
    example: "put x 2500 via=b",
    summary:
      "PUT an object in blocks of 1,000 bytes; cut= hangs up after so many bytes, which leaves garbage if they were all; start does not wait",
    run(sim, words) {
      const key = keyIn(words);
      const size = sizeIn(words);
      const isOnce = words.flag("if-none-match");
      const cut = words.has("cut") ? words.size("cut", 0, size) : null;
      const [storageClass, by] = [classIn(words), signerIn(words)];
      const clients = clientsIn(sim, words);
      return request(sim, words, (via) => {
        const sent: SentPut = { bucket: clients.bucket, key, gateway: via, commit: null };
        sim.lastPut = sent;
        return clients.put(via, key, size, {
          ...storageClass,
          by,
          cut,
          isOnce,
          onAcknowledged: () => {
            const { holders, shards } = layoutOfObject(sim, sent);
            sent.commit = { holders, shards, atMs: sim.world.nowMs };
          },
        });
      });
    },
  },
  {
    name: "get",
    usages: ["KEY [local] [start] [via=b] [as=NAME] [bucket=docs]"],
    example: "get x via=c",
    summary: "GET an object and compare its bytes; local does not ask the leader",
    run(sim, words) {
      const key = keyIn(words);
      const [isLocal, by] = [words.flag("local"), signerIn(words)];
      const clients = clientsIn(sim, words);
      return request(sim, words, (via) => clients.get(via, key, isLocal, by));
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
    usages: ["KEY [start] [via=b] [as=NAME] [bucket=docs]"],
    example: "rm x",
    summary: "DELETE an object",
    run(sim, words) {
      const [key, by] = [keyIn(words), signerIn(words)];
      const clients = clientsIn(sim, words);
      return request(sim, words, (via) => clients.remove(via, key, by));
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
      return request(sim, words, (via) => clients.copy(via, from, key, origin));
    },
  },
  {
    name: "objects",
    usages: ["[prefix=TEXT] [delimiter=TEXT] [start] [via=b] [as=NAME] [bucket=docs]"],
    example: "objects prefix=x",
    summary: "list the first 50 objects of a bucket, or of those with a prefix",
    run(sim, words) {
      const prefix = words.key("prefix") ?? "";
      const [delimiter, by] = [words.key("delimiter") ?? "", signerIn(words)];
      const clients = clientsIn(sim, words);
      return request(sim, words, (via) => clients.list(via, prefix, delimiter, by));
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
    summary:
      "show the leader, each node's gateway, the chunks that the nodes know to lack copies or shards, and the codes",
    isReading: true,
    run: (sim) => [...status(sim), ...storageLines(sim)],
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
      const lines = clients.requests
        .slice(-Number(words.next(/^[1-9]\d{0,3}$/) ?? 1))
        .flatMap((each) => [requestLine(each), ...noteLines(each)]);
      return lines.length === 0 ? ["no requests yet"] : lines;
    },
  },
  {
    name: "chunks",
    usages: [""],
    example: "chunks",
    summary:
      "show each chunk's listed copies and shards, and the disks that really have them; shards are in order, with - for a gap",
    isReading: true,
    run: chunkLines,
  },
  {
    name: "traffic",
    usages: [""],
    example: "traffic",
    summary:
      "show the requests and object data that the leader and the followers have handled; a node's bytes count from its last start",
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
    summary: "flip a bit in a node's copy or shard of an object's first chunk, or remove that file",
    run(sim, words) {
      const key = keyIn(words);
      const node = nodeAmong(sim.cluster.ids, words.text("node"));
      const index = words.flag("lose") ? null : words.count("block", 0);
      const { bucket } = clientsIn(sim, words);
      words.done();
      return [damageFile(sim, { bucket, key }, node, index)];
    },
  },
  {
    name: "space",
    usages: ["NODE full|free", "NODE room=64K"],
    example: "space c full",
    summary: "leave a node's disk with little or no room for chunks, while metadata still fits",
    run({ cluster }, words) {
      const node = nodeAmong(cluster.ids, words.text("node"));
      const roomBytes = words.has("room") ? words.size("room", 0, OBJECT_BYTES_MAX) : null;
      const isFull = roomBytes === null && words.either("full", "free");
      words.done();
      cluster.setFull(node, isFull);
      if (roomBytes === null) return [`${node}: ${isFull ? "no room" : "room"} for chunks`];
      for (const files of cluster.world.allFilesOf(node, "chunks"))
        files.leaveFree(diskReserveOf(files.space()) + roomBytes);
      return [`${node}: room for ${roomBytes} bytes of chunks`];
    },
  },
  ...erasureVerbs,
  ...accessVerbs,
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
  ...s3JobConditions,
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
  usages: [worldUsage(3)],
  service: "s3",
  makeWorld: (words) => makeWorld(words),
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

export const erasureArea: Area = defineArea({
  ...s3AreaSpec,
  name: "erasure",
  summary: "the same service with erasure coding on: shards, classes and conversions",
  example: "world erasure nodes=6",
  usages: [worldUsage(CODED_NODE_COUNT)],
  subjects: (sim) => [s3Subject(sim), ...UPKEEP_SUBJECTS],
  makeWorld: (words) => makeWorld(words, { isStandardCoded: true }),
  runSeed: runErasureSeed,
});

export const healingArea: Area = {
  ...erasureArea,
  name: "healing",
  summary: "the same service; its seeds fill disks, add members and let members die for good",
  example: "world healing nodes=5",
  runSeed: runHealingSeed,
};

export const expiryArea: Area = {
  ...s3Area,
  name: "expiry",
  summary: "the same service; its seeds let objects expire while one node's clock is wrong",
  example: "world expiry nodes=3",
  runSeed: runExpirySeed,
};

export const accessArea: Area = {
  ...s3Area,
  name: "access",
  summary:
    "the same service; its seeds change keys, policies and locks, and try them at every node",
  example: "world access nodes=3",
  runSeed: runAccessSeed,
};
