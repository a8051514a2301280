/**
 * What the table of faults needs: real clients that try each service, links that can be cut, disks
 * that can be filled, and a witness that fails.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { publicKeyOf } from "../../src/engine/base/ed25519.ts";
import type { ServiceName } from "../../src/engine/health/overview.ts";
import { vkeyOf } from "../../src/engine/log/format/note.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { LOAD_BUCKET, LOAD_VOLUME, NodeClients } from "../cluster/service-load.ts";
import { BLOCK } from "../volume/raw-nbd.ts";
import { tool } from "../volume/volume-cluster.ts";

/** A service that needs longer counts as not working. The caller asks again if it should work. */
const ATTEMPT_MS = 3_000;
/** Large enough for a file of its own. */
export const OBJECT = Buffer.alloc(300_000, "object");

const ATTEMPTS: Readonly<Record<ServiceName, (clients: NodeClients) => Promise<unknown>>> = {
  kv: (clients) => clients.admin("PUT", "/kv/probe", "x".repeat(10_000)),
  async log(clients) {
    const answer = await clients.log("POST", "/add?wait=signed", crypto.randomUUID());
    if (!answer.includes('"proof"')) throw new Error("the entry is not signed");
  },
  async volumes(clients) {
    using disk = await clients.attach(LOAD_VOLUME);
    await disk.write(0, Buffer.alloc(BLOCK, 1));
    await disk.flush();
  },
  async s3(clients) {
    const path = `/${LOAD_BUCKET}/${crypto.randomUUID()}`;
    await clients.s3("PUT", path, OBJECT);
    await clients.s3("GET", path);
    await clients.s3("DELETE", path);
  },
};

/** The services that work through none of the nodes. */
export async function failingServices(cluster: Cluster): Promise<ServiceName[]> {
  const services = Object.keys(ATTEMPTS) as ServiceName[];
  const worksAt = async (service: ServiceName, id: string): Promise<void> => {
    using clients = new NodeClients(cluster, id);
    const late = Bun.sleep(ATTEMPT_MS).then(() => Promise.reject(new Error("too slow")));
    await Promise.race([ATTEMPTS[service](clients), late]);
  };
  const ends = await Promise.allSettled(
    services.map((service) => Promise.any(cluster.ids.map((id) => worksAt(service, id)))),
  );
  return services.filter((_, at) => ends[at]?.status === "rejected");
}

/** Puts a relay into each direction between the stopped nodes. A link is named like `ab`. */
export class Links implements Disposable {
  private readonly sockets = new Map<Socket, string>();
  private readonly closers: (() => void)[] = [];
  private cutLinks: readonly string[] = [];

  async insert(cluster: Cluster): Promise<void> {
    for (const from of cluster.ids)
      for (const to of cluster.ids.filter((id) => id !== from)) {
        const { peer } = cluster.node(to);
        const port = await this.relay(from + to, Number(peer.split(":")[1]));
        const path = cluster.path(from, "config.toml");
        writeFileSync(path, readFileSync(path, "utf8").replace(`"${peer}"`, `"127.0.0.1:${port}"`));
      }
  }

  /** Exactly these are cut from now on. */
  cut(...links: string[]): void {
    this.cutLinks = links;
    for (const [socket, link] of this.sockets) if (links.includes(link)) socket.destroy();
  }

  [Symbol.dispose](): void {
    for (const close of this.closers) close();
    for (const socket of this.sockets.keys()) socket.destroy();
  }

  private async relay(link: string, port: number): Promise<number> {
    const server = createServer({ noDelay: true }, (near) => {
      if (this.cutLinks.includes(link)) return void near.destroy();
      const far = connect({ host: "127.0.0.1", port, noDelay: true });
      for (const [one, other] of [
        [near, far],
        [far, near],
      ] as const) {
        this.sockets.set(one, link);
        one.on("error", () => {}).pipe(other);
        one.on("close", () => this.sockets.delete(one) && other.destroy());
      }
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    this.closers.push(() => server.close());
    return (server.address() as AddressInfo).port;
  }
}

/** `addTo` makes the log of a stopped node depend on it. */
export function failingWitness(name: string) {
  const refuse = (): Response => new Response(name, { status: 503 });
  const server = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: refuse });
  const vkey = vkeyOf(name, 4, publicKeyOf(new Uint8Array(32).fill(1)));
  return {
    addTo(cluster: Cluster, id: string): void {
      const policy = `witness ${name} ${vkey} ${server.url.origin}\nquorum ${name}\n`;
      writeFileSync(cluster.path(id, "witness.policy"), policy);
      const path = cluster.path(id, "config.toml");
      const setting = '[merge]\nwitnessPolicy = "witness.policy"\n';
      writeFileSync(path, readFileSync(path, "utf8").replace("[merge]\n", setting));
    },
    [Symbol.asyncDispose]: () => server.stop(true),
  };
}

/** Large enough not to be low on space. It takes memory only for what is written. */
const ROOMY = "size=4g";

/** Starts the node on a copy of its directory, in a file system that only it sees. */
export function launchOnOwnDisk(cluster: Cluster, id: string): void {
  const script = `cp -a "$0" "$0.copy" && mount -t tmpfs -o ${ROOMY},nr_inodes=2000 none "$0" && cp -a "$0.copy/." "$0" && exec "$@"`;
  cluster.launch(id, [
    "unshare",
    "-rm",
    "sh",
    "-c",
    script,
    cluster.path(id),
    ...cluster.bench.program,
  ]);
}

const DISK_ACTIONS = {
  fill: "mount -o remount,size=128m . && { cat /dev/zero > filler; true; }",
  "use up inodes": "mkdir filler && { seq 2000 | (cd filler && xargs touch); true; }",
  free: `rm -rf filler && mount -o remount,${ROOMY} .`,
};

export async function onOwnDisk(
  cluster: Cluster,
  action: keyof typeof DISK_ACTIONS,
  ...ids: string[]
): Promise<void> {
  for (const id of ids) {
    const enter = [
      "nsenter",
      "-U",
      "-m",
      "--preserve-credentials",
      "-t",
      `${cluster.process(id).pid}`,
    ];
    await tool(...enter, "sh", "-c", `cd "$0" && ${DISK_ACTIONS[action]}`, cluster.path(id));
  }
}
