/** `kv watch` beside a node that hangs: it goes on at the next one, however long the silence was. The clock is the test's. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import { streamKvChanges } from "../../src/cmd/kv/watch.ts";
import { requestCluster } from "../../src/engine/client/ask-in-turn.ts";
import { requestKv } from "../../src/engine/client/kv.ts";
import { answer, clusterOf, FakeNode } from "./fake-node.ts";

const SILENCE_MS = 50;
const TIMEOUT_MS = 10_000;

let nowMs: number;
let clock: { mockRestore(): void };
beforeEach(() => {
  nowMs = 0;
  clock = spyOn(performance, "now").mockImplementation(() => nowMs);
});
afterEach(() => clock.mockRestore());

/** The answer goes on: nothing ends it. */
const stream = (...lines: readonly object[]): string => {
  const text = lines.map((line) => `${JSON.stringify(line)}\n`).join("");
  return `HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n${text.length.toString(16)}\r\n${text}\r\n`;
};
const change = (version: number): object => ({ key: "k", version, value: "v" });

test("a watch moves on from a node that sent events and then hangs, even after the timeout has passed", async () => {
  using hung = new FakeNode("a", () => stream({ upTo: 5 }, change(6)));
  using next = new FakeNode("b", () => stream(change(6), change(7)));
  const notes: string[] = [];
  const watch = {
    prefix: new Uint8Array(0),
    from: 5,
    timeoutMs: TIMEOUT_MS,
    silenceMs: SILENCE_MS,
    signal: new AbortController().signal,
    logLine: (text: string) => notes.push(text),
  };
  const told: unknown[] = [];
  for await (const { version } of streamKvChanges(clusterOf(hung, next), watch)) {
    told.push(version);
    nowMs += TIMEOUT_MS + 1;
    if (told.length === 2) break;
  }
  expect([told, notes[0]]).toEqual([
    [6, 7],
    expect.stringContaining(`sent nothing for ${SILENCE_MS} ms; resuming after version 5`),
  ]);
  expect(next.asked[0]).toBe("GET /kv/?prefix=&watch=5");
});

test("a node that hangs from the start has its share of the timeout, not all of it", async () => {
  using hung = new FakeNode("a", () => "");
  using next = new FakeNode("b", () => stream(change(6)));
  const notes: string[] = [];
  const watch = {
    prefix: new Uint8Array(0),
    from: 5,
    timeoutMs: 1_000,
    signal: new AbortController().signal,
    logLine: (text: string) => notes.push(text),
  };
  for await (const { version } of streamKvChanges(clusterOf(hung, next), watch)) {
    expect(version).toBe(6);
    break;
  }
  expect(notes[0]).toContain("a at");
  expect(notes[0]).toContain("sent nothing for 500 ms");
});

test("after a proxy's 502, a watch or a read goes on, and a write has an unknown outcome", async () => {
  const lost = "HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n";
  using proxy = new FakeNode("a", (head) => (head.includes("/health") ? answer("{}") : lost));
  using next = new FakeNode("b", (head) =>
    head.includes("watch") ? stream(change(6)) : answer("{}", { "x-cairn-read-version": 6 }),
  );
  const cluster = clusterOf(proxy, next);
  const { signal } = new AbortController();
  const watch = { prefix: new Uint8Array(0), from: 5, timeoutMs: TIMEOUT_MS, signal, logLine() {} };
  const watching = streamKvChanges(cluster, watch);
  expect((await watching.next()).value).toEqual(change(6));
  await watching.return(undefined);
  expect((await requestKv(cluster, { method: "GET", path: "k" }, TIMEOUT_MS)).status).toBe(200);
  const unknown = { code: "PAXOS_OUTCOME_UNKNOWN", message: expect.stringContaining("HTTP 502") };
  // The first client would now begin with the node that has answered.
  const fresh = clusterOf(proxy, next);
  await expect(requestKv(fresh, { method: "PUT", path: "k" }, TIMEOUT_MS)).rejects.toMatchObject(
    unknown,
  );
  await expect(requestCluster(fresh, "POST /drain", TIMEOUT_MS)).rejects.toMatchObject(unknown);
});

test("a watch dials anew, since the pooled connections may be dead", async () => {
  using node = new FakeNode("a", (head) =>
    head.includes("watch") ? stream(change(6)) : answer("{}", { "x-cairn-read-version": 5 }),
  );
  const cluster = clusterOf(node);
  await requestKv(cluster, { method: "GET", path: "k" }, TIMEOUT_MS);
  node.forgetConnections();
  const notes: string[] = [];
  const watching = streamKvChanges(cluster, {
    prefix: new Uint8Array(0),
    from: 5,
    timeoutMs: 3_000,
    signal: new AbortController().signal,
    logLine: (text) => notes.push(text),
  });
  expect([(await watching.next()).value, notes]).toEqual([change(6), []]);
  await watching.return(undefined);
});
