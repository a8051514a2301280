/**
 * A real cluster that is stopped in trouble, and a session of the REPL on its directories. Node c has
 * missed the work, and keeps its chunks and mirrors on a further disk.
 */
import { expect } from "bun:test";
import { appendFileSync, mkdirSync, readdirSync, readFileSync, statSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { nodeId } from "../../src/engine/base/ids.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import type { RealSim } from "../../src/engine/debugger/real/simulation.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { readMirror } from "../../src/engine/sim/volume/audit.ts";
import { areas, realWorldLine } from "../../src/repl/areas.ts";
import { killProcesses } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { UpBench } from "../node/up-bench.ts";
import { BLOCK } from "../volume/raw-nbd.ts";
import { VolumeCluster } from "../volume/volume-cluster.ts";

/** What `cairn status` and the REPL's `status` both say while c is down. */
export const TROUBLES = {
  laggard: "node c is down",
  merge: "the log cannot sign: backupquorum is 2, and only 1 of 2 secondaries are up",
  mirror: "volume disk is degraded: the mirror on c is stale",
  chunks: "S3 has 2 chunks with too few copies",
};
export type Trouble = keyof typeof TROUBLES;

/** What the user types to repair all of them. */
export const REPAIR = "start c; run 5s; merge run rounds=2; run 10s";

const KEYS = Array.from({ length: 10 }, (_, at) => `key${at}`);
/** More than a trim keeps. */
const VERSION_COUNT = 520;
const BLOCK_COUNT = 64;

export type Outcome = { keys: string[]; root: string; blocks: string };

export const noise = (bytes: number): Uint8Array => crypto.getRandomValues(new Uint8Array(bytes));
const digestOf = (bytes: Uint8Array): string => Bun.SHA256.hash(bytes, "hex");

export class TroubledCluster extends VolumeCluster {
  override runsMerge = true;
  protected override readonly upWords = [];
  private fileCount = 0;

  static async stoppedIn(troubles: readonly Trouble[]): Promise<TroubledCluster> {
    const cluster = new TroubledCluster();
    try {
      await cluster.begin();
      await killProcesses(await cluster.pidOf("c"));
      for (const trouble of troubles) await cluster.cause(trouble);
      await cluster.reports(troubles.map((trouble) => TROUBLES[trouble]));
      await killProcesses(await cluster.pidOf("a"), await cluster.pidOf("b"));
      await cluster.stopUp();
      return cluster;
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Waits until `cairn status` has a problem that begins with each text, or none without texts. */
  async reports(texts: readonly string[]): Promise<void> {
    await eventually(
      async () => {
        const answer = await fetch(`${this.admin("a")}/overview`);
        return ((await answer.json()) as { problems: string[] }).problems;
      },
      (problems) =>
        texts.length === 0
          ? problems.length === 0
          : texts.every((text) => problems.some((each) => each.startsWith(text))),
      90_000,
    );
  }

  /** Every name under the folder, with the content and the time of each file. */
  fingerprint(): Record<string, string> {
    const { data } = this.bench;
    return Object.fromEntries(
      readdirSync(data, { recursive: true, encoding: "utf8" }).map((name) => {
        const stat = statSync(join(data, name));
        const content = stat.isFile() ? Bun.hash(readFileSync(join(data, name))) : "";
        return [name, `${stat.mtimeMs} ${stat.mode} ${content}`];
      }),
    );
  }

  /** As this node serves them. */
  async outcome(id: string, logSize: number): Promise<Outcome> {
    const keys: string[] = [];
    for (const key of KEYS) keys.push(await (await fetch(`${this.admin(id)}/kv/${key}`)).text());
    const [, , root = ""] = await eventually(
      async () =>
        (await (await fetch(`http://${this.listen(id).log}/log/checkpoint`)).text()).split("\n"),
      ([, size]) => size === String(logSize),
    );
    const blocks = digestOf(await this.content(id, "disk", BLOCK_COUNT * BLOCK));
    return { keys, root: Uint8Array.fromBase64(root).toHex(), blocks };
  }

  private async begin(): Promise<void> {
    const bench = await UpBench.open();
    // Without a restart, since only a cluster's first leader trims at once.
    await createCluster(bench.data, { nodeCount: 3, knobs: { backupquorum: 2 } });
    const disk = join(bench.data, "disk-of-c");
    mkdirSync(disk);
    const data = `\n[data]\ndirs = [${JSON.stringify(disk)}]\nuseOwnDir = false\n`;
    appendFileSync(join(bench.data, "c", "config.toml"), data);
    await this.openIn(bench);
    await this.create("disk", 4 * 2 ** 20, "abc");
    await this.must("s3", "bucket", "create", "photos");
    await this.putKeys(KEYS.length);
    await this.writeBlocks(0);
    await this.putObject(60_000);
    await this.putObject(300_000);
    await this.must("log", "add", await this.file(noise(20)), "--wait", "signed");
    await this.reports([]);
  }

  private async cause(trouble: Trouble): Promise<void> {
    if (trouble === "mirror") await this.writeBlocks(8);
    if (trouble === "chunks") for (const bytes of [20_000, 600_000]) await this.putObject(bytes);
    if (trouble === "merge") {
      await this.must("log", "add", await this.file(noise(20)));
      const ordered = () => readFileSync(this.path("a", "merge", "position.b"), "utf8");
      await eventually(ordered, (line) => line.includes('"size":2'));
    }
    if (trouble !== "laggard") return;
    await this.putKeys(VERSION_COUNT);
    const trim = async () => (await this.run("debug", "paxos", "trim")).stdout;
    await eventually(trim, (text) => text.includes("trimmed ["), 90_000);
    await this.settled(["a", "b"]);
  }

  private async putKeys(count: number): Promise<void> {
    for (let at = 0; at < count; at++) {
      const url = `${this.admin("a")}/kv/${KEYS[at % KEYS.length]}`;
      const put = async () => (await fetch(url, { method: "PUT", body: `value${at}` })).status;
      await eventually(put, (status) => status === 200);
    }
  }

  /** A large write, which goes to an extent, and a small one, which stays in the journal. */
  private async writeBlocks(first: number): Promise<void> {
    using client = await this.attach("a", "disk");
    await client.write(first * BLOCK, noise(16 * BLOCK));
    await client.write((first + 40) * BLOCK, noise(BLOCK));
    await client.flush();
  }

  private async putObject(bytes: number): Promise<void> {
    const content = Buffer.concat(Array.from({ length: bytes / 20_000 }, () => noise(20_000)));
    await this.must("s3", "put", await this.file(content), `photos/of-${bytes}`);
  }

  private async file(content: Uint8Array): Promise<string> {
    const path = join(this.bench.folder, `file-${++this.fileCount}`);
    await writeFile(path, content);
    return path;
  }

  async must(...words: string[]): Promise<string> {
    const { stdout, stderr, status } = await this.run(...words);
    expect([status, stderr]).toEqual([0, expect.any(String)]);
    return stdout;
  }
}

export class RealSession {
  readonly files = new Map<string, string>();
  readonly greeting: string;
  private readonly scenario = new Scenario(areas, {
    keepsCheckpoints: true,
    files: {
      isFile: (path) => this.files.has(path),
      read: (path) => this.files.get(path) ?? "",
      write: (path, text) => void this.files.set(path, text),
    },
  });

  constructor(...words: string[]) {
    this.greeting = this.say(realWorldLine(words));
  }

  get sim(): RealSim {
    return this.scenario.open?.memory as RealSim;
  }

  say(line: string): string {
    return this.scenario.answer(parseCalls(line)).join("\n");
  }

  /** Fails on an error or a violation. */
  must(line: string): string {
    const answer = this.say(line);
    expect(answer).not.toContain("error[");
    return answer;
  }

  /** From this node's own store and mirror. */
  outcome(id: string): Outcome {
    const { scenario } = this.sim.volumes;
    const range = { first: 0, count: BLOCK_COUNT };
    const blocks = readMirror(scenario.cluster, scenario.volume("disk").map, nodeId(id), range);
    const valueAt = (key: string): string =>
      /: (\w+) of version/.exec(this.must(`kv get ${key} at=${id} local`))?.[1] ?? "";
    return {
      keys: KEYS.map(valueAt),
      root: /root (\w+)/.exec(this.must("status"))?.[1] ?? "",
      blocks: blocks === null ? "unreadable" : digestOf(blocks),
    };
  }
}
