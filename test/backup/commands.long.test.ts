import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { openBackupTarget, openRepository, repositoryIn } from "../../src/cmd/backup/options.ts";
import { BINARY } from "../cli/run-cairn.ts";
import { Cluster } from "../cluster/cluster.ts";
import { adminPost, flipBit, outcomeOf, randomBytes, s3Json, sdkAt } from "../s3/cluster.ts";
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
import { bucketContents, CUSTOMER_KEY, fillBucket, must, policyFor } from "./contents.ts";

setDefaultTimeout(90_000);
const live = new SigningCluster();
/** A second cluster: a stranger, a target, and a place to restore to. */
const other = new Cluster();
const path = (...names: string[]): string => join(live.bench.folder, ...names);
const dir = (name: string): string => `dir:${path(name)}`;
const failure = async (...words: string[]): Promise<string> =>
  failureOf(await backup([...words, "--cluster", live.bench.data]));
/** A copy of the first backup, for a test to spoil. */
const copyOf = (name: string): string => {
  cpSync(path("first"), path(name), { recursive: true });
  return dir(name);
};

beforeAll(async () => {
  // Two clusters that start at once could choose the same free port.
  for (const cluster of [live, other]) await cluster.open(["--nodes", "1"]);
  const s3 = sdkAt(live, 0);
  await fillBucket(s3, "docs");
  await s3.createBucket({ Bucket: "mixed" });
  await s3.putObject({ Bucket: "mixed", Key: "customer", Body: "secret", ...CUSTOMER_KEY });
  await s3.putObject({ Bucket: "mixed", Key: "plain", Body: "a recognisable text" });
  await must(live, "s3", "bucket", "quota", "docs", "1G");
  await create(live, await quickRepository(path("first")));
}, 90_000);
afterAll(() => Promise.all([live, other].map((cluster) => cluster[Symbol.asyncDispose]())));

test("status and the metrics show the age of the last backup, and no file shows any data", async () => {
  expect(await must(live, "status")).toMatch(/\nlast backup: \d+s ago\n/);
  expect(await (await fetch(`${live.admin(0)}/metrics`)).text()).toMatch(
    /\ncairn_backup_age_seconds \d{1,2}\n/,
  );
  const secret = readFileSync(live.path(0, "log.key"), "latin1").slice(0, 64);
  for (const file of filesIn(path("first")))
    expect(readFileSync(path("first", file), "latin1")).not.toMatch(
      new RegExp(`recognisable|mixed|${secret}`),
    );
});

test("restic's lines work: a plain path, a passphrase file, its verbs and latest", async () => {
  copyOf("plain");
  writeFileSync(path("passphrase"), `${PASSPHRASE}\n`);
  const run = (...words: string[]) =>
    backup([...words, "-p", path("passphrase"), "--cluster", live.bench.data, "--json"], {
      CAIRN_BACKUP_PASSPHRASE: "the file wins",
    });
  const answer = async (...words: string[]) => JSON.parse((await run(...words)).stdout);
  const repo = ["-r", path("plain")];
  expect(await answer("create", path("plain"))).toMatchObject({ backup: 2 });
  expect(await answer("snapshots", "--to", path("plain"), "--latest", "1")).toMatchObject({
    backup: 2,
  });
  expect(await answer("check", ...repo, "--read-data")).toMatchObject({ intact: [1, 2] });
  expect(await answer("restore", "latest", ...repo, "--target", path("2"))).toMatchObject({
    backup: 2,
  });
  expect(await answer("restore", path("plain"), "1", "--to", path("1"))).toMatchObject({
    backup: 1,
  });
  const refused = await Promise.all([
    run("create", ...repo, path("work")),
    run("forget", ...repo, "1", "--keep-last", "1", "--yes"),
    run("forget", ...repo, "--keep-within", "30min", "--yes"),
    run("restore", ...repo, "1", "--backup", "2", "--dir", path("work")),
  ]);
  expect(refused.map(({ status }) => status)).toEqual([2, 2, 2, 2]);
  // A job without --yes fails on its first night, although no backup is old enough to go.
  const unconfirmed = await run("prune", ...repo, "--keep-last", "7");
  expect([unconfirmed.status, unconfirmed.stdout + unconfirmed.stderr]).toEqual([
    2,
    expect.stringMatching(/removes 0 of the 2 backups.*NEEDS_ANSWER/s),
  ]);
  expect(await answer("forget", ...repo, "--keep-within", "1y2m", "-n")).toMatchObject({
    kept: [1, 2],
  });
  expect(await answer("forget", ...repo, "-l", "1", "--prune", "--yes")).toMatchObject({
    kept: [2],
  });
});

test("bad input gets an error that names its cause", async () => {
  const from = ["--from", dir("first")];
  mkdirSync(path("used"));
  writeFileSync(path("used", "file"), "mine");
  const found: string[] = await Promise.all([
    backup(["list", ...from], { CAIRN_BACKUP_PASSPHRASE: "wrong" }).then(failureOf),
    backup(["list", ...from], { CAIRN_BACKUP_PASSPHRASE: "" }).then(failureOf),
    backup(["create", "--to", copyOf("foreign"), "--cluster", other.bench.data]).then(failureOf),
    failure("create", "--to", dir("used")),
    failure("create", "--to", "sftp:host:/repo"),
    failure("create", "--to", "dir:~/backups"),
    backup(["create", "--init", "--to", dir("absent"), "--cluster", live.bench.data], {
      CAIRN_BACKUP_PASSPHRASE: "\ufffd",
    }).then(failureOf),
    failure("verify", "--from", dir("absent")),
    failure("prune", ...from, "--keep", "0"),
    failure("prune", ...from, "--keep-daily", "1", "--drop", "docs"),
    failure("restore", ...from, "--dir", live.bench.data),
    failure("restore", ...from, "--dir", path("new"), "--backup", "9"),
    failure("restore", ...from, "--dir", path("new"), "--checkpoint", path("used", "file")),
    failure("restore", ...from, "--only", "bucket:docs"),
    failure("restore", ...from, "--only", "bucket:none"),
    failure("restore", ...from, "--only", "volume:vol0"),
  ]);
  expect(found).toEqual(
    [
      /^4 BACKUP_PASSPHRASE: the passphrase does not open dir:/,
      /^2 USAGE: cannot prompt for the passphrase: set CAIRN_BACKUP_PASSPHRASE/,
      /^2 BAD_OPTION: .* holds the backups of cairn\//,
      /^2 BAD_OPTION: .* is not empty: it contains "file"/,
      /^2 BAD_OPTION: "sftp:host:\/repo": expected a directory/,
      /^2 BAD_OPTION: .* did not expand ~/,
      /^2 USAGE: the passphrase is not valid UTF-8/,
      /^3 NOT_FOUND: .* has no backups/,
      /^2 BAD_OPTION: --keep-last 0/,
      /^2 BAD_OPTION: --drop "docs": expected volume:NAME/,
      /^5 NODE_EXISTS: .* is not empty/,
      /^3 NOT_FOUND: .* has no backup 9; the newest is 1/,
      /^7 LOG_/,
      /^5 S3_CONFLICT: the bucket docs exists/,
      /^3 NOT_FOUND: backup 1 has no bucket "none"/,
      /^5 VOLUME_EXISTS/,
    ].map((pattern) => expect.stringMatching(pattern)),
  );
  expect([readdirSync(path("used")), existsSync(path("new")), existsSync(path("absent"))]).toEqual([
    ["file"],
    false,
    false,
  ]);
  expect(await must(live, "volume", "list")).toContain("vol0");
});

test("only --init begins a repository, and no line that has it works twice", async () => {
  const words = ["create", "--to", dir("unmounted"), "--cluster", other.bench.data];
  const refused = await backup(words);
  expect(failureOf(refused)).toMatch(/^3 NOT_FOUND: .* has no repository/);
  expect(existsSync(path("unmounted"))).toBe(false);
  const first = /`cairn backup (.*)`/.exec(refused.stderr)![1]!.split(" ");
  expect(await backupJson(first)).toMatchObject({ backup: 1, isNewRepository: true });
  expect(failureOf(await backup(first))).toMatch(/^2 USAGE: .* --init is only for the first/);
  // The timers that 0.8.0 has installed pass --existing.
  expect(await backupJson([...words, "--existing"])).toMatchObject({
    backup: 2,
    isNewRepository: false,
  });
});

test("a flipped bit in any file is found by verify, and a restore that meets it leaves nothing", async () => {
  const files = filesIn(path("first"));
  expect(new Set(files.map((file) => file.split("/")[0]))).toEqual(
    new Set(["backups", "index", "key", "packs"]),
  );
  const check = async (file: string, at: number): Promise<void> => {
    const from = copyOf(`flipped-${at}`);
    flipBit(path(`flipped-${at}`, file), Bun.file(path("first", file)).size >> 1);
    expect(await failure("verify", "--from", from)).toMatch(
      new RegExp(`^7 BACKUP_DAMAGED: .*${file} is damaged`),
    );
    if (file.startsWith("index/")) return;
    expect(
      await failure("restore", "--from", from, "--dir", path(`broken-${at}`), "--nodes", "1"),
    ).toStartWith("7 BACKUP_DAMAGED");
    expect(existsSync(path(`broken-${at}`)) ? readdirSync(path(`broken-${at}`)) : []).toEqual([]);
  };
  await Promise.all(files.map(check));
  const keyless = copyOf("keyless");
  rmSync(path("keyless", "key"));
  expect(await failure("create", "--to", keyless)).toMatch(
    /^7 BACKUP_DAMAGED: .* the file key is missing/,
  );
});

test("a key file opens with other line ends, and a killed restore is run again, not started", async () => {
  const from = copyOf("mailed");
  const lines = readFileSync(path("mailed", "key"), "latin1").trim().split("\n");
  writeFileSync(path("mailed", "key"), `\n  ${lines.join(" \r\n")}`);
  mkdirSync(path("killed-restore", "unfinished-restore", "a"), { recursive: true });
  expect(
    failureOf(await live.bench.run("up", "--data", path("killed-restore"), "--run", "true")),
  ).toMatch(/^5 NODE_EXISTS: .* has not finished/);
  await backupJson(["restore", "--from", from, "--dir", path("killed-restore"), "--hosts", "zeta"]);
  expect(readdirSync(path("killed-restore")).sort()).toEqual(["a", "old-config.toml"]);
  expect(readFileSync(path("killed-restore", "a", "config.toml"), "utf8")).toContain(
    'admin = "zeta:7102"',
  );
});

test("a bucket comes back with its versions and settings, and under a new name only with what its policy denies", async () => {
  const s3 = sdkAt(live, 0);
  const expected = await bucketContents(s3, "docs", false);
  await backupJson([
    "restore",
    "--from",
    dir("first"),
    "--only",
    "bucket:docs",
    "--as",
    "renamed",
    "--cluster",
    live.bench.data,
  ]);
  expect(await bucketContents(s3, "renamed", false)).toEqual({
    ...expected,
    policy: expect.objectContaining({ Policy: policyFor("renamed", false) }),
  });
  await backupJson([
    "restore",
    "--from",
    dir("first"),
    "--only",
    "bucket:docs",
    "--cluster",
    other.bench.data,
  ]);
  expect(await bucketContents(sdkAt(other, 0), "docs", false)).toEqual(expected);
  expect(await s3Json(other, "du", "docs")).toEqual(await s3Json(live, "du", "docs"));
  const grantsIn = async (cluster: Cluster, Bucket: string) =>
    (await sdkAt(cluster, 0).getObjectAcl({ Bucket, Key: "a/../é ?#%" })).Grants?.length;
  expect([await grantsIn(other, "docs"), await grantsIn(live, "renamed")]).toEqual([2, 1]);
});

test("a bucket with a customer's key is not reported as restored", async () => {
  expect(
    await failure("restore", "--from", dir("first"), "--only", "bucket:mixed", "--as", "part"),
  ).toMatch(
    /^8 DIFFERENCES: part has 1 version, and lacks 1 that a customer key encrypts \("customer"\)/,
  );
  expect(await outcomeOf(sdkAt(live, 0).headObject({ Bucket: "part", Key: "plain" }))).toBe("ok");
});

test("a bucket that is full as a target fails the backup, which succeeds once there is room", async () => {
  const [env, to] = [awsOf(other.ready), "s3:backups/of/a"];
  await must(other, "s3", "bucket", "create", "backups");
  await must(other, "s3", "bucket", "quota", "backups", "10M");
  await sdkAt(other, 0).putObject({
    Bucket: "backups",
    Key: "of/a/key",
    Body: readFileSync(path("first", "key")),
  });
  const full = await backup(["create", "--to", to, "--cluster", live.bench.data], env);
  expect(failureOf(full)).toMatch(/^6 BACKUP_FULL: s3:backups\/of\/a has no room for packs\//);
  await must(other, "s3", "bucket", "quota", "backups", "1G");
  await create(live, to, env);
  await create(live, to, env);
  await backupJson(["prune", "--from", to, "--keep", "1", "--yes"], env);
  expect(await backupJson(["verify", "--from", to], env)).toMatchObject({ intact: [2] });
});

test("a target in the cluster that is being saved is refused unless the user insists", async () => {
  await must(other, "s3", "bucket", "create", "itself");
  const key = readFileSync(path("first", "key"));
  await sdkAt(other, 0).putObject({ Bucket: "itself", Key: "key", Body: key });
  const words = ["create", "--to", "s3:itself", "--cluster", other.bench.data];
  expect(failureOf(await backup(words, awsOf(other.ready)))).toMatch(
    /^2 BAD_OPTION: s3:itself is in the cluster that is being saved/,
  );
  expect(await backupJson([...words, "--allow-same-cluster"], awsOf(other.ready))).toMatchObject({
    backup: 1,
  });
});

test("a prune keeps the last copies of a skipped volume and a deleted bucket until it is told to drop them", async () => {
  const to = copyOf("last-copies");
  const createWithout = () =>
    backupJson(["create", "--to", to, "--skip-volume", "vol0", "--cluster", live.bench.data]);
  const prune = (...words: string[]) =>
    backupJson(["prune", "--from", to, "--keep", "1", "--yes", ...words]);
  await sdkAt(live, 0).createBucket({ Bucket: "brief" });
  await createWithout();
  await sdkAt(live, 0).deleteBucket({ Bucket: "brief" });
  await createWithout();
  const before = filesIn(path("last-copies"));
  expect(await prune("--dry-run", "--drop-deleted")).toMatchObject({ removed: [2], freedBytes: 0 });
  expect(filesIn(path("last-copies"))).toEqual(before);
  expect(await prune()).toMatchObject({
    kept: [1, 2, 3],
    lastCopies: [
      { backup: 1, of: "volume:vol0" },
      { backup: 2, of: "bucket:brief" },
    ],
  });
  expect(await prune("--drop", "volume:vol0", "--drop", "bucket:brief")).toMatchObject({
    kept: [3],
  });
});

test("garbage collection keeps what is deleted until the hold of a backup expires", async () => {
  const s3 = sdkAt(live, 0);
  const deleted = async (): Promise<number> => {
    const [report] = await s3Json<{ deleted: { chunks: number } }>(
      live,
      "gc",
      "--grace",
      "0",
      "--yes",
    );
    return report?.deleted.chunks ?? -1;
  };
  await deleted();
  await s3.putObject({ Bucket: "mixed", Key: "held", Body: randomBytes(100_000) });
  await adminPost(live, "/backup/hold", { id: "0123abcd" });
  await s3.deleteObject({ Bucket: "mixed", Key: "held" });
  expect([await deleted(), await deleted()]).toEqual([0, 0]);
  await adminPost(live, "/backup/hold", { id: "0123abcd", ms: 1 });
  expect(await deleted()).toBe(1);
});

test("kill -9 at 4 random moments of create and prune leaves every finished backup restorable", async () => {
  const [s3, to] = [sdkAt(live, 0), copyOf("killed")];
  const locks = (): string[] => readdirSync(path("killed", "locks"));
  /** Kills it at a random moment after it has taken its lock. False if it finished first. */
  const run = async (
    words: readonly string[],
    withinMs: number,
  ): Promise<{ isKilled: boolean; ms: number }> => {
    const child = Bun.spawn([BINARY, "backup", ...words], {
      env: { CAIRN_BACKUP_PASSPHRASE: PASSPHRASE },
      stdout: "ignore",
      stderr: "pipe",
    });
    while (child.exitCode === null && !locks().some((name) => name.includes(`.${child.pid}.`)))
      await Bun.sleep(1);
    const startMs = performance.now();
    const timer = setTimeout(() => child.kill("SIGKILL"), withinMs);
    await child.exited;
    clearTimeout(timer);
    if (child.signalCode === null) expect(child.exitCode, await child.stderr.text()).toBe(0);
    return { isKilled: child.signalCode !== null, ms: performance.now() - startMs };
  };
  const steps = [
    { words: ["create", "--to", to, "--cluster", live.bench.data], ms: 0, kills: 0 },
    { words: ["prune", "--from", to, "--keep", "2", "--yes"], ms: 0, kills: 0 },
  ];
  for (let round = 0; steps.some(({ kills }) => kills < 2); round++) {
    for (const Key of ["a", "b"])
      await s3.putObject({
        Bucket: "mixed",
        Key: `${Key}${round % 2}`,
        Body: randomBytes(700_000),
      });
    for (const step of steps) {
      const { isKilled, ms } = await run(
        step.words,
        step.ms === 0 || step.kills === 2 ? 60_000 : Math.random() * step.ms,
      );
      if (isKilled) step.kills++;
      else step.ms = ms;
    }
    expect(await backupJson(["verify", "--from", to])).toMatchObject({ faults: [] });
  }
  await using restored = await SigningCluster.restored(["--from", to, "--nodes", "1"]);
  expect(await bucketContents(sdkAt(restored, 0), "docs", true)).toEqual(
    await bucketContents(s3, "docs", true),
  );
  await must(restored, "s3", "scrub");
});

test("the last backup of an earlier cluster outlasts a prune", async () => {
  const to = copyOf("real");
  {
    const target = await openBackupTarget({ timeoutMs: 60_000, logLine() {} }, repositoryIn(to));
    await using repository = await openRepository(target, "create", async () => PASSPHRASE);
    await repository.commit({ ...(await repository.manifest(1)), cluster: "ab".repeat(32) });
  }
  await create(live, to);
  const prune = (...words: string[]) => backupJson(["prune", to, "--keep=1", "--yes", ...words]);
  expect(await prune()).toMatchObject({ kept: [2, 3] });
  expect(await prune("--drop", "cluster:abababab")).toMatchObject({ kept: [3] });
});
