/** Saves the keys of a bench as a backup or a snapshot, and restores saved keys into one. */
import { expect } from "bun:test";
import { keysInRows } from "../../../src/engine/backup/keys/backup-keys.ts";
import type { BoltFile } from "../../../src/engine/backup/keys/bolt-reader.ts";
import type { LivePage, SavedKeys } from "../../../src/engine/backup/keys/saved-keys.ts";
import type { RestoreSteps } from "../../../src/engine/backup/keys/send-keys.ts";
import { readSnapshotKeys } from "../../../src/engine/backup/keys/snapshot-keys.ts";
import { fromUtf8, joinBytes, utf8 } from "../../../src/engine/base/bytes.ts";
import { EngineError } from "../../../src/engine/base/errors.ts";
import type { PutOp } from "../../../src/engine/client/store-rows.ts";
import {
  type KvCommand,
  type KvEntry,
  type KvResult,
  kvCommandCodec,
  kvRequestOf,
} from "../../../src/engine/kv/commands.ts";
import { kvBackupRows } from "../../../src/engine/kv/current-rows.ts";
import { ETCD_METHODS } from "../../../src/engine/kv/etcd/proto.ts";
import { snapshotRead } from "../../../src/engine/kv/etcd/snapshot.ts";
import { findRange, WorkBudget, withValues } from "../../../src/engine/kv/range.ts";
import { prefixSpan } from "../../../src/engine/kv/spans.ts";
import { startsWith } from "../../../src/engine/kv/staged.ts";
import { unlimitedRange } from "../../../src/engine/kv/txn.ts";
import type { View } from "../../../src/engine/paxos/services/view.ts";
import { applyBatch, treeSnapshot } from "../../../src/engine/store/memory.ts";
import { runToCompletion } from "../../../src/engine/store/steps.ts";
import { emptyTree } from "../../../src/engine/store/tree.ts";
import { type Bench, resultOf } from "./bench.ts";

export function backupRowsOf(bench: Bench): PutOp[] {
  const all = Array.from(
    bench.view.range(utf8("kv/"), utf8("kv0")),
    ({ key, value, version }): PutOp => ({ op: "put", key, value, wroteAt: version }),
  );
  const stored = treeSnapshot(applyBatch(emptyTree, all, bench.version), "bench");
  return [...kvBackupRows(stored)].flat() as PutOp[];
}

export const keysInBackup = (rows: PutOp[], version: number, prefix: string): Promise<SavedKeys> =>
  keysInRows(
    async (prefixes, take) => {
      for (const row of rows) if (prefixes.some((each) => startsWith(row.key, each))) take(row);
    },
    version,
    utf8(prefix),
  );

/** The file that `etcdctl snapshot save` would write. */
export function snapshotOf(bench: Bench, windowBytes = 1e9): Uint8Array {
  const ask = { encoding: "protobuf", header: {}, windowBytes } as const;
  const parts = [...snapshotRead.run(bench.freeze(snapshotRead.spansOf!(ask)), ask)];
  return joinBytes(
    parts.flatMap((part) =>
      part ? [ETCD_METHODS.snapshot.decodeResponse(part.subarray(5))["blob"] as Uint8Array] : [],
    ),
  );
}

/** `onRead` gets the length of each read. */
export const fileOf = (bytes: Uint8Array, onRead = (_: number): void => {}): BoltFile => ({
  bytes: bytes.length,
  damaged: (problem) => new EngineError("SNAPSHOT_DAMAGED", problem),
  read(at, length) {
    if (at + length > bytes.length) throw new Error(`a read ends at ${at + length}`);
    onRead(length);
    return bytes.subarray(at, at + length);
  },
});

export const keysInSnapshot = (bytes: Uint8Array, prefix = ""): SavedKeys =>
  readSnapshotKeys(fileOf(bytes), utf8(prefix), () => {});

/** Proposes a command until it is answered. */
export function insist(bench: Bench, command: KvCommand, caller = ""): KvResult {
  for (let tries = 0; tries < 200; tries++) {
    const [answer] = bench.propose(kvRequestOf(command, caller));
    if (answer !== undefined) return resultOf(answer);
  }
  throw new Error(`${command.kind} waits for ever`);
}

export const savedEntry = (key: string, value = "saved", lease = 0n, modRevision = 3): KvEntry => ({
  key: utf8(key),
  value: utf8(value),
  createRevision: 2,
  modRevision,
  version: 2,
  lease,
});

export const beginRestore = (id: bigint, prefix: string, isCopy = false): KvCommand => ({
  kind: "restore-begin",
  id,
  prefix: utf8(prefix),
  sourceRevision: 100,
  isCopy,
  comparedAt: null,
});

/** Lets a bench's imports replace keys, as a leader of 0.10.0 does, whose work a later one must finish. */
export function replacingKeys(bench: Bench): Bench {
  const { view } = bench;
  const propose = bench.propose.bind(bench);
  const withoutKeys: View = {
    get: (key) => view.get(key),
    range: (from, to, options) =>
      fromUtf8(to.subarray(0, 7)) === "kv/key0" ? [] : view.range(from, to, options),
  };
  bench.propose = (...bodies) => {
    const [first] = bodies;
    const command = first.kind === "kv.command" ? kvCommandCodec.decode(first.body) : null;
    const isImport =
      (command?.kind === "restore-begin" && command.comparedAt === null) ||
      (command?.kind === "restore-switch" && bench.source.state.restore?.rollback === null);
    Object.assign(bench, { view: isImport ? withoutKeys : view });
    const answers = propose(...bodies);
    Object.assign(bench, { view });
    return answers;
  };
  return bench;
}

/** The commands of a rollback or an import, with the switch. */
export async function commandsOf(steps: RestoreSteps, id: bigint): Promise<KvCommand[]> {
  const commands = (await Array.fromAsync(steps)).map((step) => ({ ...step, id }));
  const staged = commands.flatMap((each) => (each.kind === "restore-stage" ? each.entries : []));
  return [...commands, { kind: "restore-switch", id, keyCount: staged.length }];
}

/** The keys of a prefix, as the client of a rollback reads them, in pages of 20. */
export function livePagesIn({ source }: Bench, prefix: string): LivePage[] {
  const range = unlimitedRange(prefixSpan(utf8(prefix)));
  const found = runToCompletion(findRange(range, source, new WorkBudget(Infinity, Infinity)));
  const live = withValues(source, found).entries.map((entry) => ({
    ...entry,
    isLeased: entry.lease !== 0n,
  }));
  return [[], ...Iterator.from(live).chunks(20)].map((keys) => ({
    keys,
    revision: found.revision,
  }));
}

/** Every lease has 60 s. */
export const stageEntries = (id: bigint, entries: readonly KvEntry[]): KvCommand => ({
  kind: "restore-stage",
  id,
  entries,
  leases: [...new Set(entries.map(({ lease }) => lease))]
    .filter((lease) => lease !== 0n)
    .map((lease) => ({ id: lease, ttlSeconds: 60, owner: "", isOfKey: false })),
});

/** Restores keys up to the switch, and returns its revision. */
export function switchTo(bench: Bench, prefix: string, ...entries: KvEntry[]): number {
  const id = BigInt(bench.version);
  const commands = [beginRestore(id, prefix), stageEntries(id, entries)];
  for (const command of [
    ...commands,
    { kind: "restore-switch", id, keyCount: entries.length } as const,
  ])
    expect(bench.run(command)).toMatchObject({ kind: "done", more: false });
  return bench.source.state.revision;
}

export function finishRestore(bench: Bench): void {
  for (let steps = 0; bench.source.state.restore !== null; steps++) {
    if (steps === 500) throw new Error("the restore never ends");
    bench.run({ kind: "restore-step" });
  }
}
