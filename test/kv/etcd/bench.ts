/** The `kv` service on rows in memory, with a clock that the test moves. */
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import type { Op } from "../../../src/engine/base/effects.ts";
import { nodeId } from "../../../src/engine/base/ids.ts";
import {
  type KvCommand,
  type KvEntry,
  type KvResult,
  kvRequestOf,
  kvResultCodec,
  type TxnOperation,
} from "../../../src/engine/kv/commands.ts";
import { visibleLeaseIds as leasesIn } from "../../../src/engine/kv/leases.ts";
import { findRange, WorkBudget, withValues } from "../../../src/engine/kv/range.ts";
import { KV_FORMAT, kvStateOf, NO_BYTES, REVISIONS_FORMAT } from "../../../src/engine/kv/schema.ts";
import { revisionedKvService } from "../../../src/engine/kv/service.ts";
import { type KvView, kvViewOf } from "../../../src/engine/kv/stored.ts";
import { unlimitedRange } from "../../../src/engine/kv/txn.ts";
import { initialMap, putMap } from "../../../src/engine/paxos/cluster/cluster-map.ts";
import { FINALIZE_OPS } from "../../../src/engine/paxos/cluster/finalized.ts";
import {
  type FrozenState,
  frozenState,
  type RowSpan,
  unappliedIn,
} from "../../../src/engine/paxos/services/large-read.ts";
import {
  addToOverlay,
  emptyOverlay,
  overlayOps,
} from "../../../src/engine/paxos/services/overlay.ts";
import { evaluate } from "../../../src/engine/paxos/services/services.ts";
import { overlaid } from "../../../src/engine/paxos/services/view.ts";
import { encodeBatch } from "../../../src/engine/store/batch.ts";
import { VALUE_BYTES_MAX } from "../../../src/engine/store/limits.ts";
import { applyBatch, treeSnapshot } from "../../../src/engine/store/memory.ts";
import { runToCompletion } from "../../../src/engine/store/steps.ts";
import { emptyTree } from "../../../src/engine/store/tree.ts";
import type { Answer, WireRequest } from "../../../src/engine/wire/messages.ts";

export const put = (key: string, value: string | Uint8Array = "", lease = 0n): TxnOperation => ({
  kind: "put",
  key: utf8(key),
  value: typeof value === "string" ? utf8(value) : value,
  lease,
  wantsPrev: false,
  keepsValue: false,
  keepsLease: false,
});
export const span = (key: string, end = "") => ({ key: utf8(key), end: utf8(end) });
export const remove = (key: string, end = ""): TxnOperation => ({
  kind: "delete",
  ...span(key, end),
  wantsPrev: false,
});
export const txn = (...success: TxnOperation[]): TxnOperation => ({
  kind: "txn",
  compares: [],
  success,
  failure: [],
});
export const plainPut = (
  key: string,
  value: string,
  ifMatch: number | null = null,
): WireRequest => ({
  kind: "kv.put",
  key: utf8(key),
  value: utf8(value),
  ifMatch,
  ifNoneMatch: false,
});

export const upgradeTo = (format: number, readers: readonly string[]): WireRequest => ({
  kind: "kv.upgrade",
  readers,
  format: format === REVISIONS_FORMAT ? null : format,
});

const UNAPPLIED_COUNT = 3;
const ENDLESS = new WorkBudget(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY);

export class Bench {
  readonly layer = emptyOverlay();
  readonly view = overlaid({ get: () => null, range: () => [] }, this.layer);
  version = 1;
  /** The operations of that version. */
  newest: readonly Op[] = [];
  term = {
    monotonicMs: 0,
    isTight: false,
    opsMax: Number.POSITIVE_INFINITY,
    memory: new Map<string, unknown>(),
  };
  private stored = emptyTree;
  private readonly readMemory = new Map<string, unknown>();
  private readonly unapplied: { version: number; ops: readonly Op[] }[] = [];

  constructor() {
    const members = ["a", "b"].map((name, at) => ({
      id: nodeId(name),
      number: at + 1,
      rank: at + 1,
      birth: new Uint8Array(8).fill(at + 1),
    }));
    addToOverlay(this.layer, 1, [putMap({ ...initialMap(members), version: 1 })]);
  }

  get source(): KvView {
    return kvViewOf(this.view, kvStateOf(this.view)!);
  }

  upgraded(format = KV_FORMAT): this {
    this.propose(upgradeTo(format, ["a", "b"]));
    return this;
  }

  /** Gives the cluster the format of this release. */
  finalized(): this {
    addToOverlay(this.layer, ++this.version, FINALIZE_OPS);
    return this;
  }

  /** One proposal. The answer to a request that waits for the next is undefined. */
  propose(...bodies: WireRequest[]): (Answer | undefined)[] {
    const commands = bodies.map((body, id) => ({
      id,
      isForwarded: false,
      deadlineMs: 0,
      from: nodeId("a"),
      body,
    }));
    const { view, version, term } = this;
    const done = evaluate([revisionedKvService], commands, view, version + 1, new Map(), 0, term);
    const { length } = encodeBatch(done.operations, null);
    if (length > VALUE_BYTES_MAX - 1_024)
      throw new Error(`the store refuses a batch of ${length} bytes`);
    if (done.operations.length > term.opsMax + 8)
      throw new Error(`the disk has no room for ${done.operations.length} operations`);
    if (done.operations.length > 0) {
      this.newest = done.operations;
      addToOverlay(this.layer, ++this.version, done.operations);
      this.unapplied.push({ version: this.version, ops: done.operations });
    }
    return bodies.map((_, at) => done.outcomes.find(({ id }) => id === at)?.body);
  }

  run(command: KvCommand, caller = ""): KvResult {
    return resultOf(this.propose(kvRequestOf(command, caller))[0]);
  }

  finishRemoval(): void {
    for (let { removal } = this.source.state; removal !== null; { removal } = this.source.state)
      this.run({ kind: "finish", revision: removal.revision });
  }

  /** The rows under a prefix, without it. */
  rows(prefix: string): string[] {
    const rows = this.view.range(utf8(prefix), utf8(`${prefix.slice(0, -1)}0`));
    return Array.from(rows, ({ key }) => Buffer.from(key.subarray(prefix.length)).toString());
  }

  /** Lets `freeze` see the rows that a test has put into `layer` by itself. */
  refrozen(): this {
    this.unapplied.length = 0;
    this.stored = applyBatch(emptyTree, overlayOps(this.layer), this.version);
    return this;
  }

  /** The store has all versions but the last few, as a node's does. */
  freeze(spans: readonly RowSpan[]): FrozenState {
    for (const { version, ops } of this.unapplied.splice(
      0,
      this.unapplied.length - UNAPPLIED_COUNT,
    ))
      this.stored = applyBatch(this.stored, ops, version);
    const layers = this.unapplied.toReversed().map(({ version, ops }) => {
      const layer = emptyOverlay();
      addToOverlay(layer, version, ops);
      return layer;
    });
    return frozenState(
      treeSnapshot(this.stored, "bench"),
      unappliedIn(layers, spans, this.version),
      this.readMemory,
    );
  }
}

export function fill(bench: Bench, count: number, lease = 0n): void {
  for (let from = 0; from < count; from += 125)
    bench.run(txn(...Array.from({ length: 125 }, (_, at) => put(`k${from + at}`, "", lease))));
}

export function resultOf(answer: Answer | undefined): KvResult {
  if (answer?.kind !== "kv.done") throw new Error(`the answer is ${JSON.stringify(answer)}`);
  return kvResultCodec.decode(answer.body);
}

export const EVERY_KEY = { key: NO_BYTES, end: Uint8Array.of(0) };

export const textOf = ({ key, value, createRevision, modRevision, version }: KvEntry): string =>
  `${fromUtf8(key)}=${fromUtf8(value)} ${createRevision} ${modRevision} ${version}`;

export function listed(bench: Bench, revision = 0): string[] {
  const { source } = bench;
  const found = runToCompletion(
    findRange({ ...unlimitedRange(EVERY_KEY), revision }, source, ENDLESS),
  );
  return withValues(source, found).entries.map(textOf);
}

export const leasesOf = (bench: Bench, caller: string): bigint[] =>
  [...leasesIn(caller, bench.source.view)].filter((id) => id !== null);
