/**
 * An operator without processes: the real leader's rows, a log of up to 255 entries, and three
 * witnesses. It has every key, and a test may change any of its answers.
 */
import type { IncomingMessage } from "node:http";
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { publicKeyOf } from "../../../src/engine/base/ed25519.ts";
import { readHistory } from "../../../src/engine/client/audit/history.ts";
import { type AuditPlan, auditBucket } from "../../../src/engine/client/audit/run.ts";
import { trustIn } from "../../../src/engine/client/audit/trust.ts";
import { type S3Ask, S3Client } from "../../../src/engine/client/s3.ts";
import { signCheckpoint } from "../../../src/engine/log/format/checkpoint.ts";
import { cosign } from "../../../src/engine/log/format/cosignature.ts";
import { bundleOf } from "../../../src/engine/log/format/entry.ts";
import { leafHashes, rootOf } from "../../../src/engine/log/format/merkle.ts";
import { parseVkey, vkeyOf } from "../../../src/engine/log/format/note.ts";
import { parsePolicy } from "../../../src/engine/log/format/policy.ts";
import type { Call } from "../../../src/engine/s3/api/call.ts";
import { listBucketVersions } from "../../../src/engine/s3/api/list.ts";
import { ListBudget } from "../../../src/engine/s3/api/list-budget.ts";
import type { S3Response } from "../../../src/engine/s3/api/request.ts";
import { type AuditRecord, hashOf, signLeaf } from "../../../src/engine/s3/audit/record.ts";
import { auditOf } from "../../../src/engine/s3/audit/trail.ts";
import type { CommandOf } from "../../../src/engine/s3/metadata/commands.ts";
import type { Rows } from "../../../src/engine/s3/metadata/rows.ts";
import { bucketRow, rowKeys } from "../../../src/engine/s3/metadata/schema.ts";
import { inBucket, Master } from "../master.ts";

const seedOf = (byte: number): Uint8Array => new Uint8Array(32).fill(byte);
const ORIGIN = "example.org/log";
const LOG_SEED = seedOf(9);
export const AUDIT_SEED = seedOf(8);
export const AUDIT_ID = publicKeyOf(AUDIT_SEED).toHex();
export const LOG_KEY = parseVkey(vkeyOf(ORIGIN, 1, publicKeyOf(LOG_SEED)));
const witnessLine = (n: number): string =>
  `witness w${n} ${vkeyOf(`w${n}`, 4, publicKeyOf(seedOf(n)))}\n`;
/** Two of three. */
export const POLICY = parsePolicy(
  `${[1, 2, 3].map(witnessLine).join("")}group g 2 w1 w2 w3\nquorum g\n`,
);

export class Operator {
  readonly master = new Master();
  readonly entries: Uint8Array[] = [];
  /** By witness, how long ago it cosigned the newest checkpoint. */
  agesMs = [0, 0, 0];
  /** Changes an answer. `name` is `checkpoint`, a tile's path, `state`, `records`, `listing` or `object`. */
  change: (name: string, honest: Uint8Array) => Uint8Array | Iterable<Uint8Array> = (_, honest) =>
    honest;
  private readonly bodies = new Map<string, string>();
  private publishedCount = 0;

  constructor() {
    this.master.timeMs = Date.now();
    this.master.upgrade();
    this.start(AUDIT_ID, null);
  }

  start(id: string, replaces: string | null): void {
    const key = { id, sealedSeed: AUDIT_SEED, saltKey: hashOf(id) };
    this.master.run({ kind: "audit-start", ...inBucket, ...key, replaces });
  }

  /** Returns the version's ID. */
  put(key: string, body = key, fields: Partial<CommandOf<"put">> = {}): string {
    this.bodies.set(key, body);
    const digests = [{ size: body.length, sha256: hashOf(body) }];
    const data = { inline: utf8(body), etag: hashOf(body).slice(0, 32), digests };
    return this.master.put(key, { ...data, ...fields }).versionId;
  }

  records(): string[] {
    const rows = this.master.rows.scan(rowKeys.recordTexts(inBucket.bucketId));
    return Array.from(rows, ({ value }) => fromUtf8(value));
  }

  /** Adds the leaves of the new records to the log. */
  publish(): this {
    for (const text of this.records().slice(this.publishedCount)) {
      const leaf = { id: AUDIT_ID, seq: this.publishedCount++, hash: hashOf(text) };
      this.entries.push(signLeaf(AUDIT_SEED, leaf));
    }
    const items = [{ bucketId: inBucket.bucketId, count: this.publishedCount }];
    this.master.run({ kind: "audit-logged", items });
    return this;
  }

  checkpoint(): string {
    const root = rootOf(leafHashes(bundleOf(this.entries)));
    const head = { origin: ORIGIN, size: this.entries.length, root };
    const note = fromUtf8(signCheckpoint(head, LOG_SEED));
    const lines = this.agesMs.map((ageMs, at) => {
      const timeSeconds = Math.max(0, Math.floor((Date.now() - ageMs) / 1_000));
      return cosign({ name: `w${at + 1}`, seed: seedOf(at + 1), note, timeSeconds });
    });
    return note + lines.join("");
  }

  /** Changes the text of the answers of that name. */
  rewrite(name: string, edit: (text: string) => string): void {
    this.change = (asked, honest) => (asked === name ? utf8(edit(fromUtf8(honest))) : honest);
  }

  plan(): AuditPlan {
    const access = { url: "http://127.0.0.1", region: "", accessKey: "", secretKey: "" };
    const client = new S3Client(access, 0);
    client.send = async (ask) => {
      const body = this.change(...this.answer(ask));
      return (body instanceof Uint8Array ? [body] : body) as unknown as IncomingMessage;
    };
    const read = async (path: string) => this.change(path, this.logFile(path)) as Uint8Array;
    const fixed = { saved: null, wantedId: undefined, isDeep: true, waitMs: 0 };
    return { bucket: "docs", client, log: { read }, trust: trustIn(LOG_KEY), ...fixed };
  }

  audit(more: Partial<AuditPlan> = {}): ReturnType<typeof auditBucket> {
    return auditBucket({ ...this.plan(), ...more });
  }

  /** The records that `s3 history` shows, if it passes. */
  async history(hasLog = true): Promise<AuditRecord[]> {
    const plan = this.plan();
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
    const bundle = bundleOf(this.entries);
    return path.includes("entries") ? bundle : leafHashes(bundle);
  }

  private answer({ path, query = {} }: S3Ask): [name: string, body: Uint8Array] {
    const { rows } = this.master;
    if (path !== "docs") return ["object", utf8(this.bodies.get(path.slice("docs/".length)) ?? "")];
    if ("versions" in query) {
      const call = {
        query: new Map(Object.entries(query)),
        bucket: rows.get(rowKeys.bucket("docs"), bucketRow),
        read: (work: (rows: Rows) => unknown) => work(rows),
        services: { listBudget: new ListBudget({ timer: () => () => {} }) },
      };
      return [
        "listing",
        utf8((listBucketVersions(call as unknown as Call) as S3Response).body as string),
      ];
    }
    const { id, phase, first, count, logged } = auditOf(rows, inBucket.bucketId)!;
    const head = `${JSON.stringify({ id, phase, first, count, logged })}\n`;
    if (query["from"] === undefined) return ["state", utf8(head)];
    const lines = this.records().slice(Number(query["from"]));
    return ["records", utf8(head + lines.map((line) => `${line}\n`).join(""))];
  }
}
