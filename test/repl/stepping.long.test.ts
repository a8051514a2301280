/** Stepping the four designs: where a bare `run` stops, what `why` follows, and what can be looked at. */
import { expect, test } from "bun:test";
import { InMemory } from "./in-memory.ts";

test.each([
  ["sync", "kv put k v start"],
  ["merge", "log add text=hello start"],
  ["table", "put x 2500 via=b start"],
  ["node", "s3 put 2500 docs/x start"],
  ["volume", "volume create w start"],
  ["volume answer=applied", "drop 1.1 on b; drop 1.1 on c; write v"],
])("world %s: after `%s`, a bare run ends with the answer", (world, request) => {
  const said = new InMemory(`world ${world}; ${request}`).say("run");
  expect(said.at(-2)).toMatch(/^client( 1)?: /);
  expect(said.at(-1)).toStartWith("stopped at the answer");
  expect(said.length).toBeLessThan(15);
});

test.each([
  ["drop 1.1 on b", /a → b {2}volume\.write .*\(1\.1 dropped\)/],
  ["drop volume.ack b→a next=1", /b → a {2}volume\.ack .*\(lost\)/],
  ["hold volume.write a→b", /a → b {2}volume\.write .*\(held\)/],
])("after `%s`, why leads from the write over that message to the resend", (fault, message) => {
  const session = new InMemory(`world volume; ${fault}; write v; break mark volume.resend; run`);
  const causes = session.say("why");
  expect([causes[0], causes[2], causes.at(-2)]).toEqual([
    expect.stringContaining(`because of \`${fault}\``),
    expect.stringContaining("> write v"),
    expect.stringMatching(message),
  ]);
  expect(causes.join()).not.toContain("tick");
  expect(session.say("release; break off; run 1s show=none; why 1.1").join()).toMatch(
    /has left the window(?!.*ballot).*resends 1\.1/,
  );
});

test("ls, cat and Tab lead to the files of the merge", () => {
  const session = new InMemory("world merge size=3");
  for (const line of ["ls", "ls p", "ls p .", "ls p merge/"])
    expect(session.say(line).join()).toContain("currentsize");
  expect(session.say("cat p currentsize")).toEqual([expect.stringContaining('"size":3')]);
  expect(session.say("cat p position.*").map((line) => line.split(":")[0])).toEqual([
    "merge/position.s1",
    "merge/position.s2",
  ]);
  const tab = (line: string) => session.scenario.completions(line.split(" "));
  expect([tab("cat p log"), tab("cat p merge/c"), tab("break mark sign.si")]).toEqual([
    ["logorder"],
    ["merge/currentsize"],
    ["sign.signed"],
  ]);
});

test("whole nodes take their own roles, quorums, zones and laggards", () => {
  const session = new InMemory(
    "world node nodes=5 zones=x,x,y,y,z laggard=d primary=b secondaries=c,d backupquorum=2",
  );
  const mirrors = session.say("status").flatMap((line) => /^ {2}(\w): /.exec(line)?.[1] ?? []);
  expect(mirrors.join("")).toMatch(/^[ab][cd]e$/);
  expect(session.say("round adds=a:2").join()).toContain("sign.quorum-waits");
  expect(session.say("start d; run until=SYNC(d,joined)").join()).toContain("sync.cleared");
  expect(session.say("round; status")).toContain("log: primary b, epoch 1, signed 2");
});
