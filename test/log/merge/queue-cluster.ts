/** Storage nodes and a primary's disk for tests of the queue handler: messages travel only when the test says so. */
import { CLIENT, type NodeId } from "../../../src/engine/base/ids.ts";
import { EMPTY_ROOT } from "../../../src/engine/log/format/merkle.ts";
import { LogReader } from "../../../src/engine/log/format/reader.ts";
import type { MergeConfig, StepResult } from "../../../src/engine/log/merge/config.ts";
import { sthFile } from "../../../src/engine/log/merge/files.ts";
import { PUT_BUNDLE_FORMAT } from "../../../src/engine/log/merge/log-format.ts";
import {
  type FetchState,
  initialFetch,
  stepFetch,
} from "../../../src/engine/log/merge/queue/fetch.ts";
import { initialQueue, stepQueue } from "../../../src/engine/log/merge/queue/queue.ts";
import type { QueueState } from "../../../src/engine/log/merge/queue/state.ts";
import { readEdge } from "../../../src/engine/log/merge/records.ts";
import type {
  StorageReply,
  StorageRequest,
  StorageState,
} from "../../../src/engine/log/merge/storage/state.ts";
import { initialStorage, stepStorage } from "../../../src/engine/log/merge/storage/storage.ts";
import { applyFlush, DiskSnapshot } from "../../../src/engine/sim/world/disk.ts";
import type { Answer, WireRequest } from "../../../src/engine/wire/messages.ts";
import { CoreBench, newDisk } from "./core-bench.ts";
import { bundle, configOf, hexes, names, P } from "./fixture.ts";

export type StorageBench = CoreBench<
  StorageState,
  StorageRequest,
  Answer,
  WireRequest,
  StorageReply
>;
export type StepBench = CoreBench<FetchState | QueueState, never, Answer, WireRequest, StepResult>;

export class QueueCluster {
  readonly config: MergeConfig;
  readonly primary = newDisk();
  readonly storages: readonly NodeId[];
  readonly benches = new Map<NodeId, StorageBench>();
  /** Storage nodes that do not answer. */
  readonly silent = new Set<NodeId>();

  constructor(storages = "a,b", change: Partial<MergeConfig> = {}, withHead = true) {
    this.storages = names(storages);
    this.config = configOf(P, { storages: this.storages, storagequorum: 1, ...change });
    for (const id of this.storages) this.boot(id);
    // as `log init` leaves it: the first head is there
    const sth = sthFile(this.config, {
      epoch: 1,
      size: 0,
      root: EMPTY_ROOT,
      counted: [],
      timeMs: 0,
      note: "the head of size 0",
    });
    if (withHead) this.primary.image = applyFlush(this.primary.image, sth);
  }

  /** A storage node on a new disk, or after a crash on its old one. */
  boot(id: NodeId, disk = this.benches.get(id)?.disk ?? newDisk(), boot = `${id}.1`): StorageBench {
    const config = { ...this.config, self: id, boot, receiptSeed: new Uint8Array(32).fill(9) };
    const bench = new CoreBench(stepStorage, initialStorage(config), disk).start() as StorageBench;
    this.benches.set(id, bench);
    return bench;
  }

  /** Gives every disk format 2. */
  raiseFormat(): this {
    for (const disk of [this.primary, ...this.storages.map((id) => this.storage(id).disk)])
      disk.image = applyFlush(disk.image, {
        change: "commit",
        db: "log",
        batch: [PUT_BUNDLE_FORMAT],
      });
    return this;
  }

  /** Delivers what a storage node sent to the others, and their answers. */
  exchange(from: NodeId): void {
    for (const { to, body, requestId } of this.storage(from).takeSent()) {
      if (to === P) continue;
      const id = this.storage(to).request(from, body);
      this.storage(to).storeAll();
      this.storage(from).message(to, requestId, this.storage(to).answers.get(id) as Answer);
    }
  }

  storage(id: NodeId): StorageBench {
    return this.benches.get(id) as StorageBench;
  }

  add(id: NodeId, ...numbers: readonly number[]): void {
    this.storage(id).request(CLIENT, { kind: "add", bundle: bundle(...numbers) });
    this.storage(id).storeAll();
  }

  fetcher(id: NodeId): StepBench {
    return new CoreBench(
      stepFetch,
      initialFetch(this.config, id),
      this.primary,
    ).start() as unknown as StepBench;
  }

  queue(givenUp?: ReadonlySet<string>): StepBench {
    return new CoreBench(
      stepQueue,
      initialQueue(this.config, givenUp),
      this.primary,
    ).start() as unknown as StepBench;
  }

  /** Delivers what a step sent; false where nothing was. A silent node's part is dropped. */
  deliver(step: StepBench): boolean {
    const sent = step.takeSent();
    for (const { to, body, requestId } of sent) {
      if (this.silent.has(to)) continue;
      const bench = this.storage(to);
      step.message(to, requestId, bench.answers.get(bench.request(P, body)) as Answer);
    }
    return sent.length > 0;
  }

  /** Runs a step to its end; timers fire when nothing else is left to do. */
  finish(step: StepBench): StepResult {
    while (step.done === null)
      if (!this.deliver(step) && !step.storeNext() && !step.fire([...step.timers.keys()][0] ?? ""))
        break;
    return step.done as unknown as StepResult;
  }

  fetchAll(): void {
    for (const id of this.storages) this.finish(this.fetcher(id));
  }

  /** One round of `merge fetch`. */
  round(): StepResult {
    this.fetchAll();
    return this.finish(this.queue());
  }

  get snap(): DiskSnapshot {
    return new DiskSnapshot(this.primary.image, "test");
  }

  /** Hashes of the order, in hex. */
  order(): string[] {
    return hexes(
      new LogReader(this.snap, this.config.log).orderHashes(
        0,
        readEdge(this.snap, this.config.log).size,
      ),
    );
  }
}
