/**
 * Runs large reads in a lane, one step for each call of the main thread (docs/design/lanes.md). It
 * reads the store's data file, and never opens the environment.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { Pipe } from "../../host/pipe.ts";
import { frozenState, type LargeRead, type Steps } from "../../paxos/services/large-read.ts";
import { BorrowedSnapshot } from "../../store/lmdb/tree-snapshot.ts";
import { giveAway } from "./mail.ts";
import type { ReadStep, ReadsOfLane, ReadsOfMain } from "./protocol.ts";

type Reads = { readonly READS: readonly LargeRead<never, unknown>[] };

/** By the first word of a read's name. A lane loads each when it is first needed. */
const MODULES: Readonly<Record<string, () => Promise<Reads>>> = {
  dump: () => import("../../admin/dumps.ts"),
  etcd: () => import("../../kv/etcd/reads.ts"),
  kv: () => import("../../kv/api/list.ts"),
  s3: () => import("../../s3/api/list.ts"),
  tokens: () => import("../../kv/etcd/token-routes.ts"),
};

export function serveReads(main: Pipe<ReadsOfMain>): void {
  const known = new Map<string, LargeRead<never, unknown>>();
  const open = new Map<number, { readonly steps: Steps<unknown>; readonly stored: Disposable }>();
  const drop = (id: number): void => {
    open.get(id)?.stored[Symbol.dispose]();
    open.delete(id);
  };
  const stepped = (id: number, begin = (): void => {}): ReadStep => {
    try {
      begin();
      const step = open.get(id)?.steps.next();
      invariant(step !== undefined, "a read goes on only while it is open");
      if (step.done === true) drop(id);
      if (step.value instanceof Uint8Array) giveAway(step.value);
      return step;
    } catch (error) {
      drop(id);
      if (error instanceof EngineError) throw error;
      return { bug: String(error instanceof Error ? error.stack : error) };
    }
  };
  main.serve<ReadsOfLane>({
    async begin(id, name, ask, location, unapplied) {
      if (!known.has(name))
        for (const each of (await MODULES[name.split(".")[0] ?? ""]?.())?.READS ?? [])
          known.set(each.name, each);
      const read = known.get(name);
      invariant(read !== undefined, `a lane knows the read ${name}`);
      return stepped(id, () => {
        const stored = new BorrowedSnapshot(location, ({ message }) =>
          main.tell("damaged", message),
        );
        open.set(id, { stored, steps: read.run(frozenState(stored, unapplied), ask as never) });
      });
    },
    next: (id) => stepped(id),
    drop,
  });
}
