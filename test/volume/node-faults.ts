/**
 * Kills and pauses of real nodes under a client's load, for the tests and for the experiment.
 * Each returns what it saw, and the caller judges it.
 */
import type { BlockLoad } from "./block-load.ts";
import { BLOCK } from "./raw-nbd.ts";
import type { VolumeCluster } from "./volume-cluster.ts";

export type Subject = {
  readonly cluster: VolumeCluster;
  readonly name: string;
  readonly load: BlockLoad;
};
export type Signal = "SIGKILL" | "SIGSTOP";

const WRITES = 300;

/** The mirrors whose own content is not this image, once all are clean. */
export async function unequalMirrors({ cluster, name }: Subject, image: Buffer): Promise<string[]> {
  const unequal: string[] = [];
  for (const { id } of (await cluster.whole(name)).mirrors)
    if (!(await cluster.content(id, `${name}@${id}`)).equals(image)) unequal.push(id);
  return unequal;
}

/** A mirror goes away and returns while a client writes an eighth of the blocks. Throws its errors. */
export async function loseMirror(
  subject: Subject,
  signal: Signal,
): Promise<{ lost: string[]; unequal: string[]; changedBytes: number; sentBytes: number }> {
  const { cluster, name, load } = subject;
  const { owner, mirrors } = await cluster.whole(name);
  const victim = mirrors.findLast(({ id }) => id !== owner)!.id;
  using client = await cluster.attach(owner, name);
  load.changed.clear();
  const running = load.run(client, { stride: 8 });
  await load.advance(20, running);
  await cluster.signal(victim, signal);
  await cluster.until(
    name,
    (status) => status.mirrors.some(({ id, state }) => id === victim && state === "stale"),
    owner,
  );
  await load.advance(WRITES, running);
  await cluster.startAll();
  const after = await cluster.until(name, ({ state }) => state === "ok", owner);
  const changedBytes = load.changed.size * BLOCK;
  await load.advance(WRITES, running);
  load.stop();
  await running;
  const image = await client.read(0, client.sizeBytes);
  return {
    lost: load.lost(image, "answered"),
    unequal: await unequalMirrors(subject, image),
    changedBytes,
    sentBytes: after.mirrors.find(({ id }) => id === victim)?.resync?.sentBytes ?? Number.NaN,
  };
}

/**
 * The owner goes away under a client of another node, which never reconnects and never flushes.
 * Throws the client's errors.
 */
export async function loseOwner(
  subject: Subject,
  signal: Signal | "SIGTERM",
): Promise<{ lost: string[]; unequal: string[]; pauseMs: number }> {
  const { cluster, name, load } = subject;
  const { owner } = await cluster.whole(name);
  const others = cluster.ids.filter((id) => id !== owner);
  using client = await cluster.attach(others[load.writes % others.length]!, name);
  const running = load.run(client, { flushes: false });
  await load.advance(WRITES, running);
  load.longestMs = 0;
  await cluster.signal(owner, signal);
  await load.advance(WRITES, running);
  load.stop();
  await running;
  const pauseMs = Math.round(load.longestMs);
  await cluster.startAll();
  await cluster.whole(name);
  const image = await cluster.content(owner, name);
  return {
    lost: load.lost(image, "answered"),
    unequal: await unequalMirrors(subject, image),
    pauseMs,
  };
}

/** Every node is killed under a client, which then reconnects. */
export async function loseAll(
  subject: Subject,
): Promise<{ ended: unknown; lost: string[]; unequal: string[] }> {
  const { cluster, name, load } = subject;
  const { owner } = await cluster.whole(name);
  const others = cluster.ids.filter((id) => id !== owner);
  using client = await cluster.attach(others[0]!, name);
  const running = load.run(client).catch((error: unknown) => error);
  await load.advance(WRITES, running);
  await cluster.kill(...cluster.ids);
  const ended = await running;
  await cluster.startAll();
  using again = await cluster.attach(others.at(-1)!, name);
  const lost = load.lost(await again.read(0, again.sizeBytes), "flushed");
  const resumed = load.run(again);
  await load.advance(WRITES, resumed);
  load.stop();
  await resumed;
  await cluster.whole(name);
  const image = await cluster.content(owner, name);
  lost.push(...load.lost(image, "answered"));
  return { ended, lost, unequal: await unequalMirrors(subject, image) };
}
