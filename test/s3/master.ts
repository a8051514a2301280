/** The table service on rows in memory, with three members and the bucket `docs`. Each command is a version. */

import { expect } from "bun:test";
import { u64be } from "../../src/engine/base/bytes.ts";
import { CLIENT, type NodeId } from "../../src/engine/base/ids.ts";
import { initialMap, putMap } from "../../src/engine/paxos/cluster/cluster-map.ts";
import { addToOverlay, emptyOverlay } from "../../src/engine/paxos/services/overlay.ts";
import { overlaid, type View } from "../../src/engine/paxos/services/view.ts";
import {
  type CommandOf,
  deletionOf,
  type S3Command,
} from "../../src/engine/s3/metadata/commands.ts";
import { encodeDated } from "../../src/engine/s3/metadata/dated.ts";
import { S3_FORMAT, s3FormatOf } from "../../src/engine/s3/metadata/format.ts";
import { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import { type Chunk, chunkIdOf, rowKeys, stampOf } from "../../src/engine/s3/metadata/schema.ts";
import { type CommitResult, s3Service } from "../../src/engine/s3/metadata/service.ts";
import { KEY_BYTES_MAX } from "../../src/engine/store/limits.ts";
import type { Answer, WireRequest } from "../../src/engine/wire/messages.ts";

export const inBucket = { by: "", bucket: "docs", bucketId: stampOf(1, 0)! };
/** The fields of a delete that does nothing about locks. */
export const DELETE = {
  kind: "delete",
  ...inBucket,
  agreedMs: null,
  bypasses: null,
  via: null,
} as const;
export const MEMBERS = ["a", "b", "c"] as NodeId[];
/** The fields of a write that asks for nothing special. */
export const PLAIN = {
  ...inBucket,
  isReduced: false,
  headers: [],
  tags: [],
  etag: "e",
  checksum: null,
  chunk: null,
  shards: [],
  acl: null,
  encryption: null,
  source: null,
  inline: null,
  digests: null,
  retention: null,
  isHeld: null,
  agreedMs: null,
  ifMatch: null,
  ifNoneMatch: null,
  algorithm: "",
  isFullObject: false,
  conditions: null,
} as const;

export class Master {
  timeMs = 0;
  /** Of the last command: the lookups and rows that it read, and the rows and bytes that it wrote. */
  cost = { reads: 0, ops: 0, bytes: 0 };
  private version = 0;
  private boot = 0;
  private chunkCount = 0;
  readonly layer = emptyOverlay();
  private readonly stored: View = overlaid({ get: () => null, range: () => [] }, this.layer);
  private readonly view: View = {
    get: (key) => {
      this.cost.reads++;
      return this.stored.get(key);
    },
    range: (from, to) => this.counted(from, to),
  };

  constructor() {
    const members = MEMBERS.map((id, at) => ({
      id,
      number: at + 1,
      rank: at,
      birth: u64be(at + 1),
    }));
    addToOverlay(this.layer, 0, [putMap(initialMap(members))]);
    this.run({ kind: "create-bucket", ...inBucket, isPublic: false, settings: null, lock: null });
  }

  get rows(): S3Rows {
    return new S3Rows(this.stored, this.version);
  }

  /** As the store holds them, in key order. */
  storedRows(): Iterable<{ readonly key: Uint8Array; readonly value: Uint8Array }> {
    return this.stored.range(new Uint8Array(0), Uint8Array.of(0xff));
  }

  ask(body: WireRequest): Answer {
    const command = { id: 1, isForwarded: false, deadlineMs: 0, from: CLIENT, body };
    const place = { index: 0, timeMs: this.timeMs };
    this.cost = { reads: 0, ops: 0, bytes: 0 };
    const { ops, outcome } = s3Service.evaluate(command, this.view, ++this.version, place);
    this.cost.ops = ops.length;
    const overlong = ops.filter(({ key }) => key.length > KEY_BYTES_MAX);
    if (overlong.length > 0) expect(overlong).toEqual([]);
    for (const op of ops)
      this.cost.bytes += op.key.length + (op.op === "put" ? op.value.length : 0);
    addToOverlay(this.layer, this.version, ops);
    // As in a store, a scan does not step over what earlier versions deleted.
    const deleted = ops.filter(({ op }) => op === "del");
    for (const { key } of deleted) this.layer.rows.delete(key.toHex());
    if (deleted.length > 0) this.layer.order = null;
    return outcome;
  }

  run(command: S3Command): CommitResult {
    const body = encodeDated({ via: null, copy: null, ...command }, null);
    return this.ask({ kind: "table.command", body }) as CommitResult;
  }

  upgrade(readers = MEMBERS, format = S3_FORMAT): CommitResult {
    const isFirst = s3FormatOf(this.rows) === 0;
    const result = this.run({ kind: "upgrade", format, readers, blockBytes: null });
    // The constructor's bucket stands for one that was created in the first format.
    if (isFirst) this.layer.rows.delete(rowKeys.aclsSettled().toHex());
    this.layer.order = null;
    return result;
  }

  /** One that may be committed. */
  newChunk(size: number): Chunk {
    this.boot ||= this.run({ kind: "boot", node: MEMBERS[0]! }).stamp;
    return { id: chunkIdOf(this.boot, ++this.chunkCount), size, holders: MEMBERS };
  }

  put(key: string, fields: Partial<CommandOf<"put">> = {}): CommitResult {
    return this.run({ kind: "put", ...PLAIN, key, ...fields });
  }

  delete(
    key: string,
    versionId: string | null = null,
    ifMatch: string | null = null,
  ): CommitResult {
    return this.run({ ...DELETE, items: [{ ...deletionOf(key, versionId), ifMatch }] });
  }

  setVersioning(versioning: "Enabled" | "Suspended"): void {
    this.run({ kind: "set-bucket", ...inBucket, versioning, isPublic: null });
  }

  private *counted(from: Uint8Array, to: Uint8Array): ReturnType<View["range"]> {
    this.cost.reads++;
    for (const row of this.stored.range(from, to)) {
      this.cost.reads++;
      yield row;
    }
  }
}
