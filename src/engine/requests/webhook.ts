/**
 * Posts the lines of the record to a webhook, as Cairn's JSON lines or as MinIO's audit entries. They
 * wait in memory while the webhook fails, and those that do not fit are counted.
 */
import { type RecordClock, within } from "./deps.ts";
import { LINE_KINDS, type LineKind, type RequestLine } from "./line.ts";
import { LineQueue } from "./line-queue.ts";
import { isOfS3Api, minioAuditEntry } from "./minio-forms.ts";

const WAITING_LENGTH_MAX = 4 * 1_024 * 1_024;
const BODY_LENGTH_MAX = 512 * 1_024;
/** The posts in flight to a webhook that takes only a few lines in each. */
const POSTS_MAX = 8;
const PAUSE_MS = 100;
const [RETRY_MS_MIN, RETRY_MS_MAX] = [1_000, 30_000];
const CLOSE_MS = 1_000;

export type LineWebhookOptions = {
  readonly name: string;
  readonly format: "cairn" | "minio";
  readonly takesReads: boolean;
  /** The most lines in one post. */
  readonly batchCount: number;
  /** Resolves to null if the webhook has taken the body, and otherwise to the reason. */
  post(body: string): Promise<string | null>;
  /** Called when the webhook begins to fail, with the reason, and with null when it works again. */
  onState(failure: string | null): void;
};

export class LineWebhook {
  failure: string | null = null;
  options: LineWebhookOptions;
  private readonly clock: RecordClock;
  /** The queues, with the kinds that matter most first. */
  private readonly queues = new Map<LineKind, LineQueue>(
    LINE_KINDS.map((kind) => [kind, new LineQueue(WAITING_LENGTH_MAX)]),
  );
  private sending: Promise<void> | null = null;
  private isClosed = false;
  private lost = 0;

  constructor(clock: RecordClock, options: LineWebhookOptions) {
    this.clock = clock;
    this.options = options;
  }

  /** The lines that found no room since the node started. */
  get lostCount(): number {
    for (const queue of this.queues.values()) this.lost += queue.takeLostCount();
    return this.lost;
  }

  offer(line: RequestLine, json: string): void {
    const { format, takesReads } = this.options;
    if (this.isClosed || (line.kind === "read" && !takesReads)) return;
    if (format === "minio" && !isOfS3Api(line)) return;
    const text = format === "minio" ? JSON.stringify(minioAuditEntry(line)) : json;
    this.queues.get(line.kind)?.push(text);
    this.sending ??= this.send();
  }

  /** Gives the webhook a moment to take what waits. */
  async close(): Promise<void> {
    if (this.sending !== null) await within(this.clock, CLOSE_MS, this.sending);
    this.isClosed = true;
  }

  private async send(): Promise<void> {
    await this.clock.sleep(PAUSE_MS);
    let bodies: string[] = [];
    for (let retryMs = RETRY_MS_MIN; !this.isClosed;) {
      const { post, onState, batchCount } = this.options;
      for (const queue of this.queues.values())
        while (queue.count > 0 && bodies.length < POSTS_MAX)
          bodies.push(`${queue.take(BODY_LENGTH_MAX, batchCount).join("\n")}\n`);
      if (bodies.length === 0) break;
      const failures = await Promise.all(bodies.map(post));
      bodies = bodies.filter((_, at) => failures[at] !== null);
      const failure = failures.find((each) => each !== null) ?? null;
      if ((failure === null) !== (this.failure === null)) onState(failure);
      this.failure = failure;
      if (failure !== null) await this.clock.sleep(retryMs);
      retryMs = failure === null ? RETRY_MS_MIN : Math.min(RETRY_MS_MAX, 2 * retryMs);
    }
    this.sending = null;
  }
}
