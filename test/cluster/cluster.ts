/**
 * A cluster of real processes. `cairn up` makes it and runs its nodes at first. A test can then kill
 * any node and start it again as a child of its own, also under another program such as strace.
 * Subclasses add the vocabulary of one service. A node is named by its ID or its index.
 */
import { afterAll, beforeAll } from "bun:test";
import { closeSync, openSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import {
  COMPILED,
  healthOf,
  isAlive,
  type Ran,
  type Ready,
  type ReadyNode,
  statusOf,
  UpBench,
} from "../node/up-bench.ts";
import { eventually, until } from "./eventually.ts";

/** A start, with an election after it, on a busy machine. */
const READY_MS = 60_000;

type Who = string | number;
type Listen = Readonly<Record<"admin" | "log" | "s3" | "nbd", string>>;
export type Child = Bun.Subprocess<"pipe", number, number>;

export const isOver = (child: Bun.Subprocess): boolean =>
  child.exitCode !== null || child.signalCode !== null;

export class Cluster implements AsyncDisposable {
  /** The members that `startAll` starts. */
  ids: string[] = [];
  /** Whether the nodes that this class starts run the merge. */
  runsMerge = false;
  readonly token: string | null = null;
  protected readonly upWords: readonly string[] = ["--no-merge"];
  private opened: UpBench | null = null;
  private up: Awaited<ReturnType<UpBench["up"]>> | null = null;
  /** By node ID, or by the name given to `spawn`. */
  private readonly children = new Map<string, Child>();

  /** `words` are options of `cairn up`, which goes on running the nodes. */
  async open(words: readonly string[] = [], program = COMPILED): Promise<this> {
    return this.openIn(await UpBench.open(program), words);
  }

  /** The same for a bench whose data folder may hold a cluster already. */
  async openIn(bench: UpBench, words: readonly string[] = []): Promise<this> {
    this.opened = bench;
    await this.startUp(...words);
    this.ids = this.ready.nodes.map(({ id }) => id);
    return this;
  }

  get bench(): UpBench {
    return this.opened ?? notOpen();
  }

  get ready(): Ready {
    return this.up?.ready ?? notOpen();
  }

  get s3Key(): Ready["s3"] {
    return this.ready.s3;
  }

  node(who: Who): ReadyNode {
    const found = this.ready.nodes.find(({ id }, at) => id === who || at === who);
    if (found === undefined) throw new Error(`no node ${who}`);
    return found;
  }

  path(who: Who, ...rest: string[]): string {
    return join(this.bench.data, this.idOf(who), ...rest);
  }

  /** The node's URL. It may have been added since `cairn up`. */
  admin(who: Who): string {
    const id = this.idOf(who);
    const known = this.ready.nodes.find((node) => node.id === id);
    return known?.admin ?? `http://${this.listen(id).admin}`;
  }

  /** Runs a command on this cluster. */
  run(...words: string[]): Promise<Ran> {
    return this.bench.run(...words, "--cluster", this.bench.data);
  }

  /** Runs all nodes under `cairn up`, by default without the merge. */
  async startUp(...words: string[]): Promise<void> {
    this.up = await this.bench.up(...this.upWords, ...words);
  }

  async stopUp(): Promise<void> {
    this.up?.child.kill("SIGTERM");
    await this.up?.child.exited;
  }

  /** All that `cairn up` has logged, once it has ended. */
  upLog(): Promise<string> {
    return this.up?.errors ?? notOpen();
  }

  /** `program` is everything before `node run`. Does not wait for the node. */
  launch(who: Who, program = this.bench.program): void {
    const id = this.idOf(who);
    const words = ["node", "run", "--dir", this.path(id), "--stdin"];
    this.spawn(id, [...program, ...words, ...(this.runsMerge ? [] : ["--no-merge"])]);
  }

  async start(...all: Who[]): Promise<void> {
    for (const who of all) this.launch(who);
    await this.serves(...all);
  }

  /** After `stopUp`: starts the nodes that are not running, and wakes those that are paused. */
  async startAll(): Promise<void> {
    for (const id of this.ids)
      if (this.isRunning(id)) this.process(id).kill("SIGCONT");
      else this.launch(id);
    await this.serves(...this.ids);
  }

  /** Waits until `/health` says 200. */
  async serves(...all: Who[]): Promise<void> {
    for (const who of all)
      await eventually(
        () => healthOf({ admin: this.admin(who) }),
        (status) => status === 200,
        READY_MS,
        (status) => `${who} has health ${status}\n${this.output(who)}`,
      );
  }

  /** The child that this class started last under this name. */
  process(who: Who): Child {
    const found = this.children.get(this.idOf(who));
    if (found === undefined) throw new Error(`${who} was not started`);
    return found;
  }

  isRunning(who: Who): boolean {
    return this.children.has(this.idOf(who)) && !isOver(this.process(who));
  }

  /** What the child has printed since its last start. */
  output(who: Who): string {
    const id = this.idOf(who);
    return this.children.has(id) ? this.printed(id, "out") + this.printed(id, "err") : "";
  }

  /** From the line that the child prints when it is ready; null before. A tracer has another ID. */
  announcedPid(who: Who): number | null {
    const line = /^\{.*\n/.exec(this.printed(this.idOf(who), "out"));
    return line === null ? null : (JSON.parse(line[0]) as { pid: number }).pid;
  }

  /** Of the node that runs now, whoever started it. */
  async pidOf(who: Who): Promise<number> {
    if (this.isRunning(who)) return this.announcedPid(who) ?? this.process(who).pid;
    const pid = (await statusOf(this.node(who)))?.pid;
    if (pid === undefined) throw new Error(`${who} does not answer`);
    return pid;
  }

  /** Kills the nodes at the same moment, and waits until they are gone. */
  async kill(...all: Who[]): Promise<void> {
    const children = all.filter((who) => this.isRunning(who)).map((who) => this.process(who));
    await killProcesses(...(await Promise.all(all.map((who) => this.pidOf(who)))));
    for (const child of children) await child.exited;
  }

  /** Waits for the child to end, unless the signal only pauses it. */
  async signal(who: Who, signal: "SIGTERM" | "SIGKILL" | "SIGSTOP"): Promise<void> {
    this.process(who).kill(signal);
    if (signal !== "SIGSTOP") await this.process(who).exited;
  }

  /** Ends children in an orderly way, by closing their stdin. */
  async stop(...all: Who[]): Promise<void> {
    const children = all.filter((who) => this.isRunning(who)).map((who) => this.process(who));
    for (const child of children) {
      child.kill("SIGCONT");
      await child.stdin.end();
    }
    for (const child of children) await child.exited;
  }

  /** The node's store has this version. It is written a little after the answer, and `/health` does not wait for that. */
  async stored(who: Who, version: number): Promise<void> {
    await eventually(
      async () => (await statusOf(this.node(who)))?.paxos.applied ?? 0,
      (applied) => applied >= version,
    );
  }

  /** The stores of these nodes have all that any node knows to be chosen. */
  async settled(all: Iterable<Who> = this.ready.nodes.keys()): Promise<void> {
    const statuses = await Promise.all(this.ready.nodes.map(statusOf));
    const last = Math.max(...statuses.map((status) => status?.paxos.last ?? 0));
    if (last === 0) throw new Error("no node reports a version");
    for (const who of all) await this.stored(who, last);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop(...this.children.keys());
    await this.opened?.[Symbol.asyncDispose]();
  }

  /** Each child is a process group of its own, so that a signal can reach all that it started. */
  protected spawn(name: string, command: readonly string[]): Child {
    const [stdout, stderr] = [this.opening(name, "out"), this.opening(name, "err")];
    const { env } = this.bench;
    const child = Bun.spawn([...command], { stdin: "pipe", stdout, stderr, env, detached: true });
    for (const fd of [stdout, stderr]) closeSync(fd);
    this.children.set(name, child);
    return child;
  }

  /** Where clients reach the node. */
  listen(id: string): Listen {
    const config = Bun.TOML.parse(readFileSync(this.path(id, "config.toml"), "utf8"));
    return (config as { listen: Listen }).listen;
  }

  private idOf(who: Who): string {
    return typeof who === "string" ? who : this.node(who).id;
  }

  private opening(name: string, stream: "out" | "err"): number {
    return openSync(join(this.bench.folder, `${name}.${stream}`), "w");
  }

  private printed(name: string, stream: "out" | "err"): string {
    return readFileSync(join(this.bench.folder, `${name}.${stream}`), "utf8");
  }
}

function notOpen(): never {
  throw new Error("the cluster is not open yet");
}

/** Three nodes for all tests of a file. Call it once, at the top. */
export function liveCluster(withinMs?: number): Cluster {
  const live = new Cluster();
  // With `NODES=5`, the tests of S3 meet shards instead of copies.
  const nodeCount = process.env["NODES"];
  beforeAll(() => live.open(nodeCount === undefined ? [] : ["--nodes", nodeCount]), withinMs);
  afterAll(() => live[Symbol.asyncDispose]());
  return live;
}

/** Sends SIGKILL at once, and waits until the processes have freed their ports and locks. */
export async function killProcesses(...pids: number[]): Promise<void> {
  for (const pid of pids) process.kill(pid, "SIGKILL");
  await until(() => pids.every(isGone), `the end of ${pids.join(", ")}`);
}

/** A zombie counts once its last thread has ended too. */
function isGone(pid: number): boolean {
  try {
    const isZombie = readFileSync(`/proc/${pid}/stat`, "utf8").includes(") Z ");
    return isZombie && readdirSync(`/proc/${pid}/task`).length === 1;
  } catch {
    return !isAlive(pid);
  }
}
