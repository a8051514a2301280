/** Deliberate bugs in the restore of keys, and in etcd's snapshots. */
import type { Edit, Mutant } from "../mutant.ts";

const RULES = "kv/restore";
const ROLLBACK = "kv/rollback";
const FILES = "backup/etcd-snapshots";
const MODEL = ["kv/restore-model", "every reader sees"] as const;

// biome-ignore format: a table reads best with one row in each line
const ROWS: readonly (readonly [name: string, test: NonNullable<Mutant["test"]>, edit: Edit])[] = [
  ["switch-lacks-keys", [RULES, "needs every key"], ["command.keyCount !== restore.keyCount", "false"]],
  ["late-command-obeyed", [RULES, "needs every key"], ["last?.id === command.id", "false"]],
  ["proposal-goes-on", [RULES, "follows the switch"], ["draft.meter.spend(Number.POSITIVE_INFINITY, 0);", ""]],
  ["others-keys-staged", [RULES, "takes over"], ["restore.id === command.id", "true"]],
  ["switch-during-removal", [RULES, "waits for a wide delete"], ["kv/restore", "«draft.awaitRemoval();» if (restore.rollback", ""]],
  ["removal-during-move", [RULES, "a wide delete waits"], ["kv/draft", "«draft.awaitMove();» if (draft.written", ""]],
  ["move-fills-disk", [RULES, "a wide delete waits"], ["Math.min(roomBytes, term.opsMax * TIGHT_OP_BYTES)", "roomBytes"]],
  ["move-outgrows-version", [RULES, "the largest values"], ["kv/restore-move", "bytes + size > bytesMax", "false"]],
  ["lease-ends-unmoved", [RULES, "join the live lease"], ["if («isLeaseUnmoved(draft.view, draft.state, id)») draft", "false"]],
  ["lease-stamped-unmoved", [RULES, "counts a restored lease once"], ["|| «isLeaseUnmoved(draft.view, draft.state, id)»", "false"]],
  ["lease-id-taken", [RULES, "another's lease"], ["«isStaged» ||", "false"]],
  ["foreign-lease-joined", [RULES, "another's lease"], ["known.ttlSeconds !== ttlSeconds", "false"]],
  ["moved-before-sweep", [RULES, "cannot erase a restored value"], ["swept >= restore.switched.revision", "true"]],
  ["written-before-sweep", [RULES, "cannot erase a restored value"], ["state.swept < (state.restore?.switched?.revision ?? 0)", "false"]],
  ["watch-goes-on", [RULES, "ends every watch"], ["draft.state.revision + 2", "draft.state.revision + 1"]],
  ["plain-watch-goes-on", [RULES, "must list again"], ["after < restoredAt", "false"]],
  ["write-not-staged", MODEL, ["ops.push({ ...op, key: stagedKey(op.key) });", ";"]],
  ["later-write-replaced", MODEL, ["row.version > (state.restore?.switched?.version ?? 0)", "false"]],
  ["backup-lacks-staged", MODEL, ["state?.restore?.switched != null", "false"]],
  ["snapshot-for-any-token", [RULES, "gets no snapshot"], ["kv/etcd/api", '!mayAccess(caller, EVERY_KEY, "read")', "false"]],
  ["import-replaces-keys", [RULES, "an import is refused"], ["«mustHaveNoKeys(draft);» passSource(", ""]],
  ["leased-key-shown-replaced", [ROLLBACK, "with a lease stays"], ["kv/staged", "head !== null && head.lease !== 0n", "false"]],
  ["leased-key-replaced", [ROLLBACK, "with a lease stays"], ["kv/rollback", "head !== null && head.lease !== 0n", "false"]],
  ["saved-lock-returns", [ROLLBACK, "with a lease stays"], ["backup/keys/saved-keys", "«lease === 0n» &&", "true"]],
  ["later-writes-kept", [ROLLBACK, "after the comparison"], ["!changes.every(undo)", "false"]],
  ["switch-before-following", [ROLLBACK, "after the comparison"], ["if («rollback.next <= draft.state.revision») return;", "false"]],
  ["compaction-ignored", [ROLLBACK, "history is compacted"], ["rollback.next <= draft.state.compacted", "false"]],
  ["write-before-move", [ROLLBACK, "not moved yet waits"], ["isRollingBack(state) && this.number > state.removal.revision", "false"]],
  ["past-shows-rollback", [ROLLBACK, "only the keys that differ"], ["«revision >= state.removal.revision») return", "true"]],
  ["watch-passes-rollback", [ROLLBACK, "a watch gets"], ["kv/removal", "return «row !== undefined»;", "false"]],
  ["revisions-fall", [ROLLBACK, "a still higher one"], ["restore.sourceRevision > draft.state.revision", "false"]],
  ["hash-unchecked", [FILES, "changed anywhere"], ["!equalBytes(hash.digest(), file.read(bytes, HASH_BYTES))", "false"]],
  ["tombstone-ignored", [FILES, "has what that etcd served"], ["isDelete ? 0 : item.valueAt", "item.valueAt"]],
  ["pages-in-a-circle", [FILES, "leads to itself"], ["leftBytes < 0 || levels.length > DEPTH_MAX", "false"]],
];

export const keyRestoreMutants: readonly Mutant[] = ROWS.map(([name, test, edit]) => ({
  name: `key-restore.${name}`,
  test,
  edits: [edit],
}));
