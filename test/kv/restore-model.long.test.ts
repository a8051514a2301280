/**
 * Random writes, backups, snapshots, imports and rollbacks of keys, in stores of every format. After each step, all
 * ways to read the store must agree with a plain map, in which a restore is one assignment.
 */

import { expect, test } from "bun:test";
import type { SavedKeys } from "../../src/engine/backup/keys/saved-keys.ts";
import { importSteps, rollbackSteps } from "../../src/engine/backup/keys/send-keys.ts";
import { fromUtf8, joinBytes, utf8 } from "../../src/engine/base/bytes.ts";
import { nextBelow, nextChance, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { largeListRead } from "../../src/engine/kv/api/list.ts";
import { changesOfVersion } from "../../src/engine/kv/api/watch.ts";
import { type KvCommand, kvRequestOf } from "../../src/engine/kv/commands.ts";
import { leasedKeys } from "../../src/engine/kv/removal.ts";
import { revisionJumpOps } from "../../src/engine/kv/schema.ts";
import { isRollingBack } from "../../src/engine/kv/staged.ts";
import { currentKeyState } from "../../src/engine/kv/stored.ts";
import { addToOverlay } from "../../src/engine/paxos/services/overlay.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import type { WireRequest } from "../../src/engine/wire/messages.ts";
import { onlyComputes } from "../only-computes.ts";
import { Bench, leasesOf, listed, plainPut, put, remove, resultOf } from "./etcd/bench.ts";
import { runRestoreSeeds } from "./etcd/restore-seeds.ts";
import {
  backupRowsOf,
  commandsOf,
  keysInBackup,
  keysInSnapshot,
  livePagesIn,
  replacingKeys,
  snapshotOf,
} from "./etcd/saving.ts";

onlyComputes();

type Key = { value: string; create: number; mod: number; version: number; lease: bigint };
type Keys = Map<string, Key>;
type Saved = { readonly keys: Keys; read(prefix: string): SavedKeys | Promise<SavedKeys> };

const PREFIXES = ["a/", "b/", "c/"];
const sorted = (keys: Keys): [string, Key][] => [...keys].sort(([a], [b]) => (a < b ? -1 : 1));
const linesOf = (keys: Keys): string[] =>
  sorted(keys).map(([name, key]) => `${name}=${key.value} ${key.create} ${key.mod} ${key.version}`);

class Run {
  bench = replacingKeys(new Bench());
  keys: Keys = new Map();
  /** How often a key was written before it was moved, how many imports and rollbacks have switched, and how many keys those took back from later writers. */
  readonly counts = { unmoved: 0, switched: 0, rolledBack: 0, overruled: 0 };
  private readonly random: ReturnType<typeof prng>;
  private readonly saved: Saved[] = [];
  /** What a watcher of /kv/ makes of the changes. */
  private watched = new Map<string, string>();
  private readonly past = new Map<number, string[]>();
  /** The commands that the running restore has yet to send, and what its switch does to the map. */
  private restoring: { commands: KvCommand[]; apply(): void } | null = null;

  constructor(seed: number) {
    this.random = prng(seed);
    const { bench } = this;
    if (seed % 3 > 0) {
      for (let count = 0; count < 20; count++) {
        const name = this.anyKey();
        this.propose(plainPut(name, `old${count}`));
        const [create, mod] = [bench.version, bench.version];
        this.keys.set(name, { value: `old${count}`, create, mod, version: 1, lease: 0n });
      }
      this.save(true);
    }
    if (seed % 3 === 2) {
      bench.upgraded(2);
      for (let count = 0; count < 10; count++) this.write();
    }
    bench.upgraded().finalized();
    for (let count = 0; count < 50; count++) this.write();
    this.save(false);
  }

  private anyKey(): string {
    return `${pickRandom(this.random, PREFIXES)}${nextBelow(this.random, 30)}`;
  }

  private propose(request: WireRequest): ReturnType<Bench["propose"]>[0] {
    const { bench } = this;
    const { version } = bench;
    const [answer] = bench.propose(request);
    if (bench.version > version)
      for (const { key, value } of changesOfVersion(
        { get: () => encodeBatch(bench.newest, null) },
        1,
      ).changes)
        if (value === null) this.watched.delete(fromUtf8(key));
        else this.watched.set(fromUtf8(key), fromUtf8(value));
    return answer;
  }

  /** Returns the result, or null if the command has failed or must wait. */
  private run(command: KvCommand): ReturnType<typeof resultOf> | null {
    const answer = this.propose(kvRequestOf(command));
    const result = answer === undefined ? null : resultOf(answer);
    return result?.kind === "failed" ? null : result;
  }

  private write(): void {
    const { random, keys, bench } = this;
    const [name, id, choice] = [
      this.anyKey(),
      BigInt(1 + nextBelow(random, 4)),
      nextBelow(random, 12),
    ];
    const drop = (isGone: (name: string, key: Key) => boolean): void => {
      for (const [each, key] of keys) if (isGone(each, key)) keys.delete(each);
    };
    if (choice === 0) this.run({ kind: "grant", id, ttlSeconds: 60 });
    else if (choice === 1) {
      const revoked = pickRandom(random, [id, ...leasesOf(bench, "")]);
      const result = this.run({ kind: "revoke", id: revoked });
      if (result !== null) drop((_, { lease }) => lease === revoked);
    } else if (choice < 4) {
      if (this.run(remove(name, `${name}5`))) drop((each) => each >= name && each < `${name}5`);
    } else {
      const [value, lease] = [`v${bench.version}`, choice < 8 ? id : 0n];
      if (this.run(put(name, value, lease)) === null) return;
      const [old, mod] = [keys.get(name), bench.source.state.revision];
      keys.set(name, {
        value,
        create: old?.create ?? mod,
        mod,
        version: (old?.version ?? 0) + 1,
        lease,
      });
      this.counts.unmoved += Number(bench.rows("kv/new/key/").includes(name) && this.isMoving);
    }
  }

  private get isMoving(): boolean {
    return this.bench.source.state.restore?.switched != null;
  }

  private save(isBackup: boolean): void {
    const { bench } = this;
    const [keys, { version }] = [new Map(this.keys), bench];
    if (isBackup) {
      const rows = backupRowsOf(bench);
      this.saved.push({ keys, read: (prefix) => keysInBackup(rows, version, prefix) });
    } else {
      const file = snapshotOf(bench, 2_000);
      this.saved.push({ keys, read: (prefix) => keysInSnapshot(file, prefix) });
    }
  }

  private async begin(): Promise<void> {
    const { random } = this;
    const source = pickRandom(random, this.saved);
    const from = pickRandom(random, ["", ...PREFIXES]);
    const to = from === "" || nextChance(random, 0.7) ? from : pickRandom(random, PREFIXES);
    const [id, saved] = [BigInt(1e6 + this.bench.version), await source.read(from)];
    const wanted = [...source.keys].filter(([name]) => name.startsWith(from));
    const restore = { saved, target: utf8(to) };
    const isRollback = nextChance(random, 0.6);
    const steps = isRollback
      ? rollbackSteps(restore, livePagesIn(this.bench, to))
      : importSteps(restore);
    const commands = (await commandsOf(steps, id)).flatMap((command) =>
      command.kind === "restore-stage" && !isRollback
        ? [[], ...Iterator.from(command.entries).chunks(25)].map((entries) => ({
            ...command,
            entries,
          }))
        : [command],
    );
    if (isRollback) {
      const comparedAt = this.bench.source.state.revision;
      const values = wanted
        .filter(([, { lease }]) => lease === 0n)
        .map(([name, { value }]) => [to + name.slice(from.length), value] as const);
      this.restoring = { commands, apply: () => this.rollBack(to, new Map(values), comparedAt) };
      return;
    }
    this.restoring = {
      commands,
      apply: () => {
        for (const name of this.keys.keys()) if (name.startsWith(to)) this.keys.delete(name);
        for (const [old, key] of wanted) {
          const name = to + old.slice(from.length);
          const lease =
            from === to ? key.lease : currentKeyState(this.bench.source, utf8(name))!.lease;
          expect(lease === key.lease).toBe(from === to || key.lease === 0n);
          this.keys.set(name, { ...key, lease });
        }
        this.watched = new Map(Array.from(this.keys, ([name, { value }]) => [name, value]));
        this.counts.switched++;
      },
    };
  }

  private rollBack(prefix: string, wanted: Map<string, string>, comparedAt: number): void {
    const { keys } = this;
    const mod = this.bench.source.state.revision;
    for (const name of new Set([...keys.keys(), ...wanted.keys()])) {
      const [old, value] = [keys.get(name), wanted.get(name)];
      if (!name.startsWith(prefix) || (old?.lease ?? 0n) !== 0n) continue;
      const isLater = (old?.mod ?? 0) > comparedAt;
      this.counts.overruled += Number(isLater);
      const version = (old?.version ?? 0) + 1;
      if (value === undefined) keys.delete(name);
      else if (old?.value !== value || isLater)
        keys.set(name, { value, create: old?.create ?? mod, mod, version, lease: 0n });
    }
    this.counts.rolledBack++;
  }

  /** Sends the next command of the restore. Its answer may be lost, so that it is sent again. */
  private goOn({ commands, apply }: NonNullable<Run["restoring"]>): void {
    const [command] = commands as [KvCommand];
    const before = this.bench.source.state.revision;
    const answer = this.propose(kvRequestOf(command));
    if (answer === undefined) return;
    const result = resultOf(answer);
    if (this.bench.source.state.revision > before) apply();
    if (result.kind === "done" && !result.more && nextChance(this.random, 0.8)) commands.shift();
    if (result.kind === "failed" || commands.length === 0) this.restoring = null;
  }

  /** Goes on in a new cluster that is restored from a backup of this one. */
  private restoreCluster(): void {
    const { bench } = this;
    const copy = replacingKeys(new Bench());
    for (const row of backupRowsOf(bench)) addToOverlay(copy.layer, row.wroteAt ?? 0, [row]);
    copy.version = bench.version + 1;
    const jump = revisionJumpOps(copy.view, { version: copy.version, isFromClock: false });
    addToOverlay(copy.layer, copy.version, jump);
    this.bench = copy.finalized().refrozen();
  }

  async step(): Promise<void> {
    const { random, bench, restoring } = this;
    const choice = nextBelow(random, 100);
    // With so little room, a step moves only a few keys.
    bench.term.opsMax = 96;
    if (choice < 40) this.write();
    else if (choice < 70)
      await (restoring === null ? this.isMoving || this.begin() : this.goOn(restoring));
    else if (choice < 82) this.run({ kind: "restore-step" });
    else if (choice < 86) this.save(nextChance(random, 0.5));
    else if (choice < 88) this.run({ kind: "compact", revision: bench.source.state.revision });
    else if (choice < 92) this.run({ kind: "sweep", keepBytes: 1e9 });
    else if (choice < 94) this.run({ kind: "expire" });
    else if (choice < 96) bench.term.memory = new Map();
    else if (choice < 97) this.restoring = null;
    else if (choice < 98) this.restoreCluster();
    bench.term.isTight = choice === 99 || (bench.term.isTight && nextChance(random, 0.8));
    this.check();
  }

  /** Lists all keys on /kv/, page by page. */
  private pagesAt(revision: number | undefined, limit: number): Record<string, string>[] {
    const rows: Record<string, string>[] = [];
    for (let count = limit; count === limit;) {
      const after = rows.length === 0 ? null : utf8(rows.at(-1)!["key"]);
      const ask = { prefix: utf8(""), after, limit, revision };
      const page = [...largeListRead.run(this.bench.freeze(largeListRead.spansOf!(ask)), ask)];
      const lines = fromUtf8(joinBytes(page.filter((part) => part !== undefined))).split("\n");
      rows.push(...lines.slice(0, -1).map((line) => JSON.parse(line)));
      count = lines.length - 1;
    }
    return rows;
  }

  private check(): void {
    const { bench, keys, past } = this;
    const { source } = bench;
    past.set(source.state.revision, linesOf(keys));
    const readable = [...past.keys()].filter((revision) => revision >= source.state.compacted);
    for (const revision of [source.state.revision, pickRandom(this.random, readable)])
      expect(listed(bench, revision)).toEqual(past.get(revision)!);
    const pairs = sorted(keys).map(([name, { value, lease }]) => `${name} ${value} ${lease}`);
    const read = this.pagesAt(undefined, 1_000);
    expect(read.map(({ key, value, lease = 0 }) => `${key} ${value} ${lease}`)).toEqual(pairs);
    const revision = pickRandom(this.random, readable);
    expect(this.pagesAt(revision, 30).map(({ key, value }) => `${key}=${value}`)).toEqual(
      past.get(revision)!.map((line) => line.split(" ")[0]),
    );
    // A watch of /kv/ hears of a rollback's keys as they are moved.
    if (!isRollingBack(source.state))
      expect([...this.watched].sort().join()).toBe(
        Array.from(keys, ([name, { value }]) => [name, value])
          .sort()
          .join(),
      );
    const attached = leasesOf(bench, "").flatMap((id) =>
      Array.from(leasedKeys(source, id), (key) => `${fromUtf8(key)} ${id}`),
    );
    const leased = [...keys].filter(([, { lease }]) => lease !== 0n);
    expect(attached.sort()).toEqual(leased.map(([name, { lease }]) => `${name} ${lease}`).sort());
  }

  /** Lets the leader finish, erases the history, and checks that no row is left over. */
  end(): void {
    const { bench, keys } = this;
    bench.term = { ...bench.term, isTight: false, opsMax: Number.POSITIVE_INFINITY };
    this.run({ kind: "restore-drop", id: bench.source.state.restore?.id ?? 0n });
    for (let steps = 0; steps < 10; steps++) this.run({ kind: "restore-step" });
    this.check();
    for (const command of [put("z"), remove("z")]) this.run(command);
    bench.term.memory = new Map();
    this.run({ kind: "compact", revision: bench.source.state.revision });
    bench.term.memory = new Map();
    for (let steps = 0; steps < 3; steps++) this.run({ kind: "sweep", keepBytes: 0 });
    const { source } = bench;
    const heads = [...keys.keys()].map((name) => currentKeyState(source, utf8(name))!);
    const counts = ["new", "key", "value", "old", "leased", "lease"].map(
      (rows) => bench.rows(`kv/${rows}/`).length,
    );
    expect(counts).toEqual([
      0,
      keys.size,
      heads.filter(({ value }) => value === null).length,
      0,
      heads.filter(({ lease }) => lease !== 0n).length,
      source.state.leaseCount,
    ]);
    expect(bench.rows("kv/meta/").filter((name) => !keys.has(name))).toEqual([]);
  }
}

test("every reader sees the keys from before a restore or from after it", async () => {
  const counts = { unmoved: 0, switched: 0, rolledBack: 0, overruled: 0 };
  const seedCount = Number(process.env["RESTORE_SEEDS"] ?? 18);
  for (let seed = 1; seed <= seedCount; seed++) {
    const run = new Run(seed);
    try {
      for (let step = 0; step < 200; step++) await run.step();
      run.end();
    } catch (cause) {
      throw new Error(`seed ${seed}: ${cause}`, { cause });
    }
    for (const [name, count] of Object.entries(run.counts)) counts[name] += count;
  }
  expect(Math.min(...Object.values(counts))).toBeGreaterThan(seedCount);
});

test("no node shows a mix of two restores, through simulated faults", () => {
  expect(runRestoreSeeds(2)).toMatchObject({ isOk: true });
});
