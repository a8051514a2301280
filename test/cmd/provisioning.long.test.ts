/** A script that sets a cluster up can run twice, and a drill can check its trial and clean up after itself. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { chmodSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { registry } from "../../src/cmd/registry.ts";
import { errorTable } from "../../src/engine/base/errors.ts";
import { emptyFolder, shell } from "../cli/run-cairn.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { sdkAt } from "../s3/cluster.ts";

setDefaultTimeout(180_000);
const live = liveCluster(60_000);

const inFolder = (name: string): string => join(live.bench.folder, name);
const cairn = (line: string) =>
  live.bench.run(
    ...line.replace("@", `${live.bench.folder}/`).split(" "),
    "--cluster",
    live.bench.data,
  );
async function must(line: string): Promise<string> {
  const { status, stdout, stderr } = await cairn(line);
  expect([line, status === 0 ? "" : stderr]).toEqual([line, ""]);
  return stdout;
}

const SCRIPT = [
  "s3 bucket create ledger --lock --audit",
  "s3 policy create uploads @policy.json",
  "s3 group create staff --policy uploads",
  "s3 user create alice --group staff --output @alice.env",
  "s3 user create bert a-long-secret",
  "s3 key create --name restic --grant ledger:rwl --output @restic.env",
  "s3 key create --name restic --parent alice -o @account.env",
  "s3 key create --access-key web-app --secret-key a-long-secret --grant ledger:r",
  "s3 bucket share ledger --name carol --output @carol.sh",
  "s3 issuer create corp https://127.0.0.1:1 --audience cairn",
  "s3 role create staff --issuer corp --group staff --policy uploads",
  "token create shop --grant kv:shop/*:rw --output @shop.token",
  "volume create data --size 16M",
  "volume snapshot create data monday",
  "volume clone data:monday copy",
];
const SAVING = SCRIPT.filter((line) => / (-o|--output) /.test(line));
const fileOf = (line: string): string => inFolder(line.replace(/.*@/, ""));

test("every create refuses a duplicate with 5, and passes with --ignore-existing", async () => {
  // A backup has a number and no name.
  const creators = registry.filter(({ name }) => /(?<!backup) (create|clone|share)$/.test(name));
  expect(creators.filter(({ name }) => !SCRIPT.some((line) => line.startsWith(name)))).toEqual([]);
  const allow = { Effect: "Allow", Action: "s3:PutObject", Resource: "arn:aws:s3:::ledger/*" };
  writeFileSync(
    inFolder("policy.json"),
    JSON.stringify({ Version: "2012-10-17", Statement: [allow] }),
  );
  for (const line of SCRIPT) await must(`${line} --ignore-existing`);
  const keys = await must("s3 key list --json");
  const saved = () => SAVING.map((line) => readFileSync(fileOf(line), "utf8"));
  const secrets = saved();
  for (const line of SCRIPT) {
    expect([line, (await cairn(line)).status]).toEqual([line, 5]);
    expect(await must(`${line} --ignore-existing`)).toContain("exists, and stays as it is");
  }
  expect(await must("s3 key list --json")).toBe(keys);
  expect(saved()).toEqual(secrets);
  expect(SAVING.map((line) => statSync(fileOf(line)).mode & 0o777)).toEqual(
    SAVING.map(() => 0o600),
  );
});

test("no credential is made whose secret a second run or an unwritable file would lose", async () => {
  const credentials = async () => [await must("s3 key list"), await must("token list")];
  const before = await credentials();
  const lines = [
    "s3 user create dora",
    "s3 key create --name dora --grant ledger:r",
    "s3 bucket share ledger --name dora",
    "token create dora --grant kv:dora:r",
  ];
  for (const line of lines) {
    const { status, stderr } = await cairn(`${line} --ignore-existing`);
    expect([line, status, stderr]).toEqual([line, 2, expect.stringContaining("--output FILE")]);
    expect((await cairn(`${line} --output @absent/dora`)).stderr).toContain("no such file");
  }
  expect((await cairn(`${lines[0]} --output @`)).stderr).toContain("not a regular file");
  expect((await cairn(`${lines[0]} a-long-secret --output @dora`)).stderr).toContain("no secret");
  expect((await cairn(`${lines[3]} --certificate --output @dora`)).stderr).toContain("no secret");
  expect(await credentials()).toEqual(before);
  expect(readdirSync(live.bench.folder).filter((name) => name.includes("dora"))).toEqual([]);
});

test("a run that finds the credential without its file fails, and the hint brings a secret back", async () => {
  const env = { CAIRN_CLUSTER: live.bench.data };
  for (const [at, line] of SAVING.entries()) {
    const old = readFileSync(fileOf(line), "utf8");
    if (at % 2 === 0) rmSync(fileOf(line));
    else writeFileSync(fileOf(line), "");
    const { status, stderr } = await cairn(`${line} --ignore-existing`);
    expect([line, status]).toEqual([line, errorTable.NOT_FOUND.exit]);
    const step = `${/`(cairn .*)`/.exec(stderr)?.[1]} --yes`;
    expect((await shell(step, { folder: live.bench.folder, env })).status, step).toBe(0);
    await must(`${line} --ignore-existing`);
    const renewed = readFileSync(fileOf(line), "utf8");
    expect([renewed === old, renewed.split("\n").length]).toEqual([false, old.split("\n").length]);
  }
});

test("--output closes a file that others could read, and still takes a format as other tools do", async () => {
  writeFileSync(inFolder("open.json"), "old");
  chmodSync(inFolder("open.json"), 0o644);
  const answer = JSON.parse(
    await must("s3 key create --grant ledger:r --json --output @open.json"),
  );
  const key = JSON.parse(readFileSync(inFolder("open.json"), "utf8"));
  expect(answer).toEqual({ name: key.accessKey, created: true, file: inFolder("open.json") });
  expect(key.secretKey).toBeString();
  expect(statSync(inFolder("open.json")).mode & 0o777).toBe(0o600);
  expect(await must("s3 key create --grant ledger:r --output json")).toContain('"secretKey"');
  expect(await must("s3 key create --grant ledger:r -o text")).toContain("AWS_SECRET_ACCESS_KEY=");
});

test("--ignore-existing hides no other conflict", async () => {
  await must("s3 bucket create plain");
  const lines = [
    "s3 bucket create plain --lock",
    "s3 bucket create plain --audit",
    "s3 user create web-app a-long-secret",
  ];
  for (const line of lines)
    expect([line, (await cairn(`${line} --ignore-existing`)).status]).toEqual([line, 5]);
});

test("--ignore-existing makes no key that a second run could not find", async () => {
  const keys = await must("s3 key list --json");
  const lines = [
    "s3 key create --grant ledger:r",
    "s3 key create --parent alice",
    "s3 bucket share ledger",
    "token create --grant kv:a:r",
  ];
  for (const line of lines) {
    const { status, stderr } = await cairn(`${line} --ignore-existing`);
    expect([line, status, stderr]).toEqual([
      line,
      2,
      expect.stringContaining("NAME --output FILE"),
    ]);
  }
  expect(await must("s3 key list --json")).toBe(keys);
});

test("the holder of a key or of an application's token is told the step that helps", async () => {
  await using folder = await emptyFolder();
  const stderrOf = async (line: string, env: Record<string, string>) =>
    (await shell(line, { folder: folder.path, env })).stderr;
  const share = JSON.parse(await must("s3 bucket share ledger --json"));
  const key = { AWS_ACCESS_KEY_ID: share.accessKey, AWS_SECRET_ACCESS_KEY: share.secretKey };
  const deploy = "cairn s3 sync dist s3://ledger --delete";
  expect(await stderrOf("cairn s3 list ledger", key)).toContain("set CAIRN_S3_ENDPOINT");
  expect(await stderrOf("cairn s3 list ledger", {})).not.toContain("CAIRN_S3_ENDPOINT");
  const unbuilt = await stderrOf(deploy, { ...key, CAIRN_S3_ENDPOINT: share.endpoint });
  expect(unbuilt).toContain("NOT_FOUND");
  expect(unbuilt).not.toContain("s3://dist");

  const CAIRN_TOKEN = (await must("token create till --grant kv:till/*:rw")).trim();
  const { nodes } = JSON.parse(await must("status --json"));
  const token = { CAIRN_TOKEN, CAIRN_CLUSTER: nodes[0].admin };
  expect(await stderrOf("cairn kv put other 1", token)).toContain("`cairn token list`");
  expect(await stderrOf("cairn lock nightly -- true", token)).toContain("kv:NAME/*:rw");
  expect(await stderrOf("cairn lock till -- true", token)).toBe("");
});

test("one person gets one key for each bucket, and a revoked key's name is free", async () => {
  await must("s3 bucket share ledger --name bob");
  const { accessKey } = JSON.parse(await must("s3 bucket share plain --name bob --json"));
  expect((await cairn("s3 bucket share plain --name bob")).stderr).toContain(
    `${accessKey} has the name bob`,
  );
  await must(`s3 key delete ${accessKey} --yes`);
  await must("s3 bucket share plain --name bob");
});

test("a bucket with versions goes by one line, and a refusal uncovers no old version", async () => {
  const [sdk, Bucket] = [sdkAt(live, 0), "drill"];
  await must("s3 bucket create drill --lock");
  const held = await sdk.putObject({
    Bucket,
    Key: "a",
    Body: "old",
    ObjectLockLegalHoldStatus: "ON",
  });
  for (const Key of ["a", "b", "b", "c"]) await sdk.putObject({ Bucket, Key, Body: "new" });
  await sdk.deleteObject({ Bucket, Key: "a" });
  const visible = async () => (await sdk.listObjectsV2({ Bucket })).Contents?.map(({ Key }) => Key);
  const forced = await cairn("s3 bucket delete drill --force");
  expect([forced.status, await visible()]).toEqual([5, ["b", "c"]]);
  expect(forced.stderr).toContain("--versions");
  expect((await cairn("s3 bucket delete drill --versions")).status).toBe(2);
  const locked = await cairn("s3 bucket delete drill --versions --yes");
  expect([locked.stderr, await visible()]).toEqual([
    expect.stringContaining("keeps 1 version"),
    ["b", "c"],
  ]);
  await sdk.putObjectLegalHold({
    Bucket,
    Key: "a",
    VersionId: held.VersionId,
    LegalHold: { Status: "OFF" },
  });
  await must("s3 bucket delete drill --versions --yes");
  expect(await must("s3 bucket list")).not.toContain("drill");
});

test("a bucket that lists no object says why it is not empty", async () => {
  const [sdk, Bucket] = [sdkAt(live, 0), "hidden"];
  await must("s3 bucket create hidden --lock");
  await sdk.putObject({ Bucket, Key: "a", Body: "old" });
  await expect(sdk.deleteBucket({ Bucket })).rejects.toThrow(/is not empty\.$/);
  await sdk.deleteObject({ Bucket, Key: "a" });
  await expect(sdk.deleteBucket({ Bucket })).rejects.toThrow("old versions or delete markers");
});

test("a trial's status tells its held log from a real problem", async () => {
  await using folder = await emptyFolder();
  const script = `cairn up --data old --nodes 1 --run 'echo one | cairn log add - --wait signed
      cairn backup create --init b' > /dev/null
    cairn backup restore b --dir new --nodes 3 > /dev/null
    cairn up --data new --run 'becomes() { until cairn status --quiet; [ $? = $1 ]; do sleep 0.2; done; echo $1; }
      becomes 9; kill -STOP $(cat new/c/lock.node); becomes 8; kill -CONT $(cat new/c/lock.node)'`;
  const env = { CAIRN_BACKUP_PASSPHRASE: "words" };
  const { stdout, stderr } = await shell(script, { folder: folder.path, env });
  expect(stdout, stderr).toBe("9\n8\n");
});
