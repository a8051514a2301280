/** The release floor on real sockets: neither end of a link carries a request before its verdict. */
import { afterEach, expect, test } from "bun:test";
import { Future, immediateTask } from "../../src/engine/host/task.ts";
import { callOnce, type LinkAddress } from "../../src/engine/node/link/link.ts";
import {
  RELEASE_ANSWER,
  RELEASE_PROBE,
  ReleaseFloor,
  type ReleaseVerdict,
} from "../../src/engine/operations/disguises/release-probe.ts";
import type { LinkUse } from "../../src/engine/wire/link-messages.ts";
import { until } from "../cluster/eventually.ts";
import { a, ask, b, cleanUp, dial, HOST, kept, keyOf, listen, wire, works } from "./net.ts";

afterEach(cleanUp);

/** A floor whose probes wait for the test. */
function heldFloor(self: typeof a): { floor: ReleaseFloor; probes: Future<ReleaseVerdict>[] } {
  const probes: Future<ReleaseVerdict>[] = [];
  const floor = new ReleaseFloor(self.node, function* () {
    probes.push(new Future());
    return yield* probes.at(-1)!;
  });
  return { floor, probes };
}

const addressAt = (port: number): LinkAddress => ({
  to: b.node,
  host: HOST,
  port,
  identity: a,
  peerKey: keyOf(b),
});

test("a link sends nothing to an older node", async () => {
  const server = await listen();
  const { floor, probes } = heldFloor(a);
  const answer = callOnce({ ...addressAt(server.port), floor }, ask(1), 5_000);
  await until(() => server.stats().openCount === 1, "the handshake");
  // A round trip on another link lets the first one's frames arrive, if it sent any.
  await callOnce(addressAt(server.port), RELEASE_PROBE, 5_000);
  probes[0]!.resolve("older");
  expect(await answer).toMatchObject({ code: "OLD_RELEASE" });
  expect(server.requests).toEqual([]);
});

test("a listener serves no request of an older node, and reports it once", async () => {
  const { floor, probes } = heldFloor(b);
  const reported: string[] = [];
  floor.onRefusal = (member) => void reported.push(member);
  const server = await listen({ floor });
  for (const at of [0, 1]) {
    const client = dial(server.port);
    client.send(1, ask(1));
    await until(() => probes.length > at, "the probe");
    probes[at]!.resolve("older");
    await until(() => client.lost.length > 0, "the refusal");
  }
  expect([server.requests, reported]).toEqual([[], ["a"]]);
});

test("waiting requests are served in order once the caller tells its release", async () => {
  const { floor, probes } = heldFloor(b);
  const server = await listen({ floor });
  const client = dial(server.port);
  for (const id of [1, 2]) client.send(id, ask(id));
  await until(() => probes.length > 0, "the probe");
  expect(await callOnce(addressAt(server.port), RELEASE_PROBE, 5_000)).toEqual(RELEASE_ANSWER);
  await until(() => client.answers.length === 2, "the answers");
  expect(client.answers).toEqual([1, 2].map((id) => [id, kept(id)]));

  client.close();
  await until(() => server.stats().openCount === 0, "the end of the last link");
  dial(server.port).send(3, ask(3));
  await until(() => probes.length === 2, "a new probe");
});

test("a link to 0.9.0 tells its purpose by a first request, and does not greet", async () => {
  const uses: LinkUse[] = [];
  const server = await listen({ moverOf: (use) => void uses.push(use) ?? null });
  const floor = new ReleaseFloor(a.node, () => immediateTask(() => "previous"));
  await works(dial(server.port, { floor }));
  await works(dial(server.port, { floor, use: { purpose: "chunks", lane: 3 } }));
  const chunkOne = {
    kind: "chunk.read",
    id: "00000000000000000000000000000001",
    index: 1,
  } as const;
  expect(server.requests).toEqual([ask(1), chunkOne, ask(1)]);
  expect(uses).toEqual([{ purpose: "chunks", lane: 0 }]);
});

test("a member that does not answer a greeting is probed again, though other links are open", async () => {
  const server = await listen();
  const { floor, probes } = heldFloor(a);
  const first = dial(server.port, { floor });
  await until(() => server.stats().openCount === 1, "the handshake");
  await works(dial(server.port));
  probes[0]!.resolve("current");
  await works(first);
  // A frame that arrives damaged ends the link, as a greeting does at 0.9.0.
  const path = await wire(server.port, (_, frame) => [frame.with(4, frame[4]! ^ 1)]);
  await expect(works(dial(path.port, { floor }))).rejects.toThrow();
  expect(probes).toHaveLength(1);
  floor.verdictOn(b.node);
  expect(probes).toHaveLength(2);
});
