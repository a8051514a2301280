/**
 * Which buckets honour ACLs without having named an object ownership (docs/design/s3.md). Up to 0.9.0 that
 * depended on how the node was started. Such buckets get the ownership that says what was in effect, once.
 */
import { EngineError } from "../../../base/errors.ts";
import { type Future, spawn, type Task } from "../../../host/task.ts";
import { readBarrier, scanPages } from "../../chunks/deps.ts";
import {
  clusterFormatIn,
  FORMAT_KEY,
  isS3Used,
  OWNERSHIP_FORMAT,
  s3FormatOf,
} from "../../metadata/format.ts";
import { guardedWrite, identityRevisionOf } from "../../metadata/identities.ts";
import { NO_VALUE, RAW_CODEC, type S3Row, type S3Rows } from "../../metadata/rows.ts";
import {
  type Bucket,
  bucketRow,
  keyParts,
  keyRow,
  prefixes,
  rowKeys,
  settingRow,
} from "../../metadata/schema.ts";
import { PRESET_KEY_NAME } from "../../policy/keys.ts";
import { ACLS_OFF, ACLS_ON, ownershipOf } from "../../policy/settings.ts";
import type { S3Node } from "../../service/node.ts";

/** Whether ACLs were in force under the earlier release. */
type EarlierAcls = "in force" | "ignored" | "unknown";

const ATTEMPTS_MAX = 20;

export const CLOSED_ACLS_TEXT =
  "ACLs are off in these buckets, since they may be from `cairn server`, which ignored them";
export const CLOSED_ACLS_FIX =
  "if a bucket's ACLs should publish its objects, run `cairn s3 bucket acls BUCKET on`";

const markIn = (rows: S3Rows): Uint8Array | null => rows.get(rowKeys.aclsSettled(), RAW_CODEC);

/** Whether each bucket's object ownership says if it honours ACLs. */
function areAclsSettled(rows: S3Rows): boolean {
  const mark = markIn(rows);
  if (mark !== null) return mark.length === 0;
  // Rows that are not in use yet will begin in the cluster's format.
  const isUnused = !isS3Used(rows) && clusterFormatIn(rows) >= OWNERSHIP_FORMAT;
  return isUnused || s3FormatOf(rows) >= OWNERSHIP_FORMAT;
}

/** What the rows tell of their past. `cairn server` has one member, and a key from its settings, which may have been revoked. */
function earlierAclsOf(rows: S3Rows, wasCluster: boolean): EarlierAcls {
  if (wasCluster) return "in force";
  const isOfSettings = ({ value }: S3Row): boolean => {
    const { name, identity, isRevoked } = keyRow.decode(value);
    return isRevoked || (name === PRESET_KEY_NAME && identity === null);
  };
  return rows.scan(prefixes.accessKey).some(isOfSettings) ? "unknown" : "in force";
}

/** A row's new value, or null to delete it. */
type RowValue = { readonly key: Uint8Array; readonly value: Uint8Array | null };

/** The ownership row that says what was in effect in a bucket. */
function settledRowOf(rows: S3Rows, bucket: Bucket, earlier: EarlierAcls): RowValue {
  const [key, own] = [rowKeys.setting(bucket.id, "ownership"), ownershipOf(rows, bucket)];
  if (earlier !== "in force" && own !== ACLS_OFF) return { key, value: null };
  return { key, value: settingRow.encode({ json: JSON.stringify(own ?? ACLS_ON) }) };
}

/** The buckets whose ACLs are turned off although they may have been in force. */
const closedAmong = (rows: S3Rows, buckets: readonly S3Row[], earlier: EarlierAcls): string[] =>
  buckets
    .filter(({ value }) => ownershipOf(rows, bucketRow.decode(value)) !== ACLS_OFF)
    .flatMap(({ key }) => (earlier === "unknown" ? keyParts.name(key) : []));

/** The rows that `settleSavedAcls` reads, besides those of the buckets and their settings. */
export const ACL_HISTORY_PREFIXES = [prefixes.aclsSettled, prefixes.accessKey, FORMAT_KEY];

/** Settles the rows of a backup, and returns the buckets that are closed out of doubt. */
export function settleSavedAcls(rows: S3Rows, wasCluster: boolean): string[] {
  if (areAclsSettled(rows)) return [];
  const buckets = [...rows.scan(prefixes.bucket)];
  const earlier = earlierAclsOf(rows, wasCluster);
  const closed = closedAmong(rows, buckets, earlier);
  for (const bucket of buckets.map(({ value }) => bucketRow.decode(value))) {
    const { key, value } = settledRowOf(rows, bucket, earlier);
    if (value === null) rows.delete(key);
    else rows.put(key, value);
  }
  if (buckets.length > 0) rows.put(rowKeys.aclsSettled(), NO_VALUE);
  return closed;
}

export type AclOptions = {
  /** The value of `CAIRN_S3_PUBLIC_ACLS`. */
  readonly areOn: boolean;
  readonly isServer: boolean;
  onClosed(buckets: readonly string[]): void;
};

export class AclDefaults {
  /** The number of members that the node's store had at its start, before any node could join. */
  membersAtStart = 0;
  private readonly options: AclOptions;
  private isSettled = false;
  private attempt: Future<void> | null = null;

  constructor(options: AclOptions) {
    this.options = options;
  }

  get areOnInNewBuckets(): boolean {
    return this.options.areOn;
  }

  /** Whether `settle` must end before a bucket is used or created. */
  isDue({ deps }: S3Node): boolean {
    this.isSettled ||= deps.read(areAclsSettled);
    return !this.isSettled;
  }

  /** Settles all buckets, unless that is done. Concurrent requests share one attempt. */
  *settle(table: S3Node): Task {
    if (!this.isDue(table)) return;
    if (this.attempt === null || this.attempt.isDone) this.attempt = spawn(this.settleAll(table));
    yield* this.attempt;
  }

  private *settleAll(table: S3Node): Task {
    const { deps } = table;
    yield* readBarrier(deps);
    const earlier = this.earlierAcls(table);
    const closed: string[] = [];
    yield* scanPages(deps, prefixes.bucket, function* (page) {
      closed.push(...deps.read((rows) => closedAmong(rows, page, earlier)));
      if (page.length === 0) return;
      yield* commitUnlessSettled(table, false, (rows) =>
        page.map(({ value }) => settledRowOf(rows, bucketRow.decode(value), earlier)),
      );
    });
    const isOwnWork = yield* commitUnlessSettled(table, true, () => []);
    if (isOwnWork && closed.length > 0) this.options.onClosed(closed);
  }

  private earlierAcls({ deps }: S3Node): EarlierAcls {
    const { areOn, isServer } = this.options;
    if (areOn) return "in force";
    if (isServer) return "ignored";
    // A node that starts empty and finds one other member may be joining a server that grows.
    const wasCluster =
      this.membersAtStart === 0 ? deps.members().length > 2 : this.membersAtStart > 1;
    return deps.read((rows) => earlierAclsOf(rows, wasCluster));
  }
}

/**
 * Writes rows only while no node has settled, since a bucket that is created later must not be touched.
 * The last write marks the rows as settled. Returns false if another node has settled.
 */
function* commitUnlessSettled(
  table: S3Node,
  isLast: boolean,
  valuesIn: (rows: S3Rows) => RowValue[],
): Task<boolean> {
  const { deps } = table;
  for (let attempt = 1; attempt <= ATTEMPTS_MAX; attempt++) {
    const command = deps.read((rows) => {
      if (areAclsSettled(rows)) return null;
      const mark = isLast ? NO_VALUE : markIn(rows);
      const values = [...valuesIn(rows), { key: rowKeys.aclsSettled(), value: mark }];
      const writes = values.map(({ key, value }) => guardedWrite(rows, key, value));
      return { kind: "identities", by: "", revision: identityRevisionOf(rows), writes } as const;
    });
    if (command === null) return false;
    if ((yield* table.commit(command)).error === "") return true;
    yield* readBarrier(deps);
  }
  throw new EngineError("NOT_READY", "the buckets keep changing while their ACLs are recorded");
}
