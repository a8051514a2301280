/**
 * The Paxos service `table`: the S3 metadata. The leader evaluates commands in arrival order, and
 * each sees the earlier ones of its proposal, so conditional writes are linearizable. A command is
 * all or nothing. Reads do not pass through here: `table.read` only waits for a version.
 */

import { EngineError } from "../../base/errors.ts";
import { invariant, unreachable } from "../../base/invariant.ts";
import { CLOCK_VERSIONS_FROM } from "../../paxos/cluster/version-jump.ts";
import type { CommandResult, PaxosService } from "../../paxos/services/services.ts";
import { type AnswerOf, refused } from "../../wire/messages.ts";
import { advanceLogCursors } from "./audit/trail.ts";
import { endSharesOf } from "./bucket-shares.ts";
import { isCommittable, MetadataTxn, NO_RESULT } from "./change.ts";
import type { CommandOf, S3Command } from "./commands.ts";
import { dateOf, decodeDated } from "./dated.ts";
import { ALL_BUCKETS } from "./feed/schema.ts";
import { setWatermark, watermarksKey } from "./feed/watermarks.ts";
import {
  advanceCursors,
  dropSubscribers,
  setWebhooks,
  subscribe,
  trimFeeds,
} from "./feed/write.ts";
import { FIRST_RAISED_FORMAT, raiseFormat, S3_FORMAT } from "./format.ts";
import { advanceGcCursor } from "./garbage.ts";
import { isKeyEnded, writeIdentities } from "./identities.ts";
import { ruleText } from "./locks.ts";
import {
  adoptVersions,
  deleteObjects,
  putObject,
  setAcl,
  setLegalHold,
  setRetention,
  tagObject,
} from "./objects.ts";
import { LeaderRefusal } from "./refusal.ts";
import { advanceReview, beginClassChange, beginCoding } from "./review.ts";
import { NO_VALUE, S3Rows } from "./rows.ts";
import {
  type Bucket,
  bootRow,
  bucketRow,
  codingRow,
  keyRow,
  prefixes,
  presetRow,
  rowKeys,
  SETTING_NAMES,
  settingRow,
  stampOf,
  stampRow,
  stampsPerVersion,
  usageRow,
} from "./schema.ts";
import { resealRows, setSecret } from "./sealed.ts";
import {
  abortUpload,
  beginUpload,
  completeUpload,
  encryptUpload,
  putPart,
  sweepUpload,
} from "./uploads.ts";
import { advanceUsageCount, usageOf } from "./usage.ts";
import { moveClaims, type Website } from "./website.ts";

export type CommitResult = AnswerOf<"table.done">;
type Outcome = Partial<Pick<CommitResult, "error" | "versionId" | "isMarker" | "items">>;
type InBucket = Exclude<
  Extract<S3Command, { bucketId: number; bucket: string }>,
  { kind: "subscribe" }
>;

const WRITES = [prefixes.bucket];
/** The length of `table/` and the letter of a row's kind. The change history keeps only that letter. */
const NAME_BYTES = 7;
/**
 * A command larger than this is proposed alone. Its rows may be too large to be proposed beside other
 * versions, and the leader would evaluate it again at every event until those are chosen.
 */
const BATCHED_BYTES_MAX = 256 * 1_024;

export const s3Service: PaxosService = {
  name: "table",
  format: S3_FORMAT,
  formatAt: (version) => (version < CLOCK_VERSIONS_FROM ? 1 : 2),
  placesAt: stampsPerVersion,
  seesBatch: true,
  handles: ({ kind }) => kind === "table.command" || kind === "table.read",
  keysOf: ({ kind }) => (kind === "table.command" ? WRITES : []),
  isAlone: (body) => body.kind === "table.command" && body.body.length > BATCHED_BYTES_MAX,
  evaluate({ body }, view, version, { index, timeMs, isFirst }): CommandResult {
    invariant(body.kind === "table.command", `table does not write ${body.kind}`);
    const stamp = stampOf(version, index);
    if (stamp === null) {
      const text = `S3 is read-only: the store's version ${version} is too large for S3's IDs; copy the objects to a new cluster`;
      return { ops: [], outcome: refused("NOT_ALLOWED", text) };
    }
    const done: CommitResult = {
      kind: "table.done",
      stamp,
      timeMs,
      error: "",
      ...NO_RESULT,
      items: [],
    };
    try {
      const { command, dating } = decodeDated(body.body);
      const dateMs = dateOf(dating, timeMs);
      const bucketId = "bucketId" in command ? command.bucketId : 0;
      const cause = {
        bucketId,
        by: "by" in command ? command.by : "",
        bucket: "bucket" in command ? command.bucket : "",
        via: "via" in command ? command.via : null,
      };
      const change = new MetadataTxn(new S3Rows(view, version), stamp, dateMs, cause);
      const outcome = { ...done, timeMs: dateMs, ...apply(change, command) };
      if (!change.meter.settle()) throw new LeaderRefusal("QuotaExceeded");
      change.trail.settle();
      change.queueGarbage();
      const ops = change.rows.ops();
      if (ops.length > 0 || isFirst !== true) return { ops, outcome };
      // The reply must not name a version that may never be written, since a later read would wait for
      // it.
      const last = stampOf(version - 1, stampsPerVersion(version - 1) - 1) ?? stamp;
      return { ops, outcome: { ...outcome, stamp: last } };
    } catch (error) {
      if (error instanceof LeaderRefusal)
        return { ops: [], outcome: { ...done, error: error.code } };
      if (error instanceof EngineError && error.code === "FRAME_CORRUPT")
        return { ops: [], outcome: refused("USAGE", `unknown S3 command: ${error.message}`) };
      throw error;
    }
  },
  read: (_body, _view, version) => ({ kind: "table.version", version }),
  nameOf: (key) => key.slice(NAME_BYTES - 1, NAME_BYTES),
};

function apply(change: MetadataTxn, command: S3Command): Outcome {
  const { rows, stamp, timeMs } = change;
  if ("by" in command && isKeyEnded(rows, command.by))
    throw new LeaderRefusal("InvalidAccessKeyId");
  const { ifRow } = command;
  if (ifRow !== undefined && rows.guardOf(ifRow.key).digest !== ifRow.digest)
    throw new LeaderRefusal("PreconditionFailed");
  switch (command.kind) {
    case "upgrade": {
      const isRead = change.members().every((node) => command.readers.includes(node));
      const isKnown = command.format >= FIRST_RAISED_FORMAT && command.format <= S3_FORMAT;
      if (!isRead || !isKnown) throw new LeaderRefusal("PreconditionFailed");
      raiseFormat(rows, command.format);
      if (command.blockBytes !== null) beginCoding(rows, command.blockBytes);
      return {};
    }
    case "boot": {
      const before = rows.get(rowKeys.node(command.node), stampRow);
      if (before !== null) rows.delete(rowKeys.boot(before.stamp));
      rows.put(rowKeys.node(command.node), stampRow.encode({ stamp }));
      rows.put(rowKeys.boot(stamp), bootRow.encode({ node: command.node, floor: 0 }));
      return {};
    }
    case "floor": {
      const boot = rows.get(rowKeys.boot(command.boot), bootRow);
      if (boot === null) throw new LeaderRefusal("SessionOver");
      if (command.floor > boot.floor)
        rows.put(rowKeys.boot(command.boot), bootRow.encode({ ...boot, floor: command.floor }));
      return {};
    }
    case "fence":
      rows.delete(rowKeys.boot(command.boot));
      return {};
    case "release-gc":
      if (rows.has(rowKeys.gcHold())) rows.delete(rowKeys.gcHold());
      return {};
    case "placed":
      if (!isCommittable(rows, command.guard)) throw new LeaderRefusal("SessionOver");
      change.chunks.place(command);
      return {};
    case "tidy":
      change.chunks.tidy(command);
      return {};
    case "review":
      advanceReview(rows, change.chunks);
      return {};
    case "set-coding": {
      const { coding } = change.chunks.rules;
      if (coding === null) throw new LeaderRefusal("PreconditionFailed");
      const { isStandardCoded } = command;
      rows.put(rowKeys.coding(), codingRow.encode({ ...coding, isStandardCoded }));
      // If the setting is changed back before a review, the last one would pass for current.
      if (isStandardCoded !== coding.isStandardCoded) rows.delete(rowKeys.chunkReview());
      return {};
    }
    case "allow-reduced":
      if (command.isAllowed) rows.put(rowKeys.reducedAllowed(), NO_VALUE);
      else rows.delete(rowKeys.reducedAllowed());
      return {};
    case "collected":
      advanceGcCursor(rows, change.members(), command);
      return {};
    case "drop-manifest":
      sweepUpload(change, command.upload);
      return {};
    case "forget-completed":
      for (const upload of command.uploads) rows.delete(rowKeys.completed(upload));
      return {};
    case "expire-upload":
      abortUpload(change, command);
      return {};
    case "create-key": {
      const key = rowKeys.accessKey(command.accessKey);
      if (rows.has(key)) throw new LeaderRefusal("InvalidAccessKeyId");
      const row = { ...command, createdMs: timeMs, isRevoked: false, identity: null, limits: null };
      rows.put(key, keyRow.encode(row));
      return {};
    }
    case "update-key": {
      const key = rowKeys.accessKey(command.accessKey);
      const found = rows.get(key, keyRow);
      if (found?.isRevoked !== false) throw new LeaderRefusal("InvalidAccessKeyId");
      const name = (command.name ?? found.name) || null;
      rows.put(key, keyRow.encode({ ...found, grants: command.grants ?? found.grants, name }));
      return {};
    }
    case "revoke-key": {
      const key = rowKeys.accessKey(command.accessKey);
      const found = rows.get(key, keyRow) ?? { grants: [], createdMs: 0, name: null };
      rows.put(
        key,
        keyRow.encode({
          ...found,
          sealed: NO_VALUE,
          isRevoked: true,
          identity: null,
          limits: null,
        }),
      );
      return {};
    }
    case "identities":
      writeIdentities(rows, stamp, command);
      return {};
    case "set-secret":
      setSecret(change, command);
      return {};
    case "reseal":
      resealRows(change, command);
      return {};
    case "audit-logged":
      advanceLogCursors(rows, command);
      return {};
    case "subscribe": {
      const { type, bucket, bucketId: feed, name, copy } = command;
      if (feed !== ALL_BUCKETS && rows.get(rowKeys.bucket(bucket), bucketRow)?.id !== feed)
        throw new LeaderRefusal("NoSuchBucket");
      subscribe(change, { type, feed, name, rules: [], copy });
      return {};
    }
    case "unsubscribe":
      dropSubscribers(rows, command);
      return {};
    case "feed-ack":
      advanceCursors(rows, command);
      return {};
    case "feed-trim":
      trimFeeds(rows, command);
      return {};
    case "preset":
      if (command.openings.length === 0) rows.delete(rowKeys.preset(command.name));
      else rows.put(rowKeys.preset(command.name), presetRow.encode(command));
      return {};
    case "create-bucket": {
      const key = rowKeys.bucket(command.bucket);
      if (rows.has(key)) throw new LeaderRefusal("BucketAlreadyOwnedByYou");
      const versioning = command.lock === null ? "" : "Enabled";
      const bucket = {
        ...command,
        id: stamp,
        createdMs: timeMs,
        versioning,
        isReduced: false,
        allowsReduced: false,
      } as const;
      rows.put(key, bucketRow.encode(bucket));
      for (const setting of command.settings ?? [])
        configure(rows, { name: command.bucket, id: stamp }, setting);
      return {};
    }
    default: {
      const bucket = rows.get(rowKeys.bucket(command.bucket), bucketRow);
      if (bucket?.id !== command.bucketId) throw new LeaderRefusal("NoSuchBucket");
      return applyInBucket(change, bucket, command);
    }
  }
}

function applyInBucket(change: MetadataTxn, bucket: Bucket, command: InBucket): Outcome {
  const { rows, trail } = change;
  switch (command.kind) {
    case "delete-bucket":
      // Open uploads do not count: the expiry pass aborts those of a bucket that is gone.
      if (!isEmpty(rows, bucket)) throw new LeaderRefusal("BucketNotEmpty");
      trail.enter("deleted");
      rows.delete(rowKeys.bucket(command.bucket));
      endSharesOf(rows, command.bucket);
      rows.delete(rowKeys.usage(bucket.id));
      if (rows.has(watermarksKey(bucket))) rows.delete(watermarksKey(bucket));
      for (const name of SETTING_NAMES)
        configure(rows, { name: command.bucket, id: bucket.id }, { name, json: null });
      return {};
    case "set-bucket": {
      const versioning = command.versioning ?? bucket.versioning;
      // Without versioning, a write would replace a locked "null" version.
      if (bucket.lock !== null && versioning !== "Enabled")
        throw new LeaderRefusal("InvalidBucketState");
      const isPublic = command.isPublic ?? bucket.isPublic;
      const changed = { ...bucket, versioning, isPublic };
      rows.put(rowKeys.bucket(command.bucket), bucketRow.encode(changed));
      if (versioning !== bucket.versioning)
        trail.record({ op: "configure", detail: `versioning ${versioning}` });
      if (isPublic !== bucket.isPublic)
        trail.record({ op: "configure", detail: isPublic ? "public" : "not public" });
      return {};
    }
    case "set-class": {
      const { isReduced } = command;
      if (change.chunks.rules.coding === null) throw new LeaderRefusal("PreconditionFailed");
      rows.put(rowKeys.bucket(command.bucket), bucketRow.encode({ ...bucket, isReduced }));
      beginClassChange(rows, bucket.id, { isReduced, stamp: change.stamp });
      trail.record({ op: "configure", detail: `class ${isReduced ? "reduced" : "standard"}` });
      return {};
    }
    case "allow-reduced-in": {
      const allowsReduced = command.isAllowed;
      rows.put(rowKeys.bucket(command.bucket), bucketRow.encode({ ...bucket, allowsReduced }));
      trail.record({ op: "configure", detail: `allow-reduced ${allowsReduced ? "on" : "off"}` });
      return {};
    }
    case "set-lock": {
      const { rule } = command;
      if (bucket.versioning !== "Enabled") throw new LeaderRefusal("InvalidBucketState");
      rows.put(rowKeys.bucket(command.bucket), bucketRow.encode({ ...bucket, lock: { rule } }));
      trail.record({ op: "configure", detail: `object lock, ${ruleText(rule)}` });
      return {};
    }
    case "configure":
      configure(rows, { name: command.bucket, id: bucket.id }, command);
      trail.record({
        op: "configure",
        detail: command.json === null ? `${command.name} removed` : command.name,
      });
      return {};
    case "set-webhooks":
      setWebhooks(change, command);
      trail.record({ op: "configure", detail: "notification" });
      return {};
    case "set-watermark":
      setWatermark(rows, bucket, command);
      return {};
    case "audit-start":
      if (rows.isLogRekor()) throw new LeaderRefusal("LogIsRekor");
      trail.start(command, change.stamp);
      if (isEmpty(rows, bucket)) trail.enter("ready");
      return {};
    case "audit-adopt":
      adoptVersions(change, bucket, command);
      return {};
    case "put":
      return putObject(change, bucket, command);
    case "delete": {
      const items = deleteObjects(change, bucket, command).map((result) =>
        typeof result === "string" ? { ...NO_RESULT, error: result } : { ...result, error: "" },
      );
      return { items };
    }
    case "count":
      advanceUsageCount(rows, bucket.id);
      return {};
    case "set-quota": {
      trail.by = "cairn";
      trail.record({ op: "configure", detail: `quota ${command.quotaBytes ?? "removed"}` });
      if (command.quotaBytes === null) {
        rows.delete(rowKeys.usage(bucket.id));
        return {};
      }
      const usage = usageOf(rows, bucket.id);
      if (usage?.countedTo !== null) throw new LeaderRefusal("PreconditionFailed");
      rows.put(
        rowKeys.usage(bucket.id),
        usageRow.encode({ ...usage, quotaBytes: command.quotaBytes }),
      );
      return {};
    }
    case "tag":
      return tagObject(change, bucket, command);
    case "set-acl":
      return setAcl(change, bucket, command);
    case "retain":
      return setRetention(change, bucket, command);
    case "hold":
      return setLegalHold(change, bucket, command);
    case "begin":
      beginUpload(change, bucket, command);
      return {};
    case "encrypt-upload":
      encryptUpload(change, command);
      return {};
    case "part":
      putPart(change, command);
      return {};
    case "complete":
      return completeUpload(change, bucket, command);
    case "abort":
      abortUpload(change, command);
      return {};
    default:
      return unreachable(command);
  }
}

const isEmpty = (rows: S3Rows, { id }: Bucket): boolean =>
  (rows.first(rowKeys.current(id, "")) ?? rows.first(rowKeys.olderFrom(id, ""))) === null;

function configure(
  rows: S3Rows,
  bucket: { readonly name: string; readonly id: number },
  setting: Pick<CommandOf<"configure">, "name" | "json">,
): void {
  const name = SETTING_NAMES.find((each) => each === setting.name);
  if (name === undefined) throw new LeaderRefusal("NotImplemented");
  const key = rowKeys.setting(bucket.id, name);
  let { json } = setting;
  if (name === "website") {
    if (json === null && !rows.has(key)) return;
    const stored = moveClaims(rows, bucket, json === null ? null : (JSON.parse(json) as Website));
    json = stored && JSON.stringify(stored);
  }
  if (json === null) rows.delete(key);
  else rows.put(key, settingRow.encode({ json }));
}
