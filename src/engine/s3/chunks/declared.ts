/**
 * The access that each member's settings name, such as `key app` or `public site`.
 */

import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { sha256 } from "../../base/sha256.ts";
import { waitAtMost } from "../../host/host.ts";
import { forEachTask, type Task } from "../../host/task.ts";
import type { Answer } from "../../wire/messages.ts";
import { DECLARED_DIGEST_BYTES } from "../../wire/s3-messages.ts";
import type { S3Deps } from "./deps.ts";

const ANSWER_MS = 2_000;
/** How long a member that has not answered delays no further change. */
const SILENT_MS = 30_000;

const digestOf = (name: string): Uint8Array => sha256(utf8(name)).slice(0, DECLARED_DIGEST_BYTES);

export class DeclaredAccess {
  /** What this node's settings name, or null until it has applied them. */
  own: readonly string[] | null = null;
  private readonly deps: S3Deps;
  /** The digests that each member has last told. */
  private readonly told = new Map<NodeId, ReadonlySet<string>>();
  /** When each member has last failed to answer. */
  private readonly silentSinceMs = new Map<NodeId, number>();

  constructor(deps: S3Deps) {
    this.deps = deps;
  }

  report(): Answer {
    return { kind: "chunk.declared-are", digests: this.own?.map(digestOf) ?? null };
  }

  /** Returns a test of whether any member names something, or null if one of them does not tell. */
  *ofAllMembers(): Task<((name: string) => boolean) | null> {
    const members = this.deps.members();
    return (yield* this.ask(members)) < members.length ? null : this.testOf(members);
  }

  /** Returns the same test. A member that does not tell counts with what it has last told. */
  *ofKnownMembers(): Task<(name: string) => boolean> {
    const { deps, silentSinceMs } = this;
    const others = deps.members().filter((node) => node !== deps.self);
    const isDue = (node: NodeId): boolean =>
      deps.monotonicMs() - (silentSinceMs.get(node) ?? -Infinity) >= SILENT_MS;
    yield* this.ask(others.filter(isDue));
    const [own, ofOthers] = [new Set(this.own), this.testOf(others)];
    return (name) => own.has(name) || ofOthers(name);
  }

  private testOf(members: readonly NodeId[]): (name: string) => boolean {
    const sets = members.flatMap((node) => this.told.get(node) ?? []);
    return (name) => {
      const digest = digestOf(name).toHex();
      return sets.some((set) => set.has(digest));
    };
  }

  /** Asks these members what their settings name, and returns how many have told. */
  private *ask(members: readonly NodeId[]): Task<number> {
    const { deps, told, silentSinceMs } = this;
    let toldCount = 0;
    yield* forEachTask(members, Math.max(1, members.length), function* (node) {
      const call = deps.call(node, { kind: "chunk.declared" });
      if (!(yield* waitAtMost(deps, ANSWER_MS, call))) {
        silentSinceMs.set(node, deps.monotonicMs());
        return;
      }
      const answer = call.result();
      if (answer?.kind !== "chunk.declared-are" || answer.digests === null) return;
      told.set(node, new Set(answer.digests.map((each) => each.toHex())));
      toldCount++;
    });
    return toldCount;
  }
}
