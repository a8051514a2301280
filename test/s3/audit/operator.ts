/**
 * An operator without processes: the real leader's rows, a log of up to 255 entries, and three
 * witnesses. It has every key, and a test may change any of its answers.
 */
import type { IncomingMessage } from "node:http";
import { equalBytes, fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { publicKeyOf } from "../../../src/engine/base/ed25519.ts";
import { readHistory } from "../../../src/engine/client/audit/history.ts";
import {
  type AuditPlan,
  type AuditReport,
  auditBucket,
  auditErrorOf,
} from "../../../src/engine/client/audit/run.ts";
import { createLogTrust } from "../../../src/engine/client/audit/trust.ts";
import { S3Client } from "../../../src/engine/client/s3.ts";
import { signCheckpoint } from "../../../src/engine/log/format/checkpoint.ts";
import { cosign } from "../../../src/engine/log/format/cosignature.ts";
import { encodeBundle } from "../../../src/engine/log/format/entry.ts";
import { leafHashes, merkleRoot } from "../../../src/engine/log/format/merkle.ts";
import { parseVkey, vkeyOf } from "../../../src/engine/log/format/note.ts";
import { parsePolicy } from "../../../src/engine/log/format/policy.ts";
import { signedLeafOf } from "../../../src/engine/s3/audit/relay.ts";
import { type AuditRecord, auditHash } from "../../../src/engine/s3/metadata/audit/record.ts";
import { auditOf } from "../../../src/engine/s3/metadata/audit/trail.ts";
import type { CommandOf } from "../../../src/engine/s3/metadata/commands.ts";
import { listVersions } from "../../../src/engine/s3/metadata/listing.ts";
import {
  keyParts,
  objectRow,
  prefixes,
  rowKeys,
  versionIdOf,
} from "../../../src/engine/s3/metadata/schema.ts";
import { inBucket, Master } from "../master.ts";
import { type Chunks, type Held, piecesOf, serve } from "./served.ts";

const seedOf = (byte: number): Uint8Array => new Uint8Array(32).fill(byte);
const ORIGIN = "example.org/log";
export const LOG_SEED = seedOf(9);
const AUDIT_SEED = seedOf(8);
export const AUDIT_ID = publicKeyOf(AUDIT_SEED).toHex();
export const LOG_KEY = parseVkey(vkeyOf(ORIGIN, 1, publicKeyOf(LOG_SEED)));
const witnessLine = (n: number): string =>
  `witness w${n} ${vkeyOf(`w${n}`, 4, publicKeyOf(seedOf(n)))}\n`;
const POLICY_TEXT = `${[1, 2, 3].map(witnessLine).join("")}group g 2 w1 w2 w3\nquorum g\n`;
/** Two of three. */
export const POLICY = parsePolicy(POLICY_TEXT);
/** Any `count` of the three, with URLs that end in the witness's name. */
export const policyWithUrls = (count: number) =>
  parsePolicy(
    POLICY_TEXT.replace("group g 2", `group g ${count}`).replace(
      /^witness (\w+) .*/gm,
      "$& http://127.0.0.1/$1",
    ),
  );
export const POLICY_WITH_URLS = policyWithUrls(2);

export const digestOf = (bytes: Uint8Array) => ({ size: bytes.length, sha256: auditHash(bytes) });

export class Operator {
  readonly master = new Master();
  readonly entries: Uint8Array[] = [];
  /** By witness, how long ago it cosigned the newest checkpoint. Null if it has not. */
  agesMs: (number | null)[] = [0, 0, 0];
  /** Changes an answer. `name` is `checkpoint`, a tile's path, `state`, `records`, `parts`, `listing`, `objects` or `object`. */
  change: (name: string, honest: Uint8Array) => Uint8Array | Iterable<Uint8Array> = (_, honest) =>
    honest;
  readonly chunks: Chunks = new Map();
  pageCount = 1_000;
  signer = { origin: ORIGIN, seed: LOG_SEED };
  private restartCount = 0;

  /** `before` writes what the bucket has before its audit. */
  constructor(before: (operator: Operator) => void = () => {}) {
    this.master.timeMs = Date.now();
    this.master.upgrade();
    before(this);
    this.start(AUDIT_SEED);
    this.adopt();
  }

  get held(): Held {
    return { rows: this.master.rows, chunks: this.chunks, pageCount: this.pageCount };
  }

  /** Begins the audit, or begins it again, and returns its ID. */
  start(seed = seedOf(100 + this.restartCount++), isKeyLost: true | null = null): string {
    const id = publicKeyOf(seed).toHex();
    const replaces = auditOf(this.master.rows, inBucket.bucketId)?.id ?? null;
    const key = { id, sealedSeed: seed, saltKey: auditHash(id) };
    this.master.run({ kind: "audit-start", ...inBucket, ...key, replaces, isKeyLost });
    return id;
  }

  /** Records the versions that it finds. One that it cannot read keeps the audit from getting ready. */
  adopt(): this {
    const { held } = this;
    const all = { prefix: "", delimiter: "", marker: "", stampMarker: null, countMax: 1_000 };
    const { entries } = listVersions(held.rows, { bucket: inBucket.bucketId, ...all });
    const items = entries.flatMap(({ key, row }) => {
      const version = objectRow.decode(row.value);
      const item = { key, versionId: versionIdOf(version), stamp: version.stamp };
      try {
        return { ...item, digests: version.isMarker ? [] : piecesOf(held, version).map(digestOf) };
      } catch {
        return [];
      }
    });
    const { id } = auditOf(held.rows, inBucket.bucketId)!;
    const isLast = items.length === entries.length;
    this.master.run({ kind: "audit-adopt", ...inBucket, id, items, isLast });
    return this;
  }

  /** Returns the version's ID. */
  put(key: string, body = key, fields: Partial<CommandOf<"put">> = {}): string {
    const [inline, etag] = [utf8(body), auditHash(body).slice(0, 32)];
    return this.master.put(key, { inline, etag, digests: [digestOf(inline)], ...fields }).versionId;
  }

  /** A copy of the rows and chunks, and a function that puts it back, with the log or without. */
  backUp(): (withLog?: boolean) => void {
    const { layer } = this.master;
    const [rows, chunks, entries] = [[...layer.rows], [...this.chunks], [...this.entries]];
    return (withLog = true) => {
      for (const each of [layer.rows, this.chunks]) each.clear();
      for (const [name, row] of rows) layer.rows.set(name, row);
      for (const [id, bytes] of chunks) this.chunks.set(id, bytes);
      layer.order = null;
      if (withLog) this.entries.splice(0, Number.POSITIVE_INFINITY, ...entries);
      this.master.timeMs += 1;
    };
  }

  records(): string[] {
    const rows = this.master.rows.scan(rowKeys.recordTexts(inBucket.bucketId));
    return Array.from(rows, ({ value }) => fromUtf8(value));
  }

  /** Adds the leaves of the new records to the log. */
  publish(): this {
    const { rows } = this.master;
    const items = Array.from(rows.scan(prefixes.auditWork), ({ key }) => {
      const bucketId = keyParts.number(key);
      const audit = auditOf(rows, bucketId)!;
      for (let seq = audit.logged; seq < audit.count; seq++) {
        const leaf = signedLeafOf(rows, bucketId, seq, audit, audit.sealedSeed);
        if (!this.entries.some((each) => equalBytes(each, leaf))) this.entries.push(leaf);
      }
      return { bucketId, count: audit.count };
    });
    this.master.run({ kind: "audit-logged", items });
    return this;
  }

  checkpoint(size = this.entries.length): string {
    const root = merkleRoot(leafHashes(encodeBundle(this.entries.slice(0, size))));
    const head = { origin: this.signer.origin, size, root };
    const note = fromUtf8(signCheckpoint(head, this.signer.seed));
    const lines = this.agesMs.map((ageMs, at) => {
      if (ageMs === null) return "";
      const timeSeconds = Math.max(0, Math.floor((Date.now() - ageMs) / 1_000));
      return cosign({ name: `w${at + 1}`, seed: seedOf(at + 1), note, timeSeconds });
    });
    return note + lines.join("");
  }

  /** Changes the text of the answers of that name. */
  rewrite(name: string, edit: (text: string) => string): void {
    this.change = (asked, honest) => (asked === name ? utf8(edit(fromUtf8(honest))) : honest);
  }

  /** Its clock moves only while the audit waits. */
  plan(): AuditPlan {
    const access = { url: "http://127.0.0.1", region: "", accessKey: "", secretKey: "" };
    const client = new S3Client(access, 0);
    client.send = async (ask) => {
      const body = this.change(...serve(this.held, ask));
      const pieces = body instanceof Uint8Array ? [body] : body;
      return Object.assign(pieces, { headers: {} }) as unknown as IncomingMessage;
    };
    const read = async (path: string) => this.change(path, this.logFile(path)) as Uint8Array;
    let nowMs = 0;
    const clock = { nowMs: () => nowMs, pause: async (forMs: number) => (nowMs += forMs) };
    const fixed = { saved: null, wantedId: undefined, isDeep: true, waitMs: 0, clock };
    const get = async () => ({ status: 404, body: utf8("") });
    return { bucket: "docs", client, get, log: { read }, trust: createLogTrust(LOG_KEY), ...fixed };
  }

  report(more: Partial<AuditPlan> = {}): Promise<AuditReport> {
    return auditBucket({ ...this.plan(), ...more });
  }

  /** The report of an audit that passes. */
  async audit(more: Partial<AuditPlan> = {}): Promise<AuditReport> {
    const report = await this.report(more);
    if (report.verdict !== "passed") throw auditErrorOf(report);
    return report;
  }

  /** The records that `s3 history` shows, if it passes. */
  async history(hasLog = true, more: Partial<AuditPlan> = {}): Promise<AuditRecord[]> {
    const plan = { ...this.plan(), ...more };
    const shown: AuditRecord[] = [];
    await readHistory({
      ...plan,
      openLog: async () => (hasLog ? plan : null),
      onRecord: async (record) => void shown.push(record),
    });
    return shown;
  }

  private logFile(path: string): Uint8Array {
    if (path === "checkpoint") return utf8(this.checkpoint());
    const bundle = encodeBundle(this.entries);
    return path.includes("entries") ? bundle : leafHashes(bundle);
  }
}
