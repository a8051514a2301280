/** `cairn s3 sync`, `mv` and the reading of places, on the compiled binary. */
import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, readdirSync, readFileSync, statfsSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { refusal, SmallStore } from "../client/small-store.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { sdkAt } from "./cluster.ts";
import { treeOf, writeTree } from "./trees.ts";

setDefaultTimeout(90_000);
const live = liveCluster(60_000);
const MIB = 1_024 * 1_024;
const inWork = (...steps: string[]): string => join(live.bench.folder, "work", ...steps);

/** Runs a shell line in the directory `work`. */
async function sh(line: string) {
  const { program, env, data } = live.bench;
  const child = Bun.spawn(["bash", "-c", `cairn() { ${program.join(" ")} "$@"; }; ${line}`], {
    cwd: inWork(),
    env: { ...env, CAIRN_CLUSTER: data },
    stderr: "pipe",
  });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  const corrections = stderr.split("hint: try")[1]?.match(/(?<=^ +)cairn .*/gm) ?? [];
  return { stdout, stderr, corrections: [...corrections], status: await child.exited };
}

async function ok(line: string): Promise<string> {
  const { status, stdout, stderr } = await sh(`set -e; ${line}`);
  expect(status === 0 ? "" : stderr).toBe("");
  return stdout + stderr;
}

const keysIn = async (Bucket: string): Promise<unknown[]> =>
  (await sdkAt(live, 0).listObjectsV2({ Bucket })).Contents?.map(({ Key }) => Key) ?? [];

beforeAll(async () => {
  writeTree(inWork(), { "a.txt": "a", "docs/both": "local", "site/index.html": "<p>" });
  const sdk = sdkAt(live, 0);
  for (const Bucket of ["docs", "public"]) await sdk.createBucket({ Bucket });
  for (const Key of ["both", "dir/k"]) await sdk.putObject({ Bucket: "docs", Key, Body: Key });
});

test.each([
  ["cp s3://docs/both public/x", "cp s3://docs/both ./public/x", "cp s3://docs/both s3://public/x"],
  ["cp docs/both s3://public", "cp ./docs/both s3://public", "cp s3://docs/both s3://public"],
  ["cp a.txt docs/", "cp a.txt s3://docs/"],
  ["cp docs/dir/k .", "cp s3://docs/dir/k ."],
  ["cp s3://docs/both s3:public/x", "cp s3://docs/both s3://public/x"],
  ["cp site s3://docs/site", "cp site s3://docs/site --recursive"],
  ["get docs/dir out", "get docs/dir out --recursive"],
  ["get docs/dir/ .", "get docs/dir/ . --recursive"],
  ["put s3://docs/both s3://public", "cp s3://docs/both s3://public"],
  ["sync --exclude site site public", "sync --exclude site site s3://public"],
  ["sync docs/dir s3://public --delete", "sync s3://docs/dir s3://public --delete"],
  ["mv docs/dir/k public/k", "mv s3://docs/dir/k s3://public/k", "mv s3://docs/dir/k public/k"],
  ["cp a.txt myminio/docs/", "cp a.txt s3://docs/"],
  ["cp docs/dir/k new/", "cp s3://docs/dir/k new/"],
  ["cp missing.txt docs/"],
  ["put - docs/dir/"],
  ["mv s3://docs/dir/k s3://docs/dir/"],
  ["mv s3://docs/dir s3://docs/dir/ -r"],
  ["mv s3://docs/both -"],
  ["sync s3://public '' --delete"],
  ["sync s3://docs/typo site --delete"],
  ["sync ./typo s3://docs --delete"],
  ["sync s3://public site --delete"],
  [
    "sync . s3://public --exclude '*' --include site",
    "sync . s3://public --exclude '*' --include site/",
  ],
])("`s3 %s` is refused, and changes nothing", async (line, ...meant) => {
  const { status, corrections } = await sh(`cairn s3 ${line}`);
  expect([2, 3]).toContain(status);
  expect(corrections).toEqual(meant.map((each) => `cairn s3 ${each}`));
  expect([await keysIn("docs"), await keysIn("public")]).toEqual([["both", "dir/k"], []]);
  expect(Object.keys(treeOf(inWork())).sort()).toEqual(["a.txt", "docs/both", "site/index.html"]);
});

test("an empty source empties the target only by the line that its refusal names", async () => {
  await ok("cairn s3 mb emptied; cairn s3 put a.txt emptied/; mkdir bare");
  await sdkAt(live, 0).putObject({ Bucket: "emptied", Key: "folder/", Body: "" });
  expect((await sh("cairn s3 sync s3://emptied/folder site --delete")).status).toBe(3);
  const { status, stderr } = await sh("cairn s3 sync ./bare s3://emptied --delete");
  expect([status, await keysIn("emptied")]).toEqual([3, ["a.txt", "folder/"]]);
  await ok(/`(cairn .*)`/.exec(stderr)![1]!);
  expect(await keysIn("emptied")).toEqual(["folder/"]);
  await ok("cp a.txt bare; cairn s3 sync s3://emptied/none bare --delete --allow-empty-source");
  expect(readdirSync(inWork("bare"))).toEqual([]);
});

test("ten ordinary deploys from fresh machines need no option, and an empty build is refused", async () => {
  const large = "x".repeat(400_000);
  const pages = { "index.html": "home", "404.html": "gone", "about/index.html": "us" };
  const assets = (hash: string) => ({
    [`assets/app-${hash}.js`]: hash,
    [`assets/app-${hash}.css`]: hash,
  });
  const builds: Record<string, string>[] = [
    { ...pages, ...assets("1a"), "assets/app-1a.js.map": large, "img/hero.png": large },
    { ...pages, ...assets("2b"), "assets/app-2b.js.map": large, "img/hero.png": large },
    { ...pages, ...assets("2b"), "assets/app-2b.js.map": large, "img/hero.webp": "small" },
    { ...pages, ...assets("3c"), "img/hero.webp": "small" },
    { ...pages, ...assets("3c"), "get/app-1.1.tar.gz": large },
    { ...pages, ...assets("3c"), "get/app-1.2.tar.gz": large },
    { ...pages, ...assets("3c"), "downloads/app-1.2.tar.gz": large },
    { ...pages, ...assets("4d") },
    { "index.html": "one page", ...assets("5e") },
    { "en/index.html": "moved", "de/index.html": "verschoben" },
    { "index.html": "closed" },
  ];
  await ok("cairn s3 mb deployed");
  const deploy = (at: number, more = "") =>
    sh(`export HOME=${inWork(`home-${at}`)} XDG_STATE_HOME=${inWork(`home-${at}`)}
      mkdir -p build-${at}; rm -rf dist; cp -r build-${at} dist; cairn s3 sync dist s3://deployed --delete ${more}`);
  for (const [at, files] of builds.entries()) {
    writeTree(inWork(`build-${at}`), files);
    if (at === 1) expect((await deploy(at, "--max-delete 2")).status).toBe(5);
    expect([(await deploy(at)).status, await keysIn("deployed")]).toEqual([
      0,
      Object.keys(files).sort(),
    ]);
  }
  expect([(await deploy(builds.length)).status, await keysIn("deployed")]).toEqual([
    3,
    ["index.html"],
  ]);
});

test.skipIf(process.getuid?.() !== 0)(
  "a mount point with the same files as its disk deletes nothing",
  async () => {
    const both = { ".keep": "", README: "the photos are here" };
    writeTree(inWork("point"), both);
    writeTree(inWork("photos"), { ...both, photo: "photo" });
    const line = "s3 sync ./point s3://photos --delete";
    await ok(`cairn s3 mb photos
    unshare --mount sh -c 'mount --bind photos point && ${live.bench.program.join(" ")} ${line}'`);
    const { status, stderr } = await sh(`cairn ${line}`);
    expect([status, await keysIn("photos")]).toEqual([3, [".keep", "README", "photo"]]);
    expect(stderr).toContain(`nothing is mounted on ${inWork("point")}`);
    await ok(/`(cairn .* --allow-new-source)`/.exec(stderr)![1]!);
    expect(await keysIn("photos")).toEqual([".keep", "README"]);
  },
);

test("a final slash or a directory means into it, and a bare source is what exists", async () => {
  await ok(`cairn s3 mb s3://into; cairn s3 put a.txt into/put/; cairn s3 cp a.txt s3://into
    cairn s3 cp docs/dir/k s3://into/cp/; cairn s3 cp docs/both into/; mkdir got
    echo piped | cairn s3 cp - s3://into/piped; cairn s3 get into/both got; cairn s3 cp s3://into/cp/k got/new/`);
  expect(await keysIn("into")).toEqual(["a.txt", "both", "cp/k", "piped", "put/a.txt"]);
  expect(treeOf(inWork("got"))).toEqual({ both: "both", "new/k": "dir/k" });
  expect(await ok("cairn s3 cat into/a.txt s3://into/piped")).toBe("apiped\n");
  await ok("cairn s3 rm s3://into -r --dryrun; cairn s3 rm into/both --dry-run");
  expect(await keysIn("into")).toHaveLength(5);
  await ok("cairn s3 rb s3://into --force");
});

test("a key that may not ask for buckets still downloads, and still meets both readings", async () => {
  const limited = `eval "$(cairn s3 key create --grant 'docs/dir/*:r' --grant 'public/in/*:w')"
    export CAIRN_S3_KEY=$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY; cairn s3 cp s3://docs/dir/k`;
  await ok(`${limited} limited/k`);
  expect(treeOf(inWork("limited"))).toEqual({ k: "dir/k" });
  expect((await sh(`${limited} public/in/k`)).corrections).toHaveLength(2);
});

test("uploads get their headers, and mirror replaces only with --overwrite", async () => {
  await ok(
    "cairn s3 mb web; cairn s3 mirror site s3://web --metadata by=me --cache-control no-store",
  );
  await ok("cairn s3 cp s3://web/index.html s3://web/copy --content-type a/b");
  const head = (Key: string) => sdkAt(live, 0).headObject({ Bucket: "web", Key });
  const kept = { Metadata: { by: "me" }, CacheControl: "no-store" };
  expect(await head("index.html")).toMatchObject({ ...kept, ContentType: "text/html" });
  expect(await head("copy")).toMatchObject({ ...kept, ContentType: "a/b" });
  writeFileSync(inWork("site/index.html"), "<b>");
  expect((await sh("cairn s3 mirror site s3://web")).stderr).toContain("--overwrite");
  await ok("cairn s3 mv site/index.html s3://web --no-overwrite");
  expect(await ok("cairn s3 cat web/index.html")).toBe("<p>");
  await ok("cairn s3 mirror site s3://web --overwrite --remove");
  expect([await ok("cairn s3 cat web/index.html"), await keysIn("web")]).toEqual([
    "<b>",
    ["index.html"],
  ]);
});

test("an object of several parts is compared by content, in both directions", async () => {
  const bytes = Buffer.alloc(17 * MIB, "x");
  writeFileSync(join(writeTree(inWork("big"), {}), "file"), bytes);
  await ok("cairn s3 mb parts; cat big/file | cairn s3 put - parts/file");
  expect(await ok("cairn s3 sync big s3://parts")).toContain("1 unchanged");
  writeFileSync(inWork("big/file"), bytes.fill("y", bytes.length - 1));
  expect(await ok("cairn s3 sync s3://parts big --dry-run")).toContain("1 file copied");
  expect(await ok("cairn s3 sync big s3://parts")).toContain("1 file copied");
  expect(await ok("cairn s3 sync s3://parts big")).toContain("1 unchanged");
});

const IS_ON_EXT4 = statfsSync(tmpdir()).type === 0xef53;

test.skipIf(!IS_ON_EXT4)("an upload's ETag is remembered, and hides no edit", async () => {
  const folder = writeTree(inWork("known"), {});
  writeFileSync(join(folder, "parts"), Buffer.alloc(17 * MIB, "x"));
  writeFileSync(join(folder, "whole"), Buffer.alloc(MIB, "x"));
  const sync = "cairn s3 sync known s3://remembered";
  const records = 'cat "$XDG_STATE_HOME"/cairn/etags/* | od -An -tx8 | sort';
  await ok('rm -rf "$XDG_STATE_HOME/cairn/etags"; cairn s3 mb remembered');
  await ok(`touch -d 2020-01-01 known/*; sleep 2.1; ${sync}`);
  const uploaded = await ok(records);
  expect(uploaded.trim().split("\n")).toHaveLength(2);
  expect(await ok(sync)).toContain("2 unchanged");
  expect(await ok(records)).toBe(uploaded);
  await ok("printf y | dd of=known/parts conv=notrunc; touch -d 2020-01-01 known/parts");
  expect(await ok(sync)).toContain("1 file copied");
});

test("a copy that encrypts keeps the ETag and the checksum of the upload, and so is made once", async () => {
  writeFileSync(inWork("video"), Buffer.alloc(17 * MIB, "frame"));
  await ok("cairn s3 mb videos; cairn s3 cp video s3://videos/plain/");
  const line = "cairn s3 sync s3://videos/plain s3://videos/safe --sse AES256";
  expect(await ok(line)).toContain("1 file copied");
  expect(await ok(line)).toContain("0 files copied");
  const head = JSON.parse(await ok("cairn s3 head videos/safe/video --json"));
  expect(head["x-amz-server-side-encryption"]).toBe("AES256");
  const plain = JSON.parse(await ok("cairn s3 head videos/plain/video --json"));
  expect(plain["x-amz-checksum-crc32"]).toHaveLength(8);
  expect(head["x-amz-checksum-crc32"]).toBe(plain["x-amz-checksum-crc32"]);
  await ok("cairn s3 cat videos/safe/video | cmp - video");
});

test("an upload in parts announces no checksum to an address that may be another store", async () => {
  await using other = await SmallStore.start();
  // MinIO refuses each part that lacks the announced checksum.
  other.intercept = ({ headers }, serve) =>
    "x-amz-checksum-algorithm" in headers ? refusal(400, "InvalidArgument") : serve();
  const data = Buffer.alloc(17 * MIB, "part");
  writeFileSync(inWork("parted"), data);
  await ok(
    `CAIRN_S3_KEY=ACCESSKEY:secret cairn s3 cp parted s3://docs/ --endpoint ${other.client().url}`,
  );
  expect(other.md5Of("parted")).toBe(Bun.MD5.hash(data, "hex"));
});

test("a move into another store is refused only if that is this one", async () => {
  const { accessKey, secretKey } = live.ready.s3;
  const key = `AWS_ACCESS_KEY_ID=${accessKey} AWS_SECRET_ACCESS_KEY=${secretKey}`;
  await using other = await SmallStore.start();
  await ok("cairn s3 cp a.txt s3://docs/moved");
  const moveTo = (url: string) => sh(`${key} cairn s3 mv s3://docs/moved ${url}/docs/`);
  expect((await moveTo(live.node(1).s3)).stderr).toContain("is also the target");
  other.intercept = ({ method }, serve) =>
    method === "POST" ? refusal(403, "AccessDenied") : serve();
  expect((await moveTo(other.client().url)).stderr).toContain("whether both buckets are the same");
  other.intercept = (_, serve) => serve();
  expect((await moveTo(other.client().url)).status).toBe(0);
  expect(other.md5Of("moved")).toBe(Bun.MD5.hash("a", "hex"));
  expect(await keysIn("docs")).not.toContain("moved");
});

test("a killed sync leaves no half file under a real name, and the next one finishes it", async () => {
  const small = Object.fromEntries(Array.from({ length: 200 }, (_, at) => [`d/${at}`, `${at}`]));
  const files = { ...small, large: "new ".repeat(MIB) };
  writeTree(inWork("whole"), files);
  const [preload, main] = ["child-dies.ts", "../../src/cmd/main.ts"].map((path) =>
    join(import.meta.dir, path),
  );
  const dying = `${process.execPath} --preload ${preload} ${main} s3 sync`;
  expect(await sh(`cairn s3 mb killed; ${dying} whole s3://killed; exit $?`)).toMatchObject({
    status: 137,
  });
  expect(await keysIn("killed")).not.toContain("large");
  await ok("cairn s3 sync whole s3://killed");
  const target = writeTree(inWork("half"), { large: "old", extra: "" });
  expect(await sh(`${dying} s3://killed half --delete; exit $?`)).toMatchObject({ status: 137 });
  expect(readdirSync(target).filter((name) => name.endsWith(".part"))).toHaveLength(1);
  expect([readFileSync(join(target, "large"), "utf8"), existsSync(join(target, "extra"))]).toEqual([
    "old",
    true,
  ]);
  await ok("cairn s3 sync s3://killed half --delete");
  expect(treeOf(target)).toEqual(files);
});
