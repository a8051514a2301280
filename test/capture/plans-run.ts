/**
 * The experiment `rehearsals`: draws plans, rehearses each, and then does it on real nodes. The nodes start
 * from settings, each has two data disks, and a witness cosigns their log.
 */
import { mkdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { nextBelow, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../cluster/eventually.ts";
import { SettingsCluster } from "../cluster/from-settings.ts";
import { NodeClients, ServiceLoad } from "../cluster/service-load.ts";

const NAMES = ["a", "b", "c"];
/** A service that is not back by then counts as down. */
const RETURN_MS = 40_000;
const SOLO_DATA = Buffer.alloc(4_096, "solo");

/** What may be wrong or unusual in a cluster before its plan. Most clusters have nothing. */
const TWISTS = [
  "none",
  "none",
  "none",
  "broken-config",
  "one-policy",
  "solo-volume",
  "solo-volume",
] as const;

/** The manual's procedures, and mistakes of a hurried operator. `x` and `y` are two nodes. */
const PROCEDURES: readonly ((x: string, y: string, disk: string) => string)[] = [
  (x) => `node drain ${x} --timeout 30s; restart ${x}; wait healthy`,
  (x, y) =>
    `node drain ${x} --timeout 30s; restart ${x}; node drain ${y} --timeout 30s; restart ${y}; wait healthy`,
  (x) => `crash ${x}; sleep 5s; start ${x}; wait healthy`,
  (x) => `lose-disk ${x}; start ${x}; wait healthy`,
  (x, y) => `lose-disk ${x}; start ${x}; wait healthy; lose-disk ${y}; start ${y}; wait healthy`,
  (x, _, disk) =>
    `data-disk ${x} ${disk} replace; sleep 3s; node use-disk ${x} ${disk}; wait healthy`,
  (x) => `stop ${x}; sleep 3s; start ${x}; wait healthy`,
  (x, y) => `crash ${x}; crash ${y}; sleep 2s; start ${x}; start ${y}; wait healthy`,
  (x) => `log promote ${x}`,
  (x) => `node zone ${x} rack-${x}`,
];
/** These leave the cluster smaller, so they end a plan. */
const ENDINGS: typeof PROCEDURES = [
  (x) => `crash ${x}`,
  () => "crash a",
  (x) => `node drain ${x} --timeout 30s; stop ${x}`,
  (x) => `node remove ${x} --timeout 30s`,
  (x, y) => `stop ${x}; node drain ${y} --timeout 5s; stop ${y}`,
  (x, y) => `lose-disk ${x}; lose-disk ${y}; start ${x}; start ${y}`,
  (x, _, disk) => `data-disk ${x} ${disk} replace; sleep 3s`,
];

export class PlanCluster extends SettingsCluster {
  private witness: Bun.Subprocess<"ignore", "pipe"> | null = null;
  private load: ServiceLoad;
  private hasSolo = false;

  file(name: string): string {
    return join(this.bench.folder, name);
  }

  disksOf(id: string): string[] {
    return [1, 2].map((number) => this.file(`${id}-disk${number}`));
  }

  async must(...words: string[]): Promise<string> {
    const { status, stdout, stderr } = await this.run(...words, "--yes");
    if (status !== 0) throw new Error(`${words.join(" ")}: ${stderr}${stdout}`);
    return stdout;
  }

  /** The policy needs the log's key, so the nodes start twice. */
  async prepare(twists: readonly string[], victim: string): Promise<void> {
    await this.reserve(NAMES);
    const data = "[data]\nuseOwnDir = false\n";
    for (const id of NAMES) writeFileSync(this.file(`${id}.toml`), data);
    await Promise.all(NAMES.map((id) => this.launch(id)));
    await this.formed(NAMES);
    await this.perform("wait healthy");
    await this.startWitness();
    const policy = `${data}[merge]\nwitnessPolicy = "${this.file("policy")}"\n`;
    for (const id of twists.includes("one-policy") ? ["a"] : NAMES)
      writeFileSync(this.file(`${id}.toml`), policy);
    await Promise.all(NAMES.map((id) => this.signal(id, "SIGKILL")));
    await Promise.all(NAMES.map((id) => this.launch(id)));
    await this.formed(NAMES);
    this.load = await ServiceLoad.prepare(this);
    this.load.objectBytes = 100_000;
    this.hasSolo = twists.includes("solo-volume");
    if (this.hasSolo) {
      await this.must("volume", "create", "solo", "--size", "1M", "--on", victim);
      using clients = new NodeClients(this, victim);
      using disk = await clients.attach("solo");
      await disk.write(0, SOLO_DATA);
      await disk.flush();
    }
    const trouble = await this.trouble();
    if (trouble !== null) throw new Error(`before the plan: ${trouble}`);
    await this.perform("wait healthy");
    if (twists.includes("broken-config"))
      writeFileSync(
        this.file(`${victim}.toml`),
        `${policy}[tls]\ncert = "/absent.crt"\nkey = "/absent.key"\n`,
      );
  }

  /** Does one step of a plan as an operator would. Throws if it is refused. */
  async perform(step: string): Promise<void> {
    const words = step.split(" ");
    const [verb, id, dir] = words;
    if (verb === "sleep") return Bun.sleep(Number.parseInt(id, 10) * 1_000);
    if (verb === "wait") {
      const status = () => Bun.sleep(500).then(() => this.run("status"));
      await eventually(
        status,
        (ran) => ran.status === 0,
        120_000,
        (ran) => ran.stdout,
      );
    } else if (verb === "crash") await this.signal(id, "SIGKILL");
    else if (verb === "stop" || verb === "restart") await this.signal(id, "SIGTERM");
    else if (verb === "lose-disk") {
      await this.loseDisk(id);
      for (const disk of this.disksOf(id)) rmSync(disk, { recursive: true });
    } else if (verb === "data-disk") {
      renameSync(dir, `${dir}-${Date.now()}`);
      mkdirSync(dir);
    } else if (verb !== "start") await this.must(...words);
    if (verb === "start" || verb === "restart") await this.launch(id);
    if (id === "remove" && this.isRunning(dir)) await this.signal(dir, "SIGKILL");
  }

  /** Null if every service takes writes, and has all that it acknowledged. */
  async trouble(): Promise<string | null> {
    const { load } = this;
    const via = NAMES.find((id) => this.isRunning(id));
    let last = "no answer";
    let isOver = false;
    const check = async (): Promise<string | null> => {
      // The load writes the same blocks again, so it first looks for those that it wrote before.
      const [lost] = await load.lost(via);
      if (lost !== undefined) return lost;
      load.errors.length = 0;
      await load.start(via).finally(() => load.stop());
      const [failure] = load.errors.length > 0 ? load.errors : await load.lost(via);
      if (failure !== undefined || !this.hasSolo) return failure ?? null;
      using clients = new NodeClients(this, via);
      using disk = await clients.attach("solo");
      return SOLO_DATA.equals(await disk.read(0, SOLO_DATA.length)) ? null : "solo has other data";
    };
    const retried = async (): Promise<void> => {
      for (; !isOver && last !== null; await Bun.sleep(500)) last = await check().catch(String);
    };
    await Promise.race([retried(), Bun.sleep(RETURN_MS)]);
    isOver = true;
    return last;
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    this.witness?.kill();
    await this.witness?.exited;
    await super[Symbol.asyncDispose]();
  }

  /** Returns once the process answers on its admin port. */
  private async launch(id: string): Promise<void> {
    for (const disk of this.disksOf(id)) mkdirSync(disk, { recursive: true });
    this.begin(id, NAMES, {
      config: this.file(`${id}.toml`),
      "data-dirs": this.disksOf(id).join(),
    });
    await eventually(
      () => this.probe(id, "/health"),
      ({ status }) => status > 0 || !this.isRunning(id),
    );
    if (!this.isRunning(id)) throw new Error(`${id} does not start`);
  }

  private async startWitness(): Promise<void> {
    const vkey = /LOG_VKEY='?([^'\s]+)/.exec(await this.must("env"))[1];
    const [port] = await findFreePorts(1);
    const words = [
      "witness",
      "run",
      "--dir",
      this.file("witness"),
      "--vkey",
      vkey,
      "--listen",
      `127.0.0.1:${port}`,
    ];
    this.witness = Bun.spawn([...this.bench.program, ...words], { stderr: "ignore" });
    const [line] = Buffer.from((await this.witness.stdout.getReader().read()).value)
      .toString()
      .split("\n");
    writeFileSync(this.file("policy"), `${line}\nquorum ${line.split(" ")[1]}\n`);
  }
}

async function comparePlan(seed: number): Promise<{ outcome: string; isRealOk: boolean }> {
  const random = prng(seed);
  const twist = pickRandom(random, TWISTS);
  const victim = pickRandom(random, NAMES);
  await using cluster = new PlanCluster();
  await cluster.prepare([twist], victim);
  const drawn = (among: typeof PROCEDURES): string => {
    const x = pickRandom(random, [victim, ...NAMES]);
    const y = pickRandom(
      random,
      NAMES.filter((id) => id !== x),
    );
    return pickRandom(random, among)(x, y, pickRandom(random, cluster.disksOf(x)));
  };
  const plan = [drawn(PROCEDURES), drawn(nextBelow(random, 2) === 0 ? PROCEDURES : ENDINGS)].join(
    "; ",
  );
  const ran = await cluster.run("rehearse", plan, "--runs", "3", "--json");
  const { outcome, refusals, unknowns } = JSON.parse(ran.stdout);
  if (outcome === undefined) throw new Error(`${plan}: ${ran.stderr}`);
  let real: string | null;
  try {
    for (const step of plan.split("; ")) await cluster.perform(step);
    real = await cluster.trouble();
  } catch (error) {
    real = String(error);
  }
  const reason = [...refusals.map(({ message }) => message), ...unknowns].join("; ");
  const lines = [
    `${seed} (${twist}, ${victim}): ${plan}`,
    `rehearsed: ${outcome} ${reason}`,
    `real: ${real ?? "ok"}`,
  ];
  console.error(
    lines
      .map((line) => line.replaceAll(cluster.file(""), "").replaceAll(/\s+/g, " ").slice(0, 900))
      .join("\n  "),
  );
  return { outcome, isRealOk: real === null };
}

export async function plansExperiment(count: number, firstSeed: number) {
  const ends = [];
  for (let seed = firstSeed; seed < firstSeed + count; seed++)
    ends.push({ seed, ...(await comparePlan(seed)) });
  const kinds = Map.groupBy(ends, ({ outcome, isRealOk }) => {
    if (outcome === "unknown") return "unknown";
    if (outcome === "ok") return isRealOk ? "rightly ok" : "wrongly ok";
    return isRealOk ? "false alarms" : "true alarms";
  });
  const says = [...kinds].map(
    ([kind, same]) => `${same.length} ${kind}: seeds ${same.map(({ seed }) => seed).join(" ")}`,
  );
  return { isOk: !kinds.has("wrongly ok"), says };
}
