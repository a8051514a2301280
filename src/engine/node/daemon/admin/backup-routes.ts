/**
 * The admin routes that `cairn backup` reads a cluster through (docs/design/backup.md): the store's
 * rows at one version, object data, the secrets, and a hold on garbage collection. The node also
 * remembers when a backup last finished.
 */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { AdminHandlers, RouteResult, RoutesBelow } from "../../../admin/admin.ts";
import { backupRowFrames } from "../../../admin/dumps.ts";
import type { BodyOf } from "../../../admin/table.ts";
import { EngineError } from "../../../base/errors.ts";
import { readLogSeed } from "../../../config/config.ts";
import { hasLogKey } from "../../../config/log-key.ts";
import { portableConfig } from "../../../config/portable.ts";
import { witnessPolicyBytes } from "../../../config/witness-config.ts";
import { toPromise } from "../../../host/task.ts";
import { gauge, type Metric } from "../../../http/metrics.ts";
import { bytesAnswer, type HttpAnswer, type HttpRequest } from "../../../http/types.ts";
import { replaceFile } from "../../../os/replace-file.ts";
import { readBarrier } from "../../../s3/chunks/deps.ts";
import type { ChunkSpan } from "../../../s3/chunks/transfer/reader.ts";
import { clientCaText } from "../../http/certificate.ts";
import type { DaemonState } from "../state.ts";
import { isTrial, takeOverRoute } from "./take-over-route.ts";

/** How long a backup keeps garbage collection paused after it last renewed the pause. */
export const GC_PAUSE_MS = 60_000;
/** The most byte ranges, and bytes, that a backup may read in one request for object data. */
export const SPAN_COUNT_MAX = 256;
export const SPAN_BYTES_MAX = 1_024 * 1_024;
/** The timeout for a decided version to reach the store, which normally takes at most two seconds. */
const APPLIED_MS = 10_000;
const LAST_FILE = "last-backup";

export class BackupRoutes {
  private readonly parts: DaemonState;
  /** The start time of the last completed backup, in milliseconds since 1970. */
  private lastMs: number | null;
  private noting: Promise<unknown> = Promise.resolve();

  constructor(parts: DaemonState) {
    this.parts = parts;
    this.lastMs = readLast(parts.config.node.dir);
    // Leftover backup snapshots are first deleted after a full period, so that a running backup can
    // renew its GC pause after this node restarts.
    const timer = setInterval(
      () => (parts.isClosing ? clearInterval(timer) : void this.sweep(null)),
      GC_PAUSE_MS,
    ).unref();
  }

  readonly handlers: AdminHandlers<RoutesBelow<"/backup/">> = {
    "POST /backup/hold": ({ body }) => this.hold(body),
    "GET /backup/rows": ({ request }) => this.rows(request),
    "POST /backup/chunks": ({ body }) => {
      const spans = spansOf(body.spans);
      return this.parts.s3.readSpans(spans).then(bytesAnswer);
    },
    "POST /backup/secrets": () => this.secrets(),
    "POST /backup/take-over": ({ body }) => takeOverRoute(this.parts, body.isDryRun === true),
    "POST /backup/done": ({ body }) => this.done(body.ageMs),
  };

  /** Reports the last backup's time for `/status`. */
  status(): { readonly time: string } | null {
    return this.lastMs === null ? null : { time: new Date(this.lastMs).toISOString() };
  }

  metrics(): Metric[] {
    if (this.lastMs === null) return [];
    const help = "Time since the last finished backup that this node was told of began.";
    const seconds = Math.max(0, Math.floor((Date.now() - this.lastMs) / 1_000));
    return [gauge("cairn_backup_age_seconds", help, seconds)];
  }

  private async hold(body: BodyOf<"POST /backup/hold">): Promise<RouteResult<"POST /backup/hold">> {
    const { id } = body;
    if (!/^[0-9a-f]{8}$/.test(id)) throw new EngineError("USAGE", '"id" must be 8 hex digits');
    const ms = Math.min(body.ms ?? GC_PAUSE_MS, GC_PAUSE_MS);
    this.parts.s3.openTable().collector.hold(id, ms);
    if (ms === 0) await this.sweep(id);
    const { clusterId, self } = this.parts.config.node;
    return { cluster: clusterId.toHex(), node: self.name, ms };
  }

  /**
   * Deletes the volume snapshots that ended backups took through this node or a former member. `only`
   * limits this to one backup's ID.
   */
  private async sweep(only: string | null): Promise<void> {
    const { services, s3, config } = this.parts;
    if (services === null) return;
    const isLeft = (hold: string, taker: string): boolean =>
      (taker === config.node.self.name ||
        !config.node.members.some(({ name }) => name === taker)) &&
      !this.parts.isClosing &&
      !s3.openTable().collector.isHeldBy(hold);
    await services.volumes.deleteLeftSnapshots(only, isLeft).catch((error: unknown) => {
      if (!this.parts.isClosing) throw error;
    });
  }

  private async rows({ signal }: HttpRequest): Promise<HttpAnswer> {
    const { deps } = this.parts.s3.openTable();
    await toPromise(readBarrier(deps));
    const version = deps.read((rows) => rows.version);
    const store = this.parts.member?.replica.store;
    if (store === undefined) throw new EngineError("NOT_READY", "the node's store is not open");
    await store.moved(version - 1, APPLIED_MS, signal);
    return {
      ...bytesAnswer(new Uint8Array(0)),
      stream: backupRowFrames(this.parts.reads, version),
    };
  }

  private async secrets(): Promise<RouteResult<"POST /backup/secrets">> {
    const { config, s3, events } = this.parts;
    const { dir, merge } = config.node;
    const keyring = s3.secret.keyring();
    events.info("secrets read for a backup", {});
    return {
      origin: merge.origin,
      logKey: merge.logPublicKey.toHex(),
      logSeed: hasLogKey({ dir }) ? readLogSeed(dir, merge.logPublicKey).toHex() : null,
      secrets: (keyring ? [keyring.secret, ...keyring.older] : []).map((each) => each.toHex()),
      config: await portableConfig(config.node),
      witnessPolicy: witnessPolicyBytes(config.node)?.toBase64() ?? null,
      clientCa: await clientCaText(config.node.tls),
      isTrial: isTrial(this.parts),
      protections: this.parts.requireMember().traits.required(),
    };
  }

  /** Records a completed backup. The client sends an age instead of a time, so that its clock does not matter. */
  private async done(ageMs: number): Promise<object> {
    const lastMs = Math.max(0, Date.now() - ageMs);
    const path = join(this.parts.config.node.dir, LAST_FILE);
    const noted = this.noting.then(() => replaceFile(path, `${lastMs}\n`, 0o644));
    this.noting = noted.catch(() => {});
    await noted;
    this.lastMs = lastMs;
    return { ...this.status() };
  }
}

function readLast(dir: string): number | null {
  try {
    const text = readFileSync(join(dir, LAST_FILE), "latin1");
    return /^\d{1,15}\n$/.test(text) ? Number(text) : null;
  } catch {
    return null;
  }
}

/** Parses byte ranges of chunks, each written as `CHUNK:SIZE:FROM:TO`. */
function spansOf(texts: readonly string[]): ChunkSpan[] {
  const spans = texts.map((text) => {
    const [, id, ...numbers] = /^([0-9a-f]{32}):(\d{1,15}):(\d{1,15}):(\d{1,15})$/.exec(text) ?? [];
    const [size = 0, from = 0, to = 0] = numbers.map(Number);
    if (id === undefined || from >= to || to > size)
      throw new EngineError("USAGE", `${JSON.stringify(text)} is not a span CHUNK:SIZE:FROM:TO`);
    return { id, size, from, to };
  });
  const bytes = spans.reduce((sum, { from, to }) => sum + to - from, 0);
  if (spans.length > SPAN_COUNT_MAX || bytes > SPAN_BYTES_MAX)
    throw new EngineError(
      "USAGE",
      `${spans.length} spans of ${bytes} bytes: at most ${SPAN_COUNT_MAX} of ${SPAN_BYTES_MAX}`,
    );
  return spans;
}
