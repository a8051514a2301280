/**
 * Flips single bits in the files of a stopped node's mirror, and starts it again. No node may return a
 * wrong block, and the mirror must become whole by itself or by `volume verify --repair`.
 */
import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { nextBelow, type Prng, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { eventually } from "../cluster/eventually.ts";
import { BLOCK, CMD, MIB } from "../volume/raw-nbd.ts";
import { VolumeCluster } from "../volume/volume-cluster.ts";
import type { FlipResult } from "./flip-run.ts";

const NAME = "flipped";
const SIZE_BYTES = 2 * MIB;
/** A write of this size goes to its extent, and a shorter one to the journal. */
const LARGE_BYTES = 64 * 1_024;
const WITHIN_MS = 120_000;

/** A byte that is not zero, in a file of a kind that is drawn first. */
function placeIn(folder: string, rng: Prng) {
  const files = readdirSync(folder)
    .map((name) => ({ name, bytes: readFileSync(join(folder, name)) }))
    .filter(({ bytes }) => bytes.some((byte) => byte !== 0));
  const kinds = Map.groupBy(files, ({ name }) => name.split(".")[0] as string);
  const kind = pickRandom(rng, [...kinds.keys()].sort());
  const { name, bytes } = pickRandom(rng, kinds.get(kind)!);
  const live = bytes.reduce((count, byte) => count + Number(byte !== 0), 0);
  let left = nextBelow(rng, live);
  const at = bytes.findIndex((byte) => byte !== 0 && left-- === 0);
  return { path: join(folder, name), bytes, at, kind };
}

class FlippedVolume {
  private readonly cluster: VolumeCluster;
  private readonly content = Buffer.alloc(SIZE_BYTES);
  /** For each block, what it has held so far. */
  private readonly versions = Array.from({ length: SIZE_BYTES / BLOCK }, () => [
    Buffer.alloc(BLOCK),
  ]);

  constructor(cluster: VolumeCluster) {
    this.cluster = cluster;
  }

  /** The mirrors have a table only after a checkpoint, which starts after 30 s without a write. */
  async fill(): Promise<void> {
    const { cluster } = this;
    await cluster.create(NAME, SIZE_BYTES, "abc");
    const states = () => Promise.all(cluster.ids.map((id) => cluster.stateFile(id, NAME)));
    const before = await states();
    for (let at = 0; at < SIZE_BYTES / 2; at += LARGE_BYTES) await this.write(at, LARGE_BYTES);
    await eventually(states, (now) => now.every((state, at) => state !== before[at]), WITHIN_MS);
  }

  async suffer(number: number, seed: number): Promise<FlipResult> {
    const { cluster } = this;
    const rng = prng(seed);
    const role = number % 2 === 0 ? "follower" : "leader";
    const facts = { number, seed, part: "mirror", role, node: "", kind: "" } as const;
    try {
      for (const bytes of [BLOCK, LARGE_BYTES, BLOCK])
        await this.write(nextBelow(rng, (SIZE_BYTES - bytes) / BLOCK) * BLOCK, bytes);
      const { owner } = await cluster.whole(NAME);
      const others = cluster.ids.filter((id) => id !== owner);
      const victim = role === "leader" ? owner : pickRandom(rng, others);
      // With all of them stopped, the owner can own the volume again with its damage.
      await cluster.stop(...(role === "leader" ? cluster.ids : [victim]));
      const { path, bytes, at, kind } = placeIn(cluster.path(victim, "volumes", NAME), rng);
      Object.assign(facts, { node: victim, kind });
      bytes[at]! ^= 1 << nextBelow(rng, 8);
      writeFileSync(path, bytes, { flag: "r+" });
      await cluster.startAll();
      return { ...facts, outcome: await this.recover(victim) };
    } catch (error) {
      const said = cluster.ids.map((id) => `${id}: ${cluster.output(id).slice(-1_500)}`);
      return { ...facts, outcome: "FAILED", detail: [String(error), ...said].join("\n") };
    }
  }

  private async recover(victim: string): Promise<FlipResult["outcome"]> {
    const { cluster } = this;
    // This export shows a mirror as it is, and one that has found its journal damaged is stale.
    const isStale = (): boolean => cluster.output(victim).includes("volume journal damaged");
    const isHarmless = await this.isWhole(victim, `${NAME}@${victim}`, isStale);
    await cluster.whole(NAME);
    for (const id of cluster.ids)
      if (!(await this.isWhole(id, NAME))) throw new Error(`a read through ${id} fails`);
    if (await this.isWhole(victim, `${NAME}@${victim}`))
      return isHarmless ? "harmless" : "repaired itself";
    const { exit } = await cluster.json("volume", "verify", NAME, "--repair");
    if (exit === 0 && (await this.isWhole(victim, `${NAME}@${victim}`))) return "named the command";
    throw new Error(`the mirror is still damaged after verify --repair, which ended with ${exit}`);
  }

  /** False if the read fails, or if a stale mirror gives earlier blocks. Throws if it gives other bytes. */
  private async isWhole(via: string, name: string, isStale = () => false): Promise<boolean> {
    using client = await this.cluster.attach(via, name);
    const { error, data } = await client.ask({ type: CMD.read, offset: 0, length: SIZE_BYTES });
    if (error !== 0 || data.equals(this.content)) return error === 0;
    const wereAllWritten = this.versions.every((held, block) =>
      held.some((each) => each.equals(data.subarray(block * BLOCK, (block + 1) * BLOCK))),
    );
    if (isStale() && wereAllWritten) return false;
    throw new Error(`WRONG BLOCKS from ${name}`);
  }

  private async write(offset: number, length: number): Promise<void> {
    const data = randomBytes(length);
    using client = await this.cluster.attach("a", NAME);
    await client.write(offset, data);
    await client.flush();
    this.content.set(data, offset);
    for (let at = 0; at < length; at += BLOCK)
      this.versions[(offset + at) / BLOCK]!.push(data.subarray(at, at + BLOCK));
  }
}

/** Goes on with a new cluster after a failure. */
export async function runMirrorFlips(
  program: readonly string[],
  { count, seed }: { count: number; seed: number },
  tell: (result: FlipResult) => void,
): Promise<void> {
  for (let number = 0; number < count;) {
    await using cluster = await VolumeCluster.open(3, program);
    const volume = new FlippedVolume(cluster);
    await volume.fill();
    for (let isSound = true; isSound && number < count; number++) {
      const result = await volume.suffer(number, seed * 1_000 + number);
      tell(result);
      isSound = result.outcome !== "FAILED";
    }
  }
}
