/**
 * Checks that a bucket's records form one chain, and matches them with the leaves in the log, without
 * any I/O. It goes on after a finding, since the later records still tell what the bucket should hold.
 */

import {
  type AuditLeaf,
  type AuditRecord,
  auditHash,
  isAuditId,
  parseRecord,
} from "../metadata/audit/record.ts";
import { type AuditFindings, type FindingKind, versionName } from "./findings.ts";

export type ChainState = {
  readonly bucket: string;
  /** The chain's ID. When reading from the bucket's first record, it is empty until the `start` record. */
  readonly id: string;
  readonly first: number;
  readonly count: number;
  /** The hash of the last record, or empty if that is missing. */
  readonly head: string;
  /** The hashes of the records whose leaves have not been seen in the log yet, by record number. */
  readonly awaited: readonly (readonly [number, string])[];
};

export const newChainState = (bucket: string, id = "", first = 0): ChainState => ({
  bucket,
  id,
  first,
  count: first,
  head: id,
  awaited: [],
});

type About = Pick<AuditRecord, "key" | "version">;
type Awaited = About & { readonly hash: string };
type Span = { readonly from: number; readonly to: number };

const isIn = ({ from, to }: Span, seq: number): boolean => from <= seq && seq < to;
const recordName = (seq: number, about: About): string =>
  about.key === undefined ? `record ${seq}` : `record ${seq}, of ${versionName(about)},`;

export class AuditChain {
  readonly bucket: string;
  readonly findings: AuditFindings;
  id: string;
  first: number;
  count: number;
  head: string;
  /** A chain that a restart has replaced is checked against the log only if it began at this record or later. */
  checkedFrom: number;
  protected awaited: Map<number, Awaited>;
  /** The chains that a restart has replaced, by ID. Their last records may never get a leaf. */
  private readonly closed = new Map<string, Span & { readonly awaited: Map<number, Awaited> }>();
  private readonly gaps: Span[] = [];
  /** The IDs of the chains for which the log has more records than the bucket. */
  private readonly overrun = new Set<string>();

  constructor(memory: ChainState, findings: AuditFindings) {
    ({ bucket: this.bucket, id: this.id, first: this.first } = memory);
    ({ count: this.count, head: this.head, first: this.checkedFrom } = memory);
    this.findings = findings;
    this.awaited = new Map(memory.awaited.map(([seq, hash]) => [seq, { hash }]));
  }

  /** The number of leading records whose leaves have all been seen in the log. */
  get loggedCount(): number {
    const [seq = this.count] = this.awaited.keys();
    return seq;
  }

  /** Checks and adds the bucket's next record, of `claimedCount` in all. Returns null if it is unusable. */
  addRecord(text: string, claimedCount = Number.POSITIVE_INFINITY): AuditRecord | null {
    const record = parseRecord(text);
    if (record === null || record.seq >= claimedCount) {
      this.report("records", `record ${this.count} is not a valid record`, record ?? {});
      this.passTo(this.count + 1);
      return null;
    }
    const { seq, op, prev, key, version } = record;
    this.meet(record);
    if (seq < this.count) {
      this.report("records", `${recordName(seq, record)} is out of its place`, record);
      return null;
    }
    if (seq > this.count) this.reportMissing(seq, `record ${seq} is in its place`);
    const isRestart = op === "start" && prev !== this.id && isAuditId(prev);
    if (isRestart) this.restart(record);
    if ((this.head !== "" && prev !== this.head) || record.bucket !== this.bucket)
      this.report("records", `record ${seq} does not follow from the records before it`);
    else if ((op === "start") !== (seq === this.first))
      this.report("records", `record ${seq} is not possible after the records before it`);
    this.head = auditHash(text);
    this.awaited.set(seq, { hash: this.head, key, version });
    this.count++;
    return record;
  }

  /** Reports the records from the next one up to `to` as missing. */
  reportMissing(to: number, why: string): void {
    this.report("records", `record ${this.count} is missing: ${why}`);
    this.passTo(to);
  }

  checks(id: string): boolean {
    return id === this.id || this.closed.has(id);
  }

  /**
   * Matches a log entry from `verifyAuditLeaf` with its record. The records must have been read after the
   * log's checkpoint.
   */
  addLeaf(leaf: AuditLeaf | null, index: number): void {
    if (leaf === null) return;
    const { id, seq, hash } = leaf;
    const { to, awaited } = this.closed.get(id) ?? { to: this.count, awaited: this.awaited };
    if (this.gaps.some((gap) => isIn(gap, seq))) return;
    if (seq >= to) {
      const message = `record ${seq} is entry ${index} of the log, but the bucket has only ${to} records under that ID`;
      if (!this.overrun.has(id)) this.findings.add("records", message, { evidence: hash });
      this.overrun.add(id);
      return;
    }
    const { hash: own, ...about } = awaited.get(seq) ?? { hash: "" };
    awaited.delete(seq);
    if (own === hash) return;
    const message = `${recordName(seq, about)} is not the one that entry ${index} of the log commits to: the bucket has two histories`;
    this.findings.add("records", message, about);
  }

  /** A hook that is called with each valid record before it is checked. */
  protected meet(_record: AuditRecord): void {}

  protected restart({ seq, prev }: AuditRecord): void {
    const { id, first: from, awaited } = this;
    if (from >= this.checkedFrom) this.closed.set(id, { from, to: seq, awaited });
    this.closed.delete(prev);
    this.id = prev;
    this.head = prev;
    this.first = seq;
    this.awaited = new Map();
  }

  protected report(kind: FindingKind, message: string, { key, version }: About = {}): void {
    this.findings.add(kind, message, { key, version });
  }

  private passTo(to: number): void {
    this.gaps.push({ from: this.count, to });
    this.count = to;
    this.head = "";
  }
}
