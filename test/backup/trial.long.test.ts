/** A drill and a trial beside the running cluster that they come from, and the take-over once that has stopped. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { openBackupTarget, openRepository, repositoryIn } from "../../src/cmd/backup/options.ts";
import { compareWithBackup, DrillFindings } from "../../src/engine/backup/drill/compare.ts";
import { readBlobList, writeBlobList } from "../../src/engine/backup/repository/lists.ts";
import { fromUtf8 } from "../../src/engine/base/bytes.ts";
import { sha256 } from "../../src/engine/base/sha256.ts";
import { resolveCluster } from "../../src/engine/client/cluster.ts";
import { signCheckpoint } from "../../src/engine/log/format/checkpoint.ts";
import { lockFile } from "../../src/engine/os/lock.ts";
import { cairn } from "../cli/run-cairn.ts";
import { eventually } from "../cluster/eventually.ts";
import { outcomeOf, randomBytes, sdkAt } from "../s3/cluster.ts";
import {
  awsOf,
  backup,
  backupJson,
  create,
  failureOf,
  filesIn,
  PASSPHRASE,
  quickRepository,
  SigningCluster,
} from "./backups.ts";
import { fill, fillVolume, must } from "./contents.ts";

setDefaultTimeout(120_000);
const live = new SigningCluster();
const path = (...names: string[]): string => join(live.bench.folder, ...names);
let trial: SigningCluster | undefined;
/** The bodies that the real cluster's webhook has got. */
const events: string[] = [];
const webhook = Bun.serve({
  hostname: "127.0.0.1",
  port: 0,
  fetch: async (request) => new Response(String(events.push(await request.text()))),
});

beforeAll(async () => {
  await live.open(["--nodes", "1"]);
  await fill(live);
  await fillVolume(live, "data");
  const s3 = sdkAt(live, 0);
  for (const end of "ab")
    await s3.putObject({ Bucket: "docs", Key: "l".repeat(1_000) + end, Body: end });
  await s3.createBucket({ Bucket: "closed" });
  // Equally long pairs, whose data a test swaps. The bucket `docs` encrypts.
  for (const Key of ["one", "two"]) {
    await s3.putObject({ Bucket: "closed", Key, Body: randomBytes(66_666) });
    await s3.putObject({ Bucket: "docs", Key, Body: randomBytes(77_777) });
  }
  const denial = { Effect: "Deny", Principal: "*", Action: "s3:GetObject" };
  const Statement = [{ ...denial, Resource: "arn:aws:s3:::closed/*" }];
  await s3.putBucketPolicy({ Bucket: "closed", Policy: JSON.stringify({ Statement }) });
  await create(live, await quickRepository(path("backups")));
  // The saved settings name the real cluster's address and webhook.
  await using repository = await opened("backups");
  const first = await repository.manifest(1);
  const outward = `[s3]\npublicUrl = "${live.ready.nodes[0]?.s3}"\n[requests]\nwebhook = "${webhook.url}"\n`;
  await repository.commit({ ...first, config: outward + first.config });
}, 120_000);

afterAll(async () => {
  await trial?.[Symbol.asyncDispose]();
  await live[Symbol.asyncDispose]();
  await webhook.stop(true);
});

async function opened(name: string) {
  const place = repositoryIn(path(name));
  const target = await openBackupTarget({ timeoutMs: 60_000, logLine() {} }, place);
  return openRepository(target, "create", async () => PASSPHRASE);
}

const drill = (name: string, env = {}) =>
  backup(["drill", path(name), "--dir", path("drills"), "--json", "--timeout", "60s"], env);

test("a drill reads everything back, sends nothing, and deletes only the folders of dead drills", async () => {
  for (const name of ["killed", "running", "unmarked"]) {
    mkdirSync(path("drills", `cairn-drill-${name}`, "cluster"), { recursive: true });
    if (name !== "unmarked")
      writeFileSync(path("drills", `cairn-drill-${name}`, "made-by-a-drill"), "");
  }
  await using _lock = await lockFile(path("drills", "cairn-drill-running", "lock.drill"), {
    busy: "NODE_RUNNING",
  });
  const { status, stdout, stderr } = await drill("backups", {
    MINIO_AUDIT_WEBHOOK_ENABLE: "on",
    MINIO_AUDIT_WEBHOOK_ENDPOINT: webhook.url.href,
  });
  expect([status, JSON.parse(stdout || "{}")], stderr).toMatchObject([
    0,
    { backup: 2, differences: [], unchecked: ["1 object version with a customer's key"] },
  ]);
  expect(readdirSync(path("drills")).sort()).toEqual([
    "cairn-drill-running",
    "cairn-drill-unmarked",
  ]);
  expect(events).toEqual([]);
});

test("a drill exits with 7, and names a planted difference in each service", async () => {
  cpSync(path("backups"), path("planted"), { recursive: true });
  {
    await using repository = await opened("planted");
    const { manifest, blobs } = await repository.openBackup(2);
    const { store, objects, log, volumes } = manifest;
    const ids = await Array.fromAsync(readBlobList(blobs, objects.list));
    const sizes = await Array.fromAsync(blobs.read(ids), ({ length }) => length);
    for (const plainBytes of [66_666, 77_777]) {
      const isOfPair = (size: number): boolean => size >= plainBytes && size < plainBytes + 100;
      const [one, two] = [sizes.findIndex(isOfPair), sizes.findLastIndex(isOfPair)];
      [ids[one], ids[two]] = [ids[two] ?? "", ids[one] ?? ""];
    }
    const writer = await repository.openBlobs();
    async function* swapped() {
      yield* ids;
    }
    const list = await writeBlobList(writer, swapped());
    await writer.flush();
    const data = volumes.filter(({ name }) => name === "data");
    await repository.commit({
      ...manifest,
      store: { ...store, keys: store.keys + 1 },
      objects: { ...objects, list, count: objects.count + 1, buckets: objects.buckets + 1 },
      log: { ...log, size: log.size + 1 },
      // The second entry says that the volume which the first one fills is empty.
      volumes: [...data, ...data.map((each) => ({ ...each, layers: [] }))],
    });
  }
  const ended = await drill("planted");
  expect(failureOf(ended)).toStartWith("7 BACKUP_DIFFERS");
  const { differences } = JSON.parse(ended.stdout.split("\n")[0] ?? "") as {
    differences: { service: string; text: string }[];
  };
  const found = differences.map(({ service, text }) => `${service}: ${text}`).join("\n");
  expect(found).toMatch(/^kv: it has 39 keys, and the backup 40$/m);
  expect(found).toMatch(/^s3: "closed\/one", version null, has data with the ETag/m);
  expect(found).toMatch(/^s3: "docs\/one", version \w+, cannot be read/m);
  expect(found).toMatch(/^s3: it has 2 buckets, and the backup 3\ns3: it has \d+ objects, and/m);
  expect(found).toMatch(/^volume: data differs in the MiB from offset 15728640$/m);
  expect(found).toMatch(/^log: it has size 700, and the backup 701$/m);
  expect(readdirSync(path("drills"))).not.toContainEqual(expect.stringMatching(/-\w{6}$/));
});

test("the comparison finds a log with another root, which a restore would not let through", async () => {
  await using repository = await opened("backups");
  const saved = await repository.openBackup(2);
  const { origin, size, seed = "" } = saved.manifest.log;
  const note = signCheckpoint(
    { origin, size, root: sha256(randomBytes(1)) },
    Uint8Array.fromHex(seed),
  );
  const log = { ...saved.manifest.log, checkpoint: fromUtf8(note) };
  const findings = new DrillFindings();
  const cluster = await resolveCluster(live.bench.data);
  await compareWithBackup(
    { ...saved, manifest: { ...saved.manifest, log, volumes: [] } },
    { cluster, timeoutMs: 60_000, progress: () => () => {}, logLine() {} },
    findings,
  );
  expect(findings.differences).toMatchObject([{ service: "log" }]);
});

const restoreAs = (name: string, ...words: string[]) =>
  backupJson(["restore", path("backups"), "--dir", path(name), ...words]);

test("a restore onto other machines is a trial while the old cluster answers", async () => {
  expect(await restoreAs("beside", "--peers", "a=127.0.9.1")).toMatchObject({ isTrial: true });
  expect(readFileSync(path("beside", "a", "config.toml"), "utf8")).not.toContain("publicUrl");
});

test("nothing that a trial hands out, copies or saves reaches the real cluster", async () => {
  trial = await SigningCluster.restored([path("backups"), "--nodes", "3"]);
  const exported = JSON.parse(await must(trial, "env", "--json"));
  expect(exported.AWS_ENDPOINT_URL).toBe(trial.ready.nodes[0]?.s3);
  expect(await must(trial, "s3", "presign", "docs/one")).toStartWith(exported.AWS_ENDPOINT_URL);
  const list = (at: SigningCluster, { ready: { s3 } }: SigningCluster) =>
    cairn(["s3", "bucket", "list", "--cluster", at.bench.data], {
      env: { CAIRN_S3_KEY: `${s3.accessKey}:${s3.secretKey}` },
    });
  expect(failureOf(await list(live, trial))).toContain("InvalidAccessKeyId");
  expect((await list(trial, live)).status).toBe(0);
  expect((await trial.run("status")).stdout).toContain("this is a trial restore");
  const site = await must(trial, "s3", "bucket", "website", "docs", "--host", "www.example.test");
  expect(site).toContain("docs.localhost");
  expect(await must(trial, "s3", "access", "docs")).not.toContain("www.example.test");
  // Both clusters run under one user's `cairn up`, so a line without --cluster could mean either.
  cpSync(path("state"), join(trial.bench.folder, "state"), { recursive: true });
  expect((await trial.bench.run("kv", "put", "stray", "1")).stderr).toContain("this could mean");

  const remote = `${live.ready.nodes[0]?.s3}/docs`;
  for (const places of [
    ["s3://docs", remote],
    [remote, "s3://docs"],
  ]) {
    const words = ["s3", "sync", ...places, "--watch", "--cluster", trial.bench.data];
    expect(failureOf(await cairn(words, { env: awsOf(live.ready) }))).toMatch(
      /NOT_ALLOWED: the \w+ is in a trial restore/,
    );
  }
  const s3 = sdkAt(trial, 0);
  s3.middlewareStack.add(
    (next) => (args) => {
      Object.assign((args.request as { headers: object }).headers, { "x-cairn-peer": "1-1" });
      return next(args);
    },
    { step: "build" },
  );
  expect(await outcomeOf(s3.deleteObject({ Bucket: "docs", Key: "one" }))).toContain(
    "AccessDenied",
  );

  const files = filesIn(path("backups"));
  const inTrial = ["--cluster", trial.bench.data];
  expect(failureOf(await backup(["create", path("backups"), ...inTrial]))).toMatch(
    /^2 BAD_OPTION: .* is a trial restore of it/,
  );
  expect(filesIn(path("backups"))).toEqual(files);
  expect(failureOf(await backup(["take-over", "--yes", ...inTrial]))).toMatch(
    /NOT_ALLOWED: .* the old cluster \w+ answers at 127/,
  );
  expect(failureOf(await backup(["take-over", "--yes", "--cluster", live.bench.data]))).toContain(
    "NOT_FOUND",
  );
  expect(events).toEqual([]);
});

test("once the old cluster has stopped, a restore makes a successor, and a trial can take over", async () => {
  const publicUrl = live.ready.nodes[0]?.s3;
  await live.stopUp();
  expect(await restoreAs("heir", "--peers", "a=127.0.9.1")).toMatchObject({ isTrial: false });
  expect(readFileSync(path("heir", "a", "config.toml"), "utf8")).toContain("publicUrl");
  expect(await restoreAs("forced", "--hosts", "127.0.9.1", "--trial")).toMatchObject({
    isTrial: true,
  });

  const heir = trial as SigningCluster;
  await must(heir, "secret", "rotate", "--yes");
  expect(await must(heir, "backup", "take-over", "--yes")).toContain("has taken over from");
  expect(await must(heir, "backup", "take-over")).toContain("already");
  const configs = () => heir.ids.map((_, at) => readFileSync(heir.path(at, "config.toml"), "utf8"));
  await eventually(configs, (all) => all.every((text) => !text.includes("trial")));
  await eventually(
    () => must(heir, "env", "--json"),
    (text) => JSON.parse(text).AWS_ENDPOINT_URL === publicUrl,
  );
  await must(heir, "s3", "bucket", "create", "after");
  await eventually(
    () => events.length,
    (count) => count > 0,
  );
  expect(await create(heir, path("backups"))).toMatchObject({ backup: 3 });
  // The newest backup is of a cluster that runs, so an older one of the dead cluster makes no successor.
  expect(await restoreAs("older", "2", "--peers", "a=127.0.9.1")).toMatchObject({ isTrial: true });
});
