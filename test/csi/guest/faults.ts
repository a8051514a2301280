/** What the experiment `csi-guest` does to the plugin, the cluster and the claims. */
import { BINARY } from "../../cli/run-cairn.ts";
import type { KubernetesGuest } from "./bench.ts";
import { IMAGE } from "./machine.ts";

/** A line for the guest. It kills the plugin that serves the disks, which is the first process of its container. */
export const KILL_PLUGIN = "kill -KILL $(ps -o ppid= -p $(pgrep -of 'cairn volume attach'))";

/** Replaces both halves of the last release's driver by this tree's. */
export async function upgradeDriver(bench: KubernetesGuest): Promise<void> {
  await bench.startDriver(BINARY);
  // Kubernetes ends an old pod at once if that is not ready.
  await bench.until("kubectl get pods | grep -E 'cairn-csi-node.* 2/2 +Running'");
  await bench.helm(`upgrade --reuse-values --set image=${IMAGE}:2`);
  await bench.host("kubectl rollout status daemonset cairn-csi-node --timeout 15m");
  await bench.until("[ $(kubectl get pods -o name | grep -c cairn-csi-node) = 1 ]");
}

/** Returns the owner's name. */
export async function killOwner(bench: KubernetesGuest, volume: string): Promise<string> {
  const status = await bench.until(`cairn volume status ${volume} --json | grep '"state":"ok"'`);
  const { owner } = JSON.parse(status);
  await bench.kill(owner);
  return owner;
}

export async function askForSize(
  bench: KubernetesGuest,
  name: string,
  size: string,
): Promise<void> {
  const patch = JSON.stringify({ spec: { resources: { requests: { storage: size } } } });
  await bench.host(`kubectl patch pvc ${name} -p '${patch}'`);
}

export async function growClaim(bench: KubernetesGuest, name: string, size: string): Promise<void> {
  await askForSize(bench, name, size);
  await bench.until(
    `kubectl get pvc ${name} -o jsonpath={.status.capacity.storage} | grep ${size}`,
  );
}

/** Waits until the volume is assigned to no machine. */
export async function released(bench: KubernetesGuest, volume: string): Promise<void> {
  await bench.until(`cairn volume status ${volume} --json | grep '"assignment":null'`);
}
