/** How the protocol grows, on real sockets: the greeting, and requests of a later release. */
import { afterEach, expect, test } from "bun:test";
import { readPayload } from "../../src/engine/node/link/link.ts";
import { ReleaseFloor } from "../../src/engine/operations/disguises/release-probe.ts";
import { greetingOf, WELCOME } from "../../src/engine/operations/floor.ts";
import { FLOOR_FORMAT, RELEASE_FORMAT } from "../../src/engine/paxos/cluster/finalized.ts";
import { FrameDecoder } from "../../src/engine/wire/frame.ts";
import { FOR_REQUESTS, type LinkUse } from "../../src/engine/wire/link-messages.ts";
import { answers, requests } from "../../src/engine/wire/messages.ts";
import { until } from "../cluster/eventually.ts";
import { ask, b, cleanUp, dial, greeting, kept, listen, member, works } from "./net.ts";

afterEach(cleanUp);

test("a greeted link tells its use, and is served without a probe", async () => {
  const uses: LinkUse[] = [];
  const floor = new ReleaseFloor(b.node, () =>
    expect.unreachable("a caller that greets is probed"),
  );
  const server = await listen({ floor, moverOf: (use) => void uses.push(use) ?? null });
  const client = dial(server.port, { ...greeting(), use: { purpose: "chunks", lane: 3 } });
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
  const client = dial(server.port);
  client.send(7, { ...greetingOf(FOR_REQUESTS), ...fields });
  client.send(1, ask(1));
  await until(() => client.answers.length + client.lost.length === 2, "the outcome");
  expect(client.answers[0]).toEqual([7, code ? expect.objectContaining({ code }) : WELCOME]);
  expect(server.requests).toEqual(code ? [] : [ask(1)]);
});

test("a link is lost with the reason for which its greeting was refused", async () => {
  const server = await listen();
  const client = dial(server.port, { ...greeting(), use: { purpose: "volumes", lane: 0 } });
  await expect(works(client)).rejects.toMatchObject({ code: "NOT_READY" });
});

test("an unknown request is refused, and its link serves the next one", async () => {
  const server = await listen();
  const peer = await member(server.port);
  const unknown = Uint8Array.of(253, 1, 2, 3);
  for (const [at, message] of [unknown, requests.encode(ask(2))].entries())
    peer.socket.write(peer.sealer.seal(new Uint8Array(8).with(7, at + 1), message));
  const [decoder, received] = [new FrameDecoder(), [] as unknown[]];
  await until(() => {
    decoder.push(peer.received);
    peer.received = new Uint8Array(0);
    for (let frame = decoder.next(); frame !== null; frame = decoder.next())
      received.push(readPayload(peer.opener.open(frame), answers));
    return received.length === 2 || peer.isClosed;
  }, "both answers");
  expect(received).toEqual([
    { requestId: 1, body: expect.objectContaining({ kind: "refused", code: "UNKNOWN_REQUEST" }) },
    { requestId: 2, body: kept(2) },
  ]);
  expect([server.refused, peer.isClosed]).toEqual([[], false]);
});
