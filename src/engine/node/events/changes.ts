/**
 * Logs the changes in a node's state: peers, leader, members, sync, signing and garbage collection.
 * It compares one sample of the state with the previous one, so the cores need not know about the
 * log. The caller supplies the samples and the time.
 */

import type { EventFields } from "../../operations/deps.ts";
import type { CollectReport } from "../../s3/chunks/garbage/collector.ts";
import { DISK_FULL_EVENT, DISK_ROOM_EVENT } from "./event.ts";
import type { EventLog } from "./event-log.ts";

/** How long a condition must last to be logged. Shorter ones are part of a normal election. */
const LASTS_MS = 1_000;
/** Nodes that are started together find each other within this time. */
const START_MS = 30_000;
const SYNC_PROGRESS_MS = 10_000;

export type StateSample = {
  readonly members: readonly string[];
  readonly down: readonly string[];
  /** The leader's name, or null without a quorum. */
  readonly leader: string | null;
  /** The round of the leader's ballot. Each election raises it. */
  readonly round: number;
  readonly sync: { readonly provider: string | null; readonly percent: number } | null;
  readonly applied: number;
  readonly voteless: string | null;
  readonly isFull: boolean;
  /** On the primary: why the log cannot sign. */
  readonly cannotSign: string | null;
  readonly isStalled: boolean;
  readonly collected: CollectReport | null;
};

type ConditionLog = { began(): unknown; ended(seconds: number): unknown };

export class StateChangeLogger {
  private readonly events: EventLog;
  /** The current problems, such as a lost peer, by name. Each is logged once it has lasted `LASTS_MS`. */
  private readonly conditions = new Map<string, { readonly sinceMs: number; isLogged: boolean }>();
  /** The problems that were absent at some time with a quorum, so that a later occurrence is not startup noise. */
  private readonly cleared = new Set<string>();
  private last: StateSample | null = null;
  /** The leader and round that were logged last. */
  private leadership = "";
  private members: readonly string[] | null = null;
  private sync: { readonly sinceMs: number; loggedMs: number } | null = null;

  constructor(events: EventLog) {
    this.events = events;
  }

  /** Logs the differences from the previous sample. `uptimeMs` is the time since the node started. */
  take(sample: StateSample, uptimeMs: number): void {
    const { events } = this;
    const { leader, round, members, down, cannotSign, voteless, collected } = sample;
    const track = (name: string, holds: boolean, log: ConditionLog): void =>
      this.track(name, { holds, uptimeMs, hasQuorum: leader !== null }, log);
    for (const peer of members)
      track(`peer ${peer}`, down.includes(peer), {
        began: () => events.warn("peer lost", { peer }),
        ended: (seconds) => events.info("peer back", { peer, seconds }),
      });
    if (leader !== null && `${leader} ${round}` !== this.leadership) {
      this.leadership = `${leader} ${round}`;
      events.info("leader elected", { leader, round });
    }
    track("quorum", leader === null && sample.sync === null, {
      began: () => events.warn("no quorum", { down: down.join(",") || undefined }),
      ended: (seconds) => leader === null || events.info("quorum restored", { seconds }),
    });
    // A store that is being copied has no reliable list of members.
    if (sample.sync === null) this.membership(members);
    this.syncing(sample, uptimeMs);
    track("vote", voteless !== null, {
      began: () => events.warn("this node has no vote", { reason: voteless }),
      ended: () => events.info("this node votes again"),
    });
    track("full", sample.isFull, {
      began: () => events.error(DISK_FULL_EVENT),
      ended: (seconds) => events.info(DISK_ROOM_EVENT, { seconds }),
    });
    track("signing", cannotSign !== null, {
      began: () => events.warn("log cannot sign", { reason: cannotSign }),
      ended: (seconds) => events.info("log can sign", { seconds }),
    });
    track("stalled", sample.isStalled, {
      began: () => events.warn("merge stalled", { see: "cairn merge explain" }),
      ended: () => events.info("merge resumed"),
    });
    if (collected !== null && collected !== this.last?.collected) this.garbage(collected);
    this.last = sample;
  }

  private track(
    name: string,
    { holds, uptimeMs, hasQuorum }: { holds: boolean; uptimeMs: number; hasQuorum: boolean },
    log: ConditionLog,
  ): void {
    const condition = this.conditions.get(name) ?? { sinceMs: uptimeMs, isLogged: false };
    const lastedMs = uptimeMs - condition.sinceMs;
    if (!holds) {
      this.conditions.delete(name);
      if (hasQuorum) this.cleared.add(name);
      if (condition.isLogged) log.ended(Math.round(lastedMs / 1_000));
      return;
    }
    this.conditions.set(name, condition);
    if (condition.isLogged || lastedMs < LASTS_MS) return;
    condition.isLogged = this.cleared.has(name) || uptimeMs >= START_MS;
    if (condition.isLogged) log.began();
  }

  private membership(members: readonly string[]): void {
    const before = this.members ?? members;
    this.members = members;
    const fields = (member: string): EventFields => ({ member, members: members.join(",") });
    for (const member of members)
      if (!before.includes(member)) this.events.info("member added", fields(member));
    for (const member of before.filter((each) => !members.includes(each))) {
      this.conditions.delete(`peer ${member}`);
      this.events.info("member removed", fields(member));
    }
  }

  private syncing({ sync, applied }: StateSample, uptimeMs: number): void {
    if (sync === null) {
      if (this.sync === null) return;
      const seconds = Math.round((uptimeMs - this.sync.sinceMs) / 1_000);
      this.events.info("sync finished", { version: applied, seconds });
      this.sync = null;
    } else if (this.sync === null) {
      this.events.info("sync started", { provider: sync.provider ?? undefined });
      this.sync = { sinceMs: uptimeMs, loggedMs: uptimeMs };
    } else if (uptimeMs - this.sync.loggedMs >= SYNC_PROGRESS_MS) {
      this.events.info("sync in progress", sync);
      this.sync.loggedMs = uptimeMs;
    }
  }

  /** Logs a pass of garbage collection. A pass that finds nothing is routine. */
  private garbage({ deleted, waiting }: CollectReport): void {
    const fields = { chunks: deleted.chunks, bytes: deleted.bytes, waitingBytes: waiting.bytes };
    if (deleted.chunks + waiting.chunks > 0) this.events.info("garbage collected", fields);
    else this.events.debug("garbage collected", fields);
  }
}
