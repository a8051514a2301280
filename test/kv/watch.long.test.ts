/**
 * Watching keys: on real nodes what many clients wrote is told once, in order and with each value,
 * also where the watched node dies; on the rows alone, against a list of what was done, page by
 * page and behind every version.
 */

import { expect, setDefaultTimeout, test } from "bun:test";
import * as fc from "fast-check";
import { u64be, utf8 } from "../../src/engine/base/bytes.ts";
import type { Snapshot } from "../../src/engine/base/effects.ts";
import type { NodeId } from "../../src/engine/base/ids.ts";
import {
  type AppliedStore,
  changesAfter,
  changesOfVersion,
  nextWatchPage,
  watchLines,
} from "../../src/engine/kv/api/watch.ts";
import type { PaxosCommand } from "../../src/engine/paxos/services/command.ts";
import { kvService } from "../../src/engine/paxos/services/kv.ts";
import { evaluate } from "../../src/engine/paxos/services/services.ts";
import type { View } from "../../src/engine/paxos/services/view.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { putLastVersion, versionOps } from "../../src/engine/store/versions.ts";
import type { WireRequest } from "../../src/engine/wire/messages.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { healthOf } from "../node/up-bench.ts";

setDefaultTimeout(60_000);
const live = liveCluster();

type Change = {
  readonly key: string;
  readonly version: number;
  readonly value?: string;
  readonly deleted?: boolean;
};
const admin = (at: number): string => live.ready.nodes[at]?.admin ?? "";

/** What lines of a stream were read so far, until it is told to stop. */
async function follow(
  url: string,
  lines: Record<string, unknown>[],
  signal: AbortSignal,
): Promise<Response> {
  const answer = await fetch(url, { signal });
  const read = async (): Promise<void> => {
    let rest = "";
    const decoder = new TextDecoder();
    for await (const chunk of answer.body ?? []) {
      const parts = (rest + decoder.decode(chunk, { stream: true })).split("\n");
      rest = parts.pop() ?? "";
      lines.push(...parts.map((line) => JSON.parse(line) as Record<string, unknown>));
    }
  };
  if (answer.ok) read().catch(() => {}); // ended by the test
  return answer;
}
const changesOf = (lines: readonly Record<string, unknown>[]): Change[] =>
  lines.filter((line) => "key" in line) as Change[];

test("many watchers of one node each get every change, and the node keeps up", async () => {
  const stop = new AbortController();
  const seen = Array.from({ length: 120 }, () => [] as Record<string, unknown>[]);
  await Promise.all(
    seen.map((lines) => follow(`${admin(1)}/kv/?prefix=many/&watch=0`, lines, stop.signal)),
  );
  const versions: number[] = [];
  await Promise.all(
    [0, 1, 2, 3].map(async (writer) => {
      for (let at = 0; at < 75; at++) {
        const answer = await fetch(`${admin(0)}/kv/many%2F${writer}`, {
          method: "PUT",
          body: `value ${at}`,
        });
        versions.push(Number(answer.headers.get("x-cairn-version")));
      }
    }),
  );
  versions.sort((a, b) => a - b);
  for (const lines of seen) {
    await eventually(
      () => changesOf(lines).length,
      (count) => count >= versions.length,
      30_000,
    );
    expect(changesOf(lines).map(({ version }) => version)).toEqual(versions);
  }
  expect(await healthOf(live.node(1))).toBe(200);
  const toldCount = seen.map((lines) => lines.length);
  await live.kill(0); // another one leads: all of them look once whether that concerns them
  await eventually(
    async () =>
      (await fetch(`${admin(1)}/kv/many%2Flast`, { method: "PUT", body: "x" }).catch(() => null))
        ?.ok ?? false,
    Boolean,
    30_000,
  );
  await Bun.sleep(1_000);
  for (const [at, lines] of seen.entries())
    expect(lines.length - (toldCount[at] ?? 0)).toBeLessThan(20);
  stop.abort();
  live.launch(0);
  await live.serves(0);
});

test("every node reports the writes of all nodes' clients, once each, in order and with their values", async () => {
  const stop = new AbortController();
  const seen = live.ready.nodes.map(() => [] as Record<string, unknown>[]);
  for (const [at, lines] of seen.entries())
    expect((await follow(`${admin(at)}/kv/?prefix=w/&watch=0`, lines, stop.signal)).status).toBe(
      200,
    );
  const done: Change[] = [];
  await Promise.all(
    Array.from({ length: 60 }, async (_, at) => {
      const key = `w/${at % 7}`;
      const isDelete = at % 5 === 4;
      const init = isDelete
        ? { method: "DELETE", headers: { "if-match": "*" } }
        : { method: "PUT", body: `value ${at}` };
      const answer = await fetch(`${admin(at % 3)}/kv/${encodeURIComponent(key)}`, init);
      if (!answer.ok) return expect(answer.status).toBe(412); // deleted before
      const version = Number(answer.headers.get("x-cairn-version"));
      done.push(
        isDelete ? { key, version, deleted: true } : { key, version, value: `value ${at}` },
      );
    }),
  );
  await fetch(`${admin(0)}/kv/other`, { method: "PUT", body: "not watched" });
  const byKey = (rows: readonly Change[]): Change[] =>
    [...rows].sort((a, b) => a.version - b.version || (a.key < b.key ? -1 : 1));
  for (const lines of seen) {
    await eventually(
      () => changesOf(lines).length,
      (count) => count >= done.length,
    );
    const told = changesOf(lines);
    expect(byKey(told)).toEqual(byKey(done));
    expect(told.map(({ version }) => version)).toEqual(
      told.map(({ version }) => version).sort((a, b) => a - b),
    );
  }
  expect(changesOf(seen[1] ?? [])).toEqual(changesOf(seen[0] ?? [])); // also within a version
  // behind a version: exactly the rest
  const told = changesOf(seen[0] ?? []);
  const middle = told[Math.floor(told.length / 2)]?.version ?? 0;
  const rest: Record<string, unknown>[] = [];
  await follow(`${admin(2)}/kv/?prefix=w/&watch=${middle}`, rest, stop.signal);
  const wanted = told.filter(({ version }) => version > middle);
  await eventually(
    () => changesOf(rest).length,
    (count) => count >= wanted.length,
  );
  expect(changesOf(rest)).toEqual(wanted);
  stop.abort();
});

test("keys can be watched by a binary prefix", async () => {
  const written = await fetch(`${admin(0)}/kv/%fe%01`, { method: "PUT", body: "x" });
  const version = Number(written.headers.get("x-cairn-version"));
  await fetch(`${admin(0)}/kv/%ff%01`, { method: "PUT", body: "x" });
  const stop = new AbortController();
  const lines: Record<string, unknown>[] = [];
  await follow(`${admin(1)}/kv/?prefix=%ff&watch=${version - 1}`, lines, stop.signal);
  await eventually(
    () => lines.filter((line) => "version" in line),
    (changes) => changes.length > 0,
  );
  stop.abort();
  expect(lines.find((line) => "version" in line)).toEqual({
    keyBase64: "/wE=",
    version: version + 1,
    value: "x",
  });
});

test("a watch accepts only a prefix and a version", async () => {
  for (const query of ["watch=x", "watch=-1", "watch=0&limit=2", "watch=0&after=a"]) {
    const answer = await fetch(`${admin(0)}/kv/?${query}`);
    expect([query, answer.status]).toEqual([query, 400]);
  }
});

test("a version that does not exist is refused, but one that is only not applied yet is accepted", async () => {
  const written = await fetch(`${admin(0)}/kv/newest`, { method: "PUT", body: "x" });
  const newest = Number(written.headers.get("x-cairn-version"));
  const stop = new AbortController();
  for (const at of [0, 1, 2])
    expect((await follow(`${admin(at)}/kv/?watch=${newest}`, [], stop.signal)).status).toBe(200);
  stop.abort();
  for (const at of [0, 1, 2]) {
    const refused = await fetch(`${admin(at)}/kv/?watch=${newest + 1}`);
    expect([refused.status, await refused.text()]).toEqual([
      404,
      expect.stringContaining(
        `after version ${newest + 1} were requested, but the newest version is ${newest}`,
      ),
    ]);
  }
  const command = await live.bench.run("kv", "watch", "--from", String(newest + 1));
  expect([command.status, command.stderr]).toEqual([
    3,
    expect.stringContaining("error[NOT_FOUND]: changes after version"),
  ]);
});

test("the watched node is killed: the command goes on at the next one, and loses and repeats nothing", async () => {
  const put = async (at: number, key: string, value: string): Promise<number> => {
    for (;;) {
      const answer = await fetch(`${admin(at)}/kv/${encodeURIComponent(key)}`, {
        method: "PUT",
        body: value,
      }).catch(() => null);
      if (answer?.ok === true) return Number(answer.headers.get("x-cairn-version"));
      await Bun.sleep(100);
    }
  };
  const from = await put(1, "before", "x");
  const child = live.bench.spawn(
    "kv",
    "watch",
    "k/",
    "--from",
    String(from),
    "--limit",
    "8",
    "--json",
    "--timeout",
    "30s",
  );
  let output = "";
  const reading = (async () => {
    for await (const part of child.stdout) output += new TextDecoder().decode(part);
  })();
  const written: Change[] = [];
  for (let at = 0; at < 8; at++) {
    if (at === 4) {
      await eventually(
        () => output.split("\n").length - 1,
        (count) => count === 4, // it watches
      );
      await live.kill(0); // the first node: the one that is watched
    }
    written.push({
      key: `k/${at % 3}`,
      version: await put(1 + (at % 2), `k/${at % 3}`, String(at)),
      value: String(at),
    });
  }
  expect(await child.exited).toBe(0);
  await reading;
  const lines = output.trimEnd().split("\n");
  // a write whose outcome was unknown while there was no leader may have happened before it was done again
  const told = lines.map((line) => JSON.parse(line) as Change);
  expect(new Set(told.map(({ version, key }) => `${version} ${key}`)).size).toBe(told.length);
  expect(told.map(({ version }) => version)).toEqual(
    told.map(({ version }) => version).sort((a, b) => a - b),
  );
  expect(told.slice(0, 4)).toEqual(written.slice(0, 4));
});

// ------------------------------------------------------------------ the rows alone

/** A store as a map, written by the service as a leader would. */
class Rows {
  readonly rows = new Map<string, readonly [key: Uint8Array, value: Uint8Array, version: number]>();
  last = 0;

  readonly view: View = {
    get: (key) => {
      const row = this.rows.get(key.toHex());
      return row === undefined ? null : { value: row[1], version: row[2] };
    },
    range: () => [],
  };
  readonly snapshot = {
    get: (_: string, key: Uint8Array) => this.rows.get(key.toHex())?.[1],
    row: (_: string, key: Uint8Array) => {
      const row = this.rows.get(key.toHex());
      return row && { value: row[1], wroteAt: row[2] };
    },
  } as Pick<Snapshot, "get" | "row"> as Snapshot;

  decide(bodies: readonly WireRequest[]): void {
    const version = this.last + 1;
    const commands = bodies.map(
      (body, id): PaxosCommand => ({
        id,
        isForwarded: false,
        deadlineMs: 0,
        from: "a" as NodeId,
        body,
      }),
    );
    const { operations } = evaluate([kvService], commands, this.view, version);
    if (operations.length === 0) return;
    this.last = version;
    for (const op of [
      ...versionOps(version, encodeBatch(operations, new Uint8Array(32)), operations),
      putLastVersion(version),
    ])
      if (op.op === "put") this.rows.set(op.key.toHex(), [op.key, op.value, version]);
      else this.rows.delete(op.key.toHex());
  }

  /** As a trim does it. */
  trim(first: number): void {
    for (let version = 1; version < first; version++)
      this.rows.delete(replicatedKeys.version(version).toHex());
    const key = replicatedKeys.first();
    this.rows.set(key.toHex(), [key, u64be(first), this.last]);
  }
}

const write = fc.record({
  key: fc.constantFrom("a", "ab", "b", "ÿ"),
  isDelete: fc.boolean(),
  bytes: fc.constantFrom(0, 1, 90_000),
});
const runs = fc.array(fc.uniqueArray(write, { maxLength: 4, selector: ({ key }) => key }), {
  maxLength: 40,
  size: "max",
});

test("pages after any version hold exactly the later changes", async () => {
  await fc.assert(
    fc.property(runs, fc.constantFrom("", "a", "b"), fc.nat(60), (batches, prefix, trimmed) => {
      const store = new Rows();
      const done: string[] = [];
      const keys = new Set<string>();
      for (const batch of batches) {
        const version = store.last + 1;
        store.decide(
          batch.map(({ key, isDelete, bytes }) =>
            isDelete
              ? { kind: "kv.delete", key: utf8(key), ifMatch: null }
              : {
                  kind: "kv.put",
                  key: utf8(key),
                  value: new Uint8Array(bytes).fill(version),
                  ifMatch: null,
                  ifNoneMatch: false,
                },
          ),
        );
        for (const { key, isDelete, bytes } of batch) {
          if (key.startsWith(prefix) && !(isDelete && !keys.has(key)))
            done.push(`${version} ${key} ${isDelete ? "-" : bytes}`);
          isDelete ? keys.delete(key) : keys.add(key);
        }
      }
      const first = Math.max(1, Math.min(trimmed, store.last));
      store.trim(first);
      for (let after = 0; after <= store.last + 1; after++) {
        const watch = { prefix: utf8(prefix), after };
        if (after + 1 < first) {
          expect(() => changesAfter(store.snapshot, watch, changesOfVersion)).toThrow(
            `the oldest version kept is ${first}`,
          );
          continue;
        }
        const told: string[] = [];
        for (let at = after, more = true; more;) {
          const page = changesAfter(store.snapshot, { ...watch, after: at }, changesOfVersion);
          for (const { key, version, value } of page.changes)
            told.push(`${version} ${new TextDecoder().decode(key)} ${value?.length ?? "-"}`);
          expect(page.upTo).toBeGreaterThanOrEqual(at);
          ({ upTo: at, more } = page);
          if (!more) expect(at).toBe(Math.max(after, store.last));
        }
        expect(told).toEqual(done.filter((line) => Number.parseInt(line, 10) > after));
      }
    }),
    { numRuns: 60 },
  );
});

test("a large value is encoded once for all watchers, and the cache is bounded", () => {
  const rows = new Rows();
  const value = "x".repeat(1_000_000);
  const putOf = (key: string, text: string): WireRequest => ({
    kind: "kv.put",
    key: utf8(key),
    value: utf8(text),
    ifMatch: null,
    ifNoneMatch: false,
  });
  for (let at = 0; at < 40; at++)
    rows.decide([putOf("small", "1"), putOf("large", value), putOf("last", "2")]);
  const store: AppliedStore = {
    read: (work) => work(rows.snapshot),
    moved: async () => {},
    stuck: () => null,
  };
  const piecesBehind = (after: number, prefix: string) =>
    nextWatchPage(store, { prefix: utf8(prefix), after }).pieces;
  const largeBehind = (after: number, prefix: string) =>
    piecesBehind(after, prefix).find(({ length }) => length > value.length);
  const told = Array.from({ length: 40 }, (_, after) => largeBehind(after, "l"));
  expect(told.includes(undefined)).toBe(false);
  for (let after = 20; after < 40; after++)
    expect([after, largeBehind(after, "la") === told[after]]).toEqual([after, true]);
  expect(largeBehind(0, "l") === told[0]).toBe(false);
  const lines = (prefix: string): unknown[] =>
    Buffer.concat(piecesBehind(0, prefix))
      .toString()
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line));
  const [small, large, last] = [
    ["small", "1"],
    ["large", value],
    ["last", "2"],
  ].map(([key, value]) => ({ key, version: 1, value }));
  expect(lines("")).toEqual([small, large, last, { upTo: 1 }]);
  expect(lines("s")).toEqual([small, { upTo: 1 }]);
});

/** Versions of one large value and so many empty ones. */
function largeVersions({
  versionCount,
  smallCount,
}: {
  readonly versionCount: number;
  readonly smallCount: number;
}) {
  const rows = new Rows();
  const putOf = (key: string, text: string): WireRequest => ({
    kind: "kv.put",
    key: utf8(key),
    value: utf8(text),
    ifMatch: null,
    ifNoneMatch: false,
  });
  const puts = [
    putOf("large", "x".repeat(20_000)),
    ...Array.from({ length: smallCount }, (_, n) => putOf(`${n}`, "")),
  ];
  for (let at = 0; at < versionCount; at++) rows.decide(puts);
  const store: AppliedStore = {
    read: (work) => work(rows.snapshot),
    moved: async () => {},
    stuck: () => null,
  };
  return {
    store,
    pageOf: (prefix: string, after = 0) => nextWatchPage(store, { prefix: utf8(prefix), after }),
  };
}

test("short lines count for more than their bytes in the cache", () => {
  const { pageOf } = largeVersions({ versionCount: 200, smallCount: 1_000 }); // some 12 MB of text
  const first = pageOf("l");
  expect(pageOf("la").pieces[0] === first.pieces[0]).toBe(true);
  for (let page = first; page.more;) page = pageOf("l", page.upTo);
  expect(pageOf("lar").pieces[0] === first.pieces[0]).toBe(false);
});

test("lines are kept until the last watcher ends", async () => {
  const { store, pageOf } = largeVersions({ versionCount: 1, smallCount: 0 });
  const first = pageOf("l");
  const watchers = [0, 1].map(() => watchLines(store, first, new AbortController().signal));
  for (const lines of watchers) await lines.next();
  const kept: boolean[] = [];
  for (const lines of watchers) {
    await lines.return(undefined);
    kept.push(pageOf("l").pieces[0] === first.pieces[0]);
  }
  expect(kept).toEqual([true, false]);
});
