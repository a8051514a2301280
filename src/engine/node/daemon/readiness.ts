/**
 * `GET /readyz`: whether whoever starts the nodes in turn may go on to the next one
 * (docs/deployment.md). That is so once this node serves, votes, reaches the others and has fetched the
 * data that it missed. It is also so while it waits for a node that has not been started.
 */
import { EngineError } from "../../base/errors.ts";
import type { Health, Missing } from "../../http/health.ts";
import type { Callers } from "../../operations/join/callers.ts";
import type { WaitReport } from "../../operations/join/wait-report.ts";
import { step } from "../../operations/missing.ts";
import { awaitsStart, type Contacts, oneWayReason } from "../../paxos/reach.ts";
import type { Replica } from "../replica/replica.ts";
import type { S3Host } from "../s3/host.ts";

/** Anyone may ask, so the answer is looked for no more often than this. */
const KEEP_MS = 500;
/** In a working cluster, even idle followers call each other within this time. */
const IDLE_CALL_MS = 20_000;
/** These steps may need the members that are not running. */
const SHARED_STEPS: readonly string[] = ["quorum", "secret", "copies"];

export type ReadinessParts = {
  readonly self: string;
  readonly s3: S3Host;
  replica(): Replica | null;
  health(): Health;
  /** Null unless the node waits at its first start. */
  firstStart(): Pick<WaitReport, "isMistake"> | null;
  reach(): Promise<Contacts["reach"]>;
  /** Null until the peer port is open. */
  callers(): Pick<Callers, "recent" | "wasCalled"> | null;
  /** The volumes whose mirror on this node is not clean. Throws an EngineError. */
  staleMirrors(): Promise<readonly string[]>;
};

export class Readiness {
  private readonly parts: ReadinessParts;
  private last: { untilMs: number; readonly health: Promise<Health> } | null = null;
  /** Later, a mirror that falls behind must not take the node from its clients. */
  private hasCaughtUp = false;
  /** Later, one member that cannot be called must not make all the others unready. */
  private isLinkedBothWays = false;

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
    if (missing.length > 0) return { ...health, ready: await this.mayGoOn(missing), missing };
    if (this.isLinkedBothWays && !this.doAllPingsFail()) return health;
    const wasCalled = this.parts.callers()?.wasCalled === true;
    const reason = oneWayReason(await this.contacts(IDLE_CALL_MS), { wasCalled });
    if (reason !== null)
      return { ...health, ready: false, missing: [step("cluster", "reach", 90, reason)] };
    this.isLinkedBothWays = true;
    return health;
  }

  /** The chunk stores ping each other, which shows a node that has lost all its outgoing links. */
  private doAllPingsFail(): boolean {
    const { self, s3, replica } = this.parts;
    const others = (replica()?.memberIds() ?? []).filter((id) => id !== self);
    return others.length > 0 && others.every((id) => s3.isDown(id));
  }

  private async contacts(calledWithinMs?: number): Promise<Contacts> {
    const { self, reach, callers } = this.parts;
    return { self, reach: await reach(), callers: callers()?.recent(calledWithinMs) ?? null };
  }

  /** Whether all that is missing may be due to a node that has not been started. */
  private async mayGoOn(missing: readonly Missing[]): Promise<boolean> {
    const firstStart = this.parts.firstStart();
    const needsOthers =
      firstStart === null
        ? missing.every((each) => SHARED_STEPS.includes(each.step))
        : !firstStart.isMistake;
    if (!needsOthers) return false;
    return awaitsStart(await this.contacts(), { isFirstStart: firstStart !== null });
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
}
