/**
 * One run of a scrub, a repair or the fetch of a copy (docs/design/log.md): its access to the log and
 * to the other members, and its pace. The work runs as tasks on a host, in short slices, so that the
 * node keeps serving.
 */
import type { Op, Snapshot } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { type Host, waitAtMost } from "../../../host/host.ts";
import { Future, type Task } from "../../../host/task.ts";
import type { Answer, WireRequest } from "../../../wire/messages.ts";
import type { MergeConfig } from "../config.ts";

/** The timeout of a repair's request to a peer. It takes milliseconds, but may queue behind a verification. */
const REQUEST_TIMEOUT_MS = 5_000;
const SLICE_MS = 4;
/** Unless it is urgent, a scrub or repair sleeps this many times as long as it has worked. */
const SLEEP_RATIO = 50;
const REST_MS_MAX = 1_000;

export type KeyedSnapshot = Snapshot & {
  /** Iterates over the keys of the `log` database from `from` on, even if their values are damaged. */
  logKeys(from: Uint8Array): Iterable<Uint8Array>;
};

/** Access to the log under repair. It is a database, and not one of the host's files. */
export type LogUnderRepair = {
  /** The current configuration. A promotion may change it during a run. */
  config(): MergeConfig;
  /** Runs `work` on a snapshot, which is valid only during the call. */
  read<T>(work: (snap: KeyedSnapshot) => T): T;
  /** Commits a batch durably to the `log` database. Throws STORE_FULL. */
  write(batch: readonly Op[]): Task | Future<void>;
  isUnthrottled(): boolean;
};

export class RepairRun {
  readonly read: LogUnderRepair["read"];
  readonly write: LogUnderRepair["write"];
  private readonly host: Host;
  private readonly log: LogUnderRepair;
  /** The new disk ID for the storage role, if the repair has to assign one. */
  private readonly boot: string;
  /** The pending sleeps and requests, which `stop` cancels. */
  private readonly waits = new Set<Future<Answer | null>>();
  private sliceMs: number;
  private isStopped = false;

  constructor(host: Host, log: LogUnderRepair) {
    this.host = host;
    this.log = log;
    this.read = log.read;
    this.write = log.write;
    this.boot = [host.random(), host.random()].map((part) => part.toString(16)).join("-");
    this.sliceMs = host.monotonicMs();
  }

  get config(): MergeConfig {
    return { ...this.log.config(), boot: this.boot };
  }

  timeMs(): number {
    return this.host.timeMs();
  }

  /** Sends a request. Returns null if the member does not answer. */
  *request(peer: NodeId, body: WireRequest): Task<Answer | null> {
    const answer = yield* this.wait(REQUEST_TIMEOUT_MS, () => this.host.call(peer, body));
    return answer?.kind === "refused" && answer.code === "UNAVAILABLE" ? null : answer;
  }

  /** Yields to other work if the repair has used up its time slice. */
  *pause(): Task {
    const workedMs = this.host.monotonicMs() - this.sliceMs;
    if (workedMs < SLICE_MS) return this.mustGoOn();
    yield* this.wait(this.log.isUnthrottled() ? 1 : Math.min(SLEEP_RATIO * workedMs, REST_MS_MAX));
    this.sliceMs = this.host.monotonicMs();
  }

  /** Ends the run's tasks with NOT_READY, so that they release what they hold. */
  stop(): void {
    this.isStopped = true;
    for (const wait of [...this.waits]) wait.resolve(null);
  }

  private *wait(ms: number, call?: () => Future<Answer>): Task<Answer | null> {
    this.mustGoOn();
    const wait = new Future<Answer | null>();
    this.waits.add(wait);
    const answer = call?.();
    answer?.onDone(() => wait.resolve(answer.result()));
    const isDone = yield* waitAtMost(this.host, ms, wait);
    this.waits.delete(wait);
    this.mustGoOn();
    return isDone ? wait.result() : null;
  }

  private mustGoOn(): void {
    if (this.isStopped) throw new EngineError("NOT_READY", "this node is stopping");
  }
}
