/** An S3 port without a node: the sockets are handed over as to a lane, but within one thread. */

import { ACCEPT_ALL, type AcceptPolicy } from "../../src/engine/node/http/server.ts";
import { LanePort, type MovedClient } from "../../src/engine/node/lane/port.ts";
import { Backlog, newSharedBacklog } from "../../src/engine/node/s3/backlog.ts";
import type { S3Handler, S3Limits } from "../../src/engine/node/s3/connection.ts";
import type { ClientRequest } from "../../src/engine/node/s3/exchange.ts";
import { S3Server } from "../../src/engine/node/s3/server.ts";
import type { Endpoint } from "../../src/engine/os/endpoint.ts";

export const roomyBacklog = (): Backlog => new Backlog(newSharedBacklog(2 ** 30), () => {});

export async function readBody(request: ClientRequest): Promise<Buffer> {
  const pieces: Uint8Array[] = [];
  for (let offset = 0; ;) {
    const piece = await request.read(offset);
    if (piece === null) return Buffer.concat(pieces);
    pieces.push(piece);
    offset += piece.length;
  }
}

export async function listenS3(
  at: Endpoint,
  handler: S3Handler,
  limits: S3Limits,
  entrance: AcceptPolicy = ACCEPT_ALL,
  backlog = roomyBacklog(),
) {
  const server = new S3Server(() => handler, limits, backlog);
  const serve = (client: MovedClient) => server.serve({ ...client, port: "s3" });
  const port = new LanePort({ at, entrance, connectionsMax: 4_096, serve });
  return {
    port: port.port,
    close(graceMs: number): Promise<void> {
      port.stop();
      return server.close(graceMs);
    },
  };
}
