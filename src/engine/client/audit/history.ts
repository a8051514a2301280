/**
 * Reads all records of a live bucket, and checks them against each other and against the log.
 */
import { reportRestart } from "../../s3/audit/auditor.ts";
import { AuditChain, newChainState } from "../../s3/audit/chain.ts";
import { AuditFindings } from "../../s3/audit/findings.ts";
import type { AuditRecord } from "../../s3/metadata/audit/record.ts";
import { AuditFollower, openConsistentTiles, openLog, type TrustedLog } from "./follow.ts";
import { type AuditGateway, type AuditState, checkAuditStart, fetchAuditState } from "./records.ts";
import { checkWitnessRoots, type WitnessReport } from "./witnesses.ts";

export type HistoryPlan = AuditGateway & {
  readonly wantedId: string | undefined;
  /** Opens the log, or returns null if only the records' hash chain can be checked. */
  openLog(): Promise<TrustedLog | null>;
  onWitnesses?(reports: readonly WitnessReport[]): void;
  /** Called for each record before the log confirms it, so that a history that fails can be read too. */
  onRecord(record: AuditRecord): Promise<void>;
};

/** Passes each readable audit record to `plan.onRecord`, and then throws the first inconsistency found, if any. */
export async function readHistory(plan: HistoryPlan): Promise<AuditState> {
  const { bucket, wantedId } = plan;
  const findings = new AuditFindings();
  const state = await fetchAuditState(plan, wantedId !== undefined);
  if (wantedId !== undefined && wantedId !== state.id) reportRestart(findings, wantedId, state.id);
  const chain = new AuditChain(newChainState(bucket), findings);
  chain.checkedFrom = Number.POSITIVE_INFINITY;
  const follower = new AuditFollower(plan, chain);
  follower.onRecord = plan.onRecord;
  await follower.readRecords();
  checkAuditStart(chain, state);
  findings.throwFirst();
  const trusted = await plan.openLog();
  if (trusted === null) return state;
  const { head, witnesses, testimonies } = await openLog(trusted, 0);
  plan.onWitnesses?.(witnesses);
  if (head.doubt !== null) throw head.doubt;
  // Read the records again after the checkpoint. One that the gateway still withholds shows up in the
  // log's scan.
  await follower.readRecords();
  follower.onRecord = null;
  const tiles = await openConsistentTiles(trusted, head, null);
  await checkWitnessRoots(testimonies, tiles);
  await follower.scan(tiles, 0);
  findings.throwFirst();
  await follower.awaitLeaves(trusted, head);
  checkAuditStart(chain, state);
  findings.throwFirst();
  return state;
}
