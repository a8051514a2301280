/**
 * `cairn s3 sync`, `cp`, `mv` and `rm` leave the same files and objects as the aws CLI, on random trees,
 * slashes and filters. `SEEDS` sets how many lines are compared.
 */
import { expect, setDefaultTimeout, test } from "bun:test";
import { join } from "node:path";
import * as fc from "fast-check";
import { liveCluster } from "../cluster/cluster.ts";
import { bytesAt, sdkAt } from "./cluster.ts";
import { type Tree, treeOf, writeTree } from "./trees.ts";

setDefaultTimeout(90_000);
const live = liveCluster(60_000);
const seeds = Array.from({ length: Number(process.env["SEEDS"] ?? 12) }, (_, at) => at + 1);

const one = fc.constantFrom;
const path = fc
  .tuple(
    fc.array(one("d", "d-1", "e f", ".git"), { maxLength: 2 }),
    one("a.txt", "b.log", "d.txt", "d0", "+%&", "[x]", "🪨.txt", "\uff5e"),
  )
  .map(([folders, name]) => [...folders, name].join("/"));
/** Texts of equal size are equal, since the aws CLI compares sizes and times. */
const text = fc.nat(2).map((size) => "x".repeat(size));
const tree = fc.dictionary(path, text, { minKeys: 4, maxKeys: 12, noNullPrototype: true });
const pattern = one("*", "*.txt", "d/*", "d*", "*/d/*", "?.*", "[a-b]*", "[!d]*", "d0", "[[]x]");
const line = fc.record({
  verb: one("sync", "sync", "sync --delete", "sync --delete", "cp", "cp", "mv"),
  isTree: fc.boolean(),
  route: one("up", "up", "down", "down", "across", "remove"),
  prefix: one("", "p/", "p/q r/"),
  folder: one("", "t/", "t/u/", "new/deep/"),
  slashes: fc.tuple(one("", "/"), one("", "/")),
  dot: one("", "./"),
  filters: fc.array(fc.tuple(one("--exclude", "--exclude", "--include"), pattern), {
    maxLength: 3,
  }),
  source: tree,
  target: tree,
});

const below = (folder: string, files: Tree): Tree =>
  Object.fromEntries(Object.entries(files).map(([name, text]) => [folder + name, text]));

/** Runs the line of a seed with one of the two programs, and returns all files and objects afterwards. */
async function outcomeOf(program: "aws" | "cairn", seed: number) {
  const [drawn] = await fc.sample(fc.noBias(line), { seed, numRuns: 1 });
  const { route, prefix, folder, slashes, dot, filters, source, target } = drawn!;
  const isSync = drawn!.verb.startsWith("sync");
  const isTree = isSync || drawn!.isTree || route === "remove";
  // Each side also has a neighbour whose name only begins like the folder's.
  const sources = { ...below(prefix, source), "p-old": "p" };
  const targets = { ...below(folder.startsWith("new") ? "" : folder, target), "t-old": "t" };
  const cwd = join(live.bench.folder, `${program}-${seed}`);
  const sdk = sdkAt(live, 0);
  const buckets = { from: `${program}-${seed}-from`, to: `${program}-${seed}-to` };
  for (const [side, files] of [
    ["from", sources],
    ["to", targets],
  ] as const) {
    const Bucket = buckets[side];
    writeTree(join(cwd, side), files);
    await sdk.createBucket({ Bucket });
    await Promise.all(
      Object.entries(files).map(([Key, Body]) =>
        sdk.putObject({ Bucket, Key, Body, ContentLength: Body.length }),
      ),
    );
  }
  const fromRoot = route === "up" ? `${dot}from` : `s3://${buckets.from}`;
  const toRoot = route === "down" ? `${dot}to` : `s3://${buckets.to}`;
  const from = isTree
    ? `${fromRoot}/${prefix}`.replace(/\/$/, slashes[0])
    : `${fromRoot}/${prefix}${Object.keys(source)[0]}`;
  const to = `${toRoot}/${folder}`.replace(/\/$/, slashes[1]);
  const words = [
    ...(route === "remove" ? ["rm", from] : [...drawn!.verb.split(" "), from, to]),
    ...(isTree && (!isSync || route === "remove") ? ["--recursive"] : []),
    // Cairn refuses an --include before the first --exclude, which has no effect.
    ...filters
      .filter((_, at) => filters.slice(0, at + 1).some(([rule]) => rule === "--exclude"))
      .flat(),
  ];
  // The filters may leave no file of the source.
  const allowing = words.includes("--delete") ? ["--allow-empty-source"] : [];
  const command =
    program === "aws"
      ? ["aws", "--endpoint-url", live.node(0).s3, "s3", ...words]
      : [...live.bench.program, "s3", ...words, ...allowing, "--yes", "--cluster", live.bench.data];
  const env = {
    ...live.bench.env,
    HOME: live.bench.folder,
    LC_ALL: "C.UTF-8",
    AWS_ACCESS_KEY_ID: live.ready.s3.accessKey,
    AWS_SECRET_ACCESS_KEY: live.ready.s3.secretKey,
    AWS_EC2_METADATA_DISABLED: "true",
  };
  const child = Bun.spawn(command, { cwd, env, stdout: "ignore", stderr: "pipe" });
  const [errors, status] = await Promise.all([child.stderr.text(), child.exited]);
  expect(status === 0 ? "" : `${command.join(" ")}: ${errors}`).toBe("");
  const found = treeOf(cwd);
  for (const [side, Bucket] of Object.entries(buckets))
    for (const { Key = "" } of (await sdk.listObjectsV2({ Bucket })).Contents ?? [])
      found[`s3://${side}/${Key}`] = new TextDecoder().decode(await bytesAt(sdk, Bucket, Key));
  return { line: words.join(" ").replaceAll(`${program}-${seed}-`, ""), found };
}

test.skipIf(Bun.which("aws") === null).each(seeds)(
  "the aws CLI agrees on seed %d",
  async (seed) => {
    const [wanted, got] = await Promise.all([outcomeOf("aws", seed), outcomeOf("cairn", seed)]);
    expect(got.found, got.line).toEqual(wanted.found);
  },
);
