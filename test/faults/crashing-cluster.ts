/**
 * A cluster of the compiled program whose processes die one by one: each daemon and the merge loop is a child of ours, so
 * that any of them, or all at once, can be killed at a system call (strace injects the signal) or at any time, and
 * started again on what its disk holds. The binary is copied, so that a build meanwhile changes nothing.
 */
import { copyFile, mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { type Child, Cluster, isOver } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { isAlive, type Ran } from "../node/up-bench.ts";
import { straceInject } from "./strace.ts";

export const NODES = ["a", "b", "c"] as const;
export type NodeName = (typeof NODES)[number];

/** The n-th such call of one thread ends its process before it is done. */
export type Call = { readonly name: string; readonly nth: number };

/** A warm step is asked to run again after this. */
const GO_EVERY_MS = 100;

const straceKill = ({ name, nth }: Call): string[] =>
  straceInject(name, `signal=SIGKILL:when=${nth}`);

const LOOP = "loop";
const START_MS = 120_000;

export class CrashingCluster extends Cluster {
  /** Three nodes that were up once; none runs. */
  static async open(binary: string, ...words: readonly string[]): Promise<CrashingCluster> {
    const copy = join(await mkdtemp(join(tmpdir(), "cairn-crash-")), "cairn");
    await copyFile(binary, copy);
    const cluster = await new CrashingCluster().open(["--nodes", "3", ...words], [copy]);
    await cluster.stopUp();
    return cluster;
  }

  override run(...words: string[]): Promise<Ran> {
    return super.run(...words, "--timeout", "60s");
  }

  /** For whoever must find out what went wrong: which daemons are gone, and what each said last. */
  lastWords(): string {
    return NODES.map(
      (name) =>
        `${name} ${this.isRunning(name) ? "runs" : "is gone"}: ${this.output(name).slice(-1_500)}`,
    ).join("\n");
  }

  /** Starts what is down, with the merge loop unless the primary runs it. */
  override async startAll(): Promise<void> {
    await Promise.all(
      NODES.filter((name) => !this.isRunning(name)).map((name) => this.startNode(name)),
    );
    if (!this.runsMerge && !this.isRunning(LOOP))
      this.spawn(LOOP, [...this.bench.program, "merge", "run", "--dir", this.path("a"), "--stdin"]);
  }

  /** Resolves when it is ready, or died on the way there. */
  async startNode(name: NodeName, at?: Call): Promise<void> {
    this.launch(name, [...(at === undefined ? [] : straceKill(at)), ...this.bench.program]);
    await eventually(
      () => this.announcedPid(name) !== null || !this.isRunning(name),
      (isDecided) => isDecided,
      START_MS,
      () => this.lastWords(),
    );
    if (at === undefined && this.announcedPid(name) === null)
      throw new Error(`node ${name} did not start: ${this.output(name)}`);
  }

  /** Another instance of a step, kept warm beside the loop's own: it runs until it dies at the call; false where it did not. */
  async stepDies(words: readonly string[], at: Call, withinMs: number): Promise<boolean> {
    const command = ["merge", ...words, "--dir", this.path("a"), "--warm", "--wait", "--json"];
    const step = this.spawn("step", [...straceKill(at), ...this.bench.program, ...command]);
    const deadline = performance.now() + withinMs;
    while (!isOver(step) && performance.now() < deadline) {
      await say(step, "go\n");
      await Promise.race([step.exited, Bun.sleep(GO_EVERY_MS)]);
    }
    if (step.exitCode !== null)
      throw new Error(
        `step ${words.join(" ")} ended with ${step.exitCode}: ${this.output("step")}`,
      );
    const died = isOver(step);
    for (const pid of died ? [] : await childrenOf(step.pid)) process.kill(pid, "SIGKILL");
    await step.exited;
    return died;
  }

  /** Resolves whether the daemon was gone within the time. */
  dies(name: NodeName, withinMs: number): Promise<boolean> {
    return Promise.race([
      this.process(name).exited.then(() => true),
      Bun.sleep(withinMs).then(() => false),
    ]);
  }

  /** A daemon may have died at its system call already, or do so at this moment. */
  override async kill(...names: NodeName[]): Promise<void> {
    const running = names.filter((name) => this.isRunning(name));
    await Promise.all(
      running.map(async (name) => {
        const pid = await this.pidOf(name);
        if (isAlive(pid)) process.kill(pid, "SIGKILL");
        await this.process(name).exited;
      }),
    );
  }

  /** The process that last ran a step for the loop, if that is not the loop's own. */
  async killLoopStep(key: string): Promise<void> {
    const pid = Number(await readFile(this.path("a", "merge", `lock.${key}`), "utf8"));
    const steps = this.isRunning(LOOP) ? await childrenOf(this.process(LOOP).pid) : [];
    if (steps.includes(pid) && isAlive(pid)) process.kill(pid, "SIGKILL");
  }

  /** The loop and its steps, all in the same moment: they are a process group of their own. */
  async killLoop(): Promise<void> {
    if (!this.isRunning(LOOP)) return;
    process.kill(-this.process(LOOP).pid, "SIGKILL");
    await this.process(LOOP).exited;
  }

  async killAll(): Promise<void> {
    await Promise.all([this.killLoop(), this.kill(...NODES)]);
  }

  /** Ends every process in the order that loses nothing. */
  async stopAll(): Promise<void> {
    await this.stop(LOOP);
    await this.stop(...NODES);
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await this.killAll();
    await super[Symbol.asyncDispose]();
    await rm(dirname(this.bench.program[0] ?? ""), { recursive: true, force: true });
  }
}

/** A process that is about to be noticed as dead takes no words. */
async function say(child: Child, words: string): Promise<void> {
  try {
    child.stdin.write(words);
    await child.stdin.flush();
  } catch {
    await child.exited;
  }
}

const childrenOf = async (pid: number): Promise<number[]> =>
  (await readFile(`/proc/${pid}/task/${pid}/children`, "utf8").catch(() => ""))
    .split(" ")
    .filter(Boolean)
    .map(Number);
