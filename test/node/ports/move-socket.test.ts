/** A connection that moves to another socket loses no byte, and still ends in order. */
import { expect, test } from "bun:test";
import { once } from "node:events";
import { closeSync, readSync, writeSync } from "node:fs";
import { connect } from "node:net";
import { detachSocket } from "../../../src/engine/os/move-socket.ts";

test("a socket is detached with bytes in flight both ways", async () => {
  const accepted = Promise.withResolvers<Bun.Socket>();
  using listener = Bun.listen({
    hostname: "127.0.0.1",
    port: 0,
    socket: {
      data(socket) {
        socket.pause();
        accepted.resolve(socket);
      },
    },
  });
  const client = connect(listener.port, "127.0.0.1").setNoDelay().pause();
  client.write("first");
  const socket = await accepted.promise;
  await new Promise((resolve) => client.write("unread", resolve));
  const sentBytes = socket.write(new Uint8Array(2 ** 25));

  const fd = detachSocket(socket)!;
  const ended = once(client, "end");
  const drained = Promise.withResolvers<void>();
  let receivedBytes = 0;
  client.on("data", ({ length }) => {
    receivedBytes += length;
    if (receivedBytes === sentBytes) drained.resolve();
  });
  client.resume();
  await drained.promise;
  const input = Buffer.alloc(16);
  expect(input.toString("latin1", 0, readSync(fd, input))).toBe("unread");
  const lastBytes = writeSync(fd, new Uint8Array(2 ** 25));
  closeSync(fd);
  await ended;
  expect(receivedBytes).toBe(sentBytes + lastBytes);
});
