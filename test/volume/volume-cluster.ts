/**
 * A cluster of the compiled binary for the volume tests. `cairn up` makes its folders; after that
 * each node is a child of the test, which can kill it, pause it, or start it under another program.
 */
import { closeSync, openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { selfEnvironment } from "../../src/engine/node/os/self.ts";
import type { VolumeStatus } from "../../src/engine/volume/status.ts";
import { COMPILED, eventually, healthOf, UpBench } from "../node/up-bench.ts";
import { RawNbd } from "./raw-nbd.ts";

const WAIT_MS = 60_000;

export type Ran = { readonly stdout: string; readonly stderr: string; readonly status: number };
type Listen = { readonly admin: string; readonly nbd?: string };

export class VolumeCluster implements AsyncDisposable {
  readonly bench: UpBench;
  /** The members that `startAll` starts. */
  ids: string[] = [];
  /** The nodes that run another program than this build, such as an earlier release. */
  readonly programs = new Map<string, readonly string[]>();
  private readonly running = new Map<string, Bun.Subprocess<"pipe", number, number>>();

  constructor(bench: UpBench) {
    this.bench = bench;
  }

  static async open(nodes = 3, program = COMPILED): Promise<VolumeCluster> {
    const cluster = new VolumeCluster(await UpBench.open(program));
    const { child, ready } = await cluster.bench.up("--no-merge", "--nodes", `${nodes}`);
    child.kill("SIGTERM");
    await child.exited;
    cluster.ids = ready.nodes.map(({ id }) => id);
    if (program !== COMPILED) for (const id of cluster.ids) cluster.programs.set(id, program);
    await cluster.startAll();
    return cluster;
  }

  path(id: string, ...rest: string[]): string {
    return join(this.bench.data, id, ...rest);
  }

  admin(id: string): string {
    return `http://${this.listen(id).admin}`;
  }

  uri(id: string, name = ""): string {
    const { nbd } = this.listen(id);
    if (nbd === undefined) throw new Error(`${id} has no NBD port`);
    return `nbd://${nbd}/${name}`;
  }

  /** What the node has printed since its last start. */
  output(id: string): string {
    return readFileSync(join(this.bench.folder, `${id}.out`), "utf8");
  }

  process(id: string): Bun.Subprocess {
    const found = this.running.get(id);
    if (found === undefined) throw new Error(`${id} was not started`);
    return found;
  }

  /** `program` is everything before `node run`. Does not wait for the node. */
  launch(id: string, program = this.programs.get(id) ?? COMPILED): void {
    const output = openSync(join(this.bench.folder, `${id}.out`), "w");
    const words = ["node", "run", "--dir", this.path(id), "--no-merge", "--stdin"];
    const options = { stdout: output, stderr: output, env: selfEnvironment() };
    this.running.set(id, Bun.spawn([...program, ...words], { stdin: "pipe", ...options }));
    closeSync(output);
  }

  async start(...ids: string[]): Promise<void> {
    for (const id of ids) this.launch(id);
    await this.ready(...ids);
  }

  /** Starts the nodes that are not running, and wakes those that are paused. */
  async startAll(): Promise<void> {
    for (const id of this.ids) {
      const child = this.running.get(id);
      if (child?.exitCode === null && child.signalCode === null) child.kill("SIGCONT");
      else this.launch(id);
    }
    await this.ready(...this.ids);
  }

  async ready(...ids: string[]): Promise<void> {
    for (const id of ids)
      await eventually(
        async () => (await healthOf({ admin: this.admin(id) })) === 200 || this.output(id),
        (found) => found === true,
        WAIT_MS,
      );
  }

  async kill(...ids: string[]): Promise<void> {
    for (const id of ids) this.process(id).kill("SIGKILL");
    for (const id of ids) await this.process(id).exited;
  }

  /** Waits for the node to end, unless the signal only pauses it. */
  async signal(id: string, signal: "SIGTERM" | "SIGKILL" | "SIGSTOP"): Promise<void> {
    this.process(id).kill(signal);
    if (signal !== "SIGSTOP") await this.process(id).exited;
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

  async stop(...ids: string[]): Promise<void> {
    const children = ids.flatMap((id) => this.running.get(id) ?? []);
    for (const child of children) {
      child.kill("SIGCONT");
      await child.stdin.end();
    }
    for (const child of children) await child.exited;
  }

  cairn(...words: string[]): Promise<Ran> {
    return this.bench.run(...words, "--cluster", this.bench.data);
  }

  /** The last JSON line of a command, and its exit status. */
  async json(...words: string[]): Promise<Record<string, unknown> & { exit: number }> {
    const { stdout, status } = await this.cairn(...words, "--json", "--timeout", "30s");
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

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop(...this.running.keys());
    await this.bench[Symbol.asyncDispose]();
  }

  private listen(id: string): Listen {
    const config = Bun.TOML.parse(readFileSync(this.path(id, "config.toml"), "utf8"));
    return (config as { listen: Listen }).listen;
  }
}

/** Runs an outside tool, and returns what it printed. Throws unless it exits with 0. */
export async function tool(...words: string[]): Promise<string> {
  const child = Bun.spawn(words, { stdin: "ignore", stdout: "pipe", stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  if ((await child.exited) === 0) return stdout;
  throw new Error(`${words.join(" ")}: exit ${child.exitCode}\n${stdout}${stderr}`);
}
