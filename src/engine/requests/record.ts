/**
 * One node's record of requests (docs/design/requests.md). No request waits for it. Lines that it cannot
 * keep are counted, and remembered as gaps, which every search of those times reports.
 */
import { lenientText, utf8 } from "../base/bytes.ts";
import {
  flag,
  list,
  oneOf,
  optional,
  orNull,
  parseShaped,
  type ReceivedJson,
  text,
  uint,
} from "../base/shape.ts";
import { type RecordClock, type RecordFiles, within } from "./deps.ts";
import { overlapsTimes, type RequestFilter } from "./filter.ts";
import { LINE_KINDS, type LineKind } from "./line.ts";
import { LineQueue } from "./line-queue.ts";
import { type SegmentPage, Segments } from "./segments.ts";

/** Each kind's share of the record's bytes, in sixteenths. */
const SHARES: Readonly<Record<LineKind, number>> = {
  admin: 1,
  delete: 4,
  write: 6,
  refusal: 2,
  read: 3,
};
/** The characters of each kind that may wait for the disk. A forced delete brings 10,000 lines at once. */
const WAITING_LENGTH_MAX = 6 * 1_024 * 1_024;
/** The pause between two writes. The first line after a pause is written at once. */
const WRITE_PAUSE_MS = 250;
const RETRY_MS = 1_000;
/** The longest wait for the disk, of a search or of a node that stops. */
const FLUSH_MS = 1_000;
/** A page of a search ends after this long, with the position from which to go on. */
const SEARCH_MS = 500;
/** A power cut loses what the kernel has not written back, which is about this much. */
const WRITEBACK_MS = 30_000;
const GAPS_MAX = 100;
const STATE_FILE = "state.json";

/** Lines that are missing between two times. After a crash or a damage, nobody knows how many. */
const gapSchema = {
  cause: oneOf("crash", "disk", "damage", "removal"),
  /** The member whose own record has left the cluster with it. */
  removed: optional(text),
  fromMs: uint,
  toMs: uint,
  count: orNull(uint),
};
export type RecordGap = ReceivedJson<typeof gapSchema>;

/** What a node says of its record with each page of a search. */
export const coverageSchema = {
  /** For each kind that is recorded, the time from which its lines are kept. */
  kept: list({ kind: oneOf(...LINE_KINDS), sinceMs: uint }),
  gaps: list(gapSchema),
  /** The lines that wait for the disk, and that the search has not seen. */
  waitingCount: uint,
};
export type RecordCoverage = ReceivedJson<typeof coverageSchema>;

const stateSchema = { format: uint, beganMs: uint, isOpen: flag, gaps: list(gapSchema) };

export type RecordSettings = {
  /** The most bytes on disk. With 0 there is no record. */
  readonly bytesMax: number;
  readonly reads: boolean;
};

type Stream = { readonly kind: LineKind; readonly queue: LineQueue; readonly segments: Segments };

export class RequestRecord {
  /** The lines that were lost since the node started. */
  lostCount = 0;
  private readonly files: RecordFiles;
  private readonly clock: RecordClock;
  keepsReads: boolean;
  private readonly settings: RecordSettings;
  private readonly streams: ReadonlyMap<LineKind, Stream>;
  private beganMs: number;
  private gaps: RecordGap[] = [];
  /** When the disk last had every line. A loss is dated from then. */
  private wholeMs: number;
  private phase: "new" | "opened" | "loaded" | "closed" = "new";
  private isStateSaved = false;
  private isWriterRunning = false;
  /** The lines of the write that is on its way. */
  private writingCount = 0;
  /** The newest round of writes. Rounds never overlap, and never reject. */
  private writing: Promise<boolean> = Promise.resolve(true);

  constructor(files: RecordFiles, clock: RecordClock, settings: RecordSettings) {
    this.files = files;
    this.clock = clock;
    this.settings = settings;
    this.keepsReads = settings.reads;
    this.beganMs = clock.timeMs();
    this.wholeMs = this.beganMs;
    this.streams = new Map(
      LINE_KINDS.map((kind) => {
        const segments = new Segments(files, kind, (settings.bytesMax * SHARES[kind]) / 16);
        return [kind, { kind, segments, queue: new LineQueue(WAITING_LENGTH_MAX) }];
      }),
    );
  }

  get bytes(): number {
    return this.streams.values().reduce((sum, { segments }) => sum + segments.bytes, 0);
  }

  keeps(kind: LineKind): boolean {
    return this.settings.bytesMax > 0 && (kind !== "read" || this.keepsReads);
  }

  /** Lets the record use its files, once the node holds the lock of its directory. */
  open(): void {
    if (this.settings.bytesMax === 0) return;
    this.phase = "opened";
    void this.runWriter();
  }

  /** Adds the JSON of a line. */
  add(kind: LineKind, json: string): void {
    this.streams.get(kind)?.queue.push(json);
    if (!this.isWriterRunning) void this.runWriter();
  }

  /** Remembers that the lines of another member can no longer be searched. */
  noteRemoval(removed: string): void {
    const toMs = this.clock.timeMs();
    // The stored gaps must have been read first.
    void this.flush().then(() => {
      this.addGap({ cause: "removal", removed, fromMs: 0, toMs, count: null });
      if (!this.isWriterRunning) void this.runWriter();
    });
  }

  /** Writes what waits, and notes that nothing is missing at the end. A stalled disk does not hold it up. */
  async close(): Promise<void> {
    const closing = async (): Promise<void> => {
      await this.flush();
      if (this.phase !== "loaded") return;
      this.phase = "closed";
      this.noteLoss(this.waitingCount);
      await this.writing;
      await this.saveState().catch(() => {});
    };
    await within(this.clock, FLUSH_MS, closing());
    this.phase = "closed";
  }

  /** Searches each kind from its position in `from`, which is null for one that has ended. */
  async search(
    filter: RequestFilter,
    from: readonly (number | null)[],
    limit: number,
  ): Promise<{ pages: SegmentPage[]; coverage: RecordCoverage }> {
    const { clock } = this;
    const isFlushed = (await within(clock, FLUSH_MS, this.flush())) === true;
    const untilMs = clock.monotonicMs() + SEARCH_MS;
    const isLate = (): boolean => clock.monotonicMs() >= untilMs;
    const damages = new Map<number, RecordGap>();
    const onDamage = (fromMs: number, toMs: number | null): void =>
      void damages.set(fromMs, {
        cause: "damage",
        fromMs,
        toMs: toMs ?? clock.timeMs(),
        count: null,
      });
    const streams = [...this.streams.values()];
    const pages = await Promise.all(
      streams.map(({ kind, segments }, at) => {
        const position = (filter.kind ?? kind) === kind ? from[at] : null;
        return segments.search({ filter, from: position ?? 0, limit, isLate, onDamage });
      }),
    );
    const kept = streams
      .filter(({ kind }) => this.keeps(kind))
      .map((stream) => ({ kind: stream.kind, sinceMs: this.keptSinceMs(stream) }));
    const gaps = [...this.gaps, ...damages.values().take(GAPS_MAX)].filter(({ fromMs, toMs }) =>
      overlapsTimes(filter, fromMs, toMs),
    );
    return { pages, coverage: { kept, gaps, waitingCount: isFlushed ? 0 : this.waitingCount } };
  }

  private keptSinceMs({ kind, segments }: Stream): number {
    // Reads may have been left out when the record began.
    const isWhole = !segments.hasDeleted && kind !== "read";
    return isWhole ? this.beganMs : (segments.oldestMs ?? this.clock.timeMs());
  }

  private get waitingCount(): number {
    return this.streams.values().reduce((sum, { queue }) => sum + queue.count, this.writingCount);
  }

  private get isOpen(): boolean {
    return this.phase === "opened" || this.phase === "loaded";
  }

  private async runWriter(): Promise<void> {
    this.isWriterRunning = true;
    while (this.isOpen && (this.waitingCount > 0 || !this.isStateSaved))
      await this.clock.sleep((await this.flush()) ? WRITE_PAUSE_MS : RETRY_MS);
    this.isWriterRunning = false;
  }

  /** Writes the lines that wait now. Resolves to whether the disk has taken them. */
  private flush(): Promise<boolean> {
    this.writing = this.writing.then(() => this.isOpen && this.writeRound().catch(() => false));
    return this.writing;
  }

  private async writeRound(): Promise<boolean> {
    if (this.phase === "opened") await this.load();
    for (const { queue } of this.streams.values()) this.noteLoss(queue.takeLostCount());
    const beganMs = this.clock.timeMs();
    // The state comes first, since a crash must find the record open. It may use the disk's last space.
    if (!this.isStateSaved) await this.saveState();
    if (this.waitingCount > 0 && !(await this.files.hasRoom())) return false;
    for (const { queue, segments } of this.streams.values())
      for (let left = queue.count; left > 0 && this.isOpen;) {
        const texts = queue.take(segments.segmentBytes, left);
        left -= texts.length;
        this.writingCount = texts.length;
        const isWritten = await segments.append(texts).then(
          () => true,
          () => false,
        );
        this.writingCount = 0;
        if (isWritten) continue;
        this.noteLoss(texts.length);
        return false;
      }
    this.wholeMs = beganMs;
    return true;
  }

  private noteLoss(count: number): void {
    if (count === 0) return;
    this.lostCount += count;
    const last = this.gaps.at(-1);
    const goesOn = last?.cause === "disk" && last.toMs >= this.wholeMs - RETRY_MS;
    const gap = goesOn ? this.gaps.pop() : undefined;
    this.addGap({
      cause: "disk",
      fromMs: gap?.fromMs ?? this.wholeMs,
      toMs: this.clock.timeMs(),
      count: (gap?.count ?? 0) + count,
    });
  }

  /** Adds a gap. Beyond the limit the two oldest become one, so that none is forgotten. */
  private addGap(gap: RecordGap): void {
    this.isStateSaved = false;
    const oldestMs = Math.min(...this.streams.values().map((each) => this.keptSinceMs(each)));
    this.gaps = [...this.gaps.filter(({ toMs }) => toMs >= oldestMs), gap];
    const [first, second] = this.gaps;
    if (this.gaps.length > GAPS_MAX && first !== undefined && second !== undefined)
      this.gaps.splice(0, 2, { ...second, fromMs: first.fromMs, count: null });
  }

  private async load(): Promise<void> {
    const { files, clock } = this;
    const found = await files.list();
    const hasState = found.some(({ name }) => name === STATE_FILE);
    const json = hasState ? lenientText(await files.read(STATE_FILE)) : "";
    const state = parseShaped(stateSchema, json);
    // An interrupted replacement leaves such a file.
    for (const { name } of found) if (name.endsWith(".tmp")) await files.remove(name);
    const all = [...this.streams.values()].map(({ segments }) => segments);
    for (const segments of all) await segments.load(found);
    this.beganMs =
      state?.beganMs ?? Math.min(this.beganMs, ...all.flatMap(({ oldestMs }) => oldestMs ?? []));
    this.gaps = [...(state?.gaps ?? [])];
    if (state?.isOpen ?? found.length > 0) {
      const lastMs = Math.floor(Math.max(...found.map(({ modifiedMs }) => modifiedMs)));
      const toMs = clock.timeMs();
      const fromMs = Math.min(toMs, Math.max(this.beganMs, lastMs - WRITEBACK_MS));
      this.addGap({ cause: "crash", fromMs, toMs, count: null });
    }
    if (this.phase === "opened") this.phase = "loaded";
  }

  private async saveState(): Promise<void> {
    const { beganMs, isOpen, gaps } = this;
    await this.files.replace(
      STATE_FILE,
      utf8(JSON.stringify({ format: 1, beganMs, isOpen, gaps })),
    );
    this.isStateSaved = gaps === this.gaps;
  }
}
