/**
 * Finds unfinished restores and imports (docs/design/backup.md) in the rows of a store or a backup, and
 * turns them into problems of the health model. Pure.
 */
import { equalBytes, fromUtf8 } from "../base/bytes.ts";
import { pluralized } from "../base/text.ts";
import type { S3Row } from "../s3/metadata/rows.ts";
import {
  bucketRow,
  keyParts,
  type NameValues,
  prefixes,
  rowKeys,
  settingRow,
} from "../s3/metadata/schema.ts";
import { replicatedKeys } from "../store/keys.ts";
import { RESTORING_PREFIX, unfinishedText } from "../volume/operator/restoring.ts";
import { mapRow } from "../volume/stored-map.ts";
import type { Problem, ServiceName } from "./overview.ts";

/** The tag of a bucket that is being restored. Its value names the backup and the saved bucket. */
export const UNFINISHED_TAG = "cairn-unfinished-restore";
/** The prefix of an unfinished import's marker, before its ID. It is stored like the markers of volumes. */
export const IMPORT_MARK = "!import:";

/** The prefixes of all rows that `findUnfinished` reads. */
export const UNFINISHED_ROWS = {
  buckets: prefixes.bucket,
  settings: prefixes.setting,
  maps: replicatedKeys.volumeMap(""),
  volumeMarks: replicatedKeys.volumeRetired(RESTORING_PREFIX),
  importMarks: replicatedKeys.volumeRetired(IMPORT_MARK),
};
const SETTING_NAME_AT = prefixes.setting.length + 8;
const TAGGING = rowKeys.setting(0, "tagging").subarray(SETTING_NAME_AT);

/** The volumes and buckets whose restore is unfinished, by name, and the unfinished KV imports, by ID. */
export type UnfinishedWork = Readonly<Record<"volumes" | "buckets" | "imports", readonly string[]>>;
export type PrefixScanner = (prefix: Uint8Array) => Iterable<S3Row>;

export function findUnfinished(rowsUnder: PrefixScanner): UnfinishedWork {
  const marks = (prefix: Uint8Array): string[] =>
    Array.from(rowsUnder(prefix), ({ key }) => fromUtf8(key.subarray(prefix.length)));
  const marked = marks(UNFINISHED_ROWS.volumeMarks);
  const volumes = Array.from(
    rowsUnder(UNFINISHED_ROWS.maps),
    ({ value }) => mapRow.decode(value).map,
  )
    .filter(({ id }) => marked.includes(String(id)))
    .map(({ name }) => name);
  return {
    volumes,
    buckets: taggedBuckets(rowsUnder),
    imports: marks(UNFINISHED_ROWS.importMarks),
  };
}

function taggedBuckets(rowsUnder: PrefixScanner): string[] {
  const tagged = new Set<string>();
  for (const { key, value } of rowsUnder(UNFINISHED_ROWS.settings)) {
    if (!equalBytes(key.subarray(SETTING_NAME_AT), TAGGING)) continue;
    const tags: NameValues = JSON.parse(settingRow.decode(value).json);
    if (tags.some(({ name }) => name === UNFINISHED_TAG)) tagged.add(key.toHex());
  }
  if (tagged.size === 0) return [];
  return [...rowsUnder(UNFINISHED_ROWS.buckets)]
    .filter(({ value }) =>
      tagged.has(rowKeys.setting(bucketRow.decode(value).id, "tagging").toHex()),
    )
    .map(({ key }) => keyParts.name(key));
}

const RESUME = "if it has stopped, run `cairn backup restore` again with the same backup, or";

export function unfinishedProblems({
  volumes,
  buckets,
  imports,
}: UnfinishedWork): Record<Exclude<ServiceName, "log">, Problem[]> {
  const ofImports: Problem = {
    check: "health",
    node: null,
    text: `the store has ${pluralized(imports.length, "unfinished import")}, so keys may be missing`,
    gist: "an import is unfinished",
    fix: "if it has stopped, run the same `cairn kv import` again, or accept the keys as they are with `cairn kv import --abandon`",
  };
  return {
    kv: imports.length === 0 ? [] : [ofImports],
    volumes: volumes.map((name) => ({
      check: "volumes",
      node: null,
      text: unfinishedText(name),
      gist: `the restore of volume ${name} is unfinished`,
      fix: `${RESUME} \`cairn volume delete ${name}\``,
    })),
    s3: buckets.map((name) => ({
      check: "s3",
      node: null,
      text: `the restore of the bucket ${name} has not finished`,
      gist: "the restore of a bucket is unfinished",
      fix: `${RESUME} delete the bucket; to keep it as it is, remove its tag ${UNFINISHED_TAG}`,
    })),
  };
}
