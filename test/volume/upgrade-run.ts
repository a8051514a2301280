/**
 * The experiment `volume-upgrade`: volumes that an earlier release wrote, while the nodes are upgraded
 * one at a time. At each stage every node serves them whole, under an old owner and under a new one.
 */
import { readFileSync } from "node:fs";
import { eventually } from "../cluster/eventually.ts";
import { BlockLoad } from "./block-load.ts";
import { unequalMirrors } from "./node-faults.ts";
import { BLOCK, MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

const SIZE_BYTES = 16 * MIB;
/** With so many, the volume is not in the first lane, which has the links to an earlier release. */
const LANES = 4;

/** `earlier` is that release's binary. Throws at the first lost write or unequal mirror. */
export async function runVolumeUpgrade(earlier: string): Promise<string[]> {
  await using cluster = await VolumeCluster.open(3, [earlier]);
  const subject = { cluster, name: "disk", load: new BlockLoad(SIZE_BYTES / BLOCK) };
  const { load } = subject;
  await cluster.create("disk", SIZE_BYTES, "abc");
  {
    using client = await cluster.attach("a", "disk");
    await load.fill(client);
  }
  const owners = new Set<string>();
  const check = async (stage: string): Promise<void> => {
    const { owner } = await cluster.whole("disk");
    for (const id of cluster.ids) {
      using client = await cluster.attach(id, "disk");
      const lost = load.lost(await client.read(0, SIZE_BYTES), "answered");
      const running = load.run(client);
      await load.advance(200, running);
      load.stop();
      await running;
      await client.flush();
      const unequal = await unequalMirrors(subject, await client.read(0, SIZE_BYTES));
      if (lost.length + unequal.length > 0)
        throw new Error(`${stage}, through ${id}: ${JSON.stringify({ lost, unequal })}`);
    }
    owners.add(cluster.programs.has(owner) ? "old" : "new");
  };
  const useFeatures = async (id: string, snapshot: string): Promise<Response[]> => {
    const post = (path: string, body: object): Promise<Response> =>
      fetch(`${cluster.admin(id)}/volumes/disk/${path}`, {
        method: "POST",
        body: JSON.stringify(body),
      });
    return [await post("set", { exclusive: true }), await post("snapshots", { name: snapshot })];
  };
  await check("before the upgrade");
  // Exclusive volumes, snapshots and the mirrors' format 2 came with one release.
  const hadSnapshots = (await useFeatures("a", "before")).every(({ ok }) => ok);
  for (const id of cluster.ids) {
    await cluster.signal(id, "SIGTERM");
    cluster.programs.delete(id);
    cluster.setLanes(id, LANES);
    await cluster.start(id);
    await check(`after ${id} was upgraded`);
    const isCurrent = hadSnapshots || cluster.programs.size === 0;
    for (const answer of await useFeatures(id, `after-${id}`))
      if (answer.ok !== isCurrent)
        throw new Error(`${answer.url} after ${id} was upgraded: ${await answer.text()}`);
    const formats = (): number[] =>
      cluster.ids.map((each) => readFileSync(cluster.path(each, "volumes/disk/state.1"))[4]!);
    const wanted = isCurrent ? 2 : 1;
    await eventually(formats, (found) => found.every((format) => format === wanted));
    for (const signal of ["SIGKILL", "SIGTERM"] as const) {
      const { owner } = await cluster.whole("disk");
      await cluster.signal(owner, signal);
      const other = cluster.ids.find((each) => each !== owner)!;
      await cluster.until("disk", (now) => now.owner !== owner && now.state === "degraded", other);
      await cluster.startAll();
      await check(`after ${id} was upgraded and ${owner} got ${signal}`);
    }
  }
  return [
    `${load.writes} writes through old and new nodes, under ${[...owners].join(" and ")} owners: none lost, equal mirrors at each stage`,
    hadSnapshots
      ? "the mirrors kept format 2, and the volume stayed exclusive and got a snapshot at each stage"
      : "the mirrors moved to format 2, and a volume became exclusive and got a snapshot, only after the last node was upgraded",
  ];
}
