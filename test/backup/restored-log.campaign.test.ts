/**
 * A cluster with a real litewitness and a published copy is lost, and restored with `--log-from` and
 * then with `--new-log`. The tests run in order.
 */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { BINARY, type Ended, shell } from "../cli/run-cairn.ts";
import { eventually } from "../cluster/eventually.ts";
import { Litewitness, lacksLitewitness } from "../interop/litewitness.ts";
import { type Ready, UpBench } from "../node/up-bench.ts";
import { PASSPHRASE } from "./backups.ts";

setDefaultTimeout(300_000);
const WAIT_MS = 90_000;
const ENV = { CAIRN_BACKUP_PASSPHRASE: PASSPHRASE };
const RESTORE = "backup restore --from dir:backups --json";

let bench: UpBench;
let witness: Litewitness;
let cluster: Bun.Subprocess;
let ready: Ready;
let oldKey: string;
let oldSize: number;

const run = (line: string): Promise<Ended> =>
  shell(`set -e; ${line}`, { folder: bench.folder, env: { ...ENV, CAIRN_CLUSTER: bench.data } });

async function ok(line: string): Promise<string> {
  const { status, stdout, stderr } = await run(line);
  expect([stdout + stderr, status]).toEqual([stdout + stderr, 0]);
  return stdout;
}

async function stop(): Promise<void> {
  cluster.kill("SIGTERM");
  await cluster.exited;
}

async function start(vkey: string, target: string): Promise<void> {
  const policy = join(bench.folder, "policy");
  writeFileSync(policy, `log ${vkey}\n${witness.line}quorum w\n`);
  const path = join(bench.data, "a", "config.toml");
  const lines = `[merge]\nwitnessPolicy = "${policy}"\npublish = ["dir:${bench.folder}/${target}"]\n`;
  writeFileSync(path, readFileSync(path, "utf8").replace("[merge]\n", lines));
  if (readFileSync(path, "utf8").includes("trial = true"))
    await ok("cairn up --data data --run 'cairn backup take-over --yes'");
  ({ child: cluster, ready } = await bench.up());
}

const verify = (key: string, trust: string): string =>
  `echo ${key} | cairn s3 verify ${key}.proof --object - ${trust}`;
const prove = (key: string): Promise<string> =>
  ok(`cairn s3 proof docs/${key} -o ${key}.proof --timeout 1m; ${verify(key, "--policy policy")}`);

async function put(key: string): Promise<void> {
  await ok(`echo ${key} | cairn s3 put - docs/${key}`);
  await prove(key);
}

const add = (from: number, to: number): Promise<string> =>
  ok(`seq -f %05000g ${from} ${to} | cairn log add --lines - --wait signed --timeout 1m`);
const auditOf = (bucket: string): string =>
  `cairn s3 audit ${bucket} --policy policy --state ${bucket}.state --deep --json --timeout 1m`;

/** Returns the findings about objects and the log, after it has accepted all. */
async function acceptedFindings(): Promise<string[]> {
  const { status, stdout } = await eventually(
    () => run(auditOf("docs")),
    ({ stdout }) => JSON.parse(stdout).obstacles?.length === 0,
    WAIT_MS,
  );
  expect(status).toBe(7);
  const report: { acceptCode: string; findings: { kind: string; key?: string }[] } =
    JSON.parse(stdout);
  await ok(`${auditOf("docs")} --accept ${report.acceptCode}; ${auditOf("docs")}`);
  return report.findings
    .filter(({ kind, key }) => key !== undefined || kind === "log")
    .map(({ kind, key = "" }) => `${kind} ${key}`.trim())
    .sort();
}

/** The log's size, once the copy has reached it. */
async function publishedSize(target: string): Promise<number> {
  const size = Number(await ok("cairn log checkpoint | sed -n 2p"));
  await eventually(
    () => run(`sed -n 2p ${target}/checkpoint`),
    ({ stdout }) => Number(stdout) >= size,
    WAIT_MS,
  );
  return size;
}

describe.skipIf(lacksLitewitness)("a restored log (needs litewitness, ssh-agent and Go)", () => {
  beforeAll(async () => {
    bench = await UpBench.open();
    witness = new Litewitness(bench.folder, "w");
    await witness.open();
    ({ child: cluster, ready } = await bench.up("--volume", "data=1M"));
    oldKey = ready.log.vkey;
    witness.learn(ready.log);
    await stop();
    await start(oldKey, "copy");
    await ok("cairn s3 bucket create docs --audit; cairn s3 bucket create calm --audit");
    await put("kept");
    await add(1, 300);
    // Without the witness, these records and this entry are still pending in the backup.
    await witness.kill();
    await ok("for bucket in docs calm; do echo pending | cairn s3 put - $bucket/pending; done");
    await ok(
      "seq -f %05000g 301 301 | cairn log add --lines -; cairn backup create --init --to dir:backups",
    );
    await witness.start();
    await add(302, 2_000);
    await put("lost1");
    await put("lost2");
    await ok(`${auditOf("docs")}; ${auditOf("calm")}; cairn log checkpoint > newest`);
    oldSize = await publishedSize("copy");
    await stop();
    await ok("rm -r data");
  });
  afterAll(async () => {
    for (const each of [witness, bench]) await each[Symbol.asyncDispose]();
  });

  test("a plain restore succeeds, and names a witness that has seen more or is down", async () => {
    const warning = (dir: string) => ok(`cairn ${RESTORE} --dir ${dir} --nodes 1 2>&1`);
    expect(await warning("first")).toContain(
      `the witness w says that it has cosigned ${oldSize} entries`,
    );
    await witness.kill();
    expect(await warning("second")).toContain("the witness w could not be asked");
    await witness.start();
  });

  test("a restore that is killed within the copy goes on from there", async () => {
    const held = Promise.withResolvers<void>();
    let paths: string[] | null = null;
    using server = Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      async fetch({ url }) {
        const { pathname } = new URL(url);
        paths?.push(pathname);
        if (paths === null && pathname === "/tile/entries/006") {
          held.resolve();
          await child.exited;
        }
        const file = Bun.file(join(bench.folder, "copy", pathname));
        return (await file.exists()) ? new Response(file) : new Response("", { status: 404 });
      },
    });
    const words = `${RESTORE} --dir data --log-from ${server.url} --checkpoint newest`;
    const child = Bun.spawn([BINARY, ...words.split(" ")], {
      cwd: bench.folder,
      env: { ...bench.env, ...ENV },
    });
    await held.promise;
    child.kill("SIGKILL");
    await child.exited;
    paths = [];
    expect(JSON.parse(await ok(`cairn ${words}`))).toMatchObject({
      vkey: oldKey,
      restoredLogSize: oldSize,
      lostEntries: 0,
      witnesses: [{ name: "w", size: oldSize }],
      restartedAudits: [{ bucket: "docs" }],
    });
    expect(paths).not.toContain("/tile/entries/002");
  });

  test("the witness, the copy and a client go on, and an audit names what was lost", async () => {
    await start(oldKey, "copy");
    await put("new");
    await prove("pending");
    expect(await acceptedFindings()).toEqual(["gone lost1", "gone lost2"]);
    await ok(`${auditOf("calm")}; cairn s3 audit docs --policy policy; cairn s3 history docs`);
    const size = await publishedSize("copy");
    expect(size).toBeGreaterThan(oldSize);
    await add(1, 2_001);
    expect([await publishedSize("copy"), witness.size]).toEqual([size + 1, size + 1]);
    await ok("cairn log verify --old newest --policy policy; cairn log publish dir:copy");
    expect(await bench.differences(ready.nodes)).toEqual([]);
    await ok("cairn backup create --to dir:backups; cairn status");
    await put("lost3");
    await ok(auditOf("docs"));
  });

  test("a new log gets the same witness, and old proofs verify with the old key", async () => {
    await stop();
    const origin = "example.org/second";
    const { vkey } = JSON.parse(
      await ok(`rm -r data; cairn ${RESTORE} --dir data --nodes 2 --new-log ${origin}`),
    );
    witness.learn({ origin, vkey });
    await start(vkey, "second-copy");
    await put("newer");
    expect(await acceptedFindings()).toEqual(["gone lost3", "log"]);
    await ok(verify("lost3", `--vkey '${oldKey}'`));
    expect((await run(verify("lost3", "--policy policy"))).status).toBe(7);
    await prove("kept");
    await publishedSize("second-copy");
  });
});
