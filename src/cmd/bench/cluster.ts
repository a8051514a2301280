/**
 * A benchmark's private cluster: this program's `up` in a fresh directory. It is observed only from
 * outside, through the primary's hand-over files and the checkpoints that the frontends serve. The
 * nodes are tied to a pipe, so they exit however the benchmark ends.
 */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { tryJsonObject } from "../../engine/base/json-text.ts";
import { plainEnvironment, selfCommand } from "../../engine/os/self.ts";
import { readTextOrNull } from "../../engine/store/os/file-system.ts";

export type BenchNode = {
  readonly id: string;
  readonly pid: number;
  readonly dir: string;
  readonly admin: string;
  readonly log: string;
  readonly nbd: string;
};
/** How many entries have passed each stage of the merge. A stage on several nodes counts its slowest node. */
export type BenchLogSizes = {
  readonly sequenced: number;
  readonly verified: number;
  readonly signed: number;
  readonly published: number;
};

const NODES = 3;
/** `up` must stop its nodes within this time, or it is killed. */
const STOP_MS = 20_000;
const ASK_MS = 10_000;

export class BenchCluster implements AsyncDisposable {
  readonly pid: number;
  readonly vkey: string;
  /** The first node is the log's primary. */
  readonly nodes: readonly BenchNode[];
  private readonly folder: string;
  private readonly child: Bun.Subprocess<"pipe", "pipe", "inherit">;
  private isStopped = false;

  private constructor(
    folder: string,
    child: Bun.Subprocess<"pipe", "pipe", "inherit">,
    { nodes, log }: Ready,
  ) {
    this.folder = folder;
    this.child = child;
    this.pid = child.pid;
    this.nodes = nodes;
    this.vkey = log.vkey;
  }

  /** Starts a cluster with an empty log and store. `words` are extra options for `up`. */
  static start(...words: readonly string[]): Promise<BenchCluster> {
    return BenchCluster.startFrom(undefined, ...words);
  }

  /** The same, with a copy of the stopped cluster in the directory `from`, if one is given. */
  static async startFrom(
    from: string | undefined,
    ...words: readonly string[]
  ): Promise<BenchCluster> {
    const folder = await mkdtemp(join(tmpdir(), "cairn-bench-"));
    if (from !== undefined) await copyCluster(from, folder);
    const up = [
      "up",
      "--data",
      join(folder, "data"),
      "--nodes",
      String(NODES),
      ...words,
      "--log-level=warn",
      "--stdin",
      "--json",
    ];
    const env = { ...plainEnvironment(), XDG_STATE_HOME: join(folder, "state") };
    const child = Bun.spawn(selfCommand(...up), {
      stdin: "pipe",
      stdout: "pipe",
      stderr: "inherit",
      env,
    });
    const ready = parseReady(await firstLine(child.stdout));
    if (ready !== null) return new BenchCluster(folder, child, ready);
    child.kill("SIGTERM");
    await child.exited;
    await rm(folder, { recursive: true, force: true });
    throw new EngineError(
      "UNAVAILABLE",
      `the benchmark cluster did not start: up exited with ${child.exitCode ?? child.signalCode}`,
    );
  }

  /** Reads the log's progress from the primary's files and the frontends' checkpoints. */
  async reached(): Promise<BenchLogSizes> {
    const [primary, ...secondaries] = this.nodes as readonly [BenchNode, ...BenchNode[]];
    const sizeIn = (file: string): number =>
      sizeOf(readTextOrNull(join(primary.dir, "merge", file)) ?? "{}");
    return {
      sequenced: sizeIn("currentsize"),
      verified: Math.min(...secondaries.map(({ id }) => sizeIn(`position.${id}`))),
      signed: sizeIn("sth"),
      published: Math.min(...(await Promise.all(this.nodes.map(publishedSize)))),
    };
  }

  /** The reason why the log's signer has halted, or "not latched" if it has not. */
  latched(): string {
    return (
      readTextOrNull(join(this.nodes[0]?.dir ?? "", "merge", "latch"))?.trim() ?? "not latched"
    );
  }

  /** Stops the processes. The directories remain until the cluster is disposed of. */
  async stop(): Promise<void> {
    if (this.isStopped) return;
    this.isStopped = true;
    this.child.kill("SIGTERM");
    const killer = setTimeout(() => this.child.kill("SIGKILL"), STOP_MS);
    await this.child.exited;
    clearTimeout(killer);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
    await rm(this.folder, { recursive: true, force: true });
  }
}

/** Copies a cluster into the folder, or removes the folder and throws BAD_OPTION. `cp` keeps the holes of sparse files. */
async function copyCluster(from: string, folder: string): Promise<void> {
  const copy = ["cp", "-a", "--", `${from}/.`, join(folder, "data")];
  const child = Bun.spawn(copy, { stdin: "ignore", stdout: "ignore", stderr: "pipe" });
  const reason = await child.stderr.text();
  if ((await child.exited) === 0) return;
  await rm(folder, { recursive: true, force: true });
  throw new EngineError("BAD_OPTION", `--from ${from}: ${reason.trim()}`);
}

type Ready = { readonly nodes: readonly BenchNode[]; readonly log: { readonly vkey: string } };

function parseReady(line: string): Ready | null {
  const value = tryJsonObject(line); // This program wrote it, and any error is on stderr.
  return value?.["event"] === "ready" ? (value as Ready) : null;
}

async function firstLine(stream: ReadableStream<Uint8Array>): Promise<string> {
  const decoder = new TextDecoder();
  let text = "";
  for await (const chunk of stream) {
    text += decoder.decode(chunk, { stream: true });
    if (text.includes("\n")) break;
  }
  return text.slice(0, text.indexOf("\n") + 1);
}

function sizeOf(line: string): number {
  const { size } = JSON.parse(line) as { readonly size?: unknown };
  return typeof size === "number" ? size : 0;
}

/** The size in the node's checkpoint, which is its second line. */
async function publishedSize({ log }: BenchNode): Promise<number> {
  const answer = await fetch(`${log}/checkpoint`, { signal: AbortSignal.timeout(ASK_MS) });
  const size = Number((await answer.text()).split("\n")[1]);
  return Number.isNaN(size) ? 0 : size;
}
