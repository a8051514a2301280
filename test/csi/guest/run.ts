/**
 * The experiment `csi-guest`: the CSI driver on Linux's nbd device, under a real kubelet. A pod writes
 * and checks its data through faults of the plugin and the cluster, and its longest pauses are printed.
 */
import { equal, ok } from "node:assert/strict";
import { emptyFolder } from "../../cli/run-cairn.ts";
import { say } from "../../lab/lab.ts";
import { KubernetesGuest } from "./bench.ts";
import { growClaim, KILL_PLUGIN, killOwner, upgradeDriver } from "./faults.ts";
import { createClaim, createPod, pauseOf, stopAndCheck } from "./pods.ts";
import { liveThroughWorstDay } from "./worst-day.ts";

export async function keepWriting(bench: KubernetesGuest): Promise<string[]> {
  const { guest } = bench;
  const volume = await createClaim(bench, "db", "256Mi");
  await createPod(bench, "db");
  const figures: string[] = [];
  const meet = async (what: string, fault: () => Promise<unknown>): Promise<void> => {
    figures.push(`${what}, the pod's writes paused for ${await pauseOf(bench, "db", fault)} s`);
    say(figures.at(-1)!);
  };
  await meet("without a fault", async () => {});
  await meet("when the plugin was upgraded", () => upgradeDriver(bench));
  await bench.until(`cairn volume status ${volume} | grep 'belongs to the Kubernetes'`);
  await meet("when the plugin was killed", () => guest.run(KILL_PLUGIN));
  let owner = "";
  await meet("when the volume's owner was killed", async () => {
    owner = await killOwner(bench, volume);
  });
  bench.startNodes(owner);
  await meet("when the claim grew", () => growClaim(bench, "db", "512Mi"));
  const mebibytes = await bench.host("kubectl exec db -- df -m --output=size /data | tail -n 1");
  ok(Number(mebibytes) > 400, `the pod has only ${mebibytes} MiB`);
  equal(await guest.run("dmesg | grep -E 'I/O error|EXT4-fs error' || true"), "");
  const count = await stopAndCheck(bench, "db", volume);
  return [...figures, `the pod saw no error in ${count} writes, and e2fsck is clean`];
}

export async function runCsiGuest(root: string | undefined): Promise<string[]> {
  await using stack = new AsyncDisposableStack();
  const bench = await KubernetesGuest.open(stack, stack.use(await emptyFolder()).path, root);
  const figures = await keepWriting(bench);
  await liveThroughWorstDay(bench);
  return figures;
}
