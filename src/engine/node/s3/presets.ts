/**
 * Applies the key and the buckets of a node's settings at its start. The node is not ready before they
 * exist, but a setting that cannot be applied never keeps a working node from its clients for long.
 * It also ends the access that the settings have dropped, and warns of what is left.
 */
import { EngineError } from "../../base/errors.ts";
import { toPromise } from "../../host/task.ts";
import type { Health, PendingStep } from "../../http/health.ts";
import { pendingStep } from "../../operations/missing.ts";
import { pause } from "../../os/pause.ts";
import { endDroppedAccess } from "../../s3/admin/dropped.ts";
import { findStalePresets, leftOut, type StalePresetReport } from "../../s3/admin/leftovers.ts";
import { applyPresets, type Presets, type ReportChange } from "../../s3/admin/presets.ts";
import type { S3Admin } from "../../s3/admin/routes.ts";
import {
  AclDefaults,
  CLOSED_ACLS_FIX,
  CLOSED_ACLS_TEXT,
} from "../../s3/api/access/acl-defaults.ts";
import type { MinioMode } from "../../s3/api/call.ts";
import { prefixes } from "../../s3/metadata/schema.ts";
import type { S3Node } from "../../s3/service/node.ts";
import type { EventLog } from "../events/event-log.ts";

const STEP = "presets";
const LOOK_MS = 100;
/** The slower polling interval of a node without presets, which only has warnings to produce. */
const REPORT_LOOK_MS = 1_000;
/** How long presets may delay readiness: enough to form a cluster, but finite so a rolling upgrade proceeds. */
const TIMEOUT_MS = 60_000;
const RETRY_MS = 5_000;

type StartSettings = {
  readonly presets?: Presets | undefined;
  readonly minio?: MinioMode | undefined;
  readonly hasPublicAcls?: boolean;
};

export class PresetApplier {
  readonly acls: AclDefaults;
  private readonly presets: Presets | undefined;
  private readonly events: EventLog;
  private readonly closed = new AbortController();
  /** The reason why the presets are not applied yet, or null once the node no longer waits for them. */
  private obstacle: string | null;
  private conflicts: readonly string[] = [];

  constructor({ presets, minio, hasPublicAcls = false }: StartSettings, events: EventLog) {
    this.acls = new AclDefaults({
      areOn: hasPublicAcls,
      isServer: minio !== undefined,
      onClosed: (buckets) =>
        events.warn(CLOSED_ACLS_TEXT, { buckets: buckets.join(), fix: CLOSED_ACLS_FIX }),
    });
    this.presets = presets;
    this.events = events;
    this.obstacle = presets === undefined ? null : "they are being checked";
  }

  missing(): PendingStep[] {
    if (this.obstacle === null) return [];
    return [
      pendingStep("cluster", STEP, 95, `the key and buckets of the settings: ${this.obstacle}`),
    ];
  }

  async run(admin: S3Admin, health: () => Health): Promise<void> {
    const { presets, events } = this;
    const { signal } = this.closed;
    let untilMs: number | undefined;
    let [isApplied, isReported] = [false, false];
    const notify: ReportChange = (level, text, fields) => events[level](text, fields);
    const report = async (): Promise<void> => {
      if (isReported || signal.aborted) return;
      for (const { problem, fix } of (await this.access(admin)).leftovers)
        events.warn(problem, { fix });
      isReported = true;
    };
    while (!signal.aborted) {
      if (health().missing.every((each) => each.step === STEP))
        try {
          untilMs ??= performance.now() + TIMEOUT_MS;
          // Report access left by earlier settings, even if the current ones cannot be applied.
          if (this.obstacle === null && presets !== undefined) await report();
          if (presets !== undefined && !isApplied)
            this.conflicts = await toPromise(applyPresets(admin, presets, notify, this.acls));
          isApplied = true;
          const isDone = await toPromise(endDroppedAccess(admin, presets, notify));
          await report();
          this.obstacle = null;
          if (isDone) return;
        } catch (error) {
          if (!(error instanceof EngineError)) throw error;
          this.failed(error.message, performance.now() > (untilMs ?? 0));
        }
      const restMs = isReported ? RETRY_MS : REPORT_LOOK_MS;
      await pause(this.obstacle === null ? restMs : LOOK_MS, signal);
    }
  }

  /** Records which of an earlier release's buckets honour ACLs, while this node still knows how it was started. */
  async settleAcls(table: S3Node): Promise<void> {
    const { signal } = this.closed;
    while (!signal.aborted)
      try {
        if (table.deps.read((rows) => rows.first(prefixes.bucket)) === null) return;
        return await toPromise(this.acls.settle(table));
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        await pause(LOOK_MS, signal);
      }
  }

  async access(admin: S3Admin): Promise<StalePresetReport> {
    const report = await toPromise(findStalePresets(admin.table.deps, this.presets));
    return { ...report, leftovers: [...leftOut(this.conflicts), ...report.leftovers] };
  }

  close(): void {
    this.closed.abort();
  }

  private failed(reason: string, isLate: boolean): void {
    if (this.obstacle === null) return;
    this.obstacle = isLate ? null : reason;
    if (isLate) this.events.warn("key and buckets of the settings not applied yet", { reason });
  }
}
