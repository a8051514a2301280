/**
 * The experiment `csi-figures`: how long the driver takes from a claim to a mounted volume, the memory
 * of its node plugin, and how long that takes to replace. It uses stand-in devices, and three nodes with TLS.
 */
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { pause } from "../../src/engine/os/pause.ts";
import { TlsCluster } from "../node/tls/cluster.ts";
import { memoryMibOf, PluginProcess } from "./plugin-process.ts";
import { claim, FILE_SYSTEM, MIB, RAW_BLOCKS } from "./requests.ts";

const VOLUMES = 20;
const CLAIM_MIB = 1_024;
const WRITTEN_MIB = 16;
const REST_MS = 40_000;
const MOUNT_MS_MAX = 2_000;
const MEMORY_MIB_MAX = 400;
const HANDOVERS = 5;
const HANDOVER_MS_MAX = 3_000;

type Outcome = { readonly isOk: boolean; readonly says: readonly string[] };

/** The memory of the plugin and of each `volume attach`. A real device needs no nbdfuse. */
function totalMibOf(node: PluginProcess): number {
  const attached = node.attachPids();
  if (attached.length !== VOLUMES) throw new Error(`the plugin has ${attached.length} children`);
  const pids = [node.child.pid, ...attached];
  return Math.round(pids.reduce((sum, pid) => sum + memoryMibOf(pid, "Pss"), 0));
}

type Driver = { readonly controller: PluginProcess; startNode(): PluginProcess };

async function startDriver(stack: AsyncDisposableStack, live: TlsCluster): Promise<Driver> {
  const at = (name: string): string => join(live.bench.folder, name);
  const made = await live.ok("token", "create", "csi", "--grant", "volume:pvc-*:rw", "--json");
  writeFileSync(at("csi.token"), JSON.parse(made).token);
  writeFileSync(at("ca.pem"), await live.ok("tls", "ca"));
  const addresses = [..."abc"].map((name) => live.admin(name)).join();
  const env = { ...live.bench.env, CAIRN_CA: at("ca.pem") };
  // In a pod, the plugin shares no page of its program with a node.
  const program = at("cairn");
  await Bun.$`cp ${live.bench.program} ${program}`;
  let count = 0;
  const start = (name: string, ...words: string[]): PluginProcess => {
    const all = [name, ...words, "--cluster", addresses, "--token-file", at("csi.token")];
    const own = name === "node" ? [program] : live.bench.program;
    return stack.use(new PluginProcess(at(`${name}${count++}.sock`), all, env, own));
  };
  return {
    controller: await start("controller").reports("ready"),
    startNode: () => start("node", "--machine", "m1", "--state-dir", at("m1"), "--stand-in"),
  };
}

/**
 * Returns the times from SIGTERM of a plugin until its waiting successor serves every device, in rising
 * order. The volumes are raw blocks without a user, since a stand-in device ends with its plugin.
 */
async function handoversMs({ controller, startNode }: Driver, count: number): Promise<number[]> {
  const volumes = Array.from({ length: count }, (_, number) => `pvc-raw-${number}`);
  const stage = (node: PluginProcess, volumeId: string): Promise<unknown> =>
    node.ok("NodeStageVolume", { volumeId, capability: RAW_BLOCKS, stagingPath: "/unused" });
  let node = await startNode().reports("ready");
  for (const volume of volumes) {
    await controller.ok("CreateVolume", claim(volume));
    await stage(node, volume);
  }
  const timesMs: number[] = [];
  while (timesMs.length < HANDOVERS) {
    const next = await startNode().reports("waiting");
    const startMs = performance.now();
    node.child.kill("SIGTERM");
    node = await next.reports("ready");
    await Promise.all(volumes.map((volume) => stage(next, volume)));
    timesMs.push(Math.round(performance.now() - startMs));
  }
  for (const volumeId of volumes) await node.ok("NodeUnstageVolume", { volumeId, path: "/unused" });
  await node[Symbol.asyncDispose]();
  return timesMs.sort((one, other) => one - other);
}

async function measure(): Promise<Outcome> {
  await using stack = new AsyncDisposableStack();
  const live = stack.use(await new TlsCluster().reserve([..."abc"]));
  for (const name of "abc") live.secure(name);
  await live.formed([..."abc"]);
  await live.logIn();
  const driver = await startDriver(stack, live);
  const [oneMs, allMs] = [await handoversMs(driver, 1), await handoversMs(driver, VOLUMES)];
  const [{ controller }, node] = [driver, await driver.startNode().reports("ready")];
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
    isOk:
      longestMs <= MOUNT_MS_MAX &&
      Math.max(stagedMib, restedMib) <= MEMORY_MIB_MAX &&
      Math.max(...oneMs, ...allMs) <= HANDOVER_MS_MAX,
    says: [
      `from SIGTERM until the next plugin serves one volume: ${oneMs.join(", ")} ms (target: ${HANDOVER_MS_MAX})`,
      `until it serves ${VOLUMES} volumes: ${allMs.join(", ")} ms`,
      `from CreateVolume to the end of NodePublishVolume: ${medianMs} ms at the median, ${longestMs} ms at most (target: ${MOUNT_MS_MAX})`,
      `PSS with ${VOLUMES} volumes: ${stagedMib} MiB (target: ${MEMORY_MIB_MAX})`,
      `after ${WRITTEN_MIB} MiB were written to each: ${writtenMib} MiB, and ${restedMib} MiB ${REST_MS / 1_000} s later`,
    ],
  };
}

export const csiExperiment = {
  name: "csi-figures",
  description: `the CSI driver's time to a mounted volume, and its memory and handover with ${VOLUMES} volumes; needs root and nbdfuse`,
  run: measure,
};
