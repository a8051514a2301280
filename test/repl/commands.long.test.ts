/** A simulated world takes the program's commands, and `run` tells what became of a started one. */
import { describe, expect, test } from "bun:test";
import { commonOptions } from "../../src/cmd/cli/spec.ts";
import { registry } from "../../src/cmd/registry.ts";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { areas } from "../../src/engine/debugger/areas.ts";
import { COMMANDS } from "../../src/engine/debugger/grammar/command-table.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const errorsIn = (lines: readonly string[]) => lines.filter((line) => line.includes("error["));
const POINTER = /`cairn repl --live`|runs in your shell|`world off; world \w+`/;
const commands = registry
  .filter(({ name }) => name !== "complete") // shells call it
  .filter(({ name }) => name !== "s3 cat") // to a world, it is the usual word for `s3 get`
  .map((spec) => ({ ...spec, short: spec.name.replace(/^debug /, "") }));

describe("the registry", () => {
  const WORLDS = ["world node", "world sync spares=1", "world promotion"];
  const verbsOf = (line: string) => new InMemory(line).scenario.verbs();
  const known = new Map(WORLDS.map((line) => [line, verbsOf(line)]));
  const homeOf = (name: string) =>
    WORLDS.find((line) => known.get(line)?.some((verb) => verb.name === name));

  test("a command that no world has is refused with a pointer, in each spelling", () => {
    const session = new InMemory("world node");
    const absent = commands.filter(({ short }) => homeOf(short) === undefined);
    expect(absent.map(({ name }) => name)).toContain("backup create");
    for (const { name, spellings = [] } of absent)
      for (const each of [name, ...spellings])
        expect([each, ...session.say(`cairn ${each}`)]).toEqual([
          each,
          expect.stringMatching(POINTER),
        ]);
  });

  test("the usual words of other tools work in a world too", () => {
    const session = new InMemory("world node");
    session.say("kv set k v");
    expect(session.say("kv ls")).toEqual(session.say("kv list"));
    expect(errorsIn(session.say("kv rm k; volume ls; run 1m1s"))).toEqual([]);
    expect(session.say("kv list").join()).toContain("nothing");
  });

  test("every other command runs in each spelling, and takes or clearly refuses each option", () => {
    const sessions = new Map(WORLDS.map((line) => [line, new InMemory(line)]));
    for (const { name, short, spellings = [], options } of commands) {
      const home = homeOf(short) ?? "";
      const session = sessions.get(home);
      const verb = known.get(home)?.find((each) => each.name === short);
      if (session === undefined || verb === undefined) continue;
      const args = verb.example.slice(short.length);
      for (const each of [name, ...spellings]) {
        const said = session.say(`cairn ${each}${args}`);
        expect([each, said.filter((line) => /^error\[(PARSE|VIOLATION)/.test(line))]).toEqual([
          each,
          [],
        ]);
      }
      const taken = COMMANDS.filter((row) => row.name === short).flatMap((row) =>
        Object.keys(row.options ?? {}).map((form) => form.slice(2).replace(/ .*/, "")),
      );
      for (const option of [...options, ...commonOptions].map((each) => each.name))
        if (![...taken, "yes", "timeout", "log", "help"].includes(option))
          expect([short, ...session.say(`${name}${args} --${option}`)]).toEqual([
            short,
            expect.stringMatching(new RegExp(`(has no option |unexpected argument ")--${option}`)),
          ]);
      // The later examples name the node that has gone.
      if (short === "node remove") sessions.set(home, new InMemory(home));
    }
  });

  test("each row of the table is a command, and its options have the command's forms", () => {
    // Only a world has these.
    const ownVerbs = ["merge promote"];
    const own = ["kv txn --expect-revision"];
    const wrong = COMMANDS.filter(({ name }) => !ownVerbs.includes(name)).flatMap(
      ({ name, options = {} }) => {
        const spec = commands.find(
          ({ short, spellings }) => short === name || spellings?.includes(name),
        );
        if (spec === undefined) return name;
        return Object.keys(options).flatMap((form) => {
          const [option = "", value] = form.split(" ");
          const real = [...spec.options, ...commonOptions].find((each) =>
            [each.name, ...(each.spellings ?? [])].includes(option.slice(2)),
          );
          const isSame = real !== undefined && (real.type === "flag") === (value === undefined);
          return isSame || own.includes(`${name} ${option}`) ? [] : `${name} ${form}`;
        });
      },
    );
    expect(wrong).toEqual([]);
  });
});

describe("commands", () => {
  test("objects of any bucket are written, listed, copied and deleted, at a node that serves", () => {
    const session = new InMemory("world table nodes=4; s3 bucket create photos");
    session.say(
      "s3 put 1500 photos/2026/cat.jpg; s3 put 7 'photos/a b'; s3 cp 'photos/a b' docs/x; crash b",
    );
    expect(session.say("s3 list; s3 list photos --delimiter /; s3 get docs/x --node d")).toEqual([
      "bucket list at c: 200 docs, photos",
      "list photos/ at c: 200 2026/, a b (7 bytes)",
      "get x at d: 200 etag w2, 7 bytes",
    ]);
    expect(session.say("s3 get docs/2026/cat.jpg; s3 bucket delete photos; s3 get none/x")).toEqual(
      [
        "get 2026/cat.jpg at c: 404 NoSuchKey",
        "bucket delete photos at c: 409 BucketNotEmpty",
        "error[NOT_FOUND]: no bucket none: there are docs, photos",
      ],
    );
    session.say("s3 delete docs/x; s3 bucket delete docs");
    expect(session.say("get 2026/cat.jpg via=a")).toEqual([
      "get photos/2026/cat.jpg at a: 200 etag w1, 1500 bytes",
    ]);
  });

  test("conditions on values hold for a put and for a transaction", () => {
    const session = new InMemory("world sync; kv put k one");
    const lines = [
      "kv put k two --if-value zero",
      "kv put --if-value=one k two",
      "kv txn --if-value k=one --put at=1",
      "kv txn --if-value k=two --if-absent at --put at=1",
      "kv txn --if-absent at --put at=2",
    ];
    expect(lines.map((line) => session.say(line).join().includes("refused"))).toEqual([
      true,
      false,
      true,
      false,
      true,
    ]);
    expect(session.say("kv get at --local")[0]).toStartWith("kv get at local: 1 of");
  });

  test("files are read once, so a replay needs none", () => {
    const files = new Map([["notes", utf8("one\r\ntwo\n")]]);
    const scenario = new Scenario(areas, {
      files: {
        isFile: (path) => files.has(path),
        readBytes: (path) => files.get(path) ?? new Uint8Array(),
        read: () => "",
        write: () => {},
      },
    });
    const say = (line: string) => scenario.answer(parseCalls(line));
    say("world node; s3 put notes docs/n; log add --lines notes --wait signed");
    files.clear();
    say("goto 1; goto 3");
    expect(say("s3 get docs/n; log find two")).toEqual([
      "get n at b: 200 etag w1, 9 bytes",
      expect.stringContaining("is entry 1 of 2, signed in 2"),
    ]);
    expect(say("log add notes")[0]).toStartWith("error[NOT_FOUND]: log add: cannot read notes");
  });

  test("`log promote` ends with the new primary, and `scrub` repairs every service", () => {
    const session = new InMemory("world node; s3 put 2500 docs/x; write v fua; run 5s");
    session.say("damage x b; mirror c rot 0");
    const said = session.say("scrub; log promote b; status").join("\n");
    for (const part of [
      "a: intact, 0 entries",
      "1 damaged, 1 repaired",
      "1 of 16384 blocks differ or are damaged on a, b, c; 1 repaired",
      "log: primary b, epoch 2",
    ])
      expect(said).toContain(part);
  });
});

describe("a started request", () => {
  const session = new InMemory("world node");

  test.each([
    ["s3 put 2500 docs/x", "put x at b: 200", 'batch="put object x"'],
    ["kv txn --put a=1 --delete b", "kv txn: revision 2", 'batch="put a"'],
    ["log add text=hello", "log add at a: receipt", "storage.put"],
    ["volume snapshot create v monday", "snapshot take v:monday: ok", 'batch="map of volume v"'],
    ["volume mirror remove v c", "volume mirror remove v c: ok", "paxos.accept"],
    ["volume create w --size 1M", "volume create w: ok", "paxos.accept"],
  ])("%s: `run` prints its answer once, after a few steps", (line, answer, step) => {
    expect(session.say(`${line} start`).join()).not.toContain(answer);
    const said = session.say("run 1s until=ANSWERED");
    expect(said.at(-1)).toStartWith(`client: ${answer}`);
    expect(said.join("\n")).toContain(step);
    expect(said.filter((each) => each.includes(" → ")).length).toBeLessThan(9);
    const later = session.say("run 100ms");
    expect([...later.filter((each) => each.startsWith("client: ")), ...errorsIn(said)]).toEqual([]);
  });

  test("a snapshot stops at a breakpoint, `undo` returns there, and a crash ends its request", () => {
    const stepped = new InMemory("world volume; break message paxos.begin");
    expect(stepped.say("volume snapshot create v monday start; run").at(-1)).toStartWith("break: ");
    stepped.say("break off; run until=ANSWERED");
    expect(stepped.say("volume snapshot list v")).toEqual(["v:monday, 64 MiB"]);
    expect(stepped.say("undo; volume snapshot list v; crash a").slice(1)).toEqual([
      "v has no snapshots",
      "a: crashed",
      "client: snapshot take v:monday: a is gone",
    ]);
  });

  test("`queue` shows the periodic timers only on request", () => {
    const idle = new InMemory("world node; run 100ms");
    const [short, long] = ["queue", "queue all"].map((line) => idle.say(line).join("\n"));
    expect(short).not.toMatch(/periodic-|sweep|tick/);
    expect(short).toMatch(/timer \S*elect.*also shows \d\d periodic timers/s);
    expect(long).toMatch(/timer table\.periodic-repair\.\d+ in \d+ms: repair chunks/);
    expect(long?.match(/^\w: timer [^:\n]*$/gm)).toBeNull(); // each says what it is for
  });
});
