/** A link that the listener hands to another thread. Here that is another set of connections. */
import { afterEach, expect, test } from "bun:test";
import { Connections } from "../../src/engine/node/link/listener.ts";
import { greetingOf } from "../../src/engine/operations/floor.ts";
import { FOR_REQUESTS } from "../../src/engine/wire/link-messages.ts";
import type { WireRequest } from "../../src/engine/wire/messages.ts";
import { until } from "../cluster/eventually.ts";
import { a, ask, b, cleanUp, dial, echo, hexOf, listen, works } from "./net.ts";

afterEach(cleanUp);

async function moving(limits = {}, stayingCount = 0) {
  const moved: WireRequest[] = [];
  const allowed = new Map([[hexOf(a), a.node]]);
  const lane = new Connections({
    identity: b,
    allow: () => allowed,
    onRequest: (from, body) => {
      moved.push(body);
      return echo(from, body);
    },
  });
  const server = await listen({
    limits,
    moverOf: () => (stayingCount-- > 0 ? null : (link) => lane.adopt(link)),
  });
  return { server, moved, allowed, [Symbol.asyncDispose]: () => lane.close() };
}

test("a moved link loses none of the frames that were sent behind its first one", async () => {
  await using both = await moving();
  const client = dial(both.server.port);
  const ids = Array.from({ length: 300 }, (_, at) => at + 1);
  for (const id of ids) client.send(id, ask(id));
  await until(() => client.answers.length === ids.length, "all answers");
  expect(both.moved).toEqual(ids.map((id) => ask(id)));
  expect([both.server.requests, client.lost]).toEqual([[], []]);
});

test("a link that has carried a frame is never moved, since its nonces would repeat", async () => {
  await using both = await moving({}, 1);
  const client = dial(both.server.port);
  client.send(1, ask(1));
  client.send(9, greetingOf(FOR_REQUESTS));
  await works(client, 2);
  client.send(10, greetingOf(FOR_REQUESTS));
  await works(client, 3);
  expect([both.moved, both.server.requests.length]).toEqual([[], 3]);
});

test("a moved link counts towards the limit until it ends, and its key is still checked", async () => {
  await using both = await moving({ connectionCountMax: 1 });
  const client = dial(both.server.port);
  await works(client);
  await expect(works(dial(both.server.port))).rejects.toThrow();
  both.allowed.clear();
  await expect(works(client, 2)).rejects.toThrow();
  await until(() => both.server.stats().openCount === 0, "the link's end");
});
