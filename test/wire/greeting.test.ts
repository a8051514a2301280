/** How the protocol grows, on real sockets: the greeting, and requests of a later release. */
import { afterEach, expect, test } from "bun:test";
import { greetingOf, WELCOME } from "../../src/engine/operations/floor.ts";
import { FLOOR_FORMAT, RELEASE_FORMAT } from "../../src/engine/paxos/cluster/finalized.ts";
import { FOR_REQUESTS, type LinkUse } from "../../src/engine/wire/link-messages.ts";
import { requests } from "../../src/engine/wire/messages.ts";
import {
  ask,
  cleanUp,
  dial,
  kept,
  listen,
  member,
  rawAnswers,
  sendRaw,
  ungreeted,
  works,
} from "./net.ts";

afterEach(cleanUp);

test("a greeted link tells its use", async () => {
  const uses: LinkUse[] = [];
  const server = await listen({ moverOf: (use) => void uses.push(use) ?? null });
  const client = dial(server.port, { use: { purpose: "chunks", lane: 3 } });
  await works(client);
  expect([uses, server.requests]).toEqual([[{ purpose: "chunks", lane: 3 }], [ask(1)]]);
  expect(client.answers).toEqual([[1, kept(1)]]);
});

test.each<[string, object, string | null]>([
  ["the next release", { release: RELEASE_FORMAT + 1, floor: RELEASE_FORMAT }, null],
  ["the one after it", { release: RELEASE_FORMAT + 2, floor: RELEASE_FORMAT + 1 }, "OLD_RELEASE"],
  ["a release below the floor", { release: FLOOR_FORMAT - 1 }, "OLD_RELEASE"],
  ["an unknown purpose", { purpose: "later" }, "UNKNOWN_REQUEST"],
  ["volumes that are not open", { purpose: "volumes" }, "NOT_READY"],
])("the greeting decides on the requests behind it: %s", async (_, fields, code) => {
  const server = await listen();
  const peer = await ungreeted(server.port);
  sendRaw(peer, 7, requests.encode({ ...greetingOf(FOR_REQUESTS), ...fields }));
  sendRaw(peer, 1, requests.encode(ask(1)));
  const [first] = await rawAnswers(peer, 2);
  expect(first).toEqual({ requestId: 7, body: code ? expect.objectContaining({ code }) : WELCOME });
  expect(server.requests).toEqual(code ? [] : [ask(1)]);
});

test("a link without a greeting is from a node below the floor, and is not served", async () => {
  const server = await listen();
  const peer = await ungreeted(server.port);
  sendRaw(peer, 1, requests.encode(ask(1)));
  expect(await rawAnswers(peer, 1)).toMatchObject([{ body: { code: "OLD_RELEASE" } }]);
  expect([server.requests, server.refused]).toMatchObject([[], [{ code: "OLD_RELEASE" }]]);
});

test("a link is lost with the reason for which its greeting was refused", async () => {
  const server = await listen();
  const client = dial(server.port, { use: { purpose: "volumes", lane: 0 } });
  await expect(works(client)).rejects.toMatchObject({ code: "NOT_READY" });
});

test("an unknown request is refused, and its link serves the next one", async () => {
  const server = await listen();
  const peer = await member(server.port);
  sendRaw(peer, 1, Uint8Array.of(253, 1, 2, 3));
  sendRaw(peer, 2, requests.encode(ask(2)));
  expect(await rawAnswers(peer, 2)).toEqual([
    { requestId: 1, body: expect.objectContaining({ kind: "refused", code: "UNKNOWN_REQUEST" }) },
    { requestId: 2, body: kept(2) },
  ]);
  expect([server.refused, peer.isClosed]).toEqual([[], false]);
});
