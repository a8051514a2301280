/**
 * One audit of a live bucket: feeds the `Auditor` with the log, the records, the listings and the
 * bytes. It goes on after a finding, and as far as it can after an obstacle. Clients may write
 * meanwhile, so records are always read after what they must explain.
 */
import { utf8 } from "../../base/bytes.ts";
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import type { Checkpoint } from "../../log/format/checkpoint.ts";
import { verifyCheckpoint } from "../../log/format/log-key.ts";
import { Auditor, type KeyChange, newAuditorState, reportRestart } from "../../s3/audit/auditor.ts";
import { type AuditFinding, AuditFindings } from "../../s3/audit/findings.ts";
import { claimedOrigin } from "../log/claimed-origin.ts";
import type { ProvenTiles } from "../log/proven-tiles.ts";
import { type DeepCounts, hashAllVersions } from "./deep.ts";
import {
  AuditFollower,
  type OpenedLog,
  openConsistentTiles,
  openLog,
  type TrustedLog,
} from "./follow.ts";
import { compareListings } from "./listing.ts";
import {
  ADOPTION_ADVICE,
  type AuditGateway,
  type AuditState,
  checkAuditStart,
  fetchAuditState,
  findChainBreak,
} from "./records.ts";
import type { SavedAudit } from "./state-file.ts";
import { checkWitnessRoots } from "./witnesses.ts";

/** Errors of a log tile that contradicts the checkpoint. Tiles are unsigned, so a stale cache may be the cause. */
const TILE_ERRORS: readonly ErrorCode[] = ["LOG_ROOT_MISMATCH", "LOG_ENTRY_MISMATCH"];

export type AuditPlan = TrustedLog &
  AuditGateway & {
    readonly saved: SavedAudit | null;
    readonly wantedId: string | undefined;
    readonly isDeep: boolean;
    readonly allowsBypass?: boolean;
    /** The value of --accept: a code from an earlier report, with which the user accepts exactly its findings. */
    readonly acceptCode?: string | undefined;
  };

export type AuditVerdict = "passed" | "unfinished" | "tampered";

export type AuditReport = DeepCounts & {
  readonly verdict: AuditVerdict;
  /** The discrepancies found. They fail the audit unless the user accepts them with --accept. */
  readonly findings: readonly AuditFinding[];
  /** The code that accepts these findings. Null if there are none, or the audit did not finish. */
  readonly acceptCode: string | null;
  /** The number of findings that an earlier audit accepted, and that still hold. */
  readonly acceptedCount: number;
  /** What kept the audit from finishing. */
  readonly obstacles: readonly EngineError[];
  /** The state for the next audit. It may be stored only if this audit has passed. */
  readonly saved: SavedAudit;
  readonly log: OpenedLog | null;
  /** The changed keys since the saved audit, or since the first record. */
  readonly changes: readonly KeyChange[];
};

/** The log as an audit may scan it, and the first entry that it has not scanned before. */
type Scannable = { readonly tiles: ProvenTiles; readonly from: number };

/** Runs one audit. Throws only if the audit cannot begin. */
export const auditBucket = (plan: AuditPlan): Promise<AuditReport> => new Run(plan).all();

/** The first reason why the audit has not passed. */
export function auditErrorOf({ verdict, findings, obstacles }: AuditReport): EngineError | null {
  const [first] = verdict === "tampered" ? findings : obstacles;
  return first === undefined ? null : new EngineError(first.code, first.message);
}

class Run {
  private readonly plan: AuditPlan;
  private readonly findings: AuditFindings;
  private readonly obstacles: EngineError[] = [];
  private log: OpenedLog | null = null;
  private counts: DeepCounts = { hashed: 0, skipped: 0 };

  constructor(plan: AuditPlan) {
    this.plan = plan;
    this.findings = new AuditFindings(plan.saved?.accepted);
  }

  async all(): Promise<AuditReport> {
    const { plan, findings } = this;
    const { bucket, saved } = plan;
    const rules = { nowMs: () => Date.now(), allowsBypass: plan.allowsBypass === true };
    const wantedId = saved?.id ?? plan.wantedId;
    const state = await fetchAuditState(plan, wantedId !== undefined).catch((error: unknown) => {
      if (saved === null || !(error instanceof EngineError) || error.code !== "S3_AUDIT")
        throw error;
      findings.add("records", error.message);
      this.obstacles.push(
        new EngineError(
          "NOT_FOUND",
          `${bucket} has no records to go on from; if it is audited again, accept its findings then`,
        ),
      );
      return null;
    });
    if (state === null) {
      const auditor = new Auditor(saved ?? newAuditorState(bucket), rules, findings);
      await this.compareContents(auditor, async () => {});
      return this.reportOf(auditor);
    }
    const isRestarted = wantedId !== undefined && wantedId !== state.id;
    if (isRestarted) reportRestart(findings, wantedId, state.id);
    const loss = saved && (await findChainBreak(plan, saved));
    const scannable = await this.openLog(isRestarted || loss !== null);
    if (scannable !== null)
      await this.attempt(() => checkWitnessRoots(this.log?.testimonies ?? [], scannable.tiles));
    if (loss !== null) findings.add("records", loss, { evidence: `lost ${saved?.head}` });
    // Replay all records if the saved state cannot be continued, or is from a release that saved no
    // dates.
    const isReplayed = isRestarted || loss !== null || scannable?.from === 0 || !saved?.hasDates;
    const auditor =
      saved !== null && isReplayed
        ? Auditor.replaying({ ...saved, isContinued: loss === null }, rules, findings)
        : new Auditor(saved ?? newAuditorState(bucket, state.id, state.first), rules, findings);
    const from = isReplayed ? 0 : (scannable?.from ?? 0);
    await this.attempt(() => this.follow(auditor, state, scannable && { ...scannable, from }));
    return this.reportOf(auditor);
  }

  /** Opens the log, or returns null if it is unusable. `isBroken` means the bucket's history is not the saved one. */
  private async openLog(isBroken: boolean): Promise<Scannable | null> {
    const { plan, findings } = this;
    if (plan.saved === null) {
      this.log = await openLog(plan, 0);
      if (this.log.head.doubt !== null) this.obstacles.push(this.log.head.doubt);
      const { head } = this.log;
      return this.attempt(async () => ({
        tiles: await openConsistentTiles(plan, head, null),
        from: 0,
      }));
    }
    const evidence = plan.saved.checkpoint;
    const old = this.savedCheckpoint(evidence);
    return this.attempt(async () => {
      this.log = await openLog(plan, old instanceof EngineError ? 0 : old.size);
      const { head } = this.log;
      if (head.doubt !== null) this.obstacles.push(head.doubt);
      const anew = async ({ code, message }: EngineError, more = ""): Promise<Scannable> => {
        findings.add("log", message, { code, evidence: evidence + more });
        return { tiles: await openConsistentTiles(plan, head, null), from: 0 };
      };
      // Compare origins explicitly: a policy may trust both logs, and a new log may extend the old
      // one's entries.
      const oldOrigin = claimedOrigin(evidence);
      if (head.origin !== oldOrigin) {
        const message = `an earlier audit saw another log: ${oldOrigin}, not ${head.origin}`;
        return anew(new EngineError("LOG_SIGNATURE", message), head.origin);
      }
      if (old instanceof EngineError) return anew(old);
      if (head.size < old.size) {
        // A cache can give an older checkpoint, so only the bucket itself shows that something was lost.
        const message = `the log has ${head.size} entries, and had ${old.size} before`;
        if (!isBroken) throw new EngineError("LOG_BEHIND", message);
        return anew(new EngineError("LOG_HEAD_ROLLBACK", message));
      }
      try {
        return { tiles: await openConsistentTiles(plan, head, old), from: old.size };
      } catch (error) {
        if (error instanceof EngineError && error.code === "LOG_HEAD_FORK") return anew(error);
        throw error;
      }
    });
  }

  /** Verifies only the log's signature on the saved checkpoint, since the witness policy may have changed. */
  private savedCheckpoint(note: string): Checkpoint | EngineError {
    try {
      return verifyCheckpoint(utf8(note), this.plan.trust.keyFor(note));
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return new EngineError(error.code, `an earlier audit saw another log: ${error.message}`);
    }
  }

  private async follow(auditor: Auditor, state: AuditState, log: Scannable | null): Promise<void> {
    const { plan } = this;
    const follower = new AuditFollower(plan, auditor);
    await follower.readRecords();
    auditor.catchUp();
    if (!checkAuditStart(auditor, state))
      this.obstacles.push(new EngineError("NOT_READY", "the audit must be begun again"));
    if (log !== null) await this.attempt(() => follower.scan(log.tiles, log.from));
    const wasReady = auditor.isReady;
    if (auditor.knowsAll) await this.compareContents(auditor, () => follower.readRecords());
    if (!wasReady || !auditor.isReady)
      throw new EngineError(
        "NOT_READY",
        `the objects that ${plan.bucket} had before its audit are not all recorded yet; ${ADOPTION_ADVICE}`,
      );
    if (this.log !== null && this.obstacles.length === 0)
      this.log = { ...this.log, head: await follower.awaitLeaves(plan, this.log.head) };
  }

  private async compareContents(auditor: Auditor, readRecords: () => Promise<void>): Promise<void> {
    const { plan, obstacles } = this;
    const gone = await this.attempt(() => compareListings(plan, auditor, readRecords));
    if (!plan.isDeep) return;
    const deep = { auditor, readRecords, obstacles, gone: gone ?? new Set() };
    this.counts = (await this.attempt(() => hashAllVersions(plan, deep))) ?? this.counts;
  }

  /** Runs a step of the audit. If it cannot finish, records the error and returns null. */
  private async attempt<T>(step: () => Promise<T>): Promise<T | null> {
    try {
      return await step();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      const { code, message } = error;
      if (code === "LOG_HEAD_FORK") this.findings.add("log", message, { code });
      const cached = `a cache may hold tiles from before a restore: ${message}`;
      this.obstacles.push(
        TILE_ERRORS.includes(code) ? new EngineError("LOG_BEHIND", cached) : error,
      );
      return null;
    }
  }

  private reportOf(auditor: Auditor): AuditReport {
    const { plan, obstacles, log } = this;
    const findings = this.findings.all();
    const isFinished = obstacles.length === 0;
    const acceptCode = isFinished && findings.length > 0 ? this.findings.acceptCode() : null;
    const isClean =
      findings.length === 0 || (acceptCode !== null && acceptCode === plan.acceptCode);
    const verdict = isClean ? (isFinished ? "passed" : "unfinished") : "tampered";
    const changes = auditor.takeChanges(verdict === "passed" ? auditor.loggedCount : auditor.count);
    const checkpoint = log?.head.note ?? "";
    return {
      verdict,
      findings,
      acceptCode,
      obstacles,
      log,
      changes,
      ...this.counts,
      acceptedCount: this.findings.acceptedCount,
      saved: { ...auditor.memory(), checkpoint, accepted: this.findings.marks(), hasDates: true },
    };
  }
}
