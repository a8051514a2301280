/** Members of etcd on loopback, for the experiments that compare with it or move from it. */
import { join } from "node:path";
import { findFreePorts } from "../../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../../cluster/eventually.ts";

export type RealEtcd = AsyncDisposable & { readonly urls: string[]; readonly pids: number[] };

export const isServing = (url: string): Promise<boolean> =>
  fetch(url).then(
    ({ ok }) => ok,
    () => false,
  );

export async function startEtcd(
  program: string,
  dir: string,
  count: number,
  ...options: string[]
): Promise<RealEtcd> {
  const urls = (await findFreePorts(2 * count, [])).map((port) => `http://127.0.0.1:${port}`);
  const peers = urls.splice(count);
  const members = peers.map((peer, at) => `n${at}=${peer}`).join();
  const children = urls.map((url, at) => {
    const own = {
      name: `n${at}`,
      "data-dir": join(dir, `n${at}`),
      "listen-client-urls": url,
      "advertise-client-urls": url,
      "listen-peer-urls": peers[at],
      "initial-advertise-peer-urls": peers[at],
      "initial-cluster": members,
    };
    const words = Object.entries(own).map(([name, value]) => `--${name}=${value}`);
    return Bun.spawn([program, ...words, ...options], { stderr: "ignore" });
  });
  const stop = async (): Promise<void> => {
    for (const child of children) child.kill("SIGKILL");
    await Promise.all(children.map(({ exited }) => exited));
  };
  try {
    for (const url of urls) await eventually(() => isServing(`${url}/health`), Boolean, 60_000);
  } catch (error) {
    await stop();
    throw error;
  }
  return { urls, pids: children.map(({ pid }) => pid), [Symbol.asyncDispose]: stop };
}
