/** The campaign `volume-kill`: the faults of `failover.ci.test.ts`, many times over on one volume. */
import { BlockLoad } from "./block-load.ts";
import { loseMirror, loseOwner } from "./node-faults.ts";
import { BLOCK, Closed, MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

const SIZE_BYTES = 32 * MIB;
const FAULTS = [
  ["SIGKILL", "mirror"],
  ["SIGKILL", "owner"],
  ["SIGSTOP", "mirror"],
  ["SIGSTOP", "owner"],
  ["SIGKILL", "all"],
] as const;

/** Throws at the first fault that loses a write, leaves mirrors unequal, or copies too much. */
export async function runVolumeKills(
  count: number,
  onRow: (row: object) => void,
): Promise<string[]> {
  await using cluster = await VolumeCluster.open();
  const subject = { cluster, name: "disk", load: new BlockLoad(SIZE_BYTES / BLOCK) };
  await cluster.create("disk", SIZE_BYTES, "abc");
  using client = await cluster.attach("a", "disk");
  await subject.load.fill(client);
  let [ratioMax, backMsMax] = [0, 0];
  for (let at = 0; at < count; at++) {
    const [signal, scope] = FAULTS[at % FAULTS.length]!;
    const seen = await (scope === "mirror"
      ? loseMirror(subject, signal)
      : loseOwner(subject, signal, scope));
    onRow({ signal, scope, ...seen });
    if ("sentBytes" in seen) ratioMax = Math.max(ratioMax, seen.sentBytes / seen.changedBytes);
    else if (!(seen.ended instanceof Closed)) throw seen.ended;
    else if (scope === "owner") backMsMax = Math.max(backMsMax, seen.backMs);
    if (seen.lost.length > 0 || seen.unequal.length > 0 || !(ratioMax <= 1.1))
      throw new Error(`fault ${at + 1}, ${signal} (${scope}): ${JSON.stringify(seen)}`);
  }
  return [
    `${count} faults under ${subject.load.writes} writes: no flushed write lost, no stale read, equal mirrors after each`,
    `a resync sent at most ${ratioMax.toFixed(2)} times the changed bytes`,
    `slowest read through another node after the owner was lost: ${backMsMax} ms`,
  ];
}
