/**
 * Feeds an `AuditChain` with a live bucket's records and with the log, for an audit or a history.
 * Clients may write meanwhile, so records are always read after the checkpoint that they must explain.
 */

import { equalBytes, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Checkpoint } from "../../log/format/checkpoint.ts";
import { BUNDLE_WIDTH } from "../../log/format/entry.ts";
import { withoutHeldMark } from "../../log/format/held-mark.ts";
import { verifyCheckpoint } from "../../log/format/log-key.ts";
import { noteText } from "../../log/format/note.ts";
import type { LogSource } from "../../log/format/verify.ts";
import type { AuditChain } from "../../s3/audit/chain.ts";
import {
  type AuditRecord,
  claimedAuditId,
  verifyLeafInPool,
} from "../../s3/metadata/audit/record.ts";
import { ProvenTiles } from "../log/proven-tiles.ts";
import { REAL_CLOCK, type RetryPolicy, retryingSource } from "../retry.ts";
import { type AuditGateway, fetchAuditRecords } from "./records.ts";
import type { LogTrust, TrustedCheckpoint } from "./trust.ts";
import {
  queryWitnesses,
  stalenessErrorOf,
  type WitnessCalls,
  type WitnessReport,
  type WitnessStatement,
  witnessReportOn,
} from "./witnesses.ts";

const POLL_MS = 100;
/** The maximum polling interval, which a long wait backs off to. */
const POLL_MS_MAX = 2_000;

export type TrustedLog = RetryPolicy &
  WitnessCalls & {
    readonly log: LogSource;
    readonly trust: LogTrust;
  };

export type OpenedLog = {
  readonly head: TrustedCheckpoint;
  readonly witnesses: readonly WitnessReport[];
  /** What the witnesses reported. The caller passes it to `checkWitnessRoots` once it has the tiles. */
  readonly testimonies: readonly WitnessStatement[];
};

const sourceOf = (trusted: TrustedLog): LogSource =>
  retryingSource(trusted.log, trusted, "LOG_BEHIND");

/** Opens a checkpoint. Missing cosignatures only set `doubt`, since it can still show what a restore has lost. */
function evidenceIn(note: string, trust: LogTrust): TrustedCheckpoint {
  try {
    return trust.open(note);
  } catch (doubt) {
    if (!(doubt instanceof EngineError)) throw doubt;
    const checkpoint = verifyCheckpoint(utf8(note), trust.keyFor(note));
    return { ...checkpoint, note, cosigned: [], cosignedMs: null, doubt };
  }
}

/**
 * Polls the log's checkpoint until it has `sizeMin` entries and fresh cosignatures, or until the
 * timeout. A frontend or a cache may lag, and a cluster that has just started renews its cosignatures.
 */
async function newestHead(trusted: TrustedLog, sizeMin: number): Promise<TrustedCheckpoint> {
  const { clock = REAL_CLOCK, waitMs } = trusted;
  for (const startMs = clock.nowMs(); ;) {
    const bytes = await sourceOf(trusted).read("checkpoint");
    if (bytes === null)
      throw new EngineError("NOT_FOUND", "the log has no checkpoint; a node's URL ends in /log");
    const head = evidenceIn(noteText(withoutHeldMark(bytes)), trusted.trust);
    const spentMs = clock.nowMs() - startMs;
    const isStale = head.doubt?.code === "LOG_HEAD_STALE";
    if ((head.size >= sizeMin && !isStale) || spentMs >= waitMs) return head;
    trusted.progress?.(() => `waiting for a newer checkpoint than that of ${head.size} entries`);
    await clock.pause(Math.min(POLL_MS_MAX, POLL_MS + spentMs / 10));
  }
}

/** Opens the log, and waits for `sizeMin` entries and for as many as the witnesses have cosigned. */
export async function openLog(trusted: TrustedLog, sizeMin: number): Promise<OpenedLog> {
  let head = await newestHead(trusted, sizeMin);
  const testimonies = await queryWitnesses(trusted, head);
  const size = Math.max(0, ...testimonies.map((each) => each.size ?? 0));
  if (head.size < size && head.size >= sizeMin && head.doubt === null)
    head = await newestHead(trusted, size);
  const witnesses = testimonies.map((each) => witnessReportOn(each, head));
  return {
    head: { ...head, doubt: head.doubt ?? stalenessErrorOf(witnesses, head.size) },
    witnesses,
    testimonies,
  };
}

/** Returns the tiles of `head`, and throws LOG_HEAD_FORK unless it extends `old`. */
export async function openConsistentTiles(
  trusted: TrustedLog,
  head: Checkpoint,
  old: Checkpoint | null,
): Promise<ProvenTiles> {
  const tiles = await ProvenTiles.open(sourceOf(trusted), head);
  if (old === null || equalBytes(await tiles.compute((each) => each.rootAt(old.size)), old.root))
    return tiles;
  throw new EngineError(
    "LOG_HEAD_FORK",
    `the log does not extend the checkpoint of size ${old.size} that was seen before`,
  );
}

export class AuditFollower {
  onRecord: ((record: AuditRecord) => Promise<void>) | null = null;
  private readonly gateway: AuditGateway;
  private readonly chain: AuditChain;
  /** The number of records that the cluster last claimed to be in the log. */
  private claimedCount = 0;

  constructor(gateway: AuditGateway, chain: AuditChain) {
    this.gateway = gateway;
    this.chain = chain;
  }

  /** Reads the records up to the one that was the newest at the time of the call. */
  async readRecords(): Promise<void> {
    const { chain, gateway } = this;
    let page = await fetchAuditRecords(gateway, chain.count);
    const { count: end, logged } = page.state;
    this.claimedCount = logged;
    if (end < chain.count)
      chain.findings.add("records", `record ${end} is gone: this audit saw ${chain.count} records`);
    for (; ; page = await fetchAuditRecords(gateway, chain.count)) {
      const from = chain.count;
      for (const text of page.records) {
        if (chain.count >= page.state.count) break;
        const record = chain.addRecord(text, page.state.count);
        if (record !== null && this.onRecord !== null) await this.onRecord(record);
      }
      if (chain.count >= end) return;
      if (chain.count === from)
        return chain.reportMissing(end, `the bucket should have ${end} records`);
      gateway.progress?.(() => `${chain.bucket}: read ${chain.count} of ${end} records`);
    }
  }

  /** Matches log entries from index `from` on with the audit records, which must have been read after `tiles.head`. */
  async scan(tiles: ProvenTiles, from: number): Promise<void> {
    const { chain } = this;
    const { size } = tiles.head;
    for (let at = from; at < size;) {
      const end = Math.min(size, (Math.floor(at / BUNDLE_WIDTH) + 1) * BUNDLE_WIDTH);
      const leaves = await Promise.all(
        (await tiles.entries(at, end)).map(({ entry }) =>
          chain.checks(claimedAuditId(entry)) ? verifyLeafInPool(entry) : null,
        ),
      );
      for (const [offset, leaf] of leaves.entries()) chain.addLeaf(leaf, at + offset);
      at = end;
      this.gateway.progress?.(
        () => `${chain.bucket}: scanned ${end} of ${size} entries of the log`,
      );
    }
  }

  /**
   * Waits until the log has every record that the audit relied on. Returns `scanned`, or a later
   * checkpoint. A withheld record looks the same as a lagging log, so neither is a finding.
   */
  async awaitLeaves(trusted: TrustedLog, scanned: TrustedCheckpoint): Promise<TrustedCheckpoint> {
    const { chain, claimedCount } = this;
    const { clock = REAL_CLOCK } = trusted;
    const { count } = chain;
    const untilMs = clock.nowMs() + trusted.waitMs;
    let newest = scanned;
    for (let isLate = false; chain.loggedCount < count; isLate = clock.nowMs() >= untilMs) {
      const waitMs = Math.max(0, untilMs - clock.nowMs());
      const head = isLate ? newest : await newestHead({ ...trusted, waitMs }, newest.size + 1);
      if (head.size <= newest.size) throw notLogged(chain, claimedCount);
      if (head.doubt !== null) throw head.doubt;
      const tiles = await openConsistentTiles(trusted, head, newest);
      await this.readRecords();
      await this.scan(tiles, newest.size);
      newest = head;
    }
    return newest;
  }
}

const notLogged = ({ bucket, loggedCount: seq }: AuditChain, claimedCount: number): EngineError =>
  seq < claimedCount
    ? new EngineError(
        "LOG_BEHIND",
        `record ${seq} is not in the log, although the cluster says that it is`,
      )
    : new EngineError(
        "TIMEOUT",
        `record ${seq} of ${bucket} is not in the log yet; see \`cairn status\``,
      );
