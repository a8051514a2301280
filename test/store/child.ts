/**
 * What a test runs in a process of its own: `bun child.ts ROLE DIR`. One line of JSON on stdout for each step done, so
 * that the parent knows what was acknowledged before it pulls the plug.
 */
import { spawnSync } from "node:child_process";
import { readFileSync, rmSync, writeFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { WriteBatch } from "../../src/engine/base/effects.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { lockFile } from "../../src/engine/os/lock.ts";
import { openEnvironment } from "../../src/engine/store/lmdb/store.ts";
import { copied } from "../contract/store.ts";
import { COMMITS, GROWTH } from "./children.ts";

const [role, dir] = process.argv.slice(2) as [string, string];
/** At once and by one system call: a trace shows what was durable before it was said. */
const say = (line: unknown): void => void writeSync(1, `${JSON.stringify(line)}\n`);

const roles: Record<string, () => Promise<void>> = {
  /** Commits pairs of keys for ever, each pair in one batch. */
  async write() {
    const { stores } = await openEnvironment(dir, ["a"], { create: true });
    for (let n = stores.a.stat().keyCount / 2; ; n++) {
      const value = new Uint8Array(1 + (n % 5_000)).fill(n);
      await stores.a.commit([
        { op: "put", key: utf8(`x/${n}`), value },
        { op: "put", key: utf8(`y/${n}`), value },
      ]);
      say({ n });
    }
  },
  /** Commits what its stdin says, line by line, and reads back. */
  async share() {
    const { stores, close } = await openEnvironment(dir, ["a"], { create: true });
    for await (const line of console) {
      if (line === "end") break;
      await stores.a.commit([{ op: "put", key: utf8(line), value: utf8("child") }]);
      using snap = stores.a.snapshot();
      say({ seen: [...snap.iterate()].map(([key]) => new TextDecoder().decode(key)) });
    }
    await close();
  },
  /** Commits until there is no room, then shows that reads go on and that a small commit fits. */
  async fill() {
    const { stores, close } = await openEnvironment(dir, ["a"], { create: true });
    const big = (n: number): Promise<void> =>
      stores.a.commit(
        Array.from({ length: 100 }, (_, i) => ({
          op: "put",
          key: utf8(`${n}/${i}`),
          value: new Uint8Array(3_000),
        })),
      );
    let n = 0;
    for (let full = false; !full;) {
      try {
        await big(n);
        n++;
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        say({ code: error.code, stored: n });
        full = true;
      }
    }
    {
      using snap = stores.a.snapshot();
      say({ rows: [...snap.iterate()].length, half: snap.get(utf8(`${n}/0`)) !== undefined });
    }
    for (let again = 0; again < 3; again++) {
      await stores.a.commit([{ op: "delRange", key: utf8("0/"), end: utf8("00") }]); // frees what the next ones need,
      await stores.a.commit([{ op: "put", key: utf8("tick"), value: utf8("1") }]); // but only from the second commit on
      await big(0);
      say({ again });
    }
    await close();
  },
  /** On a full disk: single deletes beside an open snapshot, until those are refused too, and behind it a delete and a put. */
  async unstick() {
    const { stores, close } = await openEnvironment(dir, ["a"], { create: true });
    const stored = (batch: WriteBatch): Promise<string> =>
      stores.a.commit(batch).then(
        () => "stored",
        (error: unknown) => (error instanceof EngineError ? error.code : String(error)),
      );
    const rows = (from: number): WriteBatch =>
      Array.from({ length: 500 }, (_, at) => ({
        op: "put",
        key: utf8(`k/${from + at}`),
        value: new Uint8Array(1_500),
      }));
    let count = 0;
    while ((await stored(rows(count))) === "stored") count += 500;
    const snapshot = stores.a.snapshot();
    let gone = 0;
    while (gone < count && (await stored([{ op: "del", key: utf8(`k/${gone}`) }])) === "stored")
      gone++;
    say({ isRefused: gone < count });
    snapshot[Symbol.dispose]();
    say({ deletes: await stored([{ op: "delRange", key: utf8("k/"), end: utf8("k0") }]) });
    await stored([{ op: "del", key: utf8("k") }]); // pages are free one commit later
    say({ puts: await stored([{ op: "put", key: utf8("k"), value: utf8("v") }]) });
    await close();
  },
  /** Fills the disk with values of 15 pages, frees every other one, and asks for longer ones when another file has the rest of the disk. */
  async refill() {
    const { stores, close } = await openEnvironment(dir, ["a"], { create: true });
    const stored = async (key: string, bytes: number): Promise<string> => {
      try {
        await stores.a.commit([{ op: "put", key: utf8(key), value: new Uint8Array(bytes) }]);
        return "stored";
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        return error.code;
      }
    };
    const other = join(dir, "other");
    writeFileSync(other, new Uint8Array(8_000_000));
    let count = 0;
    while ((await stored(`k${count}`, 60_000)) === "stored") count++;
    spawnSync("sh", ["-c", 'cat /dev/zero >> "$0"', other], { stdio: "ignore" });
    for (let n = 0; n < count; n += 2) await stores.a.commit([{ op: "del", key: utf8(`k${n}`) }]);
    const full = new Set<string>();
    for (let n = 0; n < 30; n++) full.add(await stored(`long${n}`, 1_000_000));
    say({ full: [...full] });
    rmSync(other);
    say({ again: await stored("long", 1_000_000) });
    await close();
  },
  /** Three writers of one store, as processes are: each finds room for its commit, and together they have too little. */
  async rivals() {
    const rivals = [];
    for (let n = 0; n < 3; n++) rivals.push(await openEnvironment(dir, ["a"], { create: true }));
    for (let round = 0; round < 3; round++) {
      const commits = rivals.map(({ stores }, n) =>
        stores.a.commit(
          Array.from({ length: 100 }, (_, i) => ({
            op: "put",
            key: utf8(`${round}/${n}/${i}`),
            value: new Uint8Array(100_000),
          })),
        ),
      );
      const ended = await Promise.allSettled(commits);
      say(ended.map((each) => (each.status === "fulfilled" ? "stored" : each.reason.code)));
    }
    for (const { close } of rivals) await close();
  },
  /** Appends copied rows, as a store copy does, until there is no room, and once more. A rejection that nobody hears is its exit status. */
  async copy() {
    const { stores, close } = await openEnvironment(dir, ["a"], { create: true });
    for (let n = 0, failures = 0; failures < 2; n++) {
      try {
        await stores.a.commit(
          [],
          0,
          copied([String(n).padStart(6, "0"), new Uint8Array(500_000), 1]),
        );
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        say({ code: error.code });
        failures++;
      }
    }
    await close();
    say({ closed: true });
  },
  /** One commit after another; says how each ended. */
  async commits() {
    const { stores } = await openEnvironment(dir, ["a"], { create: true });
    say({ open: true });
    for (let n = 0; n < COMMITS; n++) {
      try {
        await stores.a.commit([{ op: "put", key: utf8(`k${n}`), value: utf8("value") }]);
        say({ n });
      } catch (error) {
        say({ n, code: error instanceof EngineError ? error.code : String(error) });
      }
    }
    process.exit(0);
  },
  /** Commits one large row after another, and stays one ahead of the lines on its stdin. */
  async grow() {
    const { stores, close } = await openEnvironment(dir, ["a"], { mapBytes: GROWTH.mapBytes });
    const input = console[Symbol.asyncIterator]();
    for (let n = 0; n < GROWTH.rows; n++) {
      const value = new Uint8Array(GROWTH.rowBytes).fill(n);
      await stores.a.commit([{ op: "put", key: utf8(`big/${n}`), value }]);
      if (n > 0) await input.next();
      say({ n });
    }
    await input.next();
    await close();
    process.exit(0);
  },
  /** Commits 64 MiB while the address space has room for 96 MiB more, and again without a limit. */
  async cramped() {
    const { stores, close } = await openEnvironment(dir, ["a"], {
      create: true,
      mapBytes: 2 ** 20,
    });
    const value = new Uint8Array(2 ** 20);
    const batch: WriteBatch = Array.from({ length: 64 }, (_, n) => ({
      op: "put",
      key: utf8(`${n}`),
      value,
    }));
    const limit = (to: string) => spawnSync("prlimit", [`--pid=${process.pid}`, `--as=${to}:`]);
    const commit = stores.a.commit(batch); // encoded now, and written in a later tick
    const usedKiB = Number(/VmSize:\s+(\d+)/.exec(readFileSync("/proc/self/status", "utf8"))?.[1]);
    limit(String((usedKiB + 96 * 1_024) * 1_024));
    await commit.catch(({ code, message }) => say({ code, message }));
    limit("unlimited");
    await stores.a.commit(batch);
    say({ isStored: true });
    await close();
  },
  async open() {
    await openEnvironment(dir, ["a"], { create: true }).catch(({ code }) => say({ code }));
  },
  async lock() {
    await lockFile(dir, { busy: "NODE_RUNNING" });
    const successor = Bun.spawn(["sleep", "30"], { stdout: "ignore" }); // would keep the lock if it inherited the file
    say({ locked: true, child: successor.pid });
    await Bun.sleep(30_000);
  },
};

await (roles[role] as () => Promise<void>)();
