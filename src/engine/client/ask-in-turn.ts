/**
 * Promise wrappers for `operations/ask-in-turn.ts`, which tries one node after another.
 */
import type { AnswerTo, JsonRoute } from "../admin/table.ts";
import { futureOf, toPromise } from "../host/task.ts";
import { REAL_ADMIN_DEPS } from "../node/task-deps.ts";
import type { AskedIf } from "../operations/admin-calls.ts";
import { askAny, type InTurn, tryInTurn } from "../operations/ask-in-turn.ts";
import type { ClientCluster, ClientNode } from "./cluster.ts";

/** Asks each node in turn until one answers. */
export const requestCluster = <R extends JsonRoute>(
  cluster: ClientCluster,
  route: R,
  timeoutMs: number,
  ...conditions: AskedIf<R>
): Promise<AnswerTo<R>> =>
  toPromise(askAny({ ...REAL_ADMIN_DEPS, cluster, timeoutMs }, route, ...conditions));

/** Returns the first answer from any node. When time runs out, throws the last round's error. */
export const tryEachNode = <T>(
  cluster: ClientCluster,
  how: Omit<InTurn<ClientNode, T>, "ask"> & { ask(node: ClientNode, leftMs: number): Promise<T> },
): Promise<T> =>
  toPromise(
    tryInTurn(REAL_ADMIN_DEPS, cluster, {
      ...how,
      ask: (node, leftMs) => futureOf(how.ask(node, leftMs)),
    }),
  );
