/**
 * Two litewitness instances cosign a real cluster's log, through kills, a restart, a promotion and a
 * restore. Cairn and torchwood both verify the proofs. The tests share one cluster and run in order.
 * Our own witness cosigns that log too, and one of Tessera's.
 */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { WitnessRecord } from "../../src/engine/log/merge/publish/witness-file.ts";
import { type Ended, shell } from "../cli/run-cairn.ts";
import { eventually } from "../cluster/eventually.ts";
import { seedOf } from "../log/format/note-vectors.ts";
import { LOG_VKEY, ORIGIN } from "../log/witness/histories.ts";
import { startWitness } from "../log/witness/process.ts";
import { type Ready, UpBench } from "../node/up-bench.ts";
import { Litewitness, lacksLitewitness } from "./litewitness.ts";

setDefaultTimeout(180_000);
const WAIT_MS = 90_000;

let bench: UpBench;
let cluster: Bun.Subprocess;
let ready: Ready;
let w1: Litewitness;
let w2: Litewitness;
let size = 0;

const run = (line: string, data = bench.data): Promise<Ended> =>
  shell(line, {
    folder: bench.folder,
    env: { CAIRN_CLUSTER: data, CAIRN_BACKUP_PASSPHRASE: "a long passphrase" },
  });

async function ok(line: string, data = bench.data): Promise<string> {
  const { status, stdout, stderr } = await run(line, data);
  expect([stdout + stderr, status]).toEqual([stdout + stderr, 0]);
  return stdout;
}

const policyOf = (rule: string): string =>
  `log ${ready.log.vkey}\n${w1.line}${w2.line}group both ${rule} w1 w2\nquorum both\n`;

function givePolicy(dir: string, rule: string): void {
  writeFileSync(join(dir, "new.policy"), policyOf(rule));
  renameSync(join(dir, "new.policy"), join(dir, "witness.policy"));
}

function giveSetting(dir: string, more = ""): void {
  const path = join(dir, "config.toml");
  const lines = `[merge]\nwitnessPolicy = "witness.policy"\n${more}`;
  writeFileSync(path, readFileSync(path, "utf8").replace("[merge]\n", lines));
}

async function restart(): Promise<void> {
  cluster.kill("SIGTERM");
  await cluster.exited;
  ({ child: cluster, ready } = await bench.up());
}

async function grow(count: number, wait = "--wait signed"): Promise<void> {
  await ok(`seq ${size + 1} ${size + count} | cairn log add --lines - ${wait} --timeout 1m`);
  size += count;
}

type Merge = { signedSize: number; witnesses?: WitnessRecord[]; withheld?: string };
const mergeWhen = (isWanted: (merge: Merge) => boolean, data = bench.data): Promise<Merge> =>
  eventually(
    async () => JSON.parse((await run("cairn log status --json", data)).stdout || "{}").merge,
    (merge) => Boolean(merge) && isWanted(merge),
    WAIT_MS,
  );

const checkpoints = (): Promise<string[]> =>
  Promise.all(ready.nodes.map(async ({ log }) => (await fetch(`${log}/checkpoint`)).text()));

/** Every frontend serves the whole log with these cosignatures. */
async function served(...witnesses: Litewitness[]): Promise<void> {
  const parts = [`\n${size}\n`, ...witnesses.map(({ name }) => `— example.org/${name} `)];
  const hasAll = (note: string): boolean => parts.every((part) => note.includes(part));
  await eventually(checkpoints, (notes) => notes.every(hasAll), WAIT_MS);
}

/** The exit statuses of Cairn's verifier and of torchwood's, for the newest entry. */
async function verdicts(rule: "any" | "all"): Promise<number[]> {
  writeFileSync(join(bench.folder, "policy"), policyOf(rule));
  await ok(`printf ${size} > entry; rm -f proof; cairn log proof ${size - 1} -o proof`);
  const own = await run("cairn log verify proof --entry entry --policy policy");
  return [own.status, (await run("./proofcheck policy proof entry")).status];
}

describe.skipIf(lacksLitewitness)("witnesses (needs litewitness, ssh-agent and Go)", () => {
  beforeAll(async () => {
    bench = await UpBench.open();
    [w1, w2] = [new Litewitness(bench.folder, "w1"), new Litewitness(bench.folder, "w2")];
    const build = ["go", "build", "-o", bench.folder, "./cmd/proofcheck", "./cmd/witnessed"];
    const built = Bun.spawn(build, { cwd: import.meta.dir }).exited;
    ({ child: cluster, ready } = await bench.up());
    await Promise.all([w1.open(), w2.open()]);
    expect(await built).toBe(0);
  });
  afterAll(async () => {
    for (const each of [w1, w2, bench]) await each[Symbol.asyncDispose]();
  });

  test("an idle log gets its cosignatures once the witnesses know it, also in a static copy", async () => {
    await grow(300);
    expect(await verdicts("any")).toEqual([7, 1]);
    givePolicy(join(bench.data, "a"), "any");
    giveSetting(join(bench.data, "a"), `publish = ["dir:${bench.folder}/copy"]\n`);
    await restart();
    const { witnesses } = await mergeWhen(({ withheld }) => withheld !== undefined);
    expect(witnesses?.[0]?.error).toEndWith("knows this log's key: HTTP 403 unknown log");
    for (const each of [w1, w2]) each.learn(ready.log);
    await served(w1, w2);
    expect(await verdicts("all")).toEqual([0, 0]);
    const verifyCopy = () => run("cairn log verify copy --policy policy");
    await eventually(verifyCopy, ({ status }) => status === 0, WAIT_MS);
  });

  test("one is killed and returns, while the log goes on", async () => {
    await w2.kill();
    for (const count of [1, 700, 3]) await grow(count);
    await served(w1);
    expect(await verdicts("any")).toEqual([0, 0]);
    expect(await verdicts("all")).toEqual([7, 1]);
    await mergeWhen(({ witnesses }) => witnesses?.[1]?.error !== null);
    expect((await run("cairn status")).stdout).toContain("the witness w2 does not cosign");
    await ok("cairn backup create --init --to dir:backups");
    await w2.start();
    await served(w1, w2);
    expect([w1.size, w2.size]).toEqual([size, size]);
    expect(await verdicts("all")).toEqual([0, 0]);
  });

  test("without the quorum, receipts are given and nothing is published, also after a restart", async () => {
    const before = await checkpoints();
    givePolicy(join(bench.data, "a"), "all");
    await w1.kill();
    await grow(5, "");
    await restart();
    await grow(5, "");
    const missing = "too few witnesses have cosigned; missing: w1";
    await mergeWhen(({ signedSize, withheld }) => signedSize === size && withheld === missing);
    await eventually(
      () => w2.size,
      (its) => its === size,
      WAIT_MS,
    );
    expect(await checkpoints()).toEqual(before);
    for (const command of ["status", "doctor", "log status"])
      expect((await run(`cairn ${command}`)).stdout).toContain(missing);
    const metrics = await (await fetch(`${ready.nodes[0]?.admin}/metrics`)).text();
    expect(metrics).toContain("cairn_log_withheld 1\n");
    expect(metrics).toContain('cairn_log_witness_failing{witness="w1"} 1\n');
    expect(metrics).toContain('cairn_log_witness_failing{witness="w2"} 0\n');
    await w1.start();
    await served(w1, w2);
    await mergeWhen(({ withheld }) => withheld === undefined);
  });

  test("a secondary is promoted only with the policy, and finds out where the witnesses are", async () => {
    const promote = `cairn log promote b --key ${bench.data}/a/log.key --yes`;
    const dir = join(bench.data, "b");
    expect((await run(promote)).stderr).toContain("b has no merge.witnessPolicy");
    giveSetting(dir);
    expect((await run(promote)).stderr).toContain(join(dir, "witness.policy"));
    givePolicy(dir, "all");
    await ok(promote);
    await grow(2);
    await served(w1, w2);
    expect(await verdicts("all")).toEqual([0, 0]);
  });

  test("a primary that loses its policy file publishes nothing until it is back", async () => {
    const [dir, before] = [join(bench.data, "b"), await checkpoints()];
    rmSync(join(dir, "witness.policy"));
    await grow(1, "");
    const { withheld } = await mergeWhen((each) => each.signedSize === size && !!each.withheld);
    expect(withheld).toStartWith("merge.witnessPolicy: ENOENT");
    expect(await checkpoints()).toEqual(before);
    givePolicy(dir, "all");
    await served(w1, w2);
  });

  test("`cairn witness` cosigns beside them, with the policy line that it prints", async () => {
    await using own = await startWitness(join(bench.folder, "own"), ready.log.vkey);
    const [dir, name] = [join(bench.data, "b"), own.line.split(" ")[1]];
    const policy = policyOf("all").replace(/group.*/, `${own.line}\n$& ${name}`);
    writeFileSync(join(bench.folder, "three"), policy);
    await ok(`cp three ${dir}/new.policy && mv ${dir}/new.policy ${dir}/witness.policy`);
    for (const count of [1, 4]) await grow(count);
    await served(w1, w2);
    expect(await verdicts("all")).toEqual([0, 0]);
    await ok("cairn log verify proof --entry entry --policy three");
    await ok("./proofcheck three proof entry");
    givePolicy(dir, "all");
  });

  test("Tessera gets cosignatures from `cairn witness`, also after both have restarted", async () => {
    const key = Uint8Array.of(1, ...seedOf(1)).toBase64();
    const signer = `PRIVATE+KEY+${ORIGIN}+${LOG_VKEY.split("+")[1]}+${key}`;
    for (const grown of [3, 6]) {
      await using own = await startWitness(join(bench.folder, "for-tessera"), LOG_VKEY);
      writeFileSync(join(bench.folder, "one"), `${own.line}\nquorum ${own.line.split(" ")[1]}\n`);
      expect(await ok(`./witnessed -entries 3 tessera ${signer} one`)).toContain(`\n${grown}\n`);
      await ok(`cairn log verify tessera --vkey ${LOG_VKEY} --cosigner ${own.vkey}`);
    }
  });

  test("a new member and a node's backup get the policy file", async () => {
    await ok("cairn node backup b --to copy-of-b && cairn node add d --yes");
    const read = (dir: string): string => readFileSync(join(dir, "witness.policy"), "utf8");
    expect(read(join(bench.folder, "copy-of-b"))).toBe(policyOf("all"));
    expect(read(join(bench.data, "d"))).toBe(policyOf("all"));
  });

  test("a restored cluster has the policy but leaves the witnesses alone; they refuse its history", async () => {
    const data = join(bench.folder, "restored");
    const { stderr } = await run(
      `cairn backup restore --from dir:backups --dir ${data} --nodes 1 --accept-fork`,
    );
    expect(stderr).toContain("wait for `cairn backup take-over`");
    expect(readFileSync(join(data, "a", "witness.policy"), "utf8")).toBe(policyOf("any"));
    expect(readFileSync(join(data, "a", "config.toml"), "utf8")).not.toContain("witnessPolicy");
    // The old cluster runs, so only an edit by hand lets this trial reach the witnesses.
    const config = join(data, "a", "config.toml");
    writeFileSync(config, readFileSync(config, "utf8").replace("trial = true\n", ""));
    giveSetting(join(data, "a"));
    bench.spawn("up", "--data", data);
    const says = (text: string) => (merge: Merge) =>
      merge.withheld !== undefined &&
      merge.witnesses?.every(({ error }) => error === text) === true;
    await mergeWhen(says(`it has cosigned size ${size}, more than this log has`), data);
    await ok("seq 5000 5100 | cairn log add --lines -", data);
    await mergeWhen(says(`it has cosigned another history of size ${size}`), data);
    expect([w1.size, w2.size]).toEqual([size, size]);
  });
});
