/** `cairn up` as a process, of the source tree or compiled, in folders of its own, for the tests that watch it from outside. */
import { readdirSync, readFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { plainEnvironment } from "../../src/engine/os/self.ts";

export type ReadyNode = {
  id: string;
  pid: number;
  dir: string;
  admin: string;
  peer: string;
  s3: string;
  nbd: null;
  etcd: string;
  console: string;
  log: string;
};
export type Ready = {
  event: string;
  nodes: ReadyNode[];
  s3: { accessKey: string; secretKey: string; region: string };
  log: { origin: string; vkey: string };
};

/** The part of `/status` that tests look at. */
export type NodeStatus = {
  readonly pid: number;
  readonly paxos: {
    readonly leader: string | null;
    readonly epoch: number;
    readonly first: number;
    readonly last: number;
    readonly applied: number;
  };
  readonly sync: {
    readonly phase: string;
    readonly synchronizing: boolean;
    readonly provider: string | null;
  } | null;
};

export type Ran = { stdout: string; stderr: string; status: number };

const ROOT = join(import.meta.dir, "../..");
/** Words that start the program. */
export const COMPILED: readonly string[] = [join(ROOT, "dist/cairn")];

export class UpBench implements AsyncDisposable {
  readonly folder: string;
  readonly data: string;
  readonly program: readonly string[];
  private readonly children: Bun.Subprocess[] = [];

  private constructor(folder: string, program: readonly string[]) {
    this.folder = folder;
    this.data = join(folder, "data");
    this.program = program;
  }

  static async open(program: readonly string[] = COMPILED): Promise<UpBench> {
    return new UpBench(await mkdtemp(join(tmpdir(), "cairn-up-")), program);
  }

  get env(): Record<string, string | undefined> {
    const own = { XDG_STATE_HOME: join(this.folder, "state"), CAIRN_CLUSTER: undefined };
    return { ...plainEnvironment(), ...own };
  }

  spawn(...words: string[]): Bun.Subprocess<"pipe", "pipe", "pipe"> {
    const child = Bun.spawn([...this.program, ...words], {
      stdin: "pipe",
      stdout: "pipe",
      stderr: "pipe",
      env: this.env,
    });
    this.children.push(child);
    return child;
  }

  /** Runs a command to its end. */
  async run(...words: string[]): Promise<Ran> {
    const child = this.spawn(...words);
    const [stdout, stderr] = await Promise.all([
      new Response(child.stdout).text(),
      new Response(child.stderr).text(),
    ]);
    return { stdout, stderr, status: await child.exited };
  }

  /** Starts `up` on this bench's data folder and waits for its ready line. */
  async up(...words: string[]): Promise<{
    child: Bun.Subprocess<"pipe", "pipe", "pipe">;
    ready: Ready;
    line: string;
    errors: Promise<string>;
  }> {
    const child = this.spawn("up", "--data", this.data, ...words);
    const errors = new Response(child.stderr).text();
    const line = await firstLine(child.stdout);
    if (line === null) throw new Error(`up ended with ${await child.exited}: ${await errors}`);
    return { child, ready: JSON.parse(line) as Ready, line, errors };
  }

  /** How the replicated stores of each two nodes differ: empty where all are equal. */
  async differences(nodes: readonly ReadyNode[]): Promise<string[]> {
    const found: string[] = [];
    for (const [at, left] of nodes.entries())
      for (const right of nodes.slice(at + 1)) {
        const { stdout, stderr, status } = await this.run(
          "debug",
          "store",
          "diff",
          left.dir,
          right.dir,
          "--db",
          "replicated",
        );
        if (status !== 0 || !stdout.includes("equal"))
          found.push(`${left.id} ${right.id}: ${stdout}${stderr}`);
      }
    return found;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of this.children) {
      if (child.exitCode === null && child.signalCode === null) child.kill("SIGTERM");
      await child.exited;
    }
    await rm(this.folder, { recursive: true, force: true });
  }
}

async function firstLine(stream: ReadableStream<Uint8Array>): Promise<string | null> {
  const decoder = new TextDecoder();
  let text = "";
  const reader = stream.getReader();
  while (!text.includes("\n")) {
    const { value, done } = await reader.read();
    if (done) return null;
    text += decoder.decode(value, { stream: true });
  }
  reader.releaseLock();
  return text.slice(0, text.indexOf("\n"));
}

/** Null where nobody answers. */
export async function statusOf({ admin }: ReadyNode): Promise<NodeStatus | null> {
  const answer = await fetch(`${admin}/status`).catch(() => null);
  return answer === null ? null : ((await answer.json()) as NodeStatus);
}

/** The HTTP status of `/health`; 0 where nobody answers. */
export const healthOf = async ({ admin }: Pick<ReadyNode, "admin">): Promise<number> =>
  (await fetch(`${admin}/health`).catch(() => ({ status: 0 }))).status;

export const isAlive = (pid: number): boolean => {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
};

/** The processes with the word in their command lines, where the kernel lists them: words of a command are told apart by NULs. */
export const processesOf = (word: string): string[] =>
  readdirSync("/proc").filter((pid) => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, "utf8").includes(word);
    } catch {
      return false; // no process, or one that just ended
    }
  });
