/**
 * Who the members are, for the commands that change it: asked of the running nodes, and answered only where a majority stands
 * behind the answer. Never changes anything, and is no command itself.
 */
import { EngineError, type ErrorCode } from "../engine/base/errors.ts";
import { told } from "./ask-in-turn.ts";
import { askNode, type ClientCluster } from "./cluster.ts";
import { type Fields, fieldsOf } from "./http-answer.ts";

const NO_MAJORITY: readonly ErrorCode[] = ["PAXOS_NO_QUORUM", "NOT_READY", "UNAVAILABLE", "TIMEOUT"];

/** The newest map, by a majority's word: without one, nothing can be decided and nothing should be made. */
export async function membersNow({ nodes, name }: ClientCluster, timeoutMs: number): Promise<readonly Fields[]> {
  if (nodes.length === 0) throw new EngineError("UNAVAILABLE", `${name}: there is no other node`);
  const failed: EngineError[] = [];
  for (const node of nodes) {
    try {
      const { members } = await askNode(node, "/members", timeoutMs);
      return Array.isArray(members) ? members.map(fieldsOf) : [];
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      failed.push(error);
    }
  }
  const cause = told(failed, name);
  if (!NO_MAJORITY.includes(cause.code)) throw cause;
  throw new EngineError(
    cause.code,
    `no majority answers: ${cause.message}. Start those that are stopped; where most disks are lost, see \`cairn node recover\``,
    { cause },
  );
}

export const namesOf = (members: readonly Fields[]): string => members.map(({ id }) => id).join(", ");

/** A number that no member's rank has: who comes last leads last. */
export const nextRank = (members: readonly Fields[]): number => Math.max(0, ...members.map(({ rank }) => Number(rank))) + 1;
