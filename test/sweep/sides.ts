/** The fresh servers that a suite of the sweep runs against, and the variables by which its lines find them. */
import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../cluster/eventually.ts";
import { type Server, startServer } from "../s3/speed-servers.ts";
import type { Peer, Suite } from "./steps.ts";

export type Side = AsyncDisposable & {
  readonly pids: readonly number[];
  /** Shell lines that set the variables. */
  readonly setting: string;
};

const PASSPHRASE = "a passphrase for the sweep";

function aliasOf({ accesses }: Server): string {
  const { url, accessKey, secretKey } = accesses[0]!;
  return `export MC_HOST_s=${url.replace("//", `//${accessKey}:${secretKey}@`)}`;
}

/** Starts one node, since each peer is one server. */
export async function startCairn(binary: string, suite: Suite, size: number): Promise<Side> {
  const server = await startServer(binary, 1);
  const cluster = server.cluster!;
  if (suite.peer === "nbdkit") await cluster.run("volume", "create", "disk", "--size", `${size}M`);
  const setting = `${(await cluster.run("env")).stdout}
    ${aliasOf(server)}
    export JSON_URL=$ADMIN_URL DISK=$NBD_URI/disk CAIRN_BACKUP_PASSPHRASE='${PASSPHRASE}'
    cairn() { '${binary}' "$@"; }`;
  return { ...server, setting };
}

async function startProcess(
  words: string[],
  setting: string,
  isReady: () => unknown,
): Promise<Side> {
  const child = Bun.spawn(words, { stdout: "ignore", stderr: "ignore" });
  await eventually(async () => isReady(), Boolean);
  const stop = async (): Promise<void> => {
    child.kill("SIGKILL");
    await child.exited;
  };
  return { pids: [child.pid], setting, [Symbol.asyncDispose]: stop };
}

export const PEERS: Record<Peer, (folder: string, size: number) => Promise<Side>> = {
  async etcd(folder) {
    const [url, peerUrl] = (await findFreePorts(2)).map((port) => `http://127.0.0.1:${port}`);
    mkdirSync(join(folder, "etcd"), { mode: 0o700 });
    const line = `etcd --data-dir ${folder}/etcd --listen-client-urls ${url} --advertise-client-urls ${url} --listen-peer-urls ${peerUrl}`;
    return startProcess(line.split(" "), `export JSON_URL=${url} ETCDCTL_ENDPOINTS=${url}`, () =>
      fetch(`${url}/health`).then(
        ({ ok }) => ok,
        () => false,
      ),
    );
  },
  async minio() {
    const server = await startServer("minio", 1);
    return { ...server, setting: aliasOf(server) };
  },
  async nbdkit(folder, size) {
    const [port] = await findFreePorts(1);
    await Bun.$`truncate -s ${size}M ${folder}/disk`;
    const line = `nbdkit -f -i 127.0.0.1 -p ${port} -P ${folder}/pid file ${folder}/disk`;
    return startProcess(line.split(" "), `export DISK=nbd://127.0.0.1:${port}`, () =>
      existsSync(`${folder}/pid`),
    );
  },
  restic: async () => ({
    pids: [],
    setting: `export RESTIC_REPOSITORY=repository RESTIC_PASSWORD='${PASSPHRASE}'`,
    [Symbol.asyncDispose]: async () => {},
  }),
};
