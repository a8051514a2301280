/**
 * Runs large reads in a worker thread, a few steps for each call of the main thread
 * (docs/design/lanes.md). It reads the store's data file, and never opens the environment.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { Pipe } from "../../host/pipe.ts";
import { frozenState, type LargeRead, type ReadSteps } from "../../paxos/services/large-read.ts";
import { BorrowedSnapshot } from "../../store/lmdb/tree-snapshot.ts";
import type { LaneReadCalls, MainReadCalls, ReadStep } from "./protocol.ts";
import { markTransferable } from "./thread-channel.ts";

type Reads = { readonly READS: readonly LargeRead<never, unknown>[] };

/** The modules that implement large reads, by the first word of a read's name. Each is loaded on first use. */
const MODULES: Readonly<Record<string, () => Promise<Reads>>> = {
  dump: () => import("../../admin/dumps.ts"),
  etcd: () => import("../../kv/etcd/long-answers.ts"),
  hash: () => import("../../kv/etcd/hash.ts"),
  kv: () => import("../../kv/api/list.ts"),
  s3: () => import("../../s3/api/buckets/list.ts"),
  snapshot: () => import("../../kv/etcd/snapshot.ts"),
  tokens: () => import("../../kv/etcd/token-routes.ts"),
};

/** How long a worker runs a large read before it replies. A round trip between threads costs a twentieth of that. */
const TIME_SLICE_MS = 6;

/** A step also ends at this many bytes, which the main thread holds until its client has read them. */
const STEP_BYTES = 1_024 * 1_024;

/** What reads have left for later ones is dropped this long after the last of them began. */
const MEMORY_MS = 10_000;

export function serveReads(main: Pipe<MainReadCalls>, turnMs = TIME_SLICE_MS): void {
  const known = new Map<string, LargeRead<never, unknown>>();
  const open = new Map<
    number,
    { readonly steps: ReadSteps<unknown>; readonly stored: Disposable }
  >();
  const memory = new Map<string, unknown>();
  const forgetting = setTimeout(() => memory.clear(), MEMORY_MS).unref();
  const drop = (id: number): void => {
    open.get(id)?.stored[Symbol.dispose]();
    open.delete(id);
  };
  const stepped = (id: number, begin = (): void => {}): ReadStep => {
    try {
      begin();
      const steps = open.get(id)?.steps;
      invariant(steps !== undefined, "a read goes on only while it is open");
      const parts: Uint8Array[] = [];
      const untilMs = performance.now() + turnMs;
      let bytes = 0;
      do {
        const { done, value } = steps.next();
        if (value instanceof Uint8Array) markTransferable(value);
        if (done === true) {
          drop(id);
          return { parts, end: { result: value } };
        }
        if (value !== undefined) parts.push(value);
        bytes += value?.length ?? 0;
      } while (bytes < STEP_BYTES && performance.now() < untilMs);
      return { parts, end: null };
    } catch (error) {
      drop(id);
      if (error instanceof EngineError) throw error;
      return { bug: String(error instanceof Error ? error.stack : error) };
    }
  };
  main.serve<LaneReadCalls>({
    async begin(id, name, request, location, unapplied) {
      if (!known.has(name))
        for (const each of (await MODULES[name.split(".")[0] ?? ""]?.())?.READS ?? [])
          known.set(each.name, each);
      const read = known.get(name);
      invariant(read !== undefined, `a lane knows the read ${name}`);
      return stepped(id, () => {
        const stored = new BorrowedSnapshot(location, ({ message }) =>
          main.notify("damaged", message),
        );
        const state = frozenState(stored, unapplied, memory);
        open.set(id, { stored, steps: read.run(state, request as never) });
        forgetting.refresh();
      });
    },
    next: (id) => stepped(id),
    drop,
  });
}
