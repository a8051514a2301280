/** A real cluster for the volume tests. Each node is a child of the test, which can pause it too. */
import { readFileSync, writeFileSync } from "node:fs";
import type { VolumeStatus } from "../../src/engine/volume/status.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { COMPILED } from "../node/up-bench.ts";
import { RawNbd } from "./raw-nbd.ts";

const WAIT_MS = 60_000;
const FORMAT_AT = 4;

export class VolumeCluster extends Cluster {
  /** The nodes that run another program than this build, such as an earlier release. */
  readonly programs = new Map<string, readonly string[]>();

  /** Commands run `program` for good, and each node until it is taken out of `programs`. */
  static async open(
    nodes = 3,
    program = COMPILED,
    lanes: Record<string, number> = {},
  ): Promise<VolumeCluster> {
    const cluster = await new VolumeCluster().open(["--nodes", `${nodes}`], program);
    await cluster.stopUp();
    if (program !== COMPILED) for (const id of cluster.ids) cluster.programs.set(id, program);
    for (const [id, count] of Object.entries(lanes)) cluster.setLanes(id, count);
    await cluster.startAll();
    return cluster;
  }

  /** Takes effect at the node's next start. */
  setLanes(id: string, count: number): void {
    const path = this.path(id, "config.toml");
    const text = readFileSync(path, "utf8").replace(/^lanes = .*\n/m, "");
    writeFileSync(path, text.replace("[node]\n", `$&lanes = ${count}\n`));
  }

  override launch(id: string, program = this.programs.get(id) ?? COMPILED): void {
    super.launch(id, program);
  }

  override kill(...ids: string[]): Promise<void> {
    return super.kill(...ids.filter((id) => this.isRunning(id)));
  }

  uri(id: string, name = ""): string {
    const { nbd } = this.listen(id);
    if (nbd === undefined) throw new Error(`${id} has no NBD port`);
    return `nbd://${nbd}/${name}`;
  }

  /** Returns the volume's owner, which is not this node. The node keeps its clients and its mirror. */
  async moveOwnerAway(name: string, id: string): Promise<string> {
    for (const action of (await this.whole(name, id)).owner === id ? ["remove", "add"] : []) {
      const body = JSON.stringify({ node: id, keepWriteQuorum: action === "remove" || undefined });
      const url = `${this.admin(id)}/volumes/${name}/${action}-mirror`;
      const answer = await fetch(url, { method: "POST", body });
      if (!answer.ok) throw new Error(await answer.text());
    }
    return (await this.whole(name, id)).owner;
  }

  /** The last JSON line of a command, and its exit status. */
  async json(...words: string[]): Promise<Record<string, unknown> & { exit: number }> {
    const { stdout, status } = await this.run(...words, "--json", "--timeout", "30s");
    return { ...JSON.parse(stdout.trimEnd().split("\n").at(-1) || "{}"), exit: status };
  }

  /** Creates a volume with a mirror on each of `on`, and waits until all of them are attached. */
  async create(name: string, sizeBytes: number, on: string, more = {}): Promise<VolumeStatus> {
    const body = JSON.stringify({ name, sizeBytes, on: [...on], ...more });
    await eventually(
      async () => {
        const answer = await fetch(`${this.admin(on[0]!)}/volumes`, { method: "POST", body });
        return [answer.status, await answer.text()];
      },
      ([status]) => status !== 503 && status !== 504,
    );
    return this.whole(name, on[0]);
  }

  /** A mirror's state file, once it has format 2. From then on only a checkpoint changes it. */
  async stateFile(id: string, name: string): Promise<string> {
    const read = () => readFileSync(this.path(id, "volumes", name, "state.1"));
    return (await eventually(read, (bytes) => bytes[FORMAT_AT] === 2)).toString("hex");
  }

  async deleteAll(): Promise<void> {
    const url = `${this.admin("a")}/volumes`;
    await eventually(
      async () => {
        const { volumes } = (await (await fetch(url)).json()) as { volumes: VolumeStatus[] };
        for (const { name } of volumes) await fetch(`${url}/${name}`, { method: "DELETE" });
        return volumes.length;
      },
      (count) => count === 0,
    );
  }

  async status(name: string, via = "a"): Promise<VolumeStatus> {
    return (await (await fetch(`${this.admin(via)}/volumes/${name}`)).json()) as VolumeStatus;
  }

  until(
    name: string,
    isWanted: (status: VolumeStatus) => boolean,
    via = "a",
  ): Promise<VolumeStatus> {
    return eventually(
      () => this.status(name, via),
      (status) => "mirrors" in status && isWanted(status),
      WAIT_MS,
    );
  }

  /** Waits until every mirror is clean and has every transaction. */
  whole(name: string, via = "a"): Promise<VolumeStatus> {
    return this.until(
      name,
      ({ state, epoch, window }) => state === "ok" && epoch > 0 && window.count === 0,
      via,
    );
  }

  attach(id: string, name: string, isStructured = true): Promise<RawNbd> {
    return RawNbd.dial(this.uri(id)).attach(name, isStructured);
  }

  /** The first bytes of an export, or all of them. */
  async content(id: string, name: string, bytes?: number): Promise<Buffer> {
    using client = await this.attach(id, name);
    return await client.read(0, bytes ?? client.sizeBytes);
  }
}

/** Runs an outside tool, and returns what it printed. Throws unless it exits with 0. */
export async function tool(...words: string[]): Promise<string> {
  const child = Bun.spawn(words, { stdin: "ignore", stdout: "pipe", stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  if ((await child.exited) === 0) return stdout;
  throw new Error(`${words.join(" ")}: exit ${child.exitCode}\n${stdout}${stderr}`);
}
