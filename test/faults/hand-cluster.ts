/**
 * A cluster of the compiled program with the merge's steps run by hand, as a shell script would: each call is a process,
 * and what it printed and its exit status are all that is looked at.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { COMPILED, healthOf } from "../node/up-bench.ts";

export type Step = {
  readonly step: string;
  readonly target?: string;
  readonly changed: boolean;
  readonly counts: Record<string, number>;
  readonly notes: readonly string[];
};
export type Said = {
  readonly status: number;
  /** Code of the error it ended with; empty where it ended well. */
  readonly code: string;
  readonly message: string;
  readonly steps: readonly Step[];
  readonly stdout: string;
  readonly stderr: string;
};

/** On a busy machine a frontend may not be done when a run of dist ends: the next run brings it the rest. */
const DIST_TRIES_MAX = 20;

const ADD_MS_MAX = 30_000;

function accepts(endpoint: string): Promise<boolean> {
  const { hostname, port } = new URL(`tcp://${endpoint}`);
  return new Promise((resolve) => {
    const socket = connect(Number(port), hostname, () => {
      socket.destroy();
      resolve(true);
    }).on("error", () => resolve(false));
  });
}

export class HandCluster extends Cluster {
  static open(...words: string[]): Promise<HandCluster> {
    return new HandCluster().open(words);
  }

  /** A command on this cluster. */
  async cairn(...words: string[]): Promise<Said> {
    const { stdout, stderr, status } = await this.run(...words, "--json");
    return said(stdout, stderr, status);
  }

  merge(...words: string[]): Promise<Said> {
    return this.step("a", ...words);
  }

  /** A step in the folder of a node, the primary or not. */
  async step(name: string, ...words: string[]): Promise<Said> {
    const { stdout, stderr, status } = await this.bench.run(
      "merge",
      ...words,
      "--dir",
      this.node(name).dir,
      "--json",
    );
    return said(stdout, stderr, status);
  }

  /** Fetch, backup, dist, and all of them well; dist again while a frontend is owed the head. */
  async round(): Promise<void> {
    const run = async (words: string): Promise<Step | undefined> => {
      const { status, stdout, stderr, steps } = await this.merge(words);
      if (status !== 0) throw new Error(`merge ${words}: ${status}\n${stdout}${stderr}`);
      return steps.at(-1);
    };
    await run("fetch");
    await run("backup");
    for (
      let tries = 0, last = await run("dist");
      last?.counts["published"] !== last?.counts["frontends"];
      last = await run("dist")
    )
      if (++tries > DIST_TRIES_MAX) throw new Error(`merge dist: ${JSON.stringify(last)}`);
  }

  /** Each is acknowledged; as a client should, it asks again where too few nodes were quick enough to promise. */
  async add(name: string, ...entries: string[]): Promise<void> {
    for (const body of entries) {
      const add = async (): Promise<[number, string]> => {
        const answer = await fetch(`${this.node(name).log}/add`, { method: "POST", body });
        return [answer.status, await answer.text()];
      };
      const [status, text] = await eventually(add, ([each]) => each !== 503, ADD_MS_MAX);
      if (status !== 202) throw new Error(`add to ${name}: ${status} ${text}`);
    }
  }

  /** Of the head that a frontend serves. */
  async served(name: string): Promise<number> {
    return Number((await (await fetch(`${this.node(name).log}/checkpoint`)).text()).split("\n")[1]);
  }

  /** Stops all, does something to the folders, starts all again. */
  async whileDown(action: () => Promise<void> | void): Promise<void> {
    await this.stopUp();
    await action();
    await this.startUp();
  }

  /** Kills one daemon, does something to its folder, starts it again. `listens`: a node that its leader cannot reach runs, and is not ready. */
  async whileNodeIsDown(
    name: string,
    action: () => Promise<void> | void,
    until: "ready" | "listens" = "ready",
  ): Promise<void> {
    await this.kill(name);
    await action();
    this.launch(name);
    const node = this.node(name);
    await eventually(
      () => healthOf(node),
      (status) => status === 200 || (until === "listens" && status === 503),
    );
    // The admin port answers before the peer port is open.
    if (until === "listens") await eventually(() => accepts(node.peer), Boolean);
  }

  /** Runs with a hand-over file changed, and puts it back. */
  async withFile<T>(
    name: string,
    file: string,
    change: (text: string) => string,
    run: () => Promise<T>,
  ): Promise<T> {
    const path = this.path(name, file);
    const text = readFileSync(path, "utf8");
    writeFileSync(path, change(text));
    try {
      return await run();
    } finally {
      writeFileSync(path, text);
    }
  }

  /** As a shell runs it: with what follows the command, such as a closed stdin. */
  async shell(line: string): Promise<Said> {
    const env = {
      ...this.bench.env,
      CAIRN_CLUSTER: this.bench.data,
      CAIRN: COMPILED[0],
      DIR: this.node("a").dir,
    };
    const child = Bun.spawn(["/bin/sh", "-c", line], {
      stdin: "ignore",
      stdout: "pipe",
      stderr: "pipe",
      env,
    });
    const [stdout, stderr, status] = await Promise.all([
      child.stdout.text(),
      child.stderr.text(),
      child.exited,
    ]);
    return said(stdout, stderr, status);
  }
}

function said(stdout: string, stderr: string, status: number): Said {
  const rows = stdout
    .split("\n")
    .flatMap((line) => (line.startsWith("{") ? [JSON.parse(line) as Record<string, unknown>] : []));
  const error = rows.at(-1)?.["error"] as { code: string; message?: string } | undefined;
  const last = /error\[(\w+)\]: (.*)/.exec(stderr);
  return {
    status,
    code: error?.code ?? last?.[1] ?? "",
    message: error?.message ?? last?.[2] ?? "",
    steps: rows.filter((row) => "step" in row) as unknown as Step[],
    stdout,
    stderr,
  };
}
