/** Connections by name: the name is looked up each time, and its addresses are tried in turn. */
import { expect, spyOn, test } from "bun:test";
import { connectTo } from "../../src/engine/node/link/connect.ts";

const handlers = { data() {} };
const listening = (hostname: string, port = 0) => Bun.listen({ hostname, port, socket: handlers });

async function reached(port: number, ...addresses: string[]): Promise<string[]> {
  using _names = spyOn(Bun.dns, "lookup").mockResolvedValue(
    addresses.map((address) => ({ address, family: 4, ttl: 60 })),
  );
  const opened: string[] = [];
  await connectTo("member", port, handlers, (socket) => {
    opened.push(socket.remoteAddress);
    socket.end();
  });
  return opened;
}

test("a name that has moved is found at its new address at once", async () => {
  using old = listening("127.0.0.1");
  using _moved = listening("127.0.0.2", old.port);
  expect(await reached(old.port, "127.0.0.1")).toEqual(["127.0.0.1"]);
  expect(await reached(old.port, "127.0.0.2")).toEqual(["127.0.0.2"]);
});

test("an address that refuses is skipped, and only one connection is used", async () => {
  using first = listening("127.0.0.1");
  using _second = listening("127.0.0.2", first.port);
  expect(await reached(first.port, "127.0.0.3", "127.0.0.1", "127.0.0.2")).toHaveLength(1);
  await expect(reached(first.port, "127.0.0.3", "127.0.0.4")).rejects.toMatchObject({
    code: "ECONNREFUSED",
  });
  await expect(reached(first.port)).rejects.toThrow("member has no address");
});
