/** The edges of `show`, `why NODE THING`, `back` and the page's file. Their usual output is in fixtures/scenarios. */
import { expect, test } from "bun:test";
import type { RunPage } from "../../src/engine/base/run-page.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const numberOf = (session: InMemory, text: string): number =>
  Number.parseInt(session.say(`events 1 with="${text}"`)[0]!, 10);
const show = (session: InMemory, text: string, more = ""): string =>
  session.say(`show ${numberOf(session, text)} ${more}`).join("\n");
const pageIn = (html = ""): RunPage => JSON.parse(/id="run">(.*)<\/script>/.exec(html)![1]!);

test("a message that is lost changes nothing, though its sender's step does", () => {
  const session = new InMemory("world sync; drop paxos.begin a->b next=1; kv put k v");
  const lost = show(session, "a → b  paxos.begin");
  expect(lost).toContain('put kv/key/k: "v"');
  expect(lost).toContain("it did not arrive");
  expect(lost).not.toMatch(/^on [abc]$/m);
});

test("a request that waits for a paused node is shown with the step that handles it, once there is one", () => {
  const session = new InMemory("world sync; pause a; kv put k v start via=a; run 10ms");
  expect(show(session, "a: gets")).toContain("no process has handled this so far");
  session.say("resume a; run 10ms");
  expect(show(session, "a: gets")).toMatch(/kv\.put.*\n(.*\n)*on a\n/);
});

test("a bare show decodes the event that was named last, until the world moves", () => {
  const session = new InMemory("world volume answer=applied; write v; run 1s");
  const shown = (): number => Number.parseInt(session.say("show")[0]!, 10);
  const [usual, cause, state] = [shown(), session.say("why"), session.state];
  const ack = numberOf(session, "volume.ack");
  expect(ack).not.toBe(usual);
  expect(shown()).toBe(ack);
  expect(session.say("why")).toEqual(cause);
  expect(shown()).toBe(usual);
  expect(session.say("why b block 0")[0]).toEndWith(`at event ${shown()}`);
  session.say(`show ${ack}`);
  expect(shown()).toBe(ack);
  expect(session.state).toBe(state);
  session.say("undo; redo");
  expect(shown()).toBe(usual);
  session.say(`show ${ack}; write v`);
  expect(shown()).toBeGreaterThan(ack);
});

test("why names the nodes that have what this one lacks, and says when no mirror is open", () => {
  const session = new InMemory("world sync; partition c; kv put k v; run 1s");
  expect(session.say("why c k")).toEqual([
    "because of `partition c` (event 1); without it:",
    '  key k on c is "v"',
    "error[NOT_FOUND]: c has not had it so far; key k is on a b",
  ]);
  expect(session.say("why a block 0")[0]).toContain("no mirror is open");
});

test("a long value is folded, and `all` prints it", () => {
  const value = "xy".repeat(200);
  const session = new InMemory(`world sync; kv put k ${value}`);
  expect(show(session, "a → b  paxos.begin")).not.toContain(value);
  expect(show(session, "a → b  paxos.begin", "all")).toContain(`put kv/key/k: "${value}"`);
});

test("a flipped bit is shown as damage, and is attributed to its command", () => {
  const session = new InMemory(
    "world sync; kv put k v; run 3s; flip b db=replicated key=6b762f6b65792f6b",
  );
  expect(show(session, "> flip")).toContain("damaged");
  expect(session.say("why b row kv/key/k").at(-1)).toContain("> flip b");
});

test("why counts a write of the same value, a delete, and a key that is named like a node", () => {
  const session = new InMemory("world sync; kv put c v; kv put c v");
  const answer = session.say("why a c");
  expect(answer[1]).toBe('"v" → "v"');
  session.say("run 3s");
  expect(session.say("why a c")).toEqual(answer);
  session.say("kv del c");
  expect(session.say("why a key c")[1]).toBe('"v" → absent');
  expect(session.say("why a key d")[0]).toStartWith("error[NOT_FOUND]");
});

test("why finds the start at which a block's unsynced write turns out to be lost", () => {
  const session = new InMemory("world volume answer=applied; write v; crash c");
  expect(session.say("why c block 0")[4]).toBe(
    "c cannot read it now, so it may have changed since",
  );
  session.say("partition c; start c; run 50ms");
  expect(session.say("why c block 0")[3]).toBe("data of transaction 1.1 → a hole");
});

test("show says so if the replay is not the session's run", () => {
  const session = new InMemory("world sync");
  session.scenario.open!.world.network.cut("a" as never, "b" as never);
  session.say("kv put k v");
  expect(show(session, "c → a  paxos.accept")).toContain("the replay took another course");
});

test("an interrupted replay leaves the session as it is, and the next one works", () => {
  const session = new InMemory("world sync; write 20");
  const [before, shown] = [session.state, session.say("show")];
  expect(
    ["show", "why a k1", "diagram a.html"].flatMap((line) => session.interrupt(line, 3)),
  ).toEqual(["interrupted", "interrupted", "interrupted; a.html is not written"]);
  expect([session.state, session.say("show"), session.files.size]).toEqual([before, shown, 0]);
  expect(session.interrupt("back", 3)[0]).toMatch(
    /^interrupted after event \d+; `goto event \d+` continues$/,
  );
});

test("a new command after `back` replaces the rest, and `show` follows the new past", () => {
  const session = new InMemory("world sync; kv put k old");
  show(session, "a → b  paxos.begin");
  session.say("goto event 1; undo; kv put k new; back 3; crash c");
  expect(session.say("commands").slice(1).join()).toMatch(
    /^2 {2}kv put k new stop-after=\d+,3 {2}crash c$/,
  );
  expect(show(session, "a → b  paxos.begin")).toContain('"new"');
  expect(session.say("forward")[0]).toStartWith("error[NOT_FOUND]: no event was taken back");
});

test("the page leaves out its oldest events beyond 8 MiB", () => {
  const session = new InMemory("world merge");
  const entries = (round: number): string =>
    Array.from({ length: 30 }, (_, at) => `${round}.${at}${"<a".repeat(900)}`).join(" ");
  for (let round = 0; round < 4; round++) session.say(`add a ${entries(round)}; round`);
  session.say("diagram big.html");
  const html = session.files.get("big.html")!;
  const { events } = pageIn(html);
  expect(Buffer.byteLength(html)).toBeWithin(7 * 2 ** 20, 8 * 2 ** 20 + 4_096);
  expect(events[0]!.number).toBeGreaterThan(1);
  expect(events.at(-1)!.number).toBe(session.scenario.open!.world.trace.causes.last);
});

test("a picture cuts no label", () => {
  const session = new InMemory(
    "world sync laggard=c chunk-keys=8; start c; run until=step(14); diagram s.svg show=sync.chunk",
  );
  expect(session.files.get("s.svg")).toContain("last=true");
});

test("no text of a user can end the page's data", () => {
  const html = new InMemory("world sync; kv put '</script><!--' v; diagram a.html").files.get(
    "a.html",
  );
  expect(html?.match(/<\/script|<!--/g)).toEqual(["</script", "</script"]);
  expect(pageIn(html).events[0]?.label).toContain("</script><!--");
});

test("the last event of a command is its end, though silent steps follow that event", () => {
  const session = new InMemory("world merge; crash a; start a");
  const [end, { last }] = [session.state, session.scenario.open!.world.trace.causes];
  expect(session.say(`goto 1; goto event ${last}`)[1]).toContain("at the end of command 3");
  expect(session.state).toBe(end);
});

test("the page shows leases that were dropped, and hides a ping together with its answer", () => {
  const pageOf = (story: string): RunPage =>
    pageIn(new InMemory(`${story}; diagram a.html`).files.get("a.html"));
  const { events, leftOut } = pageOf("world sync; drop paxos.lease a→b next=3; run 3s");
  const leases = events.filter(({ label }) => label.includes("paxos.lease "));
  expect(leases.map(({ kind }) => kind)).toEqual(["command", "missed", "missed", "missed"]);
  expect(leftOut).toContain("Leases, pings");
  for (const area of ["volume", "table"]) {
    const idle = pageOf(`world ${area}; run 20s`).events.filter(({ atMs }) => atMs > 5_000);
    expect(idle.filter(({ label }) => label.includes(".ack"))).toEqual([]);
  }
});

test("on the page, a write that has lost a transaction differs from a delivery", () => {
  const session = new InMemory("world volume; drop 1.1 on b; write v; run 20ms; diagram a.html");
  const { events } = pageIn(session.files.get("a.html"));
  const writes = events.filter(({ label }) => label.includes("volume.write "));
  expect(writes.map(({ to, kind }) => [to, kind])).toEqual([
    [1, "partial"],
    [2, "arrived"],
  ]);
});

test("leases to a dead node do not crowd the page, unless show= asks for them", () => {
  const session = new InMemory(
    "world sync; crash c; run 30s show=none; diagram a.html; diagram b.html show=paxos.lease",
  );
  const counts = ["a.html", "b.html"].map((name) => pageIn(session.files.get(name)).events.length);
  expect(counts[0]).toBeLessThan(30);
  expect(counts[1]).toBeGreaterThan(100);
});

test("`why` finds a chunk by its name, and the crash that left it as garbage", () => {
  const session = new InMemory("world table; put x 2500 via=b");
  const [, chunk, holder] = /^(\S+): .* (\S)$/.exec(session.say("chunks")[0]!)!;
  session.say(`crash ${holder}; rm x via=b; s3 gc; start ${holder}; run 2s`);
  const kept = session.say(`why ${holder} ${chunk}`);
  expect(kept.slice(0, 3)).toEqual([
    expect.stringContaining(`because of \`crash ${holder}\``),
    `  chunk ${chunk} on ${holder} is absent`,
    expect.stringContaining(`chunk ${chunk} on ${holder} last changed at event`),
  ]);
  expect(session.say(`why b chunk ${chunk}`)).toContain("2524 bytes → absent");
  expect(session.say("why b chunk 9.9/9").at(-1)).toContain("has not had any of these");
});
