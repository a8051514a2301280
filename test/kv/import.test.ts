/** The steps of an import, on rows in memory. */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { changesOfVersion } from "../../src/engine/kv/api/watch.ts";
import type { KvCommand } from "../../src/engine/kv/commands.ts";
import { WATCH_RETENTION_MS } from "../../src/engine/kv/history.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { Bench, listed, plainPut, put, remove } from "./etcd/bench.ts";

const SWEEP = { kind: "sweep", keepBytes: 1e9 } as const;
const entry = (key: string, lease = 0n, modRevision = 3) => ({
  key: utf8(key),
  value: utf8("v"),
  createRevision: 2,
  modRevision,
  version: 2,
  lease,
});
const step = (since: number, ...entries: ReturnType<typeof entry>[]): KvCommand => ({
  kind: "import",
  since,
  leases: [{ id: 5n, ttlSeconds: 1 }],
  entries,
});
const begin = (bench: Bench): number =>
  (bench.run({ kind: "begin-import", revision: 100 }) as { revision: number }).revision;

test("imported keys keep their revisions and leases, also in a store that had older formats", () => {
  const bench = new Bench();
  bench.version = 50;
  bench.propose(plainPut("old", "0"));
  bench.upgraded(2).run(put("a", "1"));
  bench.upgraded(3).run(remove("a", "z"));
  const since = begin(bench);
  bench.run(SWEEP);
  bench.run(step(since, entry("a"), entry("b", 5n), entry("c", 6n)));
  const changes = changesOfVersion({ get: () => encodeBatch(bench.newest, null) }, 1).changes;
  expect(changes.map(({ value }) => value)).toEqual([utf8("v"), utf8("v")]);
  expect(listed(bench)).toEqual(["a=v 2 3 2", "b=v 2 3 2"]);
  expect(() => listed(bench, since)).toThrow("compacted");
  bench.run(put("a", "new"));
  bench.run(step(since, entry("a"), entry("b", 5n)));
  bench.term.monotonicMs = 2_000;
  for (const command of [{ kind: "expire" } as const, put("z"), { ...SWEEP, keepBytes: 0 }])
    bench.run(command);
  expect([listed(bench), bench.rows("kv/value/").length]).toEqual([
    ["a=new 2 103 3", "z= 106 106 1"],
    2,
  ]);
});

test("a lease that an earlier import left gets its whole time again", () => {
  const bench = new Bench().upgraded();
  const importAt = (monotonicMs: number): void => {
    bench.term.monotonicMs = monotonicMs;
    bench.run(remove("a", "z"));
    const since = begin(bench);
    for (const command of [SWEEP, step(since, entry("b", 5n))]) bench.run(command);
  };
  importAt(0);
  importAt(1_900);
  bench.term.monotonicMs = 3_500;
  bench.run({ kind: "expire" });
  expect(listed(bench)).toEqual(["b=v 2 3 2"]);
});

test("an import waits for the sweep of earlier history, which would erase its values", () => {
  const bench = new Bench().upgraded();
  for (const command of [put("a", "1"), put("a", "2"), remove("a")]) bench.run(command);
  const since = begin(bench);
  expect(bench.run(step(since, entry("a")))).toMatchObject({ more: true });
  for (const command of [SWEEP, step(since, entry("a")), SWEEP]) bench.run(command);
  expect(listed(bench)).toEqual(["a=v 2 3 2"]);
});

test("an import is refused by a store with keys or in format 2, and with impossible revisions", () => {
  const faultOf = (bench: Bench, command: KvCommand) =>
    (bench.run(command) as { fault?: string }).fault;
  const bench = new Bench().upgraded(2);
  const first = { kind: "begin-import", revision: 100 } as const;
  bench.run(put("old", "0"));
  expect(faultOf(bench, first)).toBe("not-finalized");
  bench.upgraded(3);
  for (const command of [put("b"), put("b"), { kind: "compact", revision: 4 } as const])
    bench.run(command);
  bench.term.monotonicMs = WATCH_RETENTION_MS;
  bench.run(SWEEP);
  const commands = [first, step(4, entry("a")), step(4, entry("a", 0n, 4)), step(9)];
  expect(commands.map((command) => faultOf(bench, command))).toEqual([
    "not-empty",
    "not-empty",
    "bad-import",
    "bad-import",
  ]);
});
