/**
 * Asks every node for its status, for the commands that check the cluster before they change it.
 */
import type { NodeStatus } from "../admin/answers.ts";
import { EngineError } from "../base/errors.ts";
import type { Task } from "../host/task.ts";
import type { AdminNode } from "./admin-calls.ts";
import type { AdminDeps } from "./deps.ts";
import { attempt, joinTasks } from "./tasks.ts";

export type StatusAnswer<Node extends AdminNode = AdminNode> = { readonly node: Node } & (
  | { readonly value: NodeStatus; readonly error: null }
  | { readonly value: null; readonly error: EngineError }
);

/** Requests every node's status, and returns the replies in order. A silent node yields an error. */
export function* statusesOf(
  deps: AdminDeps,
  nodes: readonly AdminNode[],
  timeoutMs: number,
): Task<StatusAnswer[]> {
  function* answerOf(node: AdminNode): Task<StatusAnswer> {
    const reply = yield* attempt(deps.admin(node, "GET /status", timeoutMs));
    return reply instanceof EngineError
      ? { node, value: null, error: reply }
      : { node, value: reply, error: null };
  }
  return withNodeNames(yield* joinTasks(nodes.map(answerOf)));
}

/** Replaces the address with the node's name, in the replies of nodes that were specified by address. */
export function withNodeNames<Node extends AdminNode>(
  answers: readonly StatusAnswer<Node>[],
): StatusAnswer<Node>[] {
  const members = answers.flatMap(({ value }) => value?.members ?? []);
  return answers.map((answer) => {
    const { node, value } = answer;
    if (!node.admin.endsWith(`//${node.id}`)) return answer;
    const id = value?.id ?? members.find(({ admin }) => admin === node.admin)?.id ?? node.id;
    return id === node.id ? answer : { ...answer, node: { ...node, id } };
  });
}
