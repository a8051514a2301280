/** The command tree: released spellings, the help, and what a wrong command suggests. */
import { expect, test } from "bun:test";
import { completeCommandLine } from "../../src/cmd/cli/complete.ts";
import { helpText } from "../../src/cmd/cli/help.ts";
import { matchCommand } from "../../src/cmd/cli/names.ts";
import { parseCommandLine } from "../../src/cmd/cli/parse.ts";
import { registry } from "../../src/cmd/registry.ts";

/** The commands of release 0.3.0. */
const RELEASED =
  `up, env, demo, status, tour, doctor, node init, node run, node status, node drain, node add,
node remove, node role, node replace, node recover, node backup, node unit, backup create,
backup list, backup verify, backup prune, backup restore, merge fetch, merge queue, merge
backup, merge dist, merge run, merge give-up, merge unlatch, merge promote, merge status, merge
explain, log init, log add, log proof, log verify, log scrub, log tail, log diff, log
checkpoint, log publish, paxos status, paxos trim, sync status, sync explain, sync force, sync
trace, sync offline, kv get, kv put, kv cas, kv txn, kv delete, kv scan, kv watch, kv export,
kv import, lock, token create, token list, token revoke, s3 bucket create, s3 bucket list, s3
bucket delete, s3 bucket quota, s3 bucket audit, s3 ls, s3 du, s3 put, s3 get, s3 cp, s3 head,
s3 rm, s3 presign, s3 proof, s3 verify, s3 audit, s3 history, s3 key create, s3 key list, s3
key revoke, s3 status, s3 gc, s3 scrub, store get, store ls, store dump, store check, store
digest, store diff, store compact, volume create, volume list, volume status, volume set,
volume resize, volume snapshot, volume snapshots, volume rollback, volume clone, volume detach,
volume mirror add, volume mirror remove, volume mirror move, volume resync, volume verify,
volume diff, volume txns, volume delete, volume recover, config show, secret rotate, repl, sim
run, sim grid, bench merge, bench kv, bench sync, bench volume, bench s3, explain, completion,
man, version`
    .split(/,\s/)
    .map((name) => name.split(/\s/));

const parse = (line: string) => parseCommandLine(line.split(" "), registry);

test("every released spelling is a whole command", () => {
  expect(RELEASED.length).toBeGreaterThan(100);
  const lost = RELEASED.filter(
    (words) => matchCommand(words, registry)?.wordCount !== words.length,
  );
  expect(lost).toEqual([]);
});

test("no two commands share a spelling", () => {
  const all = registry.flatMap(({ name, spellings = [] }) => [name, ...spellings]);
  expect(all.filter((name, at) => all.indexOf(name) !== at)).toEqual([]);
});

test.each([
  ["merge status", "log status", {}],
  ["paxos status", "kv status", {}],
  ["s3 ls docs", "s3 list", {}],
  ["store ls replicated", "debug store list", {}],
  ["debug store ls replicated", "debug store list", {}],
  ["node delete c", "node remove", {}],
  ["volume snapshot v monday", "volume snapshot create", { name: "v", snapshot: "monday" }],
  ["volume snapshot create v monday", "volume snapshot create", { name: "v", snapshot: "monday" }],
  ["volume snapshots v", "volume snapshot list", { name: "v" }],
])("`cairn %s` is `%s`", (line, name, args) => {
  expect(parse(line)).toMatchObject({ spec: { name }, args });
});

test.each([
  ["s3 put f docs/k --if-none-match", { "if-absent": true }],
  ["s3 cp docs/a docs/b --if-none-match", { "if-absent": true }],
  [
    "kv txn --expect a=1 --expect-absent b --if-absent c",
    { "if-value": ["a=1"], "if-absent": ["b", "c"] },
  ],
])("the released options in `cairn %s` still work", (line, options) => {
  expect(parse(line)).toMatchObject({ options });
});

test("the option with which other tools name their servers suggests --cluster", () => {
  expect(() => parse("kv get k --endpoints a:7102")).toThrow("did you mean --cluster?");
});

test("the help leaves out other spellings, but answers for them", () => {
  expect(helpText("s3", registry)).not.toMatch(/s3 (ls|rm) /);
  expect(helpText("s3 ls", registry)).toContain("Usage: cairn s3 list");
  expect(helpText("sync", registry)).toContain("debug sync force");
  expect(helpText("volume snapshot", registry)).toContain("volume snapshot delete");
  expect(parse("s3 bucket --help")).toEqual({ kind: "help", topic: "s3 bucket" });
  for (const word of ["etcd", "audits", "witnesses", "fetch, queue, backup, dist"])
    expect(helpText("", registry)).toContain(word);
});

test("completion offers the help's names, and goes on after any spelling", () => {
  const offered = (...words: string[]) =>
    completeCommandLine(words, registry).candidates.map(({ value }) => value);
  expect(offered("kv", "s")).toEqual(["status"]);
  expect(offered("kv", "scan", "--keys")).toEqual(["--keys-only"]);
  expect(offered("sync", "f")).toEqual(["force"]);
});

test.each([
  ["restore", "did you mean `cairn backup restore`?"],
  ["node start", "did you mean `cairn node run`?"],
  ["failover", "did you mean `cairn log promote`?"],
  ["etcd", "did you mean `cairn kv`?"],
  ["bucket list", "did you mean `cairn s3 bucket list`?"],
  ["backup delete", "did you mean `cairn backup prune`?"],
  ["s3 versioning docs", "did you mean `cairn s3 bucket versioning`?"],
  [
    "s3 bucket crate docs",
    'unknown command "s3 bucket crate"; did you mean `cairn s3 bucket create`?',
  ],
  ["s3 key", "`cairn s3 key` needs a subcommand: create, list, update, delete"],
  ["sync", "`cairn sync` needs a subcommand: status, explain"],
])("`cairn %s` is answered with %s", (line, advice) => {
  expect(() => parse(line)).toThrow(advice);
});
