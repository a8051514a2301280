/**
 * Calls the volume routes of a cluster's admin ports. Any node can answer, so they are tried in turn.
 */

import { EngineError, type ErrorCode } from "../base/errors.ts";
import { VOLUME_NAME } from "../volume/map.ts";
import type { VolumeStatus } from "../volume/status.ts";
import { askInTurn } from "./ask-in-turn.ts";
import { askNode, type ClientCluster, type ClientNode } from "./cluster.ts";
import type { Fields } from "./http-answer.ts";
import { postNode } from "./operate.ts";

const TRY_NEXT: readonly ErrorCode[] = ["PAXOS_NO_QUORUM", "NOT_READY", "UNAVAILABLE"];
/** Room for the status of every volume, or a full window of transactions. */
const ANSWER_BYTES_MAX = 16 * 1_024 * 1_024;

export class VolumeClient {
  readonly cluster: ClientCluster;
  private readonly timeoutMs: number;

  constructor(cluster: ClientCluster, timeoutMs: number) {
    this.cluster = cluster;
    this.timeoutMs = timeoutMs;
  }

  async list(): Promise<VolumeStatus[]> {
    return (await this.get<{ volumes?: VolumeStatus[] }>("/volumes")).volumes ?? [];
  }

  status(name: string): Promise<VolumeStatus> {
    return this.get(volumePath(name));
  }

  get<T>(path: string): Promise<T> {
    return this.inTurn((node, leftMs) => askNode(node, path, leftMs, ANSWER_BYTES_MAX));
  }

  post<T>(path: string, body: object, method = "POST"): Promise<T> {
    return this.inTurn((node, leftMs) =>
      postNode(node, path, body, leftMs, { method, bytesMax: ANSWER_BYTES_MAX }),
    );
  }

  /** The answers are made by this same program, and later releases only add keys. */
  private async inTurn<T>(ask: (node: ClientNode, leftMs: number) => Promise<Fields>): Promise<T> {
    return (await askInTurn(this.cluster, {
      timeoutMs: this.timeoutMs,
      tryNext: TRY_NEXT,
      ask: (node, leftMs) =>
        ask(node, leftMs).catch((error) => Promise.reject(ofRelease(node, error))),
    })) as T;
  }
}

/** A node of an older release answers with the list of its routes. Another node may be newer. */
function ofRelease({ id }: ClientNode, error: unknown): unknown {
  if (!(error instanceof EngineError)) return error;
  if (/^\/volumes\S*: there are \/health/.test(error.message))
    return new EngineError("UNAVAILABLE", `${id} runs a release without volumes`, { cause: error });
  return /: the volume routes are |^unknown field /.test(error.message)
    ? new EngineError("UNAVAILABLE", `${id} runs an older release; upgrade it`, { cause: error })
    : error;
}

/** Throws NOT_FOUND for a name that no volume can have. */
export function volumePath(name: string, action = ""): string {
  if (!VOLUME_NAME.test(name))
    throw new EngineError("NOT_FOUND", `no volume named ${JSON.stringify(name)}`);
  return `/volumes/${name}${action === "" ? "" : `/${action}`}`;
}
