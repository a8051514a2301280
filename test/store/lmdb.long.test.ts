/** The store on disk: the contract, and what a file, other processes and a dying machine add. */
import { afterAll, expect, test } from "bun:test";
import {
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "lmdb";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { auditDataFile } from "../../src/engine/store/lmdb/audit.ts";
import { openEnvironment } from "../../src/engine/store/lmdb/store.ts";
import { del, delRange, put, storeContract } from "../contract/store.ts";
import { lines, runChild, startChild } from "./children.ts";

const folders: string[] = [];
const folder = (): string => {
  const path = mkdtempSync(join(tmpdir(), "cairn-lmdb-"));
  folders.push(path);
  return path;
};
afterAll(() => {
  for (const path of folders) rmSync(path, { recursive: true, force: true });
});

for (const keepsFor of [undefined, "this"] as const)
  storeContract(keepsFor ? "lmdb with a kept transaction" : "lmdb", async () => {
    const dir = folder();
    return {
      open: async () =>
        (await openEnvironment(dir, ["a", "b"], { create: true, keepsFor })).stores.a,
      async [Symbol.asyncDispose]() {},
    };
  });

test.each([undefined, "this"] as const)(
  "databases of one environment are apart, and one snapshot shows both as of one commit (kept for: %p)",
  async (keepsFor) => {
    const env = await openEnvironment(folder(), ["a", "b"], { create: true, keepsFor });
    await env.stores.a.commit([put("k", "a1")]);
    await env.stores.b.commit([put("k", "b1")]);
    await env.commit({ a: [put("both", "1")], b: [put("both", "2"), delRange("x", "y")] });
    using both = env.snapshot();
    await Promise.all([
      env.stores.a.commit([put("k", "a2")]),
      env.stores.b.commit([put("k", "b2")]),
    ]);
    expect([both.stores.a.get(utf8("k")), both.stores.b.get(utf8("k"))]).toEqual([
      utf8("a1"),
      utf8("b1"),
    ]);
    expect([both.stores.a.get(utf8("both")), both.stores.b.get(utf8("both"))]).toEqual([
      utf8("1"),
      utf8("2"),
    ]);
    using later = env.snapshot();
    expect([later.stores.a.get(utf8("k")), later.stores.b.get(utf8("k"))]).toEqual([
      utf8("a2"),
      utf8("b2"),
    ]);
    expect(env.stat().openSnapshotCount).toBe(2);
    await env.close();
    expect(() => later.stores.a.get(utf8("k"))).toThrow("while it is open");
  },
);

test("the map grows where a commit needs more, with snapshots open", async () => {
  const env = await openEnvironment(folder(), ["a"], { create: true, mapBytes: 256 * 1_024 });
  await env.stores.a.commit([put("first", "1")]);
  using before = env.stores.a.snapshot();
  for (let n = 0; n < 20; n++)
    await env.stores.a.commit([put(`big/${n}`, new Uint8Array(300_000).fill(n))], n);
  using after = env.stores.a.snapshot();
  expect([...before.iterate()].length).toBe(1);
  expect(
    [...after.iterate(utf8("big/"), utf8("big0"))].map(([, value]) => value[299_999]),
  ).toHaveLength(20);
  expect(env.stat().fileBytes).toBeGreaterThan(6_000_000);
  await env.close();
});

test.skipIf(!existsSync("/proc/self/fd"))("an opening that fails leaves no file open", async () => {
  const dir = folder();
  await (await openEnvironment(dir, ["a"], { create: true })).close();
  const names = Array.from({ length: 17 }, (_, at) => `too many ${at}`);
  for (let n = 0; n < 3; n++)
    await expect(openEnvironment(dir, names, { create: true })).rejects.toThrow("MDB_DBS_FULL");
  const open = readdirSync("/proc/self/fd").flatMap((fd) => readlinkOr(`/proc/self/fd/${fd}`));
  expect(open.filter((path) => path.startsWith(dir))).toEqual([]);
});

/** The folder's own descriptor is gone by then. */
function readlinkOr(path: string): string[] {
  try {
    return [readlinkSync(path)];
  } catch {
    return [];
  }
}

test("a missing store is NOT_FOUND, an empty or foreign file is refused before it is opened", async () => {
  const dir = folder();
  await expect(openEnvironment(join(dir, "none"), ["a"])).rejects.toMatchObject({
    code: "NOT_FOUND",
  });
  writeFileSync(join(dir, "data.mdb"), "");
  await expect(openEnvironment(dir, ["a"])).rejects.toMatchObject({ code: "STORE_TRUNCATED" });
  writeFileSync(join(dir, "data.mdb"), new Uint8Array(100_000));
  await expect(openEnvironment(dir, ["a"], { create: true })).rejects.toMatchObject({
    code: "STORE_CORRUPT",
  });
});

test("a store whose creation was interrupted is created again", async () => {
  const dir = folder();
  writeFileSync(join(dir, "data.mdb"), "");
  const env = await openEnvironment(dir, ["a"], { create: true });
  await env.stores.a.commit([put("k", "v")]);
  await env.close();
  const again = await openEnvironment(dir, ["a"], { create: true });
  expect(again.stores.a.stat().keyCount).toBe(1);
  await again.close();
});

test("a file cut anywhere before its last page in use is STORE_TRUNCATED, not SIGBUS", async () => {
  const dir = folder();
  const env = await openEnvironment(dir, ["a"], { create: true });
  for (let n = 0; n < 30; n++)
    await env.stores.a.commit(
      Array.from({ length: 40 }, (_, i) => put(`${n}/${i}`, new Uint8Array(i * 200))),
    );
  await env.close();
  const path = join(dir, "data.mdb");
  const whole = readFileSync(path);
  auditDataFile(path, ["a"], "names");
  for (let share = 1; share < 20; share++) {
    truncateSync(path, Math.floor((whole.length * share) / 20));
    await expect(openEnvironment(dir, ["a"])).rejects.toMatchObject({ code: "STORE_TRUNCATED" });
    writeFileSync(path, whole);
  }
});

test("a file that another process writes to is never mistaken for a truncated one", async () => {
  const dir = folder();
  const path = join(dir, "data.mdb");
  const child = startChild("write", dir);
  const written = lines<{ n: number }>(child)[Symbol.asyncIterator]();
  for (let n = 0; n < 300; n++) {
    expect((await written.next()).done).toBe(false); // it lives, and has written once more
    for (let check = 0; check < 100; check++) auditDataFile(path, ["a"], "names");
  }
  child.kill("SIGKILL");
  await child.exited;
});

test("a file that lacks only unreferenced pages opens", async () => {
  const dir = folder();
  const path = join(dir, "data.mdb");
  const env = await openEnvironment(dir, ["a"], { create: true });
  for (let n = 0; n < 6; n++) await env.stores.a.commit([put("kept", "1")]); // so that small pages need not come from the end
  await env.stores.a.commit([
    put("big", new Uint8Array(50_000)),
    put("gone", new Uint8Array(1_000_000)),
    del("gone"),
  ]);
  const { freeBytes, liveBytes } = env.stat();
  await env.close();
  expect(statSync(path).size).toBeLessThan(freeBytes + liveBytes); // the case is what its name says
  const again = await openEnvironment(dir, ["a"]);
  {
    using snap = again.stores.a.snapshot();
    expect(
      [...snap.iterate()].map(([key, value]) => [new TextDecoder().decode(key), value.length]),
    ).toEqual([
      ["big", 50_000],
      ["kept", 1],
    ]);
  }
  await again.close();
});

test("a running scan ends when its environment closes, and never reads unmapped pages", async () => {
  const env = await openEnvironment(folder(), ["a"], { create: true });
  await env.stores.a.commit(Array.from({ length: 500 }, (_, n) => put(`key/${n}`, "v")));
  const snap = env.stores.a.snapshot();
  const walks = [snap.iterate(), snap.checkedKeys()].map((rows) => rows[Symbol.iterator]());
  for (const walk of walks) expect(walk.next().done).toBe(false);
  await env.close();
  for (const walk of walks) expect(() => walk.next()).toThrow("while it is open");
});

test("a damaged branch page that misdirects lookups is reported by a full key scan", async () => {
  const dir = folder();
  const env = await openEnvironment(dir, ["a"], { create: true });
  await env.stores.a.commit(
    Array.from({ length: 500 }, (_, n) => put(`key/${1_000 + n}`, "v".repeat(200))),
  );
  const keysAt = (stores: typeof env.stores): number => {
    using snap = stores.a.snapshot();
    return [...snap.checkedKeys()].length;
  };
  expect(keysAt(env.stores)).toBe(500);
  await env.close();
  const path = join(dir, "data.mdb");
  const bytes = readFileSync(path);
  // a page of branches says so at its byte 18, and repeats the first key of each page below it
  const branches = Array.from({ length: bytes.length / 4_096 }, (_, page) => page * 4_096).filter(
    (at) => at > 4_096 && bytes.readUInt16LE(at + 18) === 1,
  );
  expect(branches).toHaveLength(1);
  bytes[bytes.indexOf("key/1", branches[0])] = 0xff;
  writeFileSync(path, bytes);
  const damaged = await openEnvironment(dir, ["a"]);
  expect(() => keysAt(damaged.stores)).toThrow("is out of place");
  await damaged.close();
});

test("a flipped bit in a value or its header is STORE_CORRUPT, never an answer", async () => {
  const dir = folder();
  const path = join(dir, "data.mdb");
  const env = await openEnvironment(dir, ["a"], { create: true });
  const value = utf8("the quick brown fox jumps");
  await env.stores.a.commit([put("key-one", value), put("key-two", "other")], 5);
  await env.close();
  const whole = readFileSync(path);
  const at = whole.indexOf(value);
  expect(at).toBeGreaterThan(0);
  for (let byte = at - 17; byte < at + value.length; byte += 3) {
    const damaged = Buffer.from(whole);
    for (let copy = byte; copy < damaged.length; copy = nextCopy(whole, value, copy, byte - at))
      damaged[copy] = (damaged[copy] as number) ^ 4;
    writeFileSync(path, damaged);
    const again = await openEnvironment(dir, ["a"]);
    {
      using snap = again.stores.a.snapshot();
      expect(() => snap.get(utf8("key-one"))).toThrow(`${dir}:a: key key-one: `);
      expect(() => snap.wroteAt(utf8("key-one"))).toThrow("key-one");
      expect(() => [...snap.iterate()]).toThrow("key-one");
      expect(snap.get(utf8("key-two"))).toEqual(utf8("other"));
    }
    await again.close();
  }
});

/** The same place in the next copy of the value that the file holds (LMDB writes pages anew). */
function nextCopy(whole: Buffer, value: Uint8Array, from: number, offset: number): number {
  const found = whole.indexOf(value, from - offset + 1);
  return found === -1 ? whole.length : found + offset;
}

test("deleting a long range gives its pages back, and the file stops growing", async () => {
  const env = await openEnvironment(folder(), ["a"], { create: true });
  const fill = (n: number): Promise<void> =>
    env.stores.a.commit(Array.from({ length: 25_000 }, (_, i) => put(`k/${n}/${i}`, "value")));
  await fill(0);
  await env.stores.a.commit([delRange("k/", "k0"), put("left", "1")]);
  expect(env.stores.a.stat().keyCount).toBe(1);
  await fill(1);
  const { fileBytes } = env.stat();
  for (let n = 2; n < 5; n++) {
    await env.stores.a.commit([delRange("k/", "k0")]);
    await fill(n);
  }
  expect(env.stat().fileBytes).toBeLessThanOrEqual(2 * fileBytes);
  await env.close();
});

test("kill -9 of a writer loses nothing acknowledged and leaves no half batch", async () => {
  const dir = folder();
  let acknowledged = -1;
  for (let round = 0; round < 4; round++) {
    const child = startChild("write", dir);
    const want = acknowledged + 10 + round * 17;
    for await (const { n } of lines<{ n: number }>(child)) {
      acknowledged = n;
      if (n >= want) break;
    }
    child.kill("SIGKILL");
    await child.exited;
    const env = await openEnvironment(dir, ["a"]);
    {
      using snap = env.stores.a.snapshot();
      const [xs, ys] = ["x/", "y/"].map(
        (prefix) => [...snap.iterate(utf8(prefix), utf8(`${prefix[0]}0`))].length,
      ) as [number, number];
      expect(xs).toBe(ys);
      expect(xs).toBeGreaterThan(acknowledged);
      for (let n = 0; n < xs; n++)
        expect(snap.get(utf8(`x/${n}`))).toEqual(new Uint8Array(1 + (n % 5_000)).fill(n));
    }
    await env.close();
  }
});

test("processes share an environment: a snapshot sees every commit that ended before it", async () => {
  const dir = folder();
  const env = await openEnvironment(dir, ["a"], { create: true });
  const child = startChild("share", dir);
  const answers = lines<{ seen: string[] }>(child)[Symbol.asyncIterator]();
  for (let n = 0; n < 30; n++) {
    await env.stores.a.commit([put(`p${n}`, "parent")]);
    child.stdin.write(`c${n}\n`);
    child.stdin.flush();
    const { value } = await answers.next();
    expect(value.seen).toHaveLength(2 * n + 2);
    using snap = env.stores.a.snapshot(); // in the same turn as the answer: nothing but the store can have told it
    expect(snap.get(utf8(`c${n}`))).toEqual(utf8("child"));
  }
  child.stdin.write("end\n");
  child.stdin.end();
  expect(await child.exited).toBe(0);
  await env.close();
});

test("a kept transaction moves on after another process's commits, also if nothing is read", async () => {
  const dir = folder();
  const env = await openEnvironment(dir, ["a"], { create: true, keepsFor: "any" });
  const { lastCommit } = env.stat();
  const onlooker = open({ path: dir, overlappingSync: false });
  const isKept = () => new RegExp(` ${lastCommit}$`, "m").test(onlooker.readerList());
  expect(isKept()).toBe(true);
  expect(runChild("commits", dir)).toBe(0);
  expect(isKept()).toBe(true);
  env.followCommits();
  expect(isKept()).toBe(false);
  await onlooker.close();
  await env.close();
});

test.each([undefined, "any"] as const)(
  "a second snapshot in one turn of the event loop is as new as the disk, and the first stays as it was (kept for: %p)",
  async (keepsFor) => {
    const dir = folder();
    const env = await openEnvironment(dir, ["a"], { create: true, keepsFor });
    {
      using first = env.stores.a.snapshot();
      expect(first.get(utf8("k5"))).toBeUndefined();
      env.stores.a.snapshot()[Symbol.dispose]();
      expect(runChild("commits", dir)).toBe(0);
      using second = env.stores.a.snapshot();
      expect(second.get(utf8("k5"))).toEqual(utf8("value"));
      expect(first.get(utf8("k5"))).toBeUndefined();
    }
    await env.close();
  },
);

test("many small rows reserve the space that they need, not a page each", async () => {
  const dir = folder();
  const env = await openEnvironment(dir, ["a"], { create: true });
  await env.stores.a.commit(
    Array.from({ length: 50_000 }, (_, at) => ({
      op: "put",
      key: utf8(`row/${String(at).padStart(6, "0")}`),
      value: new Uint8Array(10),
    })),
  );
  await env.close();
  const { size, blocks } = statSync(join(dir, "data.mdb"));
  expect(size).toBeGreaterThan(2_000_000);
  expect(blocks * 512 - size).toBeLessThan(16 * 1_024 * 1_024); // at a page each 400 MB
});

test("a full disk is STORE_FULL, stores nothing, allows reads, and ends when there is room", async () => {
  const dir = folder();
  const child = startChild("fill", dir, { fileKiBMax: 4_096 });
  const said: unknown[] = [];
  for await (const line of lines(child)) said.push(line);
  const [full, reads, ...again] = said as [
    { code: string; stored: number },
    { rows: number; half: boolean },
    ...unknown[],
  ];
  expect(full.code).toBe("STORE_FULL");
  expect(full.stored).toBeGreaterThan(3);
  expect(reads).toEqual({ rows: full.stored * 100, half: false });
  expect(again).toEqual([{ again: 0 }, { again: 1 }, { again: 2 }]);
  expect(await child.exited).toBe(0);
});

test("a full disk during a store copy is STORE_FULL too, and leaves no unhandled rejection", async () => {
  const child = startChild("copy", folder(), { fileKiBMax: 4_096 });
  expect(await Array.fromAsync(lines(child))).toEqual([
    { code: "STORE_FULL" },
    { code: "STORE_FULL" },
    { closed: true },
  ]);
  expect(await child.exited).toBe(0);
});
