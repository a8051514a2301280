/**
 * Raises the format of the S3 rows once every member reads it. A node tells its format as the only
 * byte of a reserved chunk. An older release answers that it has no such chunk, where a message of a
 * new kind would make it close the link.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { within } from "../../host/host.ts";
import { eachOf, type Future, spawn, type Task } from "../../host/task.ts";
import { isUpgraded, S3_FORMAT } from "../metadata/format.ts";
import { chunkIdOf } from "../metadata/schema.ts";
import { commit, type S3Ports } from "./ports.ts";

/** No boot has the number 0. */
export const FORMAT_CHUNK = chunkIdOf(0, 0);
const ANSWER_MS = 2_000;
/** Requests reuse a failed attempt for this long. */
const RETRY_MS = 1_000;

export class Upgrader {
  private readonly ports: S3Ports;
  private attempt: Future<string | null> | null = null;
  private failedMs = 0;

  constructor(ports: S3Ports) {
    this.ports = ports;
  }

  /** Upgrades if that is possible. Returns null once it is done, and otherwise what prevents it. */
  *obstacle(): Task<string | null> {
    const { ports, attempt } = this;
    if (ports.read(isUpgraded)) return null;
    const isFresh =
      attempt !== null && (!attempt.isDone || ports.upMs() < this.failedMs + RETRY_MS);
    this.attempt = isFresh ? attempt : spawn(this.upgrade());
    return yield* this.attempt;
  }

  /** Throws NOT_READY if the rows cannot be upgraded yet. */
  *require(): Task<void> {
    const obstacle = yield* this.obstacle();
    if (obstacle !== null)
      throw new EngineError(
        "NOT_READY",
        `this request needs every node to run this release, but ${obstacle}`,
      );
  }

  /** Why these nodes are not all known to run this release, or null. It changes nothing. */
  *doubtAbout(nodes: readonly NodeId[], mayBeDown: string | null): Task<string | null> {
    if (this.ports.read(isUpgraded)) return null;
    const faults: string[] = [];
    yield* eachOf(nodes, nodes.length, (node) => this.ask(node, faults, node === mayBeDown));
    return faults.sort().join(", and ") || null;
  }

  private *upgrade(): Task<string | null> {
    const { ports } = this;
    const readers = ports.members();
    const faults: string[] = [];
    yield* eachOf(readers, readers.length, (node) => this.ask(node, faults));
    if (faults.length === 0) {
      const { error } = yield* commit(ports, { kind: "upgrade", format: S3_FORMAT, readers });
      if (error === "") return null;
      faults.push("the members have just changed");
    }
    this.failedMs = ports.upMs();
    return faults.sort().join(", and ");
  }

  private *ask(node: NodeId, faults: string[], mayBeDown = false): Task<void> {
    const call = this.ports.call(node, { kind: "chunk.read", id: FORMAT_CHUNK, index: 0 });
    const answer = (yield* within(this.ports, ANSWER_MS, call)) ? call.result() : null;
    if (answer?.kind !== "chunk.block") {
      if (!mayBeDown) faults.push(`${node} does not answer`);
    } else if ((answer.block?.[0] ?? 0) < S3_FORMAT) faults.push(`${node} runs an older one`);
  }
}
