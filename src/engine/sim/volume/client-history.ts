/**
 * What attached clients may see, sector by sector (invariants V10 and V11 of docs/design/simulator.md).
 * It knows nothing of owners or epochs: only the clients' requests, the responses, and their order.
 */
import { SECTOR_BYTES } from "../host/files.ts";
import type { Fate } from "../world/write-fates.ts";
import { hex, type Sectors, sectorValuesIn } from "./history.ts";

/** When a client connection first wrote and when it left, in the history's logical time. */
export type WriterHistory = { firstWriteAt: number | null; leftAt: number | null };
export type SentWrite = {
  readonly writer: WriterHistory;
  readonly sectors: Sectors;
  readonly value: number;
  readonly sentAt: number;
  answeredAt: number;
  /** No failure may lose this write, whatever becomes of its client's node. */
  isKept: boolean;
};
/**
 * For each sector, the newest write that a read must reflect: when it was sent, and when its connection
 * first wrote.
 */
export type ClientReadBounds = Sectors & {
  readonly newest: readonly { sentAt: number; beganAt: number }[];
};

const NEVER = Number.POSITIVE_INFINITY;
const NOBODY: WriterHistory = { firstWriteAt: 0, leftAt: null };

export class ClientHistory {
  /** Every write, in the order in which it was sent. */
  readonly all: SentWrite[] = [];
  private readonly report: (violation: string) => void;
  private readonly sectors = new Map<number, SentWrite[]>();
  private now = 0;

  constructor(report: (violation: string) => void) {
    this.report = report;
  }

  sent(writer: WriterHistory, sectors: Sectors, value: number): SentWrite {
    const { from, to } = sectors;
    const sent = { writer, sectors, value, sentAt: ++this.now, answeredAt: NEVER, isKept: false };
    writer.firstWriteAt ??= sent.sentAt;
    this.all.push(sent);
    for (let number = from; number < to; number++) this.writesTo(number).push(sent);
    return sent;
  }

  answered(sent: SentWrite, isKept: boolean): void {
    sent.answeredAt = ++this.now;
    sent.isKept = isKept;
  }

  left(writer: WriterHistory): void {
    writer.leftAt ??= ++this.now;
  }

  /** The writes that a flush which starts now on this connection must make durable. */
  answeredBy(writer: WriterHistory): SentWrite[] {
    return this.all.filter(
      (sent) => sent.writer === writer && sent.answeredAt < NEVER && !sent.isKept,
    );
  }

  flushed(writes: readonly SentWrite[]): void {
    for (const sent of writes) sent.isKept = true;
  }

  /** Stops expecting the flushed writes, because an operator has accepted their loss. */
  acceptLoss(): void {
    for (const sent of this.all) sent.isKept = false;
  }

  /** A read must see every durable write, and every write that was acknowledged on its own connection. */
  boundsNow(reader: WriterHistory, sectors: Sectors): ClientReadBounds {
    const newest: { sentAt: number; beganAt: number }[] = [];
    for (let number = sectors.from; number < sectors.to; number++) {
      const binding = this.writesTo(number).filter(
        ({ writer, answeredAt, isKept }) => isKept || (writer === reader && answeredAt < NEVER),
      );
      newest.push({
        sentAt: Math.max(0, ...binding.map(({ sentAt }) => sentAt)),
        beganAt: Math.max(0, ...binding.map(({ writer }) => writer.firstWriteAt ?? 0)),
      });
    }
    return { ...sectors, newest };
  }

  /** Checks the data that a read returned against the clients' writes, and reports a violation. */
  read({ from, newest }: ClientReadBounds, data: Uint8Array): void {
    for (const [index, value] of sectorValuesIn(data).entries()) {
      const { sentAt = 0, beganAt = 0 } = newest[index] ?? {};
      const at = (from + index) * SECTOR_BYTES;
      const current = this.writesTo(from + index).filter(
        (sent) => sent.value === value && sent.answeredAt >= sentAt,
      );
      if (current.some(({ writer }) => (writer.leftAt ?? NEVER) >= beganAt)) continue;
      this.report(
        current.length === 0
          ? `V10 a client reads ${value === null ? "two contents" : hex(value)} at ${at}, which an answered write had replaced`
          : `V11 a write of a connection that was given up landed at ${at} after a newer one`,
      );
      return;
    }
  }

  /** Whether a write was ever sent to one of these sectors. */
  hasWritten({ from, to }: Sectors): boolean {
    for (let number = from; number < to; number++)
      if ((this.sectors.get(number)?.length ?? 0) > 1) return true;
    return false;
  }

  /** What became of a write, given what its sectors hold now. A write that may have come later replaces it. */
  fateOf(sent: SentWrite, data: Uint8Array): Fate {
    const values = sectorValuesIn(data);
    if (sent.answeredAt === NEVER)
      return values.every((value) => value === sent.value) ? "stored-anyway" : "absent";
    const isKept = values.every((value, at) =>
      this.writesTo(sent.sectors.from + at).some(
        (other) => other.value === value && other.answeredAt >= sent.sentAt,
      ),
    );
    return isKept ? "stored" : "lost";
  }

  private writesTo(sector: number): SentWrite[] {
    return this.sectors.getOrInsertComputed(sector, () => [
      {
        writer: NOBODY,
        sectors: { from: sector, to: sector + 1 },
        value: 0,
        sentAt: 0,
        answeredAt: 0,
        isKept: true,
      },
    ]);
  }
}
