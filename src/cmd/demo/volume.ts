/**
 * The volume act of the demo. A client writes to a mirrored volume over NBD while one mirror is
 * killed. When that node returns, only the changed blocks are copied, and its own copy is read back.
 */

import { equalBytes } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import type { NodeId } from "../../engine/base/ids.ts";
import { sizeText } from "../../engine/base/text.ts";
import { NbdClient } from "../../engine/client/nbd.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import { BLOCK_BYTES } from "../../engine/wire/volume-messages.ts";
import { awaitResync } from "../volume/resync.ts";
import { type DemoCluster, findDemoNode } from "./cluster.ts";
import { PATIENCE_MS } from "./patience.ts";

const NAME = "demo";
const SIZE_BYTES = 8 * 1_024 * 1_024;
const PIECE_BYTES = 64 * 1_024;
const CHANGED_BLOCKS = 128;

export type VolumeReport = {
  readonly node: string;
  readonly sizeBytes: number;
  readonly changedBytes: number;
  readonly sentBytes: number;
};

type Stage = { readonly cluster: DemoCluster; act(title: string): void; say(text: string): void };

/** Runs the demo's volume section, under the heading number `number`. */
export async function showVolume(
  stage: Stage,
  victim: NodeId,
  number: number,
): Promise<VolumeReport> {
  const { cluster } = stage;
  const volumes = new VolumeClient(cluster.client, PATIENCE_MS);
  const uri = `${findDemoNode(cluster.nodes, cluster.keys.primary).nbd}/${NAME}`;
  const withRetries = { timeoutMs: PATIENCE_MS, logLine() {} };
  stage.act(
    `${number}  write to a volume on three mirrors over NBD, and kill -9 ${victim} in between`,
  );
  await volumes.request("POST /volumes", { body: { name: NAME, sizeBytes: SIZE_BYTES } });
  using client = await NbdClient.connect(uri);
  const image = new Uint8Array(SIZE_BYTES);
  const overwrite = (offset: number, length: number): Promise<void> =>
    client.write(offset, crypto.getRandomValues(image.subarray(offset, offset + length)));
  for (let offset = 0; offset < SIZE_BYTES; offset += PIECE_BYTES)
    await overwrite(offset, PIECE_BYTES);
  await client.flush();
  await awaitResync(volumes, NAME, undefined, withRetries);
  cluster.kill(victim);
  for (let index = 0; index < CHANGED_BLOCKS; index++)
    await overwrite((index * SIZE_BYTES) / CHANGED_BLOCKS, BLOCK_BYTES);
  await client.flush();
  const changedBytes = CHANGED_BLOCKS * BLOCK_BYTES;
  stage.say(
    `   ${uri}: ${sizeText(SIZE_BYTES)} written, then ${sizeText(changedBytes)} changed and flushed without ${victim}; no request failed`,
  );
  const isClean = async (): Promise<boolean> =>
    (await volumes.status(NAME)).mirrors.some(
      ({ id, state }) => id === victim && state === "clean",
    );
  for (
    const untilMs = performance.now() + PATIENCE_MS;
    performance.now() < untilMs && (await isClean());
  )
    await Bun.sleep(20);
  stage.say(`   ${await cluster.revive(victim)}`);
  const [mirror] = await awaitResync(volumes, NAME, victim, withRetries);
  using copy = await NbdClient.connect(`${uri}@${victim}`);
  if (!equalBytes(await copy.read(0, SIZE_BYTES), image))
    throw new EngineError("DIFFERENCES", `the mirror on ${victim} differs from what was written`);
  const sentBytes = mirror?.resync?.sentBytes ?? 0;
  stage.say(
    `   ${victim} was sent ${sizeText(sentBytes)}, and ${NAME}@${victim} reads back every byte`,
  );
  return { node: victim, sizeBytes: SIZE_BYTES, changedBytes, sentBytes };
}
