/**
 * The error table. The command line, the REPL, HTTP responses, `cairn explain` and the docs all
 * print from it. `description` and `hint` are fixed for each code. The message, written where the error
 * is thrown, names the object and the two values that disagree.
 */
export type ErrorRow = {
  /** Exit status of a command that fails with this code. */
  readonly exit: number;
  /** HTTP status of a response with this code. */
  readonly http: number;
  /** S3 error code, if an S3 response can carry this error. */
  readonly s3: string | null;
  /** Whether the same call may succeed if it is retried later. */
  readonly retryable: boolean;
  readonly description: string;
  readonly hint: string;
};

const row = (
  exit: number,
  http: number,
  retryable: boolean,
  description: string,
  hint: string,
): ErrorRow => ({ exit, http, s3: null, retryable, description, hint });

export const errorTable = {
  // 1: failed
  FAILED: row(
    1,
    500,
    false,
    "the command failed for a reason that has no specific code",
    "set CAIRN_TRACE=1 to print a stack trace",
  ),
  VOLUME_DEVICE: row(
    1,
    500,
    false,
    "this machine cannot make a block device of a volume",
    "--socket serves the volume without a device, for qemu or nbdfuse",
  ),
  STORE_SYNC_FAILED: row(
    1,
    500,
    false,
    "an fsync or a commit failed, so the disk's contents can no longer be trusted",
    "check the disk, then restart the node: it verifies every checksum before it serves",
  ),
  LIBRARY_MISSING: row(
    1,
    500,
    false,
    "a system library that the LMDB addon needs is missing or too old",
    "Cairn needs glibc 2.34 or newer and libstdc++ (Debian: libstdc++6); on Alpine, use a musl build",
  ),
  TEMP_DIR_UNUSABLE: row(
    1,
    500,
    false,
    "the store's native code could not be unpacked into the temporary directory",
    "set BUN_TMPDIR to a directory that is writable and not mounted noexec",
  ),
  // 2: usage
  USAGE: row(
    2,
    400,
    false,
    "the command line is incomplete or invalid",
    "add --help to the command for its usage and examples",
  ),
  BAD_OPTION: row(
    2,
    400,
    false,
    "an option has an invalid value",
    "add --help to the command for its options and their values",
  ),
  BAD_NODE_NAME: row(
    2,
    400,
    false,
    "a node name is invalid",
    "names match [a-z0-9-]{1,32}; `objects`, `register` and `client` are reserved",
  ),
  BAD_CONFIG: row(
    2,
    400,
    false,
    "a setting in config.toml or on the command line is unknown, invalid, or conflicts with another",
    "docs/configuration.md lists the settings and their allowed values",
  ),
  NEEDS_ANSWER: row(
    2,
    400,
    false,
    "the command needs confirmation, but there is no terminal to prompt on",
    "pass --yes to confirm without a prompt",
  ),
  PARSE: row(
    2,
    400,
    false,
    "a scenario or REPL line cannot be parsed",
    "`help` in the REPL lists the verbs and their arguments",
  ),
  MERGE_QUORUM_IMPOSSIBLE: row(
    2,
    400,
    false,
    "backupquorum is larger than the number of secondaries, or a change would leave too few nodes for a quorum of the log",
    "give another member the role with `cairn node role NODE add ROLE`, or lower the quorum",
  ),
  LOG_ENTRY_TOO_LARGE: row(
    2,
    413,
    false,
    "an entry is longer than 65,535 bytes",
    "split it, or log its hash",
  ),
  INPUT_TOO_LARGE: row(
    2,
    413,
    false,
    "a file or stream is larger than the limit for its kind",
    "check that it is the right file; docs/limits.md lists the limits",
  ),
  HTTP_METHOD: row(
    2,
    405,
    false,
    "this path does not support the HTTP method",
    "the `allow` header lists the supported methods",
  ),
  HTTP_TOO_SLOW: row(
    6,
    408,
    true,
    "the body of an HTTP request did not arrive in time",
    "send it faster, or in several requests",
  ),
  HTTP_BODY_TOO_LARGE: row(
    2,
    413,
    false,
    "the body of an HTTP request exceeds the limit of this path",
    "a single value cannot exceed the limit; split many entries over several requests",
  ),
  // 3: not found
  NOT_FOUND: row(
    3,
    404,
    false,
    "the key, file, entry or other named object does not exist",
    "check the name or path, and that you are addressing the right cluster",
  ),
  UNKNOWN_NODE: row(
    3,
    404,
    false,
    "the cluster has no node with that name",
    "`cairn node list` lists the nodes",
  ),
  UNKNOWN_CODE: row(
    3,
    404,
    false,
    "there is no such error code",
    "`cairn explain` without a code lists them all",
  ),
  LOG_RANGE: row(
    3,
    404,
    false,
    "an index or size is beyond the end of the log",
    "`cairn log checkpoint` prints the signed size",
  ),
  LOG_UNKNOWN: row(
    3,
    404,
    false,
    "the request names a log that this node does not have",
    "check the origin in both config.toml files: the log's ID is derived from it",
  ),
  // 4: not allowed
  PEER_UNKNOWN: row(
    4,
    403,
    false,
    "the peer's key is not in this node's allow list, or is not the expected key",
    "compare the public keys in both config.toml files",
  ),
  HANDSHAKE_FAILED: row(
    4,
    403,
    false,
    "the peer failed to authenticate",
    "check the cluster ID and keys on both sides; a key may have been replaced",
  ),
  TLS_UNTRUSTED: row(
    4,
    502,
    false,
    "the server's TLS certificate cannot be verified; nothing was sent to it",
    "set CAIRN_CA to the PEM file of the authority that signed it, and use a host name that it lists",
  ),
  NOT_ALLOWED: row(
    4,
    403,
    false,
    "the caller is not permitted to do this",
    "if the node has a token, set CAIRN_TOKEN or send `authorization: Bearer TOKEN` with the token from its config.toml, or use `--cluster DIR`; for a file, run as its owner",
  ),
  BACKUP_PASSPHRASE: row(
    4,
    403,
    false,
    "the passphrase is not the one that these backups were made with",
    "check CAIRN_BACKUP_PASSPHRASE or --password-file; nothing can be restored without the passphrase",
  ),
  IDENTITY_MODE: row(
    4,
    403,
    false,
    "the identity file is readable by other users",
    "chmod 600 the file, and replace the key if others may have read it",
  ),
  // 5: conflict or failed condition
  STORE_SAME_PID: row(
    5,
    409,
    false,
    "a process in another container has the store open under the same pid, and LMDB tells its users apart by pid",
    "run the command in the node's own container, or in one that shares its pid namespace; nothing was changed",
  ),
  NODE_RUNNING: row(
    5,
    409,
    false,
    "the directory is in use by a running node or cluster",
    "stop it first, or use another directory",
  ),
  NODE_EXISTS: row(
    5,
    409,
    false,
    "the directory already contains a node",
    "use another directory, or run the existing node",
  ),
  NODE_CHANGED: row(
    5,
    409,
    false,
    "a member has changed since the plan was confirmed",
    "the cluster was not changed; run the command again for a new plan",
  ),
  BACKUP_LOCKED: row(
    5,
    409,
    true,
    "another backup command is using the target",
    "wait for it to end; the lock of a command that died on another machine expires after two minutes",
  ),
  NODE_HAS_DATA: row(
    5,
    409,
    false,
    "a member holds data that the other members lack",
    "start the members that are down and run the command again; --accept-loss gives up those objects and blocks",
  ),
  MERGE_FENCED: row(
    5,
    409,
    false,
    "this primary is fenced off by a newer epoch, or by another primary of the same epoch",
    "`cairn log status` names the primary; a deposed one becomes a secondary by itself",
  ),
  MERGE_PRIMARY_STAYS: row(
    5,
    409,
    false,
    "the primary, which orders and signs the log, cannot be removed",
    "promote a secondary first: `cairn log promote NODE --key FILE`",
  ),
  MERGE_STEP_BUSY: row(
    5,
    409,
    false,
    "another instance of the same step is running",
    "wait until it has ended, and try again",
  ),
  VOLUME_NOT_SUSPENDED: row(
    5,
    409,
    false,
    "the volume is serving, so there is nothing to recover",
    "a stale mirror is resynced when its node returns; see `cairn volume status VOLUME`",
  ),
  VOLUME_CONFLICT: row(
    5,
    409,
    false,
    "the volume's mirrors, settings, clients or snapshots do not allow this change",
    "`cairn volume status VOLUME` and `cairn volume snapshot list VOLUME` show them",
  ),
  VOLUME_NAME_RETIRED: row(
    5,
    409,
    false,
    "a client of a deleted volume of this name may still try to reconnect",
    "choose another name, or stop every client of the old volume and add --reuse-name",
  ),
  VOLUME_EXISTS: row(
    5,
    409,
    false,
    "a volume or snapshot of this name exists already",
    "choose another name, or remove it with `cairn volume delete VOLUME`",
  ),
  KV_CONDITION: row(
    5,
    412,
    false,
    "the key does not match the request's condition",
    "read the key, then retry with its current version",
  ),
  KV_LOCK_LOST: row(
    5,
    409,
    false,
    "a lock's lease ended or could not be renewed, so its command was stopped",
    "check what the command left undone; a longer --ttl outlasts longer outages",
  ),
  S3_DENIED: row(
    4,
    403,
    false,
    "the S3 gateway did not accept the key, or the key lacks a grant",
    "see `cairn s3 key list`; commands sign with CAIRN_S3_KEY if it is set, or else with the root key",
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
  LOG_ORDER_GAP: row(
    5,
    409,
    false,
    "a chunk does not start where the copy ends",
    "query the copy's sizes and resend from there",
  ),
  LOG_EXISTS: row(
    5,
    409,
    false,
    "the log was already initialised",
    "no action is needed; a second first head would fork the log",
  ),
  LOG_KIND: row(
    5,
    409,
    false,
    "the log is a Rekor log, which takes no other entries",
    "add entries with a Sigstore client such as cosign, and keep other entries in another cluster",
  ),
  REGISTER_CONFLICT: row(
    5,
    409,
    false,
    "the signer's register holds a different head than expected",
    "check the register: another node is signing, or this directory is an old copy",
  ),
  SYNC_TRIMMED: row(
    5,
    409,
    false,
    "the requested versions have been trimmed",
    "read the current state, then continue from the version of that read",
  ),
  PAXOS_REGRESSED: row(
    5,
    409,
    false,
    "a disk is missing data that its node acknowledged, so it is an old copy",
    "move the node's directory aside, then run `cairn node replace NODE`",
  ),
  PAXOS_QUORUM: row(
    5,
    409,
    false,
    "a quorum is still available, so recovery is not needed",
    "use `cairn node replace NODE` for a member that is lost",
  ),
  SYNC_BEHIND: row(
    5,
    409,
    false,
    "the source store is older than what the destination has already served",
    "copy from a node that is further ahead",
  ),
  SYNC_REFUSED: row(
    5,
    409,
    false,
    "the store cannot be replaced now: it may hold one of the copies that committed a version",
    "start the other members, wait until they have caught up, then retry",
  ),
  // 6: unavailable
  UNAVAILABLE: row(
    6,
    503,
    true,
    "a node could not be reached in time",
    "see `cairn status`, which names the nodes and witnesses that do not answer",
  ),
  CANNOT_LISTEN: row(
    6,
    503,
    true,
    "a listen address is in use, or does not belong to this machine",
    "stop the process that uses the port, or choose another address",
  ),
  TIMEOUT: row(
    6,
    503,
    true,
    "the operation did not finish within the timeout",
    "raise --timeout, or look for the cause in `cairn status`",
  ),
  LOG_PROMISE_PENDING: row(
    6,
    503,
    true,
    "an entry with a receipt is not in the log yet, and its promise has not ended",
    "check again after the time that the output names",
  ),
  LOG_BEHIND: row(
    6,
    503,
    true,
    "the log that was read lacks what the cluster, a witness or an earlier check has seen",
    "a cache or a copy may lag, so try again or raise --timeout; if it lasts, the log was put back or entries are withheld",
  ),
  NOT_READY: row(
    6,
    503,
    true,
    "the node is starting, or has halted",
    "`GET /health` shows what the node is waiting for",
  ),
  STORE_FULL: row(
    6,
    507,
    true,
    "the disk is full, or too nearly full to accept more writes",
    "free some disk space or inodes (on a node, `cairn doctor` says how); accepted data is kept, and reads still work",
  ),
  BACKUP_FULL: row(
    6,
    507,
    true,
    "the target of the backup has no room left",
    "add space or run `cairn backup prune`; earlier backups are unharmed",
  ),
  LOG_BUSY: row(
    6,
    503,
    true,
    "too many requests are pending on this node",
    "the request was rejected and changed nothing; retry later",
  ),
  LOG_STORAGE_QUORUM: row(
    6,
    503,
    true,
    "too few storage nodes have the entry on disk to issue a receipt",
    "start the storage nodes that are down; adding the entry again is harmless",
  ),
  LOG_NOT_VERIFIED: row(
    6,
    503,
    true,
    "the frontend has not verified the log up to this size",
    "retry after the next `merge dist`, which sends it the rest",
  ),
  MERGE_BEHIND_SECONDARY: row(
    6,
    503,
    false,
    "the primary's directory is older than what a secondary has verified or the register holds",
    "run `cairn log scrub PRIMARY --rebuild`, which fetches the log from the other nodes",
  ),
  MERGE_LATCHED: row(
    6,
    503,
    false,
    "the signer has halted, and stays halted until an operator clears the latch",
    "read merge/latch, run `cairn log verify`, then `cairn merge unlatch --yes`",
  ),
  MERGE_GATE: row(
    6,
    503,
    true,
    "too few secondaries answered to rule out that the primary's directory is an old copy",
    "start the secondaries that are down; `cairn log status` lists them",
  ),
  LOG_UNINITIALISED: row(
    6,
    503,
    true,
    "the log has no first head yet",
    "`cairn log init` signs the first head, of size 0",
  ),
  VOLUME_SUSPENDED: row(
    6,
    503,
    true,
    "the volume has no owner, or too few clean mirrors to answer a flush",
    "start the missing nodes; if their disks are lost, see `cairn volume recover --help`",
  ),
  VOLUME_SOURCE_MISSING: row(
    6,
    503,
    true,
    "no mirror answered that a new epoch of the volume could start from",
    "start a node that holds a mirror; `cairn volume status VOLUME` lists them",
  ),
  PAXOS_NO_QUORUM: row(
    6,
    503,
    true,
    "no leader with a majority was reachable in time; the request was not executed",
    "check the nodes with `cairn kv status`; it is safe to retry",
  ),
  PAXOS_OUTCOME_UNKNOWN: row(
    6,
    503,
    true,
    "a write was sent but not confirmed in time; it may or may not have been committed",
    "check whether it took effect before retrying; a write of a key can be retried with the version in `If-Match`",
  ),
  // 7: corrupt or does not verify
  STORE_CORRUPT: row(
    7,
    500,
    false,
    "stored data does not match its checksum",
    "`cairn debug store check` shows what is damaged. Start the node: it repairs `store/` and `log/` from the other nodes, or names the command to run. `cairn log scrub --repair` shows the result for the log. For `accepts.*`, run `cairn node replace NODE`",
  ),
  STORE_FORMAT: row(
    7,
    500,
    false,
    "the store was written by a newer build, in a format that this one cannot read",
    "run the newer build on this node; the store was not changed",
  ),
  WITNESS_STATE_LOST: row(
    7,
    500,
    false,
    "a witness's state or key is missing or damaged, so it cannot know what it has cosigned",
    "never put back an older state; start the witness with a new directory, and give its new policy line to the log's operator",
  ),
  STORE_TRUNCATED: row(
    7,
    500,
    false,
    "a store file is shorter than its header says",
    "the file was not opened, which would crash the process. Start the node: it repairs `store/` and `log/` from the other nodes, or names the command to run. `cairn log scrub --repair` shows the result for the log. For `accepts.*`, run `cairn node replace NODE`",
  ),
  FRAME_CORRUPT: row(
    7,
    400,
    false,
    "a frame, message or record cannot be decoded",
    "the sender runs another version, or the data was damaged",
  ),
  IDENTITY_CORRUPT: row(
    7,
    500,
    false,
    "the identity file does not contain a seed and its matching public key",
    "restore the file from a backup; a new identity must be added to every allow list",
  ),
  LOG_ENTRY_MISMATCH: row(
    7,
    422,
    false,
    "an entry does not match its leaf hash in the log's order",
    "the copy that it came from is damaged or forged",
  ),
  LOG_ORDER_FORK: row(
    7,
    409,
    false,
    "two copies of the log disagree about an entry below a verified size",
    "keep both directories as evidence",
  ),
  LOG_ROOT_MISMATCH: row(
    7,
    409,
    false,
    "two roots computed for the same log size differ",
    "check each copy with `cairn log verify`",
  ),
  LOG_HEAD_FORK: row(
    7,
    409,
    false,
    "two heads of the same size have different roots",
    "keep both checkpoints as evidence",
  ),
  LOG_HEAD_ROLLBACK: row(
    7,
    409,
    false,
    "a head is smaller than one already seen",
    "the log was restored from a backup, or a node runs from an old copy of its directory; keep both checkpoints",
  ),
  LOG_HEAD_STALE: row(
    7,
    409,
    false,
    "the witnesses have not cosigned the checkpoint lately",
    "the log may be an old copy; if not, check the witnesses in `cairn status`, their clocks and this machine's",
  ),
  LOG_PROMISE_BROKEN: row(
    7,
    409,
    false,
    "an entry is not in the log, although the time that its receipt promised has passed",
    "check this machine's clock, and that the copy is current; then keep the receipt, the log's receipt-keys and its checkpoint as evidence, and add the entry again",
  ),
  LOG_RECEIPT_KEY: row(
    7,
    422,
    false,
    "a receipt cannot be checked, because its key is not in the log's list of receipt keys",
    "the list may be older than the node, or from a restore that did not know it; pass a list that was saved with the receipt, or that of a published copy, as --receipt-keys. Until a list has the key, the receipt proves nothing",
  ),
  LOG_RECEIPT_MISMATCH: row(
    7,
    422,
    false,
    "a receipt is for another log, entry or index",
    "check that the receipts, the entry and the log belong together, and that the file was not edited; an index that came without a proof may also have changed in a promotion or a restore",
  ),
  LOG_PUBLISH_CONFLICT: row(
    7,
    409,
    false,
    "an object is already published with different contents",
    "another log writes to the same target, or the target is damaged; publish elsewhere, or remove the file that the message names",
  ),
  LOG_SIGNATURE: row(
    7,
    422,
    false,
    "a signature is missing or does not verify",
    "check the verifier key, and that the log uses these witnesses; if both are right, treat the note as forged",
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
  VOLUME_WRITES_LOST: row(
    7,
    409,
    false,
    "an attached volume no longer has a write that its client was told is done",
    "unmount it, attach it again, and check its file system",
  ),
  LOG_PROOF: row(
    7,
    422,
    false,
    "a proof does not lead to the root",
    "check that the entry, the proof and the checkpoint belong together",
  ),
  LOG_ENCODING: row(
    7,
    422,
    false,
    "a log file, tile, bundle, note or proof is malformed",
    "the data is damaged or of another format; fetch it again or use another copy",
  ),
  MERGE_FILE_FOREIGN: row(
    7,
    409,
    false,
    "a hand-over file refers to entries that are not in this node's order",
    "it belongs to another directory or log; move it aside and the step will rebuild it",
  ),
  VOLUME_BLOCK_LOST: row(
    7,
    500,
    false,
    "no clean mirror has a good copy of a block; reading it fails with EIO",
    "write the whole block again, or restore it from a backup of the volume",
  ),
  PAXOS_FORK: row(
    7,
    409,
    false,
    "two nodes hold different data for the same version",
    "one of them ran from an old copy of a disk. Stop all nodes and keep their directories. Run `cairn node recover DIR` for the node that has the acknowledged writes, then `cairn node replace NODE` for each of the others",
  ),
  BACKUP_DAMAGED: row(
    7,
    500,
    false,
    "a file of the backups is damaged or missing",
    "`cairn backup verify` shows which backups are intact; docs/backup.md says how to go on",
  ),
  CAPTURE_DAMAGED: row(
    7,
    500,
    false,
    "the file is cut short, damaged or not a capture",
    "copy it again, or make a new one with `cairn debug capture`",
  ),
  CHUNK_UNREADABLE: row(
    7,
    500,
    false,
    "no reachable node has an intact copy of an object's data",
    "start the nodes that are down, then run `cairn s3 scrub`",
  ),
  // 6: unavailable (S3)
  CHUNK_FULL: row(
    6,
    507,
    true,
    "too few nodes have disk space for an object's data",
    "delete objects and run `cairn s3 gc --grace 0`, or add space or inodes; reads and deletes still work",
  ),
  TABLE_SESSION_OVER: row(
    6,
    503,
    true,
    "an upload was fenced before its commit, because its data may already be collected",
    "nothing was stored; send the request again",
  ),
  // 8: the check found differences or problems
  DIFFERENCES: row(
    8,
    409,
    false,
    "the check found differences",
    "the differences are listed in the output",
  ),
  VIOLATION: row(
    8,
    500,
    false,
    "the simulator found a violated invariant",
    "replay the failure with the command printed below its seed",
  ),
} as const satisfies Record<string, ErrorRow>;

export type ErrorCode = keyof typeof errorTable;

export const isErrorCode = (text: string): text is ErrorCode => Object.hasOwn(errorTable, text);
/** Parses a code received from another process. A code unknown to this build becomes FAILED. */
export const errorCodeOf = (text: string): ErrorCode => (isErrorCode(text) ? text : "FAILED");

/**
 * An external problem (a peer, a disk, a user) that stops an operation. `detail` names the object
 * and the two values that disagree.
 */
export class EngineError extends Error {
  override readonly name = "EngineError";
  readonly code: ErrorCode;
  constructor(code: ErrorCode, detail: string, options?: { cause?: unknown }) {
    super(detail, options);
    this.code = code;
  }
  get row(): ErrorRow {
    return errorTable[this.code];
  }
}

/** The result of `read`, or undefined if it fails its checksum. */
export function unlessDamaged<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (cause) {
    if (cause instanceof EngineError && cause.code === "STORE_CORRUPT") return undefined;
    throw cause;
  }
}

/** The result of `work`, or null if it throws an EngineError. A bug is passed on. */
export function unlessFailed<T>(work: () => T): T | null {
  try {
    return work();
  } catch (cause) {
    if (cause instanceof EngineError) return null;
    throw cause;
  }
}

/**
 * What follows an error on stderr: the hint, and any commands that it offers. A parent process skips
 * these lines in its child's output.
 */
export const hintLine = (hint: string, commands: readonly string[] = []): string =>
  [`hint: ${hint}`, ...commands].join("\n  ");
export const isHintLine = (line: string): boolean => /^(hint:| {2}cairn )/.test(line);

/** An error message that begins with what it is about, such as a verb or a publishing target. */
export const withSubject = (subject: string, detail: string): string => `${subject}: ${detail}`;
export const withoutSubject = (subject: string, message: string): string =>
  message.replace(withSubject(subject, ""), "");
