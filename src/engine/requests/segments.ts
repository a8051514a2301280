/**
 * The files with one kind of line (docs/design/requests.md). Lines are appended to the newest segment. A
 * full one is compressed, and the oldest are deleted to stay within the kind's share.
 */
import { zstdCompress, zstdDecompress } from "node:zlib";
import { lenientText, utf8 } from "../base/bytes.ts";
import { fits } from "../base/shape.ts";
import type { RecordFile, RecordFiles } from "./deps.ts";
import { matchesFilter, overlapsTimes, type RequestFilter, textsInMatches } from "./filter.ts";
import { type LineKind, type RequestLine, requestLineSchema } from "./line.ts";

/** A search holds the event loop for one segment at a time. */
const SEGMENT_BYTES_MAX = 1_024 * 1_024;
const SEGMENTS_MIN = 4;
/** A position is a segment's number times this, plus an offset in its text. */
const SEGMENT_SPAN = 2 ** 24;
/** The position after every line, from which a search begins. */
export const NEWEST_POSITION = Number.MAX_SAFE_INTEGER;
const PAGE_LENGTH_MAX = 512 * 1_024;
const SEGMENT_NAME = /^([a-z]+)\.(\d+)\.(\d+)(?:\.jsonl|-(\d+)\.jsonl\.zst)$/;

type Segment = {
  readonly number: number;
  bytes: number;
  firstMs: number;
  /** The latest time of its lines, or null until it is compressed. */
  lastMs: number | null;
};

/** A line, with the position from which a search finds it first. */
export type FoundLine = { readonly position: number; readonly line: RequestLine };
export type SegmentPage = {
  /** The matching lines, newest first. */
  readonly found: FoundLine[];
  /** The position from which the search goes on, or null at the end. */
  readonly next: number | null;
  /** The search has seen the lines down to this time. */
  readonly reachedMs: number;
};
export type SegmentSearch = {
  readonly filter: RequestFilter;
  readonly from: number;
  readonly limit: number;
  isLate(): boolean;
  /** Called for lines between these times that cannot be read. */
  onDamage(fromMs: number, toMs: number | null): void;
};

const offThread = (work: typeof zstdCompress, bytes: Uint8Array): Promise<Uint8Array> =>
  new Promise((resolve, reject) =>
    work(bytes, { chunkSize: 2 * SEGMENT_BYTES_MAX }, (error, result) =>
      error === null ? resolve(result) : reject(error),
    ),
  );

export class Segments {
  /** The most that one call of `append` should bring. */
  readonly segmentBytes: number;
  private readonly files: RecordFiles;
  private readonly kind: LineKind;
  private readonly bytesMax: number;
  /** The segments, oldest first. */
  private list: Segment[] = [];
  /** Whether the newest segment may end within a line, after a crash or a failed write. */
  private mayBeTorn = true;

  constructor(files: RecordFiles, kind: LineKind, bytesMax: number) {
    this.files = files;
    this.kind = kind;
    this.bytesMax = bytesMax;
    this.segmentBytes = Math.min(SEGMENT_BYTES_MAX, Math.floor(bytesMax / SEGMENTS_MIN));
  }

  get bytes(): number {
    return this.list.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /** The time of the oldest line, or null if there is none. */
  get oldestMs(): number | null {
    return this.list[0]?.firstMs ?? null;
  }

  get hasDeleted(): boolean {
    return (this.list[0]?.number ?? 0) > 0;
  }

  /** Takes up this kind's files. A crash may have left a segment in both forms. */
  async load(found: readonly RecordFile[]): Promise<void> {
    const all = found.flatMap(({ name, bytes }): Segment | [] => {
      const [, kind, number, firstMs, lastMs] = SEGMENT_NAME.exec(name) ?? [];
      if (kind !== this.kind) return [];
      const last = lastMs === undefined ? null : Number(lastMs);
      return { number: Number(number), bytes, firstMs: Number(firstMs), lastMs: last };
    });
    const compressed = new Set(
      all.flatMap(({ number, lastMs }) => (lastMs === null ? [] : number)),
    );
    const isLeftOver = ({ number, lastMs }: Segment): boolean =>
      lastMs === null && compressed.has(number);
    this.list = all.filter((each) => !isLeftOver(each)).sort((a, b) => a.number - b.number);
    for (const each of all.filter(isLeftOver)) await this.files.remove(this.nameOf(each));
    await this.trim();
  }

  /** Appends lines, each of which begins with its `timeMs`. If it throws, some of them may be missing. */
  async append(texts: readonly string[]): Promise<void> {
    const text = `${texts.join("\n")}\n`;
    let segment = this.list.at(-1);
    if (segment === undefined || segment.lastMs !== null || segment.bytes >= this.segmentBytes) {
      const [firstMs = 0] = timesIn(texts[0] ?? "");
      segment = { number: (segment?.number ?? -1) + 1, bytes: 0, firstMs, lastMs: null };
      this.list.push(segment);
      this.mayBeTorn = false;
    }
    const bytes = utf8(this.mayBeTorn ? `\n${text}` : text);
    this.mayBeTorn = true;
    await this.files.append(this.nameOf(segment), bytes);
    this.mayBeTorn = false;
    segment.bytes += bytes.length;
    // A segment that cannot be compressed stays as it is, and is searched all the same.
    if (segment.bytes >= this.segmentBytes) await this.compress(segment).catch(() => {});
    await this.trim().catch(() => {});
  }

  private async compress(segment: Segment): Promise<void> {
    const plainName = this.nameOf(segment);
    const plain = await this.files.read(plainName);
    // A clock may have jumped, so the first line need not be the earliest.
    const times = timesIn(lenientText(plain));
    const bytes = await offThread(zstdCompress, plain);
    const facts = { bytes: bytes.length, firstMs: Math.min(...times), lastMs: Math.max(...times) };
    await this.files.replace(this.nameOf({ ...segment, ...facts }), bytes);
    Object.assign(segment, facts);
    await this.files.remove(plainName);
  }

  private async trim(): Promise<void> {
    for (let excess = this.bytes - this.bytesMax; excess > 0 && this.list.length > 1;) {
      const [oldest] = this.list.splice(0, 1) as [Segment];
      excess -= oldest.bytes;
      await this.files.remove(this.nameOf(oldest));
    }
  }

  private nameOf({ number, firstMs, lastMs }: Segment): string {
    const end = lastMs === null ? ".jsonl" : `-${lastMs}.jsonl.zst`;
    return `${this.kind}.${String(number).padStart(8, "0")}.${firstMs}${end}`;
  }

  /** Finds the newest matching lines before a position. It reads at least one segment, even if it is late. */
  async search(search: SegmentSearch): Promise<SegmentPage> {
    const { filter, from, limit } = search;
    const [rarest = "{", ...others] = textsInMatches(filter);
    const found: FoundLine[] = [];
    let length = 0;
    for (const segment of this.list.toReversed()) {
      const { firstMs, lastMs, number } = segment;
      const start = number * SEGMENT_SPAN;
      if (start >= from || (lastMs !== null && !overlapsTimes(filter, firstMs, lastMs))) continue;
      const whole = await this.textOf(segment, search);
      // The end of the newest segment may still be on its way.
      const text = whole.slice(0, Math.min(from - start, whole.lastIndexOf("\n") + 1));
      for (const [begin, end] of linesWith(text, rarest).reverse()) {
        const json = text.slice(begin, end);
        if (!others.every((each) => json.includes(each))) continue;
        const line = matchIn(json, filter);
        if (line === "damaged") search.onDamage(firstMs, lastMs);
        if (line === null || line === "damaged") continue;
        found.push({ position: start + end + 1, line });
        length += json.length;
        if (found.length >= limit || length >= PAGE_LENGTH_MAX)
          return { found, next: start + begin, reachedMs: line.timeMs };
      }
      if (search.isLate()) return { found, next: start, reachedMs: firstMs };
    }
    return { found, next: null, reachedMs: 0 };
  }

  /** The segment's text, which is empty if it was deleted meanwhile or cannot be read. */
  private async textOf(segment: Segment, search: SegmentSearch): Promise<string> {
    const isPlain = segment.lastMs === null;
    try {
      const bytes = await this.files.read(this.nameOf(segment));
      return lenientText(isPlain ? bytes : await offThread(zstdDecompress, bytes));
    } catch {
      if (isPlain && segment.lastMs !== null) return this.textOf(segment, search);
      if (segment.bytes > 0 && this.list.includes(segment))
        search.onDamage(segment.firstMs, segment.lastMs);
      return "";
    }
  }
}

const timesIn = (text: string): number[] =>
  Array.from(text.matchAll(/^\{"timeMs":(\d+),/gm), ([, time]) => Number(time));

/** The ranges of the lines that contain `part`, without their newlines. The text ends with a newline. */
function linesWith(text: string, part: string): [begin: number, end: number][] {
  const ranges: [number, number][] = [];
  for (let at = text.indexOf(part); at >= 0;) {
    const end = text.indexOf("\n", at);
    if (end < 0) break;
    ranges.push([text.lastIndexOf("\n", at) + 1, end]);
    at = text.indexOf(part, end);
  }
  return ranges;
}

function matchIn(json: string, filter: RequestFilter): RequestLine | "damaged" | null {
  try {
    const line: RequestLine = JSON.parse(json);
    // The schema costs more than the filter, so only a match is checked.
    if (!matchesFilter(filter, line)) return null;
    return fits(requestLineSchema, line) ? line : "damaged";
  } catch {
    return "damaged";
  }
}
