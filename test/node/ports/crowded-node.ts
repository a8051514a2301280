/** A node in a cgroup of 512 MiB, with default settings and large answers on each port. It needs root. */
import { expect } from "bun:test";
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { loadNode, type NodeConfig } from "../../../src/engine/config/config.ts";
import { NBD_KNOCK, OPTION } from "../../../src/engine/volume/nbd/protocol.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { MemoryGroup } from "../../cluster/memory-group.ts";
import { b64, Client, type Json } from "../../kv/etcd/client.ts";
import { HttpClient, joined, type Request } from "../../requests/http-client.ts";
import { Rng } from "../../requests/rng.ts";
import { signed } from "../../requests/s3-signing.ts";
import { MIB, metaData, OPT, RawNbd, REP } from "../../volume/raw-nbd.ts";

export const WITHIN_MS = 120_000;
export const [VALUE_COUNT, KEY_COUNT, OBJECT_COUNT] = [24, 40_960, 1_000];
export const TOKEN = "the-admin-token-of-the-crowded-node";
export const data = new Rng(1).bytes(16 * MIB);

export type Port = "admin" | "log" | "s3" | "etcd" | "console" | "nbd" | "peer";
export const get = (path: string): Request => ({ method: "GET", path });
export const post = (path: string, json: Json): Request => ({
  method: "POST",
  path,
  body: Buffer.from(JSON.stringify(json)),
});

export async function inBatches(
  count: number,
  width: number,
  one: (at: number) => Promise<unknown>,
) {
  for (let first = 0; first < count; first += width)
    await Promise.all(
      Array.from({ length: Math.min(width, count - first) }, (_, at) => one(first + at)),
    );
}

export class CrowdedNode implements AsyncDisposable {
  readonly live = new Cluster();
  private readonly group = new MemoryGroup(512 * MIB);
  /** The authority of the node's certificate, or null without TLS. */
  private ca: string | null = null;
  private loaded: Promise<NodeConfig> | null = null;

  async start(tls: "auto" | "off"): Promise<void> {
    const { live } = this;
    await live.open(["--nodes", "1"]);
    await live.stopUp();
    const config = live.path(0, "config.toml");
    const listen = `[listen]\nadminToken = "${TOKEN}"`;
    const settings = readFileSync(config, "utf8").replace("[listen]", listen);
    writeFileSync(config, tls === "auto" ? `${settings}\n[tls]\nauto = true\n` : settings);
    live.runsMerge = true;
    live.launch(0, this.group.around(live.bench.program));
    await eventually(
      () => this.isHealthy(tls),
      Boolean,
      WITHIN_MS,
      () => live.output(0),
    );
    await this.fill();
  }

  config(): Promise<NodeConfig> {
    this.loaded ??= loadNode(this.live.path(0));
    return this.loaded;
  }

  urlOf(port: Port): URL {
    const node = this.live.node(0);
    const address = port === "nbd" ? this.live.listen(node.id).nbd : node[port];
    return new URL(`${this.ca === null ? "http" : "https"}://${address.replace(/^.*:\/\//, "")}`);
  }

  sign(port: Port, ask: Request): Request {
    if (port === "admin" || port === "etcd")
      return { ...ask, headers: { authorization: `Bearer ${TOKEN}` } };
    if (port !== "s3") return ask;
    return signed({ ...this.live.s3Key, url: this.urlOf(port) }, ask, "unsigned payload");
  }

  /** Sends a request as often as it is told to slow down, and returns the body of its answer. */
  async served(port: Port, ask: Request): Promise<Buffer> {
    using client = new HttpClient(this.urlOf(port).href, this.ca);
    const isFinal = ({ status }: { status: number }) => status !== 503;
    const { status, body } = await eventually(
      () => client.ask(this.sign(port, ask)),
      isFinal,
      WITHIN_MS,
    );
    expect(status < 300 ? "served" : `${status} ${body}`).toBe("served");
    return body;
  }

  etcdClient(): Client {
    const { ca } = this;
    return new Client(this.urlOf("etcd").origin, {
      token: TOKEN,
      ...(ca !== null && { tls: { ca } }),
    });
  }

  /** Opens a TCP connection, and sends nothing. */
  async dial(port: Port): Promise<Socket> {
    const url = this.urlOf(port);
    const socket = connect(Number(url.port), url.hostname).on("error", () => {});
    await once(socket, "connect");
    return socket;
  }

  /** Opens a connection, in TLS if the node has it. */
  async open(port: Port): Promise<Socket> {
    return this.ca === null
      ? this.dial(port)
      : this.secure({ port: Number(this.urlOf(port).port) });
  }

  /** Opens the volume. On the admin port, it does so in the way of `volume attach`. */
  async attach(
    port: "nbd" | "admin" = "nbd",
    isStructured = true,
  ): Promise<{ client: RawNbd; socket: Socket }> {
    let socket = await this.dial(port);
    const client = new RawNbd({
      write: (bytes) => void socket.write(bytes),
      setReading: () => {},
      destroy: () => void socket.destroy(),
    });
    const listen = () =>
      socket.on("data", (bytes: Buffer) => client.receive(bytes)).on("close", () => client.end());
    const agree = async (option: number, bytes?: Buffer) =>
      expect((await client.option(option, bytes)).at(-1)?.type).toBe(REP.ack);
    listen();
    if (port === "admin") socket.write(Buffer.of(NBD_KNOCK));
    await client.greet();
    if (this.ca !== null) {
      await agree(OPT.startTls);
      socket = await this.secure({ socket: socket.removeAllListeners("data") });
      listen();
    }
    if (port === "admin") await agree(OPTION.cairnToken, Buffer.from(TOKEN));
    if (isStructured) {
      await agree(OPT.structured);
      await agree(OPT.setMeta, metaData("disk", "base:allocation"));
    }
    return { client: await client.go("disk"), socket };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.live[Symbol.asyncDispose]();
    this.group.remove();
  }

  private async secure(over: { port: number } | { socket: Socket }): Promise<Socket> {
    const host = this.urlOf("admin").hostname;
    const socket = connectTls({ ...over, host, ca: this.ca ?? [] }).on("error", () => {});
    await once(socket, "secureConnect");
    return socket;
  }

  private async isHealthy(tls: "auto" | "off"): Promise<boolean> {
    const path = this.live.path(0, "tls-auto", "ca-cert.pem");
    if (tls === "auto" && !existsSync(path)) return false;
    if (tls === "auto") this.ca = readFileSync(path, "utf8");
    using client = new HttpClient(this.urlOf("admin").href, this.ca);
    return (await client.ask(get("/health")).catch(() => null))?.status === 200;
  }

  private async fill(): Promise<void> {
    await this.served("etcd", post("/v3/kv/put", { key: b64("first") }));
    const value = data.subarray(0, 1_000_000);
    await inBatches(VALUE_COUNT, 4, (at) =>
      this.served("admin", { method: "PUT", path: `/kv/big${at}`, body: value }),
    );
    const put = (key: string) => ({ request_put: { key: b64(key), value: b64("v".repeat(100)) } });
    await inBatches(KEY_COUNT / 128, 8, (at) =>
      this.served(
        "etcd",
        post("/v3/kv/txn", {
          success: Array.from({ length: 128 }, (_, n) => put(`small${at}/${n}`)),
        }),
      ),
    );
    await this.served("s3", { method: "PUT", path: "/crowd" });
    await this.served("s3", { method: "PUT", path: "/crowd/object", body: data });
    await inBatches(OBJECT_COUNT, 50, (at) =>
      this.served("s3", { method: "PUT", path: `/crowd/${at}${"k".repeat(1_000)}` }),
    );
    await inBatches(4, 1, (part) => {
      const entryAt = (at: number) => joined(Buffer.of(255, 255), data.subarray(at, at + 65_535));
      const body = joined(...Array.from({ length: 64 }, (_, at) => entryAt(64 * part + at)));
      return this.served("log", { method: "POST", path: "/log/add-many?wait=signed", body });
    });
    expect((await this.live.run("volume", "create", "disk", "--size", "16M")).status).toBe(0);
    using disk = (await this.attach()).client;
    await disk.write(0, data);
    await disk.flush();
  }
}
