/** What becomes of a request whose node breaks off or hangs: nothing is done twice, and a node that says nothing leaves time for the next. */

import { expect, spyOn, test } from "bun:test";
import { callAdminPort } from "../../src/engine/calls/admin-client.ts";
import { REAL_ADMIN_DEPS } from "../../src/engine/calls/task-deps.ts";
import { requestCluster } from "../../src/engine/client/ask-in-turn.ts";
import { requestKv } from "../../src/engine/client/kv.ts";
import { VolumeClient } from "../../src/engine/client/volume.ts";
import { OldReleaseError } from "../../src/engine/operations/admin-calls.ts";
import { statusOf } from "../admin/made-up.ts";
import { answer, clusterOf, FakeNode } from "../cmd/fake-node.ts";
import { UpBench } from "../node/up-bench.ts";

const TIMEOUT_MS = 20_000;

const isRead = (head: string): boolean => head.startsWith("GET ");
const effects = ({ asked }: FakeNode): string[] =>
  asked.filter((request) => !request.startsWith("GET "));

test("a write whose connection breaks is sent once and has an unknown outcome, also if the node then dies", async () => {
  for (const isGone of [false, true])
    for (const method of ["PUT", "DELETE", "POST"] as const) {
      using first: FakeNode = new FakeNode("a", (head) => {
        if (isRead(head)) return answer("{}");
        if (isGone) first.stopListening();
        return null;
      });
      using second = new FakeNode("b", () => answer("{}", { "x-cairn-version": 9 }));
      const cluster = clusterOf(first, second);
      await Promise.all(
        Array.from({ length: 4 }, () => callAdminPort(first.client, "GET /health", TIMEOUT_MS)),
      ); // connections that may be used again
      const done =
        method === "POST"
          ? requestCluster(cluster, "POST /drain", TIMEOUT_MS)
          : requestKv(cluster, { method, path: "k" }, TIMEOUT_MS);
      const outcome = await done.then(
        () => "done",
        ({ code }) => code,
      );
      expect([method, isGone, outcome, effects(first).length, effects(second)]).toEqual([
        method,
        isGone,
        "PAXOS_OUTCOME_UNKNOWN",
        1,
        [],
      ]);
    }
});

test("a 200 from a server that is not a Cairn store is rejected", async () => {
  using stranger = new FakeNode("a", () => answer('{"name":"other"}'));
  const oneRoundMs = 690; // from 700 on there is time for a pause and a second one
  const outcomeOf = (method: "GET" | "PUT"): Promise<unknown> =>
    requestKv(clusterOf(stranger), { method, path: "k" }, oneRoundMs).catch(({ code }) => code);
  expect([await outcomeOf("PUT"), await outcomeOf("GET")]).toEqual([
    "PAXOS_OUTCOME_UNKNOWN",
    "UNAVAILABLE",
  ]);
});

test.each([
  [{ members: 5 }, '"members" must be a list'],
  [{ paxos: { applied: "9" } }, '"paxos.applied" must be a whole number, 0 or more'],
  [{ missing: [null] }, '"missing[]" must be an object'],
  [{ ready: undefined }, 'the field "ready" is missing'],
  [{ paxos: { leaving: undefined } }, 'the field "paxos.leaving" is missing'],
])("a status with %j is no answer", async (changes, fault) => {
  using node = new FakeNode("a", () => answer(JSON.stringify(statusOf("a", changes))));
  await expect(callAdminPort(node.client, "GET /status", TIMEOUT_MS)).rejects.toMatchObject({
    code: "UNAVAILABLE",
    message: expect.stringContaining(fault),
  });
});

test("a status keeps the fields that a later release adds", async () => {
  const status = statusOf("a", { later: true });
  using node = new FakeNode("a", () => answer(JSON.stringify(status)));
  expect<object>(await callAdminPort(node.client, "GET /status", TIMEOUT_MS)).toEqual(status);
});

test.each([
  ["any words at all", { "x-cairn-unknown": "route" }, true],
  ['no volume named "v"', {}, false],
])("the refusal %j with %j is passed over: %p", async (message, headers, isOlder) => {
  const refusal = answer(JSON.stringify({ error: { code: "NOT_FOUND", message } }), headers);
  using old = new FakeNode("a", () => refusal);
  using next = new FakeNode("b", () => answer('{"volumes":[]}'));
  const error = await callAdminPort(old.client, "GET /volumes", TIMEOUT_MS).catch((error) => error);
  const listed = await new VolumeClient(clusterOf(old, next), TIMEOUT_MS).list().catch(() => null);
  expect([error instanceof OldReleaseError, listed]).toEqual([isOlder, isOlder ? [] : null]);
});

test("if no node knows a snapshot schedule, the hint is to upgrade", async () => {
  const error = JSON.stringify({ error: { code: "USAGE", message: "unknown field" } });
  using old = new FakeNode("a", () => answer(error, { "x-cairn-unknown": "field" }));
  const setting = new VolumeClient(clusterOf(old), TIMEOUT_MS).request("POST /volumes/:name/set", {
    name: "v",
    body: { snapshotSchedule: "1h:2" },
  });
  await expect(setting).rejects.toMatchObject({
    ownHint: expect.stringMatching(/^upgrade .* `cairn node finalize`$/),
  });
});

test("a node that hangs has its share of a short timeout, not all of it", async () => {
  using hung = new FakeNode("a", () => "");
  using gone = new FakeNode("b", () => "");
  gone.stopListening();
  using clock = spyOn(REAL_ADMIN_DEPS, "monotonicMs").mockReturnValue(0); // the shares are those of a machine that loses no time
  const asked = requestKv(clusterOf(hung, gone), { method: "GET", path: "k" }, 600);
  expect(await asked.catch(({ message }) => message)).toStartWith(
    `a at ${hung.client.admin} did not answer within 300 ms; b at`,
  );
  expect(clock).toHaveBeenCalled();
});

test("a compare and its write share one timeout", async () => {
  const GIVEN_MS = 200;
  const timeoutsMs: number[] = [];
  using node = new FakeNode("a", async (head) => {
    if (head.startsWith("GET /health")) return answer("{}", { "x-cairn-release": 9 });
    timeoutsMs.push(Number(/x-cairn-timeout-ms: (\d+)/i.exec(head)?.[1]));
    for (const untilMs = performance.now() + GIVEN_MS; performance.now() < untilMs;)
      await Bun.sleep(GIVEN_MS);
    return answer("old", { "x-cairn-version": 3, "x-cairn-read-version": 3 });
  });
  await using bench = await UpBench.open();
  const { status } = await bench.run(
    "kv",
    "put",
    "k",
    "new",
    "--if-value",
    "old",
    "--cluster",
    node.client.admin,
    "--timeout",
    `${TIMEOUT_MS}ms`,
  );
  const [readMs = 0, writtenMs = 0] = timeoutsMs;
  expect([status, timeoutsMs.length]).toEqual([0, 2]);
  expect(writtenMs).toBeLessThanOrEqual(readMs - GIVEN_MS);
});
