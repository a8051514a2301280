/** A cluster with the protection that an installed one has by default: TLS from its own authority, and tokens. */
import { TlsCluster } from "../node/tls/cluster.ts";

const PORT_OFFSETS = { s3: 4, etcd: 5 };

export class InstalledCluster extends TlsCluster {
  override protection = {};
  /** The authority's certificate. */
  ca = "";

  static async start(nodeCount: number, program?: readonly string[]): Promise<InstalledCluster> {
    const names = "abcdefghi".slice(0, nodeCount);
    await using closers = new AsyncDisposableStack();
    const cluster = closers.use(await new InstalledCluster().reserve([...names], program));
    for (const name of names) cluster.secure(name, {}, names);
    await cluster.formed([...names]);
    cluster.ca = JSON.parse((await cluster.probe("a", "/authority")).text).certificate;
    closers.move();
    return cluster;
  }

  get pids(): number[] {
    return this.ids.map((id) => this.process(id).pid);
  }

  urls(service: keyof typeof PORT_OFFSETS): string[] {
    return this.ids.map((id) => `https://127.0.0.1:${this.port(id, PORT_OFFSETS[service])}`);
  }
}
