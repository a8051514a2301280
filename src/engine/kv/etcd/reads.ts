/**
 * The etcd API's ranges and its list of leases. The main thread makes a short answer itself. A lane
 * makes any other (docs/design/lanes.md), and encodes all its items but the last.
 */
import { concatBytes, toHex } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import {
  type Gathered,
  type LargeRead,
  rowsUnder,
  type Steps,
} from "../../paxos/services/large-read.ts";
import {
  type Fault,
  KvFault,
  type OperationResult,
  type Range,
  type RangeResult,
  results,
} from "../commands.ts";
import { listLeases } from "../leases.ts";
import {
  bytesOf,
  type FoundRange,
  findRange,
  inParts,
  Meter,
  type Reading,
  rowsOf,
  withValues,
} from "../range.ts";
import { rowKeys, stateOf } from "../schema.ts";
import { type Head, type Source, valueAt } from "../stored.ts";
import { Encoded, type Form, int64, METHODS } from "./proto.ts";
import { type KeyValue, keyValueOf, responseOf } from "./responses.ts";
import type { Presence, RevisionStore } from "./store.ts";

/** What a lane scans in one step. */
const STEP_ROWS = 1_024;
const STEP_BYTES = 16 * 1_024 * 1_024;
/** The values of this many parts of an answer are read together. */
const PARTS_PER_GROUP = 8;
const REST_COUNTS_MAX = 256;

function* inSteps<T>(begin: (meter: Meter) => Reading<T>): Steps<T> {
  const meter = new Meter(STEP_ROWS, STEP_BYTES);
  const reading = begin(meter);
  for (let step = reading.next(); ; step = reading.next()) {
    if (step.done === true) return step.value;
    yield;
    meter.rows = STEP_ROWS;
    meter.bytes = STEP_BYTES;
  }
}

/** Values are stored in the order of their revisions. Read in that order, they share pages. */
function* keyValuesOf(source: Source, heads: readonly Head[]): Steps<KeyValue[]> {
  const kvs: KeyValue[] = new Array(heads.length);
  const revisions = heads.map(({ modRevision }) => modRevision);
  const places = revisions.map((_, at) => at);
  places.sort((a, b) => (revisions[a] as number) - (revisions[b] as number));
  for (let count = 0; count < places.length; ) {
    const at = places[count] as number;
    const head = heads[at] as Head;
    kvs[at] = keyValueOf(head, head.value ?? valueAt(source, head.key, head.modRevision));
    if (++count % STEP_ROWS === 0) yield;
  }
  return kvs;
}

/** `listedCount` includes the entries that are encoded already. */
type Ranged = { readonly range: RangeResult; readonly listedCount: number };
type RangeAsk = {
  readonly range: Range;
  readonly knownCount?: number | undefined;
  readonly form: Form;
};

const rangeRead: LargeRead<RangeAsk, Ranged | Fault> = {
  name: "etcd.range",
  spansOf: ({ range }) => [
    rowsOf(range),
    ...[rowKeys.state, rowKeys.values, rowKeys.metas].map(rowsUnder),
    ...(range.revision === 0 ? [] : [rowKeys.events, rowKeys.olds].map(rowsUnder)),
  ],
  *run({ view }, { range, knownCount, form }) {
    const state = stateOf(view);
    invariant(state !== null, "a range is read from a store that has revisions");
    const source: Source = { view, state };
    let found: FoundRange;
    try {
      found = yield* inSteps((meter) => findRange(range, source, meter, knownCount));
    } catch (error) {
      if (error instanceof KvFault) return error.fault;
      throw error;
    }
    const { heads } = found;
    for (const group of inParts(heads.slice(0, -1), bytesOf, PARTS_PER_GROUP)) {
      const kvs = yield* keyValuesOf(source, group);
      for (const part of inParts(kvs, ({ key, value }) => key.length + value.length))
        yield METHODS.range.encodeItems("kvs", part, form);
    }
    const last = withValues(source, { ...found, heads: heads.slice(-1) });
    return { range: last, listedCount: heads.length };
  },
};

export const leaseItem = (id: bigint): object => ({ ID: int64(id) });

const leasesRead: LargeRead<{ readonly caller: string; readonly form: Form }, bigint[]> = {
  name: "etcd.leases",
  spansOf: () => [rowsUnder(rowKeys.leases)],
  *run({ view }, { caller, form }) {
    const ids = yield* inSteps((meter) => listLeases(caller, view, meter));
    for (const part of inParts(ids.slice(0, -1), () => 0))
      yield METHODS.leases.encodeItems("leases", part.map(leaseItem), form);
    return ids.slice(-1);
  },
};

type ResultAsk = { readonly result: Uint8Array; readonly header: object; readonly form: Form };

/** The leader has read the rows of a delete or a transaction, so only their encoding is left. */
const resultRead: LargeRead<ResultAsk, void> = {
  name: "etcd.result",
  spansOf: () => [],
  *run(_, { result, header, form }) {
    const done = results.decode(result) as OperationResult;
    const response = responseOf(done, { ...header, revision: done.revision });
    yield* METHODS[done.kind].encodeParts(response, form);
  },
};

export const READS = [rangeRead, leasesRead, resultRead];

const pageName = ({ revision, key, end }: Pick<Range, "revision" | "key" | "end">): string =>
  `${revision} ${toHex(key)} ${toHex(end)}`;

export class EtcdReads {
  private readonly store: RevisionStore;
  /** The number of keys from the next page of a list on, by `pageName`. */
  private readonly restCounts = new Map<string, number>();

  constructor(store: RevisionStore) {
    this.store = store;
  }

  /** Throws a KvFault. It stops once `client` has left. */
  async range(range: Range, form: Form, client: Presence): Promise<Gathered<RangeResult>> {
    const { store } = this;
    const knownCount = range.revision === 0 ? undefined : this.restCounts.get(pageName(range));
    const short = (meter: Meter): Gathered<Ranged> | null =>
      store.atNewest((source) => {
        const step = findRange(range, source, meter, knownCount).next();
        if (step.done !== true) return null;
        const result = {
          range: withValues(source, step.value),
          listedCount: step.value.heads.length,
        };
        return { parts: [], result };
      });
    const { parts, result } = await store.read(
      short,
      rangeRead,
      { range, knownCount, form },
      client,
    );
    if (typeof result === "string") throw new KvFault(result);
    if (result.range.more) this.noteRest(range, result);
    return { parts, result: result.range };
  }

  leases(caller: string, form: Form, client: Presence): Promise<Gathered<bigint[]>> {
    const short = (meter: Meter): Gathered<bigint[]> | null => {
      const step = this.store.view((view) => listLeases(caller, view, meter).next());
      return step.done === true ? { parts: [], result: step.value } : null;
    };
    return this.store.read(short, leasesRead, { caller, form }, client);
  }

  async encoded({ result, header, form }: ResultAsk, client: Presence): Promise<Encoded> {
    // As text, since the library's large numbers are no plain data.
    const texts = Object.entries(header).map(([name, value]) => [name, String(value)]);
    const ask = { result, header: Object.fromEntries(texts), form };
    return new Encoded((await this.store.read(() => null, resultRead, ask, client)).parts, null);
  }

  /** Each page of a list says how many keys are left. Counting them each time would be quadratic. */
  private noteRest(ask: Range, { range, listedCount }: Ranged): void {
    const last = range.entries.at(-1);
    const isInKeyOrder = ask.target === "key" && ask.order !== "descend" && ask.filter === null;
    if (last === undefined || !isInKeyOrder) return;
    const next = {
      key: concatBytes(last.key, Uint8Array.of(0)),
      end: ask.end,
      revision: ask.revision || range.revision,
    };
    this.restCounts.set(pageName(next), range.count - listedCount);
    const [oldest = ""] = this.restCounts.keys();
    if (this.restCounts.size > REST_COUNTS_MAX) this.restCounts.delete(oldest);
  }
}
