/** `cairn debug capture` on one real cluster that has marked data, and then trouble. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { readCapture } from "../../src/engine/capture/read.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually, until } from "../cluster/eventually.ts";
import { COMPILED } from "../node/up-bench.ts";
import { randomBytes, sdkAt } from "../s3/cluster.ts";
import { marksIn } from "./marks.ts";
import { expectTroubleAndRepair, problemsIn, worldOf } from "./world.ts";

class Merging extends Cluster {
  protected override readonly upWords = [];
  override runsMerge = true;
}

const cluster = new Merging();
const canMount = Bun.spawnSync(["unshare", "-rm", "true"]).exitCode === 0;
const marks: (string | Uint8Array)[] = [];
const MIB = 1_024 * 1_024;
const ENCRYPTED_BYTES = 70_001;
const inFolder = (name: string): string => join(cluster.bench.folder, name);

function mark(name: string, bytes = 0): string {
  const text = `marked-${name}`;
  marks.push(text, ...(bytes === 0 ? [] : [text.padEnd(bytes, text)]));
  return text.padEnd(bytes, text);
}

async function run(...words: string[]): Promise<string> {
  const { stdout, stderr, status } = await cluster.run(...words);
  if (status !== 0) throw new Error(`${words.join(" ")}: ${stderr}`);
  return stdout;
}

async function admin(method: string, path: string, body: string | Uint8Array): Promise<string> {
  const init = { method, body, headers: { "content-type": "application/json" } };
  const answer = await fetch(cluster.admin("a") + path, init);
  if (!answer.ok) throw new Error(`${path}: ${await answer.text()}`);
  return answer.text();
}

const post = async (path: string, body: object) =>
  JSON.parse(await admin("POST", path, JSON.stringify(body)));

async function markStore(): Promise<void> {
  await admin("PUT", `/kv/${mark("plain-key")}`, mark("first-value"));
  const { token } = await post("/tokens", {
    name: mark("token"),
    grants: [`kv:${mark("grant")}*:rw`],
  });
  marks.push(token);
  await admin("PUT", "/kv/marked-plain-key", mark("second-value"));
  await admin("PUT", `/kv/${mark("leased-key")}?ttl=3600`, mark("leased-value"));
  await admin("PUT", `/kv/${mark("deleted-key")}`, mark("deleted-value"));
  await admin("DELETE", "/kv/marked-deleted-key", "");
}

async function markObjects(Bucket: string): Promise<void> {
  const s3 = sdkAt(cluster, 0, 5);
  await s3.createBucket({ Bucket });
  await s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
  await run("s3", "bucket", "audit", Bucket);
  const Tag = { Key: mark("tag"), Value: mark("tag-value") };
  await s3.putBucketTagging({ Bucket, Tagging: { TagSet: [Tag] } });
  const Filter = { And: { Prefix: mark("prefix"), Tags: [Tag] } };
  const Rules = [{ ID: mark("rule"), Status: "Enabled" as const, Filter, Expiration: { Days: 9 } }];
  await s3.putBucketLifecycleConfiguration({ Bucket, LifecycleConfiguration: { Rules } });
  const Resource = `arn:aws:s3:::${Bucket}/${mark("policy")}`;
  const Statement = [{ Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource }];
  await s3.putBucketPolicy({
    Bucket,
    Policy: JSON.stringify({ Version: "2012-10-17", Statement }),
  });
  const told = { Bucket, Metadata: { note: mark("header") }, Tagging: `${Tag.Key}=${Tag.Value}` };
  for (const bytes of [100, 10_000, 300_000])
    await s3.putObject({ ...told, Key: mark("object"), Body: mark(`body-${bytes}`, bytes) });
  await s3.putObject({ Bucket, Key: mark("long-key", 1_020), Body: mark("long-body") });
  await s3.putObject({ Bucket, Key: "sealed", Body: "x", ServerSideEncryption: "AES256" });
  for (const Key of [mark("open-upload"), mark("whole-upload")]) {
    const upload = {
      Bucket,
      Key,
      UploadId: (await s3.createMultipartUpload({ ...told, Key })).UploadId,
    };
    const { ETag } = await s3.uploadPart({ ...upload, PartNumber: 1, Body: mark("part", 200) });
    const MultipartUpload = { Parts: [{ ETag, PartNumber: 1 }] };
    if (Key.includes("whole")) await s3.completeMultipartUpload({ ...upload, MultipartUpload });
  }
  const key = await post("/s3/add-key", { name: mark("key-name"), grants: [`${Bucket}:r`] });
  marks.push(key.accessKey, key.secretKey, cluster.s3Key.accessKey, cluster.s3Key.secretKey);
}

async function addEntry(name: string): Promise<void> {
  writeFileSync(inFolder("entry"), mark(name));
  await run("log", "add", inFolder("entry"), "--wait", "signed");
}

function markSecrets(): void {
  for (const id of cluster.ids)
    for (const name of ["identity", "log.key", "cluster.secret"]) {
      if (!readdirSync(cluster.path(id)).includes(name)) continue;
      const words = readFileSync(cluster.path(id, name), "latin1").match(/[\w+/=]{40,}/g) ?? [];
      // The public half of an identity is in the cluster's settings.
      const config = readFileSync(cluster.path(id, "config.toml"), "utf8");
      const secret = words.filter((word) => !config.includes(word));
      expect([name, secret.length > 0]).toEqual([name, true]);
      marks.push(
        ...secret.map((word) => Buffer.from(word, /^[0-9a-f]+$/.test(word) ? "hex" : "base64")),
      );
    }
}

beforeAll(async () => {
  await cluster.open();
  await cluster.stopUp();
  await cluster.startAll();
  const Bucket = mark("bucket");
  await addEntry("first-entry");
  await markStore();
  await markObjects(Bucket);
  await admin("PUT", "/volumes/vol0/data?offset=0", mark("small-block", 4_096));
  await post("/volumes/vol0/snapshots", { name: "monday" });
  await admin("PUT", `/volumes/vol0/data?offset=${MIB}`, mark("large-blocks", MIB));
  markSecrets();
  // The audit's last record is in the log, so nothing more is added there by itself.
  await eventually(
    () => cluster.run("s3", "proof", `${Bucket}/marked-whole-upload`, "-o", inFolder("proof")),
    ({ status }) => status === 0,
  );
  await run("s3", "bucket", "create", "plain");
  await sdkAt(cluster, 0, 5).putObject({
    ...{ Bucket: "plain", Key: "encrypted", Body: randomBytes(ENCRYPTED_BYTES) },
    ServerSideEncryption: "AES256",
  });
  await cluster.settled();
  await cluster.stop("c");
  await admin("PUT", `/kv/${mark("late-key")}`, mark("late-value"));
  await admin("PUT", "/volumes/vol0/data?offset=8192", mark("late-block", 4_096));
  await sdkAt(cluster, 0, 5).putObject({
    Bucket: "plain",
    Key: "large",
    Body: randomBytes(8 * MIB),
  });
  await addEntry("late-entry");
  await eventually(
    async () => (await fetch(`${cluster.admin("a")}/events`)).text(),
    (events) => events.includes("mirror stale"),
  );
});
afterAll(() => cluster[Symbol.asyncDispose]());

test("a capture is small and private, and has no marked name, value, content or secret", async () => {
  const to = inFolder("one.capture");
  expect(await run("debug", "capture", "--to", to)).toStartWith(
    "a: running\nb: running\nc: down; its directory was read\n",
  );
  const { size, mode } = statSync(to);
  expect([size < MIB / 8, mode & 0o777]).toEqual([true, 0o600]);
  const root = (await run("log", "checkpoint")).split("\n")[2] ?? "";
  const content = gunzipSync(readFileSync(to));
  expect(marksIn(content, [...marks, Buffer.from(root, "base64"), "marked"])).toEqual([]);
  // The search finds them where they are.
  expect(marksIn(readFileSync(cluster.path("a", "store", "data.mdb")), marks)).toEqual(
    expect.arrayContaining(["marked-late-value (plain)", "marked-long-body (md5)"]),
  );
  expectTroubleAndRepair(to);
  expect(readCapture(to).findings).toContain("volume vol0 is degraded");
});

test("a capture leaves a stopped node's files as they are, takes a long name, and refuses -", async () => {
  const changes = (): number[] =>
    ["store", "log"].map((name) => statSync(cluster.path("c", name, "lock.mdb")).mtimeMs);
  const before = changes();
  await run("debug", "capture", "--to", inFolder("n".repeat(255)));
  expect(changes()).toEqual(before);
  expect((await cluster.run("debug", "capture", "--to", "-")).stderr).toContain("needs a file");
});

test("a world says that an object is encrypted, and takes no copy of it for damaged", () => {
  const type = worldOf(inFolder("one.capture"));
  const buckets = type("run 3s show=none; s3 list").split(": 200 ")[1]?.split(", ") ?? [];
  const [path] = buckets.flatMap((bucket) => {
    const [, key] = type(`s3 list ${bucket}`).match(`(\\w+) \\(${ENCRYPTED_BYTES} bytes`) ?? [];
    return key === undefined ? [] : `${bucket}/${key}`;
  });
  const said = type(`s3 get ${path}; s3 head ${path}; s3 cp ${path} ${path}2`);
  expect(said.split("\n").map((line) => line.replace(/.*?: (?=500)/, ""))).toEqual(
    Array(3).fill("500: the object is encrypted, and a world has no key"),
  );
  expect(type("s3 scrub")).toContain("0 damaged");
  expect(type("run 10s; status")).not.toContain("damaged");
});

test.skipIf(!canMount)("a stopped node on a read-only disk is captured whole (unshare)", () => {
  const to = inFolder("read-only.capture");
  const script = 'mount --bind "$0" "$0" && mount -o remount,ro,bind "$0" && exec "$@"';
  const words = ["debug", "capture", "--to", to, "--cluster", cluster.bench.data];
  const { stdout } = Bun.spawnSync([
    ...["unshare", "-rm", "sh", "-c", script, cluster.path("c"), COMPILED, ...words],
  ]);
  expect(stdout.toString()).toContain("c: down; its directory was read\n");
  expect(marksIn(gunzipSync(readFileSync(to)), marks)).toEqual([]);
  expectTroubleAndRepair(to);
});

test("an interrupted capture leaves no file, and an existing one is not replaced unasked", async () => {
  const names = (): string[] =>
    readdirSync(cluster.bench.folder).filter((name) => name.includes(".capture"));
  const before = names();
  await cluster.signal("b", "SIGSTOP");
  const words = ["debug", "capture", "--cluster", cluster.bench.data, "--timeout", "10m"];
  const child = cluster.bench.spawn(...words, "--to", inFolder("two.capture"));
  await until(() => names().length > before.length, "the draft");
  child.kill("SIGINT");
  expect([await child.exited, names()]).toEqual([130, before]);
  cluster.process("b").kill("SIGCONT");
  writeFileSync(inFolder("mine"), "mine");
  expect((await cluster.run("debug", "capture", "--to", inFolder("mine"))).stderr).toContain(
    "NEEDS_ANSWER",
  );
  expect(readFileSync(inFolder("mine"), "utf8")).toBe("mine");
});

test("a node whose store is lost still has its log and mirror in the capture, and the world says so", async () => {
  rmSync(cluster.path("c", "store"), { recursive: true });
  const to = inFolder("lost.capture");
  expect(await run("debug", "capture", "--to", to)).toContain("read; its store is left out (");
  const type = worldOf(to);
  expect(problemsIn(type("status"))).toContain("node c: its store is left out (NOT_FOUND)");
  const c = readCapture(to).nodes[2];
  expect([c?.dbs.accepts.count, c?.files.has("volumes/vol0/state.0")]).toEqual([0, true]);
  expect(c?.dbs.log.count).toBeGreaterThan(0);
});

test("one node without a quorum is captured over its address, and the others are down", async () => {
  await cluster.stop("b");
  const to = inFolder("lone.capture");
  const { stdout } = await cluster.bench.run(
    "debug",
    "capture",
    "--to",
    to,
    "--cluster",
    cluster.admin("a"),
  );
  expect(stdout).toMatch(/^a: running\nb: not captured; .*\nc: not captured; /);
  expect(problemsIn(worldOf(to)("run 3s; status"))).toEqual(
    expect.arrayContaining([
      "node b is down: it does not run",
      "node c is down: it does not run",
      "no leader has a majority of the nodes behind it",
    ]),
  );
});
