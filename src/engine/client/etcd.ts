/**
 * The commands' client of the etcd API, in its JSON form on the admin port. Bytes are in base64, and
 * numbers of 64 bits are text.
 */
import { EngineError, type ErrorCode } from "../base/errors.ts";
import { askInTurn } from "./ask-in-turn.ts";
import type { ClientCluster, ClientNode } from "./cluster.ts";
import { type Fields, fieldsOf } from "./http-answer.ts";
import { postNode } from "./operate.ts";

/** The largest answer to a range, in base64. */
const ANSWER_BYTES_MAX = 128 * 1_024 * 1_024;
export const NOT_DONE: readonly ErrorCode[] = [
  "PAXOS_NO_QUORUM",
  "NOT_READY",
  "UNAVAILABLE",
  "LOG_BUSY",
];
export const MAYBE_DONE: readonly ErrorCode[] = [...NOT_DONE, "PAXOS_OUTCOME_UNKNOWN", "TIMEOUT"];

export const ETCD_ERRORS = [...MAYBE_DONE.filter((code) => code !== "LOG_BUSY"), "NOT_ALLOWED"];
export const UPGRADE_TOLD =
  "Its first use gives the store revisions, after which the cluster cannot be downgraded.";

/** A node of an older release has none of these paths, and another node says what that means. */
export async function postKv(
  node: ClientNode,
  path: string,
  body: object,
  timeoutMs: number,
  method = "POST",
): Promise<Fields> {
  try {
    return await postNode(node, path, body, timeoutMs, { method, bytesMax: ANSWER_BYTES_MAX });
  } catch (cause) {
    // The words of 0.2.0, and of 0.1.0.
    if (!(cause instanceof EngineError) || !/^(unknown path|\S+: there are \/)/.test(cause.message))
      throw cause;
    throw new EngineError("UNAVAILABLE", `${node.id} runs an older release`, { cause });
  }
}

export const postEtcd = (
  node: ClientNode,
  path: string,
  body: object,
  ms: number,
): Promise<Fields> => postKv(node, `/v3/${path}`, body, ms);

/** `mayRepeat`: doing it twice does no harm, so it is also sent again if its outcome is unknown. */
export const askEtcd = (
  cluster: ClientCluster,
  path: string,
  body: object,
  { timeoutMs, mayRepeat = false }: { readonly timeoutMs: number; readonly mayRepeat?: boolean },
): Promise<Fields> =>
  askInTurn(cluster, {
    timeoutMs,
    tryNext: mayRepeat ? MAYBE_DONE : NOT_DONE,
    ask: (node, leftMs) => postEtcd(node, path, body, leftMs),
  });

export const revisionOf = (answer: Fields): number =>
  Number(fieldsOf(answer["header"])["revision"]);
export const listIn = (answer: Fields, name: string): Fields[] =>
  Array.isArray(answer[name]) ? answer[name].map(fieldsOf) : [];

/** The request changed nothing, and smaller ones may succeed. */
export const isTooWide = (error: unknown): boolean =>
  error instanceof EngineError && error.code === "INPUT_TOO_LARGE";

/** Does `work` for all items at once or, if that is too wide, for each half in turn. */
export async function inParts<T>(
  items: readonly T[],
  work: (part: readonly T[]) => Promise<void>,
): Promise<void> {
  try {
    await work(items);
  } catch (error) {
    if (!isTooWide(error) || items.length < 2) throw error;
    const half = items.length >>> 1;
    for (const part of [items.slice(0, half), items.slice(half)]) await inParts(part, work);
  }
}
