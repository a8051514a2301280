/**
 * The clients of a simulated cluster, and the check that their history is linearizable (I13). Each
 * value is written once, so a read identifies its write. Versions order all writes, so no search is
 * needed: an operation takes effect at the version that it reports, which must not precede any
 * operation that ended before it began. A write reported as certainly not done must never take
 * effect.
 */
import { equalBytes, fromUtf8, lenientText, utf8 } from "../../base/bytes.ts";
import type { Op, WriteBatch } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng } from "../../base/prng.ts";
import { rowKeys } from "../../kv/schema.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { Answer, RequestOf } from "../../wire/messages.ts";
import type { PaxosCheckers } from "./checkers.ts";
import type { PaxosCall, PaxosCluster } from "./world.ts";

type Ask = RequestOf<"kv.put" | "kv.delete" | "kv.read">;
/**
 * A request in flight. `floor` is the newest version that any operation had returned when it
 * started.
 */
type Open = { readonly call: PaxosCall; readonly body: Ask; readonly floor: number };

/**
 * Maximum clients that ask one node at the same moment, so that their requests are stepped together
 * (duty 11). Usually there is one.
 */
const TOGETHER_MAX = 6;
export const drawConcurrency = (rng: Prng): number =>
  nextChance(rng, 0.3) ? 2 + nextBelow(rng, TOGETHER_MAX - 1) : 1;

export class PaxosClients {
  readonly checkers: PaxosCheckers;
  private readonly cluster: PaxosCluster;
  private readonly open: Open[] = [];
  /** The newest version returned by a completed operation. */
  private ended = 0;
  private lastValue = 0;
  /** Values of writes that were definitely refused. */
  private readonly refused = new Set<string>();
  /**
   * How often each value was submitted. After a retry, a value cannot be attributed to one write.
   */
  private readonly askedCounts = new Map<string, number>();
  /** How requests ended, by kind or code. */
  readonly endings = new Map<string, number>();

  constructor(cluster: PaxosCluster, checkers: PaxosCheckers) {
    this.cluster = cluster;
    this.checkers = checkers;
    checkers.onChosen = (version, ops) => this.onChosen(version, ops);
  }

  get openCount(): number {
    return this.open.length;
  }

  nextValue(): Uint8Array {
    return utf8(`v${++this.lastValue}`);
  }

  ask(node: NodeId, body: Ask): PaxosCall {
    if (body.kind === "kv.put") this.countValue(fromUtf8(body.value));
    const call = this.cluster.request(node, body);
    this.open.push({ call, body, floor: this.ended });
    return call;
  }

  private countValue(value: string): void {
    this.askedCounts.set(value, (this.askedCounts.get(value) ?? 0) + 1);
    this.refused.delete(value);
  }

  /** Checks the requests answered since the last event. */
  check(): string | null {
    for (let at = 0; at < this.open.length;) {
      const each = this.open[at] as Open;
      const { state, body } = each.call;
      const isAhead = body?.kind === "kv.written" && body.version > this.checkers.newest;
      // If a leader crashed right after answering, its write is checked once another node has that
      // version.
      if (isAhead) this.ended = Math.max(this.ended, body.version);
      if (state === "waiting" || isAhead) {
        at++;
        continue;
      }
      this.open.splice(at, 1);
      const wrong = this.end(each);
      if (wrong !== null) return wrong;
    }
    return null;
  }

  private end({ call, body, floor }: Open): string | null {
    const answer = call.body;
    const kind =
      call.state === "lost" || answer === null
        ? "lost"
        : answer.kind === "refused"
          ? answer.code
          : answer.kind;
    this.endings.set(kind, (this.endings.get(kind) ?? 0) + 1);
    if (call.state === "lost" || answer === null) return null;
    const wrong = this.judge(call.node, body, floor, answer);
    return wrong === null || wrong.startsWith("I2 ") ? wrong : `I13 ${wrong}`;
  }

  private judge(node: NodeId, body: Ask, floor: number, answer: Answer): string | null {
    const key = replicatedKeys.kv(body.key);
    const name = fromUtf8(body.key);
    if (answer.kind === "refused")
      return answer.code === "PAXOS_NO_QUORUM" && body.kind === "kv.put"
        ? this.neverDone(body)
        : null;
    if (answer.kind === "kv.written") return this.judgeWrite(node, body, floor, answer.version);
    if (answer.kind === "kv.conflict") {
      const had = this.checkers.valueAt(key, answer.readVersion);
      if (answer.readVersion < floor)
        return `${name} was refused at ${node} as of version ${answer.readVersion}, ${floor} had been seen before`;
      this.ended = Math.max(this.ended, answer.readVersion);
      if ((had.value === null ? 0 : had.version) === answer.version) return null;
      return `${name} was refused at ${node} for version ${answer.version}, at ${answer.readVersion} it had ${had.version}`;
    }
    if (answer.kind !== "kv.value" || body.kind !== "kv.read")
      return `${answer.kind} answers ${body.kind}`;
    const wanted = this.valueAt(body.key, answer.readVersion);
    const isEqual =
      (wanted.value === null ? null : fromUtf8(wanted.value)) ===
      (answer.value === null ? null : fromUtf8(answer.value));
    if (!isEqual)
      return `${name} read at ${node} at version ${answer.readVersion} is not what version ${wanted.version} wrote`;
    if (body.local) return null;
    if (answer.readVersion < floor)
      return `${name} read at ${node} at version ${answer.readVersion}, ${floor} had been seen before`;
    this.ended = Math.max(this.ended, answer.readVersion);
    return null;
  }

  private judgeWrite(node: NodeId, body: Ask, floor: number, version: number): string | null {
    const found = this.valueAt(body.key, version);
    this.ended = Math.max(this.ended, version);
    if (body.kind === "kv.delete")
      return found.value === null && version >= floor
        ? null
        : `${fromUtf8(body.key)} deleted at ${node} is there at version ${version}`;
    if (body.kind !== "kv.put") return `kv.written answers ${body.kind}`;
    if (version <= floor)
      return `${fromUtf8(body.key)} written at ${node} at version ${version}, ${floor} had been seen before`;
    if (
      found.version !== version ||
      found.value === null ||
      fromUtf8(found.value) !== fromUtf8(body.value)
    )
      return `${fromUtf8(body.key)} written at ${node} is not in version ${version}`;
    return this.checkers.checkAcknowledged(version);
  }

  /** A key's value as of a version. In a store with revisions, it has a row of its own, written with the key's. */
  private valueAt(key: Uint8Array, version: number): ReturnType<PaxosCheckers["valueAt"]> {
    const found = this.checkers.valueAt(replicatedKeys.kv(key), version);
    const isItsValue = (op: Op): boolean =>
      op.op === "put" &&
      hasPrefix(op.key, rowKeys.values) &&
      equalBytes(op.key.subarray(rowKeys.values.length + REVISION_BYTES), key);
    const own = this.checkers.chosen[found.version]?.ops.find(isItsValue);
    return own?.op === "put" ? { ...found, value: own.value } : found;
  }

  private neverDone({ value }: RequestOf<"kv.put">): string | null {
    const text = fromUtf8(value);
    if (this.askedCounts.get(text) !== 1) return null;
    this.refused.add(text);
    for (let version = 1; version <= this.checkers.newest; version++) {
      const ops = this.checkers.chosen[version]?.ops ?? [];
      if (ops.some((op) => op.op === "put" && isKv(op.key) && equalBytes(op.value, value)))
        return `${text} was surely not written, version ${version} has it`;
    }
    return null;
  }

  private onChosen(version: number, ops: WriteBatch): string | null {
    if (this.refused.size === 0) return null;
    for (const op of ops)
      if (op.op === "put" && isKv(op.key) && this.refused.has(lenientText(op.value)))
        return `I13 ${fromUtf8(op.value)} was surely not written, version ${version} has it`;
    return null;
  }
}

const KV_PREFIX = replicatedKeys.kv(new Uint8Array(0));
const REVISION_BYTES = 8;
const hasPrefix = (key: Uint8Array, prefix: Uint8Array): boolean =>
  prefix.every((byte, at) => key[at] === byte);
const isKv = (key: Uint8Array): boolean =>
  hasPrefix(key, KV_PREFIX) || hasPrefix(key, rowKeys.values);

export const kvPutRequest = (
  key: string,
  value: Uint8Array,
  conditions: { ifMatch?: number | null; ifNoneMatch?: boolean } = {},
): RequestOf<"kv.put"> => ({
  kind: "kv.put",
  key: utf8(key),
  value,
  ifMatch: conditions.ifMatch ?? null,
  ifNoneMatch: conditions.ifNoneMatch ?? false,
});

export const kvReadRequest = (key: string, local = false): RequestOf<"kv.read"> => ({
  kind: "kv.read",
  key: utf8(key),
  local,
  minVersion: 0,
});

export const kvDeleteRequest = (key: string): RequestOf<"kv.delete"> => ({
  kind: "kv.delete",
  key: utf8(key),
  ifMatch: null,
});
