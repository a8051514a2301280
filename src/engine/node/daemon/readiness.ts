/**
 * `GET /readyz`: whether whoever starts the nodes in turn may go on to the next one
 * (docs/deployment.md). That is so once this node serves, votes and has fetched the data that it missed.
 * It is also so while it waits for a node that has not been started.
 */
import { EngineError } from "../../base/errors.ts";
import type { Health, Missing } from "../../http/health.ts";
import type { NodeConfig } from "../config/config.ts";
import { step } from "../replica/health.ts";
import { probeOf, type Replica } from "../replica/replica.ts";
import { askMember } from "../replica/twin.ts";
import type { S3Host } from "../s3/host.ts";

/** A node that returns to a working cluster has found its leader by then. */
const SETTLE_MS = 3_000;
/** Anyone may ask, so the answer is looked for no more often than this. */
const KEEP_MS = 500;
/** Kubernetes waits a second for a probe by default. */
const PROBE_MS = 700;
/** These steps may need the members that are not running. */
const SHARED_STEPS: readonly string[] = ["quorum", "secret", "copies"];

export type ReadinessParts = {
  readonly node: NodeConfig;
  readonly s3: S3Host;
  replica(): Replica | null;
  health(): Health;
  /** At its first start it waits for a node that does not run. */
  awaitsStart(): boolean;
  /** The volumes whose mirror on this node is not clean. Throws an EngineError. */
  staleMirrors(): Promise<readonly string[]>;
};

export class Readiness {
  private readonly parts: ReadinessParts;
  private readonly startedMs = performance.now();
  private last: { untilMs: number; readonly health: Promise<Health> } | null = null;
  /** Later, a mirror that falls behind must not take the node from its clients. */
  private hasCaughtUp = false;

  constructor(parts: ReadinessParts) {
    this.parts = parts;
  }

  check(): Promise<Health> {
    if (this.last !== null && performance.now() < this.last.untilMs) return this.last.health;
    const last = { untilMs: Infinity, health: this.find() };
    this.last = last;
    return last.health.finally(() => {
      last.untilMs = performance.now() + KEEP_MS;
    });
  }

  private async find(): Promise<Health> {
    const health = this.parts.health();
    const missing = health.ready ? await this.lacks(health) : health.missing;
    if (missing.length === 0) return health;
    const mayGoOn =
      this.parts.awaitsStart() ||
      (missing.every((each) => SHARED_STEPS.includes(each.step)) &&
        performance.now() - this.startedMs >= SETTLE_MS &&
        (await this.isAnyAbsent()));
    return { ...health, ready: mayGoOn, missing };
  }

  private async lacks({ damage = [] }: Health): Promise<Missing[]> {
    const { s3, staleMirrors } = this.parts;
    const replica = this.parts.replica();
    const voteless = replica?.isMember() === true ? replica.voteless() : "it has not joined";
    if (voteless !== null)
      return [step("store", "replace", 0, `this node has no vote: ${voteless}`)];
    if (this.hasCaughtUp) return [];
    const copies = damage.map(({ part }) => `its ${part} is being fetched`);
    try {
      if (!s3.openTable().hasRefilled) copies.push("its chunks are being checked");
      for (const name of await staleMirrors()) copies.push(`its mirror of ${name} is not clean`);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      copies.push(error.message);
    }
    this.hasCaughtUp = copies.length === 0;
    return copies.slice(0, 1).map((detail) => step("store", "copies", 95, detail));
  }

  /** One that is merely silent may be cut off from this node alone. */
  private async isAnyAbsent(): Promise<boolean> {
    const { node } = this.parts;
    const others = node.members.filter(({ name }) => name !== node.self.name);
    const answers = await Promise.all(
      others.map((each) => askMember(node, each, probeOf(node), PROBE_MS)),
    );
    return answers.some((each) => each instanceof EngineError && each.code === "UNAVAILABLE");
  }
}
