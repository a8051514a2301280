/**
 * What no honest provider says: one message on its way to the requester is changed. It is found out
 * there and then, not when all was copied and the roots differ; the transfer ends, nothing of the
 * message is stored, and the next transfer makes the store whole.
 */
import { describe, expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { decodeBatch, encodeBatch } from "../../src/engine/store/batch.ts";
import { saltedRowDigest } from "../../src/engine/store/digest.ts";
import { encodeStored } from "../../src/engine/store/value.ts";
import { newWalk, takeDigests, takeRows } from "../../src/engine/sync/walk.ts";
import {
  type AnswerOf,
  answers,
  type RequestOf,
  requests,
} from "../../src/engine/wire/messages.ts";
import { ROW_DIGEST_BYTES } from "../../src/engine/wire/sync-messages.ts";
import { SyncCluster } from "./sync-cluster.ts";

const C = nodeId("c");

type Codec = { encode(body: never): Uint8Array; decode(raw: Uint8Array): unknown };

/** Copies to c; the first message of a kind that `spoil` changes arrives so. The marks of the whole way. */
function copyWith<Body>(
  mode: "full" | "delta",
  kind: string,
  codec: Codec,
  spoil: (body: Body) => Body | null,
): ReadonlyMap<string, number> {
  const cluster = new SyncCluster({
    mode,
    keys: 300,
    limits: { chunkBytes: 1 << 20, chunkKeys: 40, windowChunks: 1, windowBytes: 8 << 20 },
  });
  cluster.begin();
  const { courier, network, trace } = cluster.world;
  const rule = { kind, from: "*", to: "*" };
  network.hold(rule);
  cluster.start("c");
  for (let isSpoilt = false; !isSpoilt;) {
    expect(cluster.runUntil(() => network.held.length > 0, 10_000)).toBe(true);
    const frame = network.unhold(network.held[0]!);
    const body = spoil(codec.decode(frame.bytes) as Body);
    isSpoilt = body !== null;
    courier.launch(body === null ? frame : { ...frame, bytes: codec.encode(body as never) }, 0);
  }
  for (const frame of network.release(rule)) courier.launch(frame, 0);
  expect(cluster.runUntil(() => cluster.isJoined(C), 120_000)).toBe(true);
  expect(cluster.world.violations).toEqual([]);
  return trace.marks;
}

describe("a chunk is refused", () => {
  type Body = RequestOf<"sync.chunk">;
  const wrong: readonly (readonly [string, (second: Body) => Body])[] = [
    ["that does not begin where the copy stands", (body) => ({ ...body, lo: new Uint8Array(0) })],
    ["whose digest over all chunks differs", (body) => ({ ...body, digest: new Uint8Array(32) })],
    ["that is the last, and does not cover the rest", (body) => ({ ...body, last: true })],
    ["with a row outside its cover", (body) => ({ ...body, hi: body.lo })],
  ];
  test.each(wrong)("%s", (_, spoil) => {
    const marks = copyWith<Body>("full", "sync.chunk", requests, (body) =>
      body.number === 2 ? spoil(body) : null,
    );
    expect([marks.get("sync.bad-chunk"), marks.get("sync.abandoned")]).toEqual([1, 1]);
  });
});

test("a chunk that is too far ahead is not kept, and comes again", () => {
  const ahead = (body: RequestOf<"sync.chunk">): typeof body | null =>
    body.number === 2 ? { ...body, number: 99 } : null;
  const marks = copyWith("full", "sync.chunk", requests, ahead);
  expect([
    marks.get("sync.chunk-ahead"),
    marks.get("sync.sent-again"),
    marks.get("sync.abandoned"),
  ]).toEqual([1, 1, undefined]);
});

test("the provider ends a transfer whose requester acknowledges chunks that were never sent", () => {
  const unsent = (body: AnswerOf<"sync.chunk-ack">): typeof body | null =>
    body.number === 2 ? { ...body, number: 99 } : null;
  expect(copyWith("full", "sync.chunk-ack", answers, unsent).get("sync.provider-aborts")).toBe(1);
});

describe("digests are refused", () => {
  type Body = AnswerOf<"sync.range-digests">;
  type Group = Body["groups"][number];
  const isRoot = ({ groups }: Body): boolean =>
    groups.length === 1 && groups[0]?.nodes.length === 1;
  const isList = ({ groups }: Body): boolean => (groups[0]?.items.length ?? 0) > 0;
  const isBetween = (body: Body): boolean => !isRoot(body) && !isList(body);
  const wrong: readonly (readonly [
    string,
    (body: Body) => boolean,
    (first: Group, rest: Group[]) => Group[],
  ])[] = [
    ["of no tree", isRoot, () => []],
    ["of a tree without a root", isRoot, (first) => [{ ...first, nodes: [] }]],
    [
      "of a tree with two roots",
      isRoot,
      (first) => [{ ...first, nodes: [...first.nodes, ...first.nodes] }],
    ],
    ["of no node that was asked about", isBetween, () => []],
    [
      "of more nodes than were asked about",
      isBetween,
      (first, rest) => [first, ...rest, first, ...rest],
    ],
    ["of a node without children", isBetween, (first, rest) => [{ ...first, nodes: [] }, ...rest]],
    [
      "of children that end before their node does",
      isBetween,
      (first, rest) => [{ ...first, nodes: first.nodes.slice(0, -1) }, ...rest],
    ],
    [
      "of a run without rows",
      isList,
      (first, rest) => [{ ...first, items: new Uint8Array(0) }, ...rest],
    ],
    [
      "of a part of a row",
      isList,
      (first, rest) => [{ ...first, items: first.items.slice(0, -1) }, ...rest],
    ],
  ];
  test.each(wrong)("%s", (_, isMeant, change) => {
    const marks = copyWith<Body>("delta", "sync.range-digests", answers, (body) => {
      const [first, ...rest] = body.groups;
      return isMeant(body) && first !== undefined ? { ...body, groups: change(first, rest) } : null;
    });
    expect([marks.get("sync.bad-range"), marks.get("sync.abandoned")]).toEqual([1, 1]);
  });
});

describe("rows that differ are refused", () => {
  type Body = AnswerOf<"sync.range-rows">;
  const nobodys: Op = { op: "put", key: utf8("zz"), value: utf8("of nobody"), wroteAt: 1 };
  const chunk = (rows: readonly Op[]): Uint8Array => encodeBatch(rows, null);
  const wrong: readonly (readonly [string, (rows: readonly Op[]) => Uint8Array])[] = [
    ["where there are none", () => chunk([])],
    ["where there are more than were asked for", (rows) => chunk([...rows, nobodys])],
    [
      "where one is no row that was listed",
      ([, ...rows]) => chunk([{ ...nobodys, key: utf8("a") }, ...rows]),
    ],
    [
      "where one is to be deleted",
      ([row, ...rows]) => chunk([{ op: "del", key: row!.key }, ...rows]),
    ],
    ["where they follow another batch", (rows) => encodeBatch(rows, new Uint8Array(32))],
  ];
  test.each(wrong)("%s", (_, spoil) => {
    const marks = copyWith<Body>("delta", "sync.range-rows", answers, (body) => ({
      ...body,
      batch: spoil(decodeBatch(body.batch).batch),
    }));
    expect([marks.get("sync.bad-range"), marks.get("sync.abandoned")]).toEqual([1, 1]);
  });
});

describe("keys that do not ascend are refused before anything is erased", () => {
  const id = new Uint8Array(8);
  const walk = newWalk({ version: 1, salt: id, view: 0, seed: 0 });

  test("children of a node", () => {
    const digest = new Uint8Array(16);
    walk.root = { level: 1, after: null, end: utf8("c"), digest };
    walk.requested = [walk.root];
    const nodes = ["b", "a", "c"].map((end) => ({ end: utf8(end), digest }));
    const about = { cluster: id, epoch: 1, birth: id, transfer: id, version: 1, level: 0 };
    expect(() =>
      takeDigests(walk, { kind: "sync.range-digests", ...about, groups: [{ nodes, items: id }] }),
    ).toThrow("do not ascend");
  });

  test("rows, also where they were listed so", () => {
    const rows = ["b", "a"].map(
      (key) => ({ op: "put", key: utf8(key), value: utf8("v"), wroteAt: 1 }) as const,
    );
    const items = rows.map(({ key, value, wroteAt }) =>
      saltedRowDigest(id, key, encodeStored(key, value, wroteAt), ROW_DIGEST_BYTES).toHex(),
    );
    const run = { after: null, end: utf8("b"), items, missing: new Map() };
    const batch = {
      runs: [run],
      readCount: 1,
      readAt: null,
      stale: [],
      taken: [],
      wanted: [0, 1].map((item) => ({ run, item })),
    };
    expect(() => takeRows(walk, batch, encodeBatch(rows, null))).toThrow(
      "61 is not the row that was listed",
    );
  });
});
