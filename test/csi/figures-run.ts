/**
 * The experiment `csi-figures`: how long the driver takes from a claim to a mounted volume, and the
 * memory of its node plugin. It uses stand-in devices, and three nodes with TLS.
 */
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { pause } from "../../src/engine/os/pause.ts";
import { TlsCluster } from "../node/tls/cluster.ts";
import { memoryMibOf, PluginProcess } from "./plugin-process.ts";
import { claim, FILE_SYSTEM, MIB } from "./requests.ts";

const VOLUMES = 20;
const CLAIM_MIB = 1_024;
const WRITTEN_MIB = 16;
const REST_MS = 40_000;
const MOUNT_MS_MAX = 2_000;
const MEMORY_MIB_MAX = 400;

type Outcome = { readonly isOk: boolean; readonly says: readonly string[] };

/** The memory of the plugin and of each `volume attach`. A real device needs no nbdfuse. */
function totalMibOf(node: PluginProcess): number {
  const attached = node.attachPids();
  if (attached.length !== VOLUMES) throw new Error(`the plugin has ${attached.length} children`);
  const pids = [node.child.pid, ...attached];
  return Math.round(pids.reduce((sum, pid) => sum + memoryMibOf(pid, "Pss"), 0));
}

async function startDriver(
  stack: AsyncDisposableStack,
  live: TlsCluster,
): Promise<[controller: PluginProcess, node: PluginProcess]> {
  const at = (name: string): string => join(live.bench.folder, name);
  const made = await live.ok("token", "create", "csi", "--grant", "volume:pvc-*:rw", "--json");
  writeFileSync(at("csi.token"), JSON.parse(made).token);
  writeFileSync(at("ca.pem"), await live.ok("tls", "ca"));
  const addresses = [..."abc"].map((name) => live.admin(name)).join();
  const env = { ...live.bench.env, CAIRN_CA: at("ca.pem") };
  // In a pod, the plugin shares no page of its program with a node.
  const program = at("cairn");
  await Bun.$`cp ${live.bench.program} ${program}`;
  const start = (name: string, ...words: string[]): Promise<PluginProcess> => {
    const all = [name, ...words, "--cluster", addresses, "--token-file", at("csi.token")];
    const own = name === "node" ? [program] : live.bench.program;
    return stack.use(new PluginProcess(at(`${name}.sock`), all, env, own)).reports("ready");
  };
  return await Promise.all([
    start("controller"),
    start("node", "--machine", "m1", "--state-dir", at("m1"), "--stand-in"),
  ]);
}

async function measure(): Promise<Outcome> {
  await using stack = new AsyncDisposableStack();
  const live = stack.use(await new TlsCluster().reserve([..."abc"]));
  for (const name of "abc") live.secure(name);
  await live.formed([..."abc"]);
  await live.logIn();
  const [controller, node] = await startDriver(stack, live);
  const paths: string[] = [];
  const timesMs: number[] = [];
  for (let number = 0; number < VOLUMES; number++) {
    const volumeId = `pvc-${number}`;
    const path = join(live.bench.folder, "pods", volumeId);
    const stagingPath = join(live.bench.folder, "staging", volumeId);
    const request = { volumeId, capability: FILE_SYSTEM, stagingPath, path };
    stack.defer(async () => {
      await node.ok("NodeUnpublishVolume", request);
      await node.ok("NodeUnstageVolume", { volumeId, path: stagingPath });
    });
    const startMs = performance.now();
    await controller.ok("CreateVolume", claim(volumeId, CLAIM_MIB));
    await node.ok("NodeStageVolume", request);
    await node.ok("NodePublishVolume", request);
    timesMs.push(Math.round(performance.now() - startMs));
    paths.push(path);
  }
  const stagedMib = totalMibOf(node);
  const data = randomBytes(WRITTEN_MIB * MIB);
  for (const path of paths) writeFileSync(join(path, "data"), data, { flush: true });
  const writtenMib = totalMibOf(node);
  await pause(REST_MS);
  const restedMib = totalMibOf(node);
  const [medianMs = 0, longestMs = 0] = [VOLUMES / 2, VOLUMES - 1].map(
    (at) => timesMs.toSorted((one, other) => one - other)[at],
  );
  return {
    isOk: longestMs <= MOUNT_MS_MAX && Math.max(stagedMib, restedMib) <= MEMORY_MIB_MAX,
    says: [
      `from CreateVolume to the end of NodePublishVolume: ${medianMs} ms at the median, ${longestMs} ms at most (target: ${MOUNT_MS_MAX})`,
      `PSS with ${VOLUMES} volumes: ${stagedMib} MiB (target: ${MEMORY_MIB_MAX})`,
      `after ${WRITTEN_MIB} MiB were written to each: ${writtenMib} MiB, and ${restedMib} MiB ${REST_MS / 1_000} s later`,
    ],
  };
}

export const csiExperiment = {
  name: "csi-figures",
  description: `the CSI driver's time to a mounted volume, and its memory with ${VOLUMES} volumes; needs root and nbdfuse`,
  run: measure,
};
