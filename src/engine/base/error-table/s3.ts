/**
 * The errors of S3, as commands and the admin port report them.
 */
import { row } from "./row.ts";

export const s3Errors = {
  S3_DENIED: row(
    4,
    403,
    false,
    "the S3 gateway did not accept the key, or the key lacks a grant",
    "check the key and its grants; commands sign with CAIRN_S3_KEY if it is set, or else with the root key",
  ),
  S3_QUOTA: row(
    4,
    403,
    false,
    "the bucket would exceed its size quota",
    "see `cairn s3 du`; delete objects or old versions, or raise it with `cairn s3 bucket quota BUCKET SIZE`",
  ),
  S3_LOCKED: row(
    4,
    403,
    false,
    "a retention or a legal hold protects the version",
    "`cairn s3 head BUCKET/KEY --version-id ID` shows its locks; `s3 delete --bypass-governance` overrides only a governance retention",
  ),
  S3_CONFLICT: row(
    5,
    409,
    false,
    "a bucket, object or access key exists already, or a bucket is not empty",
    "`cairn s3 list BUCKET --versions` or `cairn s3 key list` shows what is there",
  ),
  EMPTY_SOURCE: row(
    3,
    404,
    false,
    "the source has no file, and --delete would remove files from the target",
    "check the source's path and the patterns; --allow-empty-source deletes all the same",
  ),
  UNKNOWN_SOURCE: row(
    3,
    404,
    false,
    "a folder of the source lacks a mount that an earlier copy or /etc/fstab knows, and --delete would remove its files",
    "mount the source's disk; if its mounts have changed for good, run once with --allow-new-source",
  ),
  TOO_MANY_DELETIONS: row(
    5,
    409,
    false,
    "--delete would remove more files than --max-delete allows, so nothing was changed",
    "--dry-run without --max-delete lists them; raise the limit if they are meant to go",
  ),
  S3_PROOF: row(
    7,
    422,
    false,
    "the proof of an object does not hold",
    "check that the proof, the file and the audit's ID belong together",
  ),
  S3_AUDIT: row(
    7,
    422,
    false,
    "a bucket is not what its records in the log say",
    "keep the report and the state file as evidence, and see `cairn s3 history BUCKET`",
  ),
  CHUNK_UNREADABLE: row(
    7,
    500,
    false,
    "no reachable node has an intact copy of an object's data",
    "start the nodes that are down, then run `cairn s3 scrub`",
  ),
  CHUNK_FULL: row(
    6,
    507,
    true,
    "too few nodes have disk space for an object's data",
    "delete objects, or add space or inodes; reads and deletes still work",
  ),
  TABLE_SESSION_OVER: row(
    6,
    503,
    true,
    "an upload was fenced before its commit, because its data may already be collected",
    "nothing was stored; send the request again",
  ),
};
