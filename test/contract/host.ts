/** `Host` and its `Files`, as one suite: the real and the simulated host both run it. Numbers cite `host/files.ts`. */
import { describe, expect, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import type { Files } from "../../src/engine/host/files.ts";
import { type Host, sleep, waitAtMost } from "../../src/engine/host/host.ts";
import { type Future, type Task, whenAll } from "../../src/engine/host/task.ts";
import { type Answer, refused, type WireRequest } from "../../src/engine/wire/messages.ts";

/** A host on node `a`. Its replica and the member `b` answer as `echo` does, and the member `c` is down. */
export type HostBench = AsyncDisposable & {
  /** Runs a task to its end. Gives "halted: CODE" if the node halts first. */
  run<T>(task: (host: Host) => Task<T>): Promise<T | string>;
  /** Ends the process, and starts another on the same disk. */
  restart(): void;
  /** Makes the next sync of this file fail. */
  failSync(file: string): void;
};

export const echo = (who: string, { kind }: WireRequest): Answer =>
  refused("USAGE", `${who}: ${kind}`);

const REQUEST: WireRequest = { kind: "chunk.secret", create: false };

function textOf(files: Files, file: string): string {
  const bytes = new Uint8Array(files.size(file));
  files.readNow(file, 0, bytes, 0, bytes.length);
  return new TextDecoder().decode(bytes);
}

export function hostContract(name: string, open: () => Promise<HostBench>): void {
  const check = (title: string, task: (host: Host) => Task): void =>
    test(title, async () => {
      await using bench = await open();
      expect(await bench.run(task)).toBeUndefined();
    });

  describe(name, () => {
    check("timers fire later and in order, and a cancelled one never does", function* (host) {
      const fired: string[] = [];
      const startMs = host.monotonicMs();
      host.timer(20, "test", () => fired.push("late"));
      host.timer(0, "test", () => fired.push("soon"));
      host.timer(0, "test", () => fired.push("cancelled"))();
      host.timer(5, "test", () => fired.push("cancelled"))();
      expect(fired).toEqual([]);
      yield* sleep(host, 1, "test");
      yield* sleep(host, 40, "test");
      expect(fired.toSorted()).toEqual(["late", "soon"]);
      expect(host.monotonicMs() - startMs).toBeGreaterThanOrEqual(39);
    });

    check("a question reaches the replica, and a call reaches its peer", function* (host) {
      expect(yield* host.ask(REQUEST)).toEqual(echo("replica", REQUEST));
      expect(yield* host.call(nodeId("b"), REQUEST)).toEqual(echo("b", REQUEST));
    });

    check("a call to a peer that is down is refused, also when it is repeated", function* (host) {
      for (let count = 0; count < 2; count++) {
        const answer = host.call(nodeId("c"), REQUEST);
        expect(yield* waitAtMost(host, 60_000, answer)).toBe(true);
        expect(answer.result()).toMatchObject({ kind: "refused", code: "UNAVAILABLE" });
      }
    });

    check("what does not exist is empty, and can be removed and synced", function* ({ files }) {
      const into = new Uint8Array(4);
      expect([files.list(""), files.list("x/y"), files.size("x/f")]).toEqual([[], [], 0]);
      expect([files.readNow("x/f", 0, into, 0, 4), yield* files.read("x/f", 0, into)]).toEqual([
        0, 0,
      ]);
      expect(yield* files.listLater("x/y")).toEqual([]);
      files.remove("x/f");
      files.removeFolder("x");
      yield* files.punch("x/f", 0, 4_096);
      yield* files.removeLater("x/f");
      yield* files.syncAll(["x/f"]);
      yield* files.syncNames("x");
      expect(files.list("")).toEqual([]);
    });

    check(
      "reads see both kinds of write, with zeros in gaps, up to the end (1)",
      function* ({ files }) {
        expect(yield* files.write("x/y/f", 2, utf8("ab"))).toBe(true);
        expect(files.writeNow("x/y/f", 3, utf8("cd"))).toBe(true);
        const into = new Uint8Array(8).fill(9);
        expect(yield* files.read("x/y/f", 1, into)).toBe(4);
        expect([...into]).toEqual([0, 97, 99, 100, 9, 9, 9, 9]);
        expect(files.readNow("x/y/f", 3, into, 6, 2)).toBe(2);
        expect([...into.subarray(5)]).toEqual([9, 99, 100]);
        expect([files.list(""), files.list("x"), files.size("x/y/f")]).toEqual([["x"], ["y"], 5]);
        expect(yield* files.listLater("x/y")).toEqual(["f"]);
      },
    );

    check("pieces are written in order, however many they are", function* ({ files }) {
      const texts = Array.from({ length: 2_500 }, (_, at) => (at % 7 === 0 ? "" : `${at},`));
      expect(yield* files.write("f", 0, ...texts.map(utf8))).toBe(true);
      expect(yield* files.writeQuickly("g", 0, ...texts.map(utf8))).toBe(true);
      expect([textOf(files, "f"), textOf(files, "g")]).toEqual([texts.join(""), texts.join("")]);
    });

    check(
      "uncached writes and reads agree with the others, aligned or not (1)",
      function* ({ files }) {
        for (const [at, bytes] of [
          [8_192, 3 * 2 ** 20],
          [4_099, 5_000],
        ] as const) {
          const data = randomBytes(bytes);
          const [cached, uncached] = [Buffer.alloc(bytes), Buffer.alloc(bytes + 1)];
          files.writeNow("x/f", at, cached);
          const pieces = [data.subarray(0, 77), data.subarray(77)];
          expect(yield* files.writeUncached("x/f", at, ...pieces)).toBe(true);
          expect(files.readNow("x/f", at, cached, 0, bytes)).toBe(bytes);
          expect(files.readUncached("x/f", at, uncached, 1, bytes)).toBe(bytes);
          expect([data.equals(cached), data.equals(uncached.subarray(1))]).toEqual([true, true]);
        }
        expect(files.readUncached("missing", 0, new Uint8Array(4_096), 0, 4_096)).toBe(0);
      },
    );

    check("a cached read gives the right bytes or says that it would wait", function* ({ files }) {
      const into = new Uint8Array(6).subarray(1);
      files.writeNow("f", 0, utf8("abcdef"));
      const count = files.readCached("f", 2, into, 1, 3);
      if (count !== null) expect([count, ...into]).toEqual([3, 0, 99, 100, 101, 0]);
      expect(files.readCached("missing", 0, into, 0, 3)).toBe(0);
      yield* files.sync("f");
    });

    check(
      "a rename replaces its target, also in a new folder or while it is open",
      function* ({ files }) {
        for (const file of ["tmp/old", "tmp/new", "tmp/newer"]) files.writeNow(file, 0, utf8(file));
        expect(yield* files.rename("tmp/old", "a/b/f")).toBe(true);
        expect(textOf(files, "a/b/f")).toBe("tmp/old");
        files.renameNow("tmp/newer", "tmp/new");
        yield* files.rename("tmp/new", "a/b/f");
        yield* files.syncNames("a/b");
        expect([textOf(files, "a/b/f"), files.list("tmp")]).toEqual(["tmp/newer", []]);
        const missing = files.rename("tmp/old", "a/b/f");
        yield* whenAll([missing]);
        expect(() => missing.result()).toThrow(expect.objectContaining({ code: "UNAVAILABLE" }));
      },
    );

    check("a file or folder that is removed and made again starts empty", function* ({ files }) {
      for (const file of ["v/f", "v/g"]) files.writeNow(file, 0, utf8("before"));
      const syncing = files.sync("v/g");
      files.remove("v/f");
      files.writeNow("v/f", 0, utf8("1"));
      expect(textOf(files, "v/f")).toBe("1");
      files.removeFolder("v");
      files.writeNow("v/g", 0, utf8("2"));
      yield* syncing;
      expect([files.list("v"), textOf(files, "v/g")]).toEqual([["g"], "2"]);
    });

    check("allocating and punching keep the other bytes", function* ({ files }) {
      files.writeNow("v/f", 0, utf8("x".repeat(12_288)));
      expect([files.allocateNow("v/f", 32_768), files.allocateNow("v/f", 1)]).toEqual([true, true]);
      expect(yield* files.allocate("v/f", 65_536)).toBe(true);
      expect(yield* files.allocate("v/f", 1)).toBe(true);
      expect(files.size("v/f")).toBe(65_536);
      expect(yield* files.provision("v/f", 65_536, 4_096)).toBe(true);
      expect(yield* files.punch("v/f", 4_096, 4_096)).toBe(true);
      yield* files.sync("v/f");
      const text = textOf(files, "v/f");
      expect(text.slice(0, 4_096) + text.slice(8_192, 12_288)).toBe("x".repeat(8_192));
      expect(text).toHaveLength(69_632);
      yield* files.removeLater("v/f");
      expect(files.list("v")).toEqual([]);
    });

    check(
      "a request for more than the disk has is a result, not an error (5)",
      function* ({ files }) {
        const { freeBytes, totalBytes } = files.space();
        expect(freeBytes).toBeLessThanOrEqual(totalBytes);
        expect(files.allocateNow("v/f", 2 * totalBytes)).toBe(false);
        expect(yield* files.allocate("v/f", 2 * totalBytes)).toBe(false);
        expect(yield* files.write("v/f", 0, utf8("a"))).toBe(true);
      },
    );

    check(
      "far more files than descriptors are written and synced at once (6)",
      function* ({ files }) {
        const names = Array.from({ length: 100 }, (_, at) => `v/${at}`);
        yield* whenAll(names.map((file) => files.write(file, 0, utf8(file))));
        const syncs = names.slice(0, 20).map((file) => files.syncData(file));
        yield* whenAll([...syncs, files.syncAll(names)]);
        expect(syncs.every((sync) => sync.result())).toBe(true);
        for (const file of names) files.release(file);
        expect(names.map((file) => textOf(files, file))).toEqual(names);
      },
    );

    test("the next process reads what was never synced (1)", async () => {
      await using bench = await open();
      await bench.run(function* ({ files }) {
        yield* files.write("v/f", 0, utf8("unsynced"));
      });
      bench.restart();
      const text = await bench.run(function* ({ files }) {
        yield* files.sync("v/f");
        return textOf(files, "v/f");
      });
      expect(text).toBe("unsynced");
    });

    const syncs: Record<string, (files: Files) => Future<unknown>> = {
      sync: (files) => files.sync("v/f"),
      syncAll: (files) => files.syncAll(["v/f"]),
      syncData: (files) => files.syncData("v/f"),
    };
    for (const [call, start] of Object.entries(syncs))
      test(`a failed ${call} halts the node, and is never done (4)`, async () => {
        await using bench = await open();
        let isDone = false;
        bench.failSync("v/f");
        const end = await bench.run(function* ({ files }) {
          files.writeNow("v/f", 0, utf8("a"));
          yield* start(files);
          isDone = true;
        });
        expect([end, isDone]).toEqual(["halted: STORE_SYNC_FAILED", false]);
      });
  });
}
