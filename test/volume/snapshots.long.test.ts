/** Snapshots, clones and resizing on real nodes: the commands, the exports and the routes of backups. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { eventually } from "../cluster/eventually.ts";
import { BLOCK, CMD, EIO, EPERM, FLAG, MIB, metaData, OPT, RawNbd } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

setDefaultTimeout(120_000);
let cluster: VolumeCluster;

beforeAll(async () => {
  cluster = await VolumeCluster.open();
});
afterAll(() => cluster[Symbol.asyncDispose]());

const volume = (...words: string[]) => cluster.json("volume", ...words);
const ask = (path: string, init?: RequestInit) =>
  fetch(`${cluster.admin("b")}/volumes/${path}`, init);
const take = async (name: string, snapshot: string): Promise<string> => {
  const answer = await ask(`${name}/snapshots`, { method: "POST", body: `{"name":"${snapshot}"}` });
  return ((await answer.json()) as { mark: string }).mark;
};
const refusal = async (...words: string[]): Promise<string> =>
  (await cluster.run("volume", ...words, "--yes")).stderr;

test("a snapshot and its clone keep their content through writes, a takeover and a rollback", async () => {
  const { owner } = await cluster.create("disk", 2 * MIB, "abc");
  const other = cluster.ids.find((id) => id !== owner)!;
  const [old, newer] = [randomBytes(2 * MIB), randomBytes(MIB + 100)];
  const mixed = Buffer.concat([newer, old.subarray(newer.length)]);
  {
    using client = await cluster.attach(other, "disk");
    await client.write(0, old);
    expect(await volume("snapshot", "create", "disk", "one")).toMatchObject({
      exit: 0,
      name: "one",
    });
    await client.write(0, newer, FLAG.fua);
    expect(await volume("snapshot", "list", "disk")).toMatchObject({
      name: "one",
      heldBytes: MIB + BLOCK,
    });
    expect(await volume("clone", "disk:one", "copy")).toMatchObject({
      exit: 0,
      origin: "disk:one",
    });
    using frozen = await cluster.attach(other, "disk:one");
    const write = { type: CMD.write, payload: Buffer.alloc(BLOCK) };
    expect((await frozen.ask(write)).error).toBe(EPERM);
    await cluster.kill(owner);
    expect((await frozen.read(0, 2 * MIB)).equals(old)).toBe(true);
    expect((await client.read(0, 2 * MIB)).equals(mixed)).toBe(true);
    await cluster.start(owner);
    expect(await refusal("rollback", "disk:one")).toContain("disk is open");
  }
  {
    using clone = await cluster.attach(owner, "copy");
    await clone.write(0, newer);
    expect((await clone.read(0, 2 * MIB)).equals(mixed)).toBe(true);
  }
  expect(await volume("rollback", "disk:one", "--yes")).toMatchObject({ exit: 0 });
  expect((await cluster.content(owner, "disk")).equals(old)).toBe(true);
  expect(await refusal("delete", "disk:one")).toContain("delete them first: copy");
  expect(await refusal("delete", "disk", "--snapshots")).toContain("delete them first: copy");
  expect(await volume("flatten", "copy")).toMatchObject({ exit: 0, flattened: true });
  expect(await refusal("delete", "disk")).toContain("--snapshots");
  using frozen = await cluster.attach(other, "disk:one");
  expect(await volume("delete", "disk:one", "--yes")).toMatchObject({ exit: 0, deleted: true });
  expect((await frozen.ask({ type: CMD.read, length: BLOCK })).error).toBe(EIO);
  await cluster.until("disk", ({ allocatedBytes }) => allocatedBytes === 2 * MIB + BLOCK);
  expect((await cluster.content(other, "copy")).equals(mixed)).toBe(true);
  await cluster.whole("disk");
  expect((await cluster.content(other, `disk@${owner}`)).equals(old)).toBe(true);
  expect(await volume("verify", "disk", "--deep")).toMatchObject({ exit: 0, differ: 0 });
});

test("a volume grows to 8 TiB while in use, and its changes are found wherever they are", async () => {
  await cluster.create("wide", MIB, "abc", { exclusive: false });
  using early = await cluster.attach("c", "wide");
  await early.write(0, Buffer.alloc(4 * BLOCK, 1));
  const mark = await take("wide", "small");
  expect(await refusal("resize", "wide", "--size", "4K")).toContain("cannot shrink");
  expect(await volume("resize", "wide", "--size", "8T")).toMatchObject({ sizeBytes: 2 ** 43 });
  await early.ask({ type: CMD.trim, offset: BLOCK, length: BLOCK });
  const [last, payload] = [2 ** 43 - BLOCK, randomBytes(BLOCK)];
  expect((await ask(`wide/data?offset=${last}`, { method: "PUT", body: payload })).status).toBe(
    200,
  );
  await take("wide", "large");

  using client = RawNbd.dial(cluster.uri("a"));
  await client.greet();
  await client.option(OPT.structured);
  await client.option(OPT.setMeta, metaData("wide:large", "qemu:dirty-bitmap:small"));
  await client.go("wide:large");
  const { extents } = await client.ask({ type: CMD.status, length: MIB });
  expect(extents).toEqual([
    [BLOCK, 0],
    [BLOCK, 1],
    [MIB - 2 * BLOCK, 0],
  ]);

  await ask("wide/snapshots/small", { method: "DELETE" });
  const list = async () => (await (await ask("wide/snapshots")).json()) as { isFreeing: boolean };
  const changes = async (query: string) => {
    const found: number[] = [];
    for (let offset = 0; offset < 2 ** 43;) {
      const answer = await ask(`wide/snapshots/large/changes?offset=${offset}${query}`);
      const { ranges, next } = (await answer.json()) as {
        ranges: { offset: number }[];
        next: number;
      };
      found.push(...ranges.map((range) => range.offset));
      offset = next;
    }
    return found;
  };
  await eventually(list, ({ isFreeing }) => !isFreeing);
  expect(await changes(`&since=${mark}`)).toEqual([BLOCK, last]);
  expect(await changes("")).toEqual([0, 2 * BLOCK, last]);
  expect(await changes("&since=1.2.3.4")).toEqual([0, 2 * BLOCK, last]);
  const data = await ask(`wide/snapshots/large/data?offset=${last}&length=${BLOCK}`);
  expect(Buffer.from(await data.arrayBuffer())).toEqual(payload);
});

test("bad names and ranges are refused", async () => {
  await cluster.create("plain", MIB, "abc");
  await take("plain", "one");
  const post = (name: string): RequestInit => ({ method: "POST", body: JSON.stringify({ name }) });
  const codeOf = async (path: string, init?: RequestInit): Promise<string> =>
    ((await (await ask(path, init)).json()) as { error: { code: string } }).error.code;
  expect(await codeOf("plain/snapshots", post("one"))).toBe("VOLUME_EXISTS");
  expect(await codeOf("plain/snapshots", post("../x"))).toBe("BAD_OPTION");
  expect(await codeOf("plain/snapshots/two/clone", post("x"))).toBe("NOT_FOUND");
  expect(await codeOf("plain/snapshots/one/data?offset=0")).toBe("USAGE");
  expect(await codeOf("plain/snapshots/one/changes?offset=0&since=x")).toBe("BAD_OPTION");
  for (const query of [
    "offset=1&length=4096",
    `offset=${MIB}&length=4096`,
    "offset=0&length=99999744",
  ])
    expect(await codeOf(`plain/snapshots/one/data?${query}`)).toBe("BAD_OPTION");
  const beyond = { method: "PUT", body: Buffer.alloc(BLOCK) };
  expect(await codeOf(`plain/data?offset=${MIB}`, beyond)).toBe("BAD_OPTION");
  await expect(cluster.attach("a", "plain:two")).rejects.toThrow("no such snapshot");
  await expect(cluster.attach("a", "plain:one@b")).rejects.toThrow("one mirror alone");
});
