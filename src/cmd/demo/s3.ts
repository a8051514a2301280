/**
 * The demo's S3 act. An object is written through one follower and read through the other nodes. Then
 * one bit of a stored copy is flipped on disk: the download is still correct, and the copy is
 * repaired.
 */

import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { equalBytes, joinBytes } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { fetchStatuses } from "../../engine/client/cluster.ts";
import { findGateway } from "../../engine/client/find-gateway.ts";
import { S3Client } from "../../engine/client/s3.ts";
import { pause } from "../../engine/os/pause.ts";
import { type DemoCluster, findDemoNode } from "./cluster.ts";
import { PATIENCE_MS } from "./patience.ts";

const OBJECT_BYTES = 3 * 1_024 * 1_024;
const AGAIN_MS = 50;
const PATH = "demo/photos/cairn.raw";

export type S3Report = {
  readonly bytes: number;
  readonly wroteAt: string;
  readonly readAt: readonly string[];
  readonly repairedAt: string;
};

export type DemoStage = {
  readonly cluster: DemoCluster;
  readonly signal: AbortSignal;
  act(title: string): void;
  say(text: string): void;
};

export async function showS3(show: DemoStage, number: number, writer: string): Promise<S3Report> {
  const { cluster, signal } = show;
  const clientAt = async (id: string): Promise<S3Client> =>
    new S3Client(await findGateway(cluster.client, id, PATIENCE_MS), PATIENCE_MS);
  const body = Uint8Array.from(
    { length: OBJECT_BYTES },
    (_, at) => Math.imul(at, 0x9e3779b1) >>> 24,
  );
  const check = async (id: string): Promise<void> => {
    const client = await clientAt(id);
    const response = await client.send({ method: "GET", path: PATH });
    if (!equalBytes(joinBytes(await Array.fromAsync(client.pieces(response))), body))
      throw new EngineError("DIFFERENCES", `${id} returned other bytes than were written`);
  };
  const until = async <T>(what: string, poll: () => Promise<T | undefined>): Promise<T> => {
    for (const endMs = performance.now() + PATIENCE_MS; performance.now() < endMs;) {
      signal.throwIfAborted();
      const found = await poll();
      if (found !== undefined) return found;
      await pause(AGAIN_MS, signal);
    }
    throw new EngineError("TIMEOUT", `${what} did not happen within ${PATIENCE_MS} ms`);
  };

  show.act(`${number}  store an object over S3, read it at every node, and damage one copy`);
  // A node that was just restarted answers 503 until it has rejoined the cluster.
  await until("the start of every node", async () => {
    const answers = await fetchStatuses(cluster.client, PATIENCE_MS);
    return answers.every(({ value }) => value?.ready) || undefined;
  });
  const client = await clientAt(writer);
  await client.headersOf({ method: "PUT", path: "demo" });
  const { etag } = await client.headersOf({ method: "PUT", path: PATH, body });
  show.say(`   PUT ${PATH} at ${writer}: 3 MiB, ETag ${etag}`);
  const readAt = cluster.nodes.map(({ id }) => id);
  for (const id of readAt) await check(id);
  show.say(`   GET at ${readAt.join(", ")}: the same bytes`);

  const folder = join(findDemoNode(cluster.nodes, writer).dir, "chunks", "v1");
  const file = await until(`a copy on ${writer}`, async () => {
    const names = await readdir(folder, { recursive: true }).catch(() => []);
    return names.filter((name) => name.includes("/")).map((name) => join(folder, name))[0];
  });
  const intact = await readFile(file);
  await writeFile(file, intact.with(OBJECT_BYTES / 2, (intact[OBJECT_BYTES / 2] ?? 0) ^ 1));
  await check(writer);
  show.say(`   flipped one bit on the disk of ${writer}; its GET is still right`);
  await until("the repair", async () => equalBytes(await readFile(file), intact) || undefined);
  show.say(`   ${writer} replaced its damaged copy from another node`);
  return { bytes: OBJECT_BYTES, wroteAt: writer, readAt, repairedAt: writer };
}
