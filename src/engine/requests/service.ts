/**
 * A node's part in seeing requests. It gives each line to the record, the traces and the webhooks, answers
 * the other members' questions, and searches or follows them all.
 */
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { parseShaped } from "../base/shape.ts";
import { withoutSignatures } from "../http/access.ts";
import { gauge, type Metric, metric } from "../http/metrics.ts";
import { type Answer, refused, type WireRequest } from "../wire/messages.ts";
import type { RecordClock, RecordFiles, RecordLinks } from "./deps.ts";
import type { RequestFilter } from "./filter.ts";
import type { NewLine, RequestLine, RequestSink } from "./line.ts";
import { type RecordSettings, RequestRecord } from "./record.ts";
import {
  PAGE_LINES_MAX,
  type RequestPage,
  type SearchRequest,
  searchMembers,
  searchQuestionSchema,
} from "./search.ts";
import { followMembers, followQuestionSchema, Taps, type TraceRound } from "./trace.ts";
import { LineWebhook, type LineWebhookOptions } from "./webhook.ts";

/** In a line that is longer than this, each text is cut to the length of the longest object key. */
const LINE_LENGTH_MAX = 2_048;
const TEXT_LENGTH_MAX = 1_024;
/** The searches that a node runs at once. Each holds a segment of every kind in memory. */
const SEARCHES_MAX = 4;

const cut = (_: string, value: unknown): unknown =>
  typeof value === "string" ? value.slice(0, TEXT_LENGTH_MAX) : value;

export type RequestServiceOptions = {
  readonly self: NodeId;
  readonly settings: RecordSettings;
  readonly files: RecordFiles;
  readonly clock: RecordClock;
  /** The links to the other members. */
  readonly links: RecordLinks;
  readonly webhooks: readonly LineWebhookOptions[];
};

/** What the ports need to add lines, and to show them to those who may see them. */
export type RequestAccess = RequestSink & Pick<RequestService, "search" | "follow">;

export class RequestService implements RequestSink {
  private readonly self: NodeId;
  private readonly clock: RecordClock;
  private readonly links: RecordLinks;
  private readonly record: RequestRecord;
  private readonly taps: Taps;
  private webhooks: readonly LineWebhook[] = [];
  private alwaysWantsReads = false;
  /** The beginning of the IDs that this run gives to lines and to taps. */
  private readonly run: string;
  private idCount = 0;
  private searchCount = 0;

  constructor({ self, settings, files, clock, links, webhooks }: RequestServiceOptions) {
    this.self = self;
    this.clock = clock;
    this.links = {
      members: links.members,
      call: (to, request) => (to === self ? this.answer(request) : links.call(to, request)),
    };
    this.record = new RequestRecord(files, clock, settings);
    this.taps = new Taps(clock);
    this.configure(settings.reads, webhooks);
    this.run = `${self}-${clock.timeMs().toString(36)}n`;
  }

  /** Changes whether reads are recorded, and the webhooks. One that keeps its name keeps the lines that wait for it. */
  configure(keepsReads: boolean, options: readonly LineWebhookOptions[]): void {
    const before = this.webhooks;
    this.record.keepsReads = keepsReads;
    this.webhooks = options.map((each) => {
      const kept = before.find(
        ({ options }) => options.name === each.name && options.format === each.format,
      );
      return kept === undefined
        ? new LineWebhook(this.clock, each)
        : Object.assign(kept, { options: each });
    });
    for (const each of before) if (!this.webhooks.includes(each)) void each.close();
    this.alwaysWantsReads = this.record.keeps("read") || options.some((each) => each.takesReads);
  }

  get wantsReads(): boolean {
    return this.alwaysWantsReads || this.taps.isAnyOpen;
  }

  monotonicMs(): number {
    return this.clock.monotonicMs();
  }

  open(): void {
    this.record.open();
  }

  async close(): Promise<void> {
    await Promise.all([this.record, ...this.webhooks].map((each) => each.close()));
  }

  add(fields: NewLine): void {
    const { record, taps, webhooks } = this;
    const isKept = record.keeps(fields.kind);
    if (!isKept && !taps.isAnyOpen && webhooks.length === 0) return;
    const id = fields.id ?? this.newId();
    const given: RequestLine = { timeMs: this.clock.timeMs(), node: this.self, id, ...fields };
    const whole = JSON.stringify(given);
    const json = withoutSignatures(
      whole.length > LINE_LENGTH_MAX ? JSON.stringify(given, cut) : whole,
    );
    const line: RequestLine = json === whole ? given : JSON.parse(json);
    if (isKept) record.add(line.kind, json);
    if (taps.isAnyOpen) taps.offer(line, json);
    for (const webhook of webhooks) webhook.offer(line, json);
  }

  noteRemoval(member: NodeId): void {
    this.record.noteRemoval(member);
  }

  search(request: SearchRequest): Promise<RequestPage> {
    return searchMembers({ links: this.links, clock: this.clock }, request);
  }

  follow(filter: RequestFilter): AsyncGenerator<TraceRound, void> {
    return followMembers({ links: this.links, clock: this.clock }, this.newId(), filter);
  }

  handles({ kind }: WireRequest): boolean {
    return kind.startsWith("requests.");
  }

  /** Answers a member's question about this node's own lines. */
  async answer(request: WireRequest): Promise<Answer> {
    try {
      const json = await this.answerJson(request);
      if (json === null) return refused("USAGE", `${this.self} cannot read the question`);
      return { kind: "requests.told", json };
    } catch (error) {
      if (error instanceof EngineError) return refused(error.code, error.message);
      throw error;
    }
  }

  private async answerJson(request: WireRequest): Promise<string | null> {
    if (request.kind === "requests.follow") {
      const question = parseShaped(followQuestionSchema, request.json);
      return question && this.taps.answer(question);
    }
    const question =
      request.kind === "requests.search" ? parseShaped(searchQuestionSchema, request.json) : null;
    if (question === null) return null;
    if (this.searchCount >= SEARCHES_MAX)
      throw new EngineError("LOG_BUSY", `${SEARCHES_MAX} other searches wait for its disk`);
    this.searchCount++;
    try {
      const { filter, from, limit } = question;
      return JSON.stringify(
        await this.record.search(filter, from, Math.min(limit, PAGE_LINES_MAX)),
      );
    } finally {
      this.searchCount--;
    }
  }

  /** The webhooks that do not take their lines now. */
  failingWebhooks(): { name: string; reason: string }[] {
    return this.webhooks.flatMap(({ options: { name }, failure }) =>
      failure === null ? [] : { name, reason: failure },
    );
  }

  metrics(): Metric[] {
    const { record, taps, webhooks } = this;
    const lost = [
      ["record", record.lostCount],
      ["trace", taps.lostCount],
      ...webhooks.map(({ options, lostCount }) => [`webhook ${options.name}`, lostCount] as const),
    ] as const;
    return [
      gauge("cairn_request_record_bytes", "The size of the record of requests.", record.bytes),
      metric(
        "counter",
        "cairn_request_lines_lost_total",
        "Lines about requests that the record, a trace or a webhook could not take.",
        lost.map(([to, value]) => ({ labels: { to }, value })),
      ),
      metric(
        "gauge",
        "cairn_request_webhook_failing",
        "1 while a webhook does not take the lines about requests.",
        webhooks.map(({ options, failure }) => ({
          labels: { webhook: options.name },
          value: Number(failure !== null),
        })),
      ),
    ];
  }

  private newId(): string {
    return `${this.run}-${++this.idCount}`;
  }
}
