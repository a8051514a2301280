/**
 * Flips single bits in the live bytes of a stopped node of a real cluster, and starts it again.
 * No answer may be wrong, no other node may suffer, `store check` must find every flip that the node
 * finds, and the node must return to health by itself or by the one command that it names.
 */

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { withDatabase } from "../../src/cmd/store/open.ts";
import { nextBelow, type Prng, prng } from "../../src/engine/base/prng.ts";
import { daemonEnvironment } from "../../src/engine/config/settings/start-options.ts";
import { encodeBundle } from "../../src/engine/log/format/entry.ts";
import { LARGE_BATCH_MIN } from "../../src/engine/log/merge/config.ts";
import { recoverJournal } from "../../src/engine/node/store/journal-files.ts";
import { digestSnapshot } from "../../src/engine/store/diff.ts";
import { eventually } from "../cluster/eventually.ts";
import { awaitBundleFormat } from "../cluster/log-format.ts";
import { type ReadyNode, statusOf, UpBench } from "../node/up-bench.ts";
import { liveBytesOf } from "./live-bytes.ts";

export type Flip = {
  readonly number: number;
  readonly seed: number;
  readonly part: "store" | "log" | "journal";
  /** For the leader, the whole cluster stops, so that it can lead again with its damage. */
  readonly role: "leader" | "follower";
};
export type FlipResult = Omit<Flip, "part"> & {
  readonly part: Flip["part"] | "mirror";
  readonly node: string;
  /** What the byte was for. */
  readonly kind: string;
  readonly outcome: "harmless" | "repaired itself" | "named the command" | "FAILED";
  readonly detail?: string;
};

/** Half in the store, and three in ten in the log. */
const PARTS = [
  "store",
  "log",
  "journal",
  "store",
  "log",
  "store",
  "store",
  "log",
  "store",
  "journal",
] as const;
const KEYS = 100;
const ENTRIES = 600;
const LOG_PATHS = ["tile/entries/000", "tile/entries/001", "tile/0/000", "tile/0/001"];
const WITHIN_MS = 120_000;
const STARTS_MAX = 3;
const ASK_MS = 15_000;

export const planFlips = (count: number, seed: number): Flip[] =>
  Array.from({ length: count }, (_, number) => ({
    number,
    seed: seed * 1_000 + number,
    part: PARTS[number % PARTS.length] as Flip["part"],
    role: (number + Math.floor(number / PARTS.length)) % 2 === 0 ? "follower" : "leader",
  }));

/** Goes on with a new cluster after a failure. */
export async function runFlips(
  program: readonly string[],
  flips: readonly Flip[],
  tell: (result: FlipResult) => void,
): Promise<void> {
  const merges = flips.some(({ part }) => part === "log");
  let failedStarts = 0;
  for (const left = [...flips]; left.length > 0;) {
    await using cluster = new FlipCluster(await UpBench.open(program), merges);
    try {
      await cluster.fill();
    } catch (error) {
      // No bit has been flipped yet. On an overloaded machine, a first start can time out.
      if (++failedStarts === STARTS_MAX) throw error;
      continue;
    }
    for (let flip = left.shift(); flip !== undefined; flip = left.shift()) {
      const result = await cluster.suffer(flip);
      tell(result);
      if (result.outcome === "FAILED") break;
    }
  }
}

/** Half of the flips fall on any live byte. The others first draw what the byte is for. */
function placeIn(dir: string, part: Flip["part"], rng: Prng) {
  const isAnywhere = nextBelow(rng, 2) === 0;
  if (part === "journal") {
    const { current, end } = recoverJournal(join(dir, "accepts"));
    const at = end - 1 - nextBelow(rng, isAnywhere ? end : Math.min(end, 256));
    return {
      path: join(dir, `accepts.${current}`),
      at,
      kind: isAnywhere ? "record" : "last records",
    };
  }
  const path = join(dir, part, "data.mdb");
  const all = liveBytesOf(readFileSync(path));
  const kinds = [...new Set(all.map(({ kind }) => kind))].sort();
  const wanted = kinds[nextBelow(rng, kinds.length)];
  const spans = all.filter(({ kind }) => isAnywhere || kind === wanted);
  let left = nextBelow(
    rng,
    spans.reduce((sum, { from, to }) => sum + to - from, 0),
  );
  for (const { kind, from, to } of spans) {
    if (left < to - from) return { path, at: from + left, kind };
    left -= to - from;
  }
  throw new Error(`${path} has no live bytes`);
}

type Running = { readonly child: Bun.Subprocess<"pipe", "ignore", "pipe">; said: string };
type Reply = { readonly status: number; readonly body: Buffer };

/** Status 0 if there is no whole answer. */
async function ask(url: string, init: RequestInit = {}): Promise<Reply> {
  try {
    const answer = await fetch(url, { ...init, signal: AbortSignal.timeout(ASK_MS) });
    return { status: answer.status, body: Buffer.from(await answer.arrayBuffer()) };
  } catch {
    return { status: 0, body: Buffer.alloc(0) };
  }
}

function must(isSo: boolean, otherwise: string): void {
  if (!isSo) throw new Error(otherwise);
}

const hasEnded = ({ child }: Running): boolean => (child.exitCode ?? child.signalCode) !== null;

class FlipCluster implements AsyncDisposable {
  private readonly bench: UpBench;
  private readonly merges: boolean;
  private nodes: readonly ReadyNode[] = [];
  private readonly running = new Map<ReadyNode, Running>();
  private readonly keys = new Map<string, string>();
  /** What never changes once it is served: by path below a node's log. */
  private readonly tiles = new Map<string, Buffer>();

  constructor(bench: UpBench, merges: boolean) {
    this.bench = bench;
    this.merges = merges;
  }

  async fill(): Promise<void> {
    const { child, ready } = await this.bench.up("--stdin", ...(this.merges ? [] : ["--no-merge"]));
    this.nodes = ready.nodes;
    const [first] = ready.nodes as [ReadyNode];
    const values = Array.from({ length: KEYS }, (_, n) =>
      `${n}-`.repeat(n % 40 ? 1 + (n % 20) : 1_500),
    );
    await Promise.all(values.map((value, n) => this.put(first, `key-${1_000 + n}`, value)));
    if (this.merges) {
      await awaitBundleFormat(this.bench, this.nodes);
      await this.addEntries(Array.from({ length: ENTRIES }, (_, n) => `entry ${n}`));
      for (const path of LOG_PATHS) {
        const asked = (): Promise<Reply> => ask(`${first.log}/${path}`);
        this.tiles.set(path, (await eventually(asked, ({ status }) => status === 200)).body);
      }
    }
    child.kill("SIGTERM");
    await child.exited;
    for (const node of this.nodes) this.start(node);
    await this.awaitHealth();
  }

  async suffer(flip: Flip): Promise<FlipResult> {
    const rng = prng(flip.seed);
    const facts = { ...flip, node: "", kind: "" };
    try {
      const victim = await this.choose(flip.role, rng);
      const stopped = flip.role === "leader" ? this.nodes : [victim];
      const owed = flip.part === "log" ? await this.addEverywhere(flip) : [];
      await Promise.all(stopped.map((node) => this.stop(node)));
      for (const each of this.running.values()) each.said = "";
      const { path, at, kind } = placeIn(victim.dir, flip.part, rng);
      Object.assign(facts, { node: victim.id, kind });
      const bytes = readFileSync(path);
      bytes[at] = (bytes[at] as number) ^ (1 << nextBelow(rng, 8));
      writeFileSync(path, bytes, { flag: "r+" });
      const check = await this.bench.run("debug", "store", "check", victim.dir);
      must([0, 7].includes(check.status), `store check ends with ${check.status}: ${check.stderr}`);
      for (const node of stopped) this.start(node);
      const outcome = await this.recover(victim, check.status === 7 ? check.stderr : null);
      await this.mustGoOn(victim, flip);
      await this.mustProve(victim, owed);
      must(outcome !== "harmless" || !this.saysDamage(victim), "store check missed the damage");
      return { ...facts, outcome };
    } catch (error) {
      const said = [...this.running].map(([{ id }, { said }]) => `${id}: ${said.slice(-1_500)}`);
      return { ...facts, outcome: "FAILED", detail: [String(error), ...said].join("\n") };
    }
  }

  private async choose(role: Flip["role"], rng: Prng): Promise<ReadyNode> {
    const leaderNow = async () =>
      (await statusOf(this.nodes[0] as ReadyNode))?.paxos.leader ?? null;
    const leader = await eventually(leaderNow, (id) => id !== null, WITHIN_MS);
    const fitting = this.nodes.filter(({ id }) => (id === leader) === (role === "leader"));
    return fitting[nextBelow(rng, fitting.length)] as ReadyNode;
  }

  /** Questions the node all the way back to health. `found` is what `store check` said. */
  private async recover(victim: ReadyNode, found: string | null): Promise<FlipResult["outcome"]> {
    let outcome: FlipResult["outcome"] = found === null ? "harmless" : "repaired itself";
    let [state, untilMs] = ["", performance.now() + WITHIN_MS];
    for (; ; await Bun.sleep(200)) {
      must(performance.now() < untilMs, `not healthy: ${state}; store check said: ${found}`);
      const running = this.running.get(victim) as Running;
      if (hasEnded(running)) {
        must(outcome === "repaired itself", `it ends, although it was ${outcome}`);
        await this.obey(running);
        outcome = "named the command";
        untilMs = performance.now() + WITHIN_MS;
        this.start(victim);
      }
      const isAnswered = await this.question(victim);
      state = `${(await ask(`${victim.admin}/health`)).body}, all answered: ${isAnswered}`;
      // After a repair that a silent peer held up, the next try may be minutes away.
      const [, named] =
        /"repair":"cairn (log scrub \w+ --repair)","isRepairing":false/.exec(state) ?? [];
      if (named !== undefined && performance.now() > untilMs - WITHIN_MS / 2) {
        const run = await this.bench.run(...named.split(" "), "--cluster", this.bench.data);
        if (run.status === 0) outcome = "named the command";
      }
      if (!isAnswered || !state.startsWith('{"ready":true,"missing":[]}')) continue;
      if (found === null) return outcome;
      const { status, stderr } = await this.bench.run("debug", "store", "check", victim.dir);
      if (status === 0) break;
      state = stderr;
    }
    must(
      outcome === "named the command" || this.saysDamage(victim),
      `it says nothing of: ${found}`,
    );
    return outcome;
  }

  private async obey(running: Running): Promise<void> {
    const { exitCode, signalCode } = running.child;
    must(exitCode === 7, `it ends with ${exitCode ?? signalCode}`);
    await eventually(
      () => running.said,
      (said) => said.includes("hint:"),
    );
    const [, command] = /^error\[.*run `cairn ([^`]+)`/m.exec(running.said) ?? [];
    must(command !== undefined, "it ends without naming a command");
    await this.awaitHealth(this.nodes.filter((node) => this.running.get(node) !== running));
    const run = await this.bench.run(...`${command} --yes --timeout 60s`.split(" "));
    must(run.status === 0, `${command}: ${run.stderr}`);
  }

  /** Throws at a wrong answer. Returns whether all were answered. */
  private async question(node: ReadyNode): Promise<boolean> {
    const isRight = async (url: string, right: (reply: Reply) => boolean, init?: RequestInit) => {
      const reply = await ask(url, init);
      if (reply.status === 0 || reply.status >= 500) return false;
      must(
        right(reply),
        `WRONG ANSWER from ${url}: ${reply.status} ${reply.body.subarray(0, 200)}`,
      );
      return true;
    };
    const names = [...this.keys.keys()].sort();
    const listed = ({ body }: Reply): string[] =>
      `${body}`
        .trim()
        .split("\n")
        .map((line) => (JSON.parse(line) as { key: string }).key);
    const answers: Promise<boolean>[] = [];
    for (const [path, bytes] of this.tiles)
      answers.push(isRight(`${node.log}/${path}`, ({ body }) => body.equals(bytes)));
    const list = isRight(`${node.admin}/kv/?prefix=`, (reply) => `${listed(reply)}` === `${names}`);
    if ((await Promise.all([list, ...answers]))[0] === false) return false;
    const ifAbsent = { method: "PUT", body: "overwritten", headers: { "if-none-match": "*" } };
    for (const [key, value] of this.keys) {
      const url = `${node.admin}/kv/${key}`;
      answers.push(isRight(url, ({ status, body }) => status === 200 && `${body}` === value));
      answers.push(isRight(url, ({ status }) => status === 412, ifAbsent));
    }
    return (await Promise.all(answers)).every(Boolean);
  }

  /** The cluster takes writes, the node votes, and all stores are equal and were never in doubt. */
  private async mustGoOn(victim: ReadyNode, { number, part }: Flip): Promise<void> {
    await this.awaitHealth();
    if (part === "log") await this.addEntries([`after flip ${number}`]);
    await this.put(victim, `after-${number % 20}`, `flip ${number}`);
    const digestOf = ({ dir }: ReadyNode): Promise<string> =>
      withDatabase(dir, "replicated", async ({ snapshot }) => digestSnapshot(snapshot).toHex());
    await eventually(
      () => Promise.all(this.nodes.map(digestOf)),
      (digests) => new Set(digests).size === 1,
      WITHIN_MS,
    );
    await eventually(
      async () =>
        `${(await ask(`${victim.admin}/metrics`)).body}`.match(/^cairn_paxos_voteless 0/m),
      (line) => line !== null,
    );
    for (const other of this.nodes.filter((node) => node !== victim))
      must(!this.saysDamage(other), `the damage has spread to ${other.id}`);
  }

  private saysDamage(node: ReadyNode): boolean {
    return /Z [A-Z]+ the \w+ is damaged|^error\[/m.test(this.running.get(node)?.said ?? "");
  }

  private async put(node: ReadyNode, key: string, value: string): Promise<void> {
    const asked = async (): Promise<number> =>
      (await ask(`${node.admin}/kv/${key}`, { method: "PUT", body: value })).status;
    await eventually(asked, (status) => status === 200, WITHIN_MS);
    this.keys.set(key, value);
  }

  private async addEntries(entries: readonly string[]): Promise<void> {
    const file = join(this.bench.folder, "entries");
    writeFileSync(file, `${entries.join("\n")}\n`);
    const words = `log add --lines ${file} --wait signed --timeout 120s --cluster ${this.bench.data}`;
    const { status, stderr } = await this.bench.run(...words.split(" "));
    must(status === 0, `the log is not signed: ${stderr}`);
  }

  /** Gives each node a large and a single add, so that a stop finds spares and waiting entries. */
  private async addEverywhere({ number }: Flip): Promise<string[]> {
    const add = async ({ id, log }: ReadyNode, count: number): Promise<string[]> => {
      const entries = Array.from({ length: count }, (_, n) => `${number} ${id} ${n} of ${count}`);
      const body = encodeBundle(entries.map((entry) => Buffer.from(entry)));
      const asked = (): Promise<Reply> => ask(`${log}/add-many`, { method: "POST", body });
      await eventually(asked, ({ status }) => status === 202, WITHIN_MS);
      return entries;
    };
    const adds = this.nodes.flatMap((node) => [add(node, LARGE_BATCH_MIN), add(node, 1)]);
    return (await Promise.all(adds)).flat();
  }

  private async mustProve({ log }: ReadyNode, entries: readonly string[]): Promise<void> {
    for (const entry of entries)
      await eventually(
        () => ask(`${log}/proof?hash=${Bun.SHA256.hash(`\0${entry}`, "hex")}`),
        ({ status }) => status === 200,
        WITHIN_MS,
        ({ status, body }) => `"${entry}" has a receipt and no proof: ${status} ${body}`,
      );
  }

  private async awaitHealth(nodes = this.nodes): Promise<void> {
    const healthOf = async ({ admin }: ReadyNode) => (await ask(`${admin}/health`)).status;
    await eventually(
      () => Promise.all(nodes.map(healthOf)),
      (statuses) => statuses.every((status) => status === 200),
      WITHIN_MS,
    );
  }

  private start(node: ReadyNode): void {
    const words = [
      "node",
      "run",
      "--dir",
      node.dir,
      "--stdin",
      ...(this.merges ? [] : ["--no-merge"]),
    ];
    const child = Bun.spawn([...this.bench.program, ...words], {
      stdin: "pipe",
      stdout: "ignore",
      stderr: "pipe",
      env: daemonEnvironment(),
    });
    const running = { child, said: "" };
    this.running.set(node, running);
    void (async () => {
      for await (const chunk of child.stderr) running.said += Buffer.from(chunk).toString();
    })();
  }

  private async stop(node: ReadyNode): Promise<void> {
    const child = this.running.get(node)?.child;
    if (child === undefined) return;
    child.kill("SIGTERM");
    const killer = setTimeout(() => child.kill("SIGKILL"), WITHIN_MS);
    await child.exited;
    clearTimeout(killer);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.nodes.map((node) => this.stop(node)));
    await this.bench[Symbol.asyncDispose]();
  }
}
