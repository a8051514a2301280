/** A node with few descriptors, and more clients on every port than it has descriptors. */

import { expect, test } from "bun:test";
import { connect, type Socket } from "node:net";
import { eventually } from "../cluster/eventually.ts";
import { COMPILED, type ReadyNode, UpBench } from "./up-bench.ts";

const LIMIT = 256;
const limited = ["sh", "-c", `ulimit -n ${LIMIT} && exec "$@"`, "sh", ...COMPILED];

function flood(address: string): Promise<Socket[]> {
  const port = Number(/:(\d+)/.exec(address)?.[1]);
  const open = (): Promise<Socket> =>
    new Promise((resolve) => {
      const socket = connect(port, "127.0.0.1", () => resolve(socket));
      socket.on("error", () => resolve(socket)).resume();
    });
  return Promise.all(Array.from({ length: LIMIT }, open));
}

test("excess clients are refused on every port, while the store and the admin port keep working", async () => {
  await using bench = await UpBench.open(limited);
  const { ready } = await bench.up("--nodes", "1", "--no-merge");
  const node = ready.nodes[0] as ReadyNode;
  const sockets: Socket[] = [];
  const clients = async (): Promise<number> => {
    const answer = await fetch(`${node.admin}/status`).catch(() => null);
    const status = (await answer?.json()) as { descriptors: { clients: number } } | undefined;
    return status?.descriptors.clients ?? Number.NaN;
  };
  try {
    for (const address of [node.s3, node.log, String(node.nbd), node.peer]) {
      const added = await flood(address);
      sockets.push(...added);
      await eventually(
        () => added.filter((socket) => socket.destroyed).length,
        (closed) => closed > LIMIT / 2,
      );
    }
    // Enough to make the node open further journal files.
    for (let count = 0; count < 20; count++) {
      const init = { method: "PUT", body: new Uint8Array(500_000) };
      expect((await fetch(`${node.admin}/kv/big`, init)).status).toBe(200);
    }
    expect(await clients()).toBeLessThanOrEqual(LIMIT / 2);
    const metrics = await (await fetch(`${node.admin}/metrics`)).text();
    for (const port of ["s3", "log", "nbd"]) expect(metrics).toContain(`clients.refused.${port}`);
    sockets.push(...(await flood(node.admin)));
  } finally {
    for (const socket of sockets) socket.destroy();
  }
  await eventually(clients, (count) => count <= 2);
  expect((await fetch(`${node.s3}/`)).status).toBe(403);
}, 120_000);
