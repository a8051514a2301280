/**
 * The `kv` service with revisions, transactions and leases (docs/design/revisions.md). A store stays
 * in format 1, which paxos/services/kv.ts evaluates, until `kv.upgrade`. From then on every write,
 * also a plain put or delete, takes a revision. A second `kv.upgrade` may raise format 2 to 3.
 */

import { equalBytes, utf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";
import { allMembers, decodeMap } from "../paxos/cluster/cluster-map.ts";
import type { PaxosCommand } from "../paxos/services/command.ts";
import { kvService } from "../paxos/services/kv.ts";
import type { BatchEvaluator, CommandResult, PaxosService } from "../paxos/services/services.ts";
import type { View } from "../paxos/services/view.ts";
import { prefixEnd, replicatedKeys } from "../store/keys.ts";
import { type Answer, type RequestOf, refused } from "../wire/messages.ts";
import {
  type KvCommand,
  KvFault,
  type KvResult,
  kvCommandCodec,
  kvResultCodec,
} from "./commands.ts";
import { inNewRevision, NEXT_PROPOSAL, ProposalDraft, TOUCHED_BYTES_MAX } from "./draft.ts";
import { compactHistory, retainForWatches, sweepHistory } from "./history.ts";
import {
  expireLeases,
  flagVacatedLeases,
  grantLease,
  mustBeGrantable,
  renewKvLeases,
  revokeLease,
  timeToLive,
} from "./leases.ts";
import { accessRecord } from "./records.ts";
import { pollBulkDelete, stepBulkDelete } from "./removal.ts";
import { performRestore } from "./restore.ts";
import { stepRestore } from "./restore-move.ts";
import { stepRollback } from "./rollback.ts";
import {
  FORMAT_KEY,
  KV_FORMAT,
  type KvState,
  kvStateIfAny,
  NO_BYTES,
  putState,
  REVISIONS_FORMAT,
  REVISIONS_PER_VERSION,
  rowKeys,
} from "./schema.ts";
import { isRollingBack } from "./staged.ts";
import { inlineValueView } from "./stored.ts";
import { createToken, revokeToken, rotateToken } from "./tokens.ts";
import { transact } from "./txn.ts";

const WRITES = [rowKeys.state];
/** The largest batch to which a step of a bulk delete may still be added. */
const STEP_BESIDE_BYTES_MAX = 1_536 * 1_024;
/** The largest keep-alive that bypasses the command queue and its work budget: about 60 leases. */
const URGENT_BYTES_MAX = 512;

/** Caches the last `inlineValueView`, so that the reads of one step decode the KV state row only once. */
let lastRead: { view?: View; version?: number; plain?: View } = {};

export const revisionedKvService: PaxosService = {
  ...kvService,
  format: KV_FORMAT,
  formatAt: () => kvService.format,
  handles: (body) =>
    kvService.handles(body) || body.kind === "kv.command" || body.kind === "kv.upgrade",
  keysOf: (body) => (kvService.handles(body) ? kvService.keysOf(body) : WRITES),
  isAlone: (body) => body.kind === "kv.upgrade",
  evaluate(command, view, version, place) {
    const { body } = command;
    if (body.kind === "kv.upgrade") return upgrade(body, view, version);
    if (body.kind !== "kv.command") return kvService.evaluate(command, view, version, place);
    return { ops: [], outcome: refused("NOT_READY", "the store has no revisions yet") };
  },
  isUrgent: (body) =>
    body.kind === "kv.command" &&
    body.body.length <= URGENT_BYTES_MAX &&
    kvCommandCodec.isKind(body.body, "renew"),
  answerAhead(command, chosen, proposed, term) {
    const state = kvStateIfAny(chosen);
    if (state === null) return null;
    // Evaluate against the chosen and the proposed state. The replies differ only if the leases differ.
    // The term has no room for a write, so a renewal that must erase a stamp is deferred or cut short.
    const [now, later] = [chosen, proposed].map(
      (view) =>
        proposalOf(new ProposalDraft(view, 0, state, term)).evaluate(command, true)?.outcome,
    );
    if (now?.kind !== "kv.done" || later?.kind !== "kv.done") return null;
    return equalBytes(now.body, later.body) ? now : null;
  },
  appended: rowKeys.values,
  read(body, view, readVersion) {
    if (lastRead.view !== view || lastRead.version !== readVersion)
      lastRead = { view, version: readVersion, plain: inlineValueView(view) };
    return kvService.read(body, lastRead.plain ?? view, readVersion);
  },
  begin(view, version, term) {
    const state = kvStateIfAny(view);
    return state === null ? null : proposalOf(new ProposalDraft(view, version, state, term));
  },
};

const done = (result: KvResult): Answer => ({
  kind: "kv.done",
  body: kvResultCodec.encode(result),
});

type Upgrade = RequestOf<"kv.upgrade">;

/** Returns why a format upgrade is refused, or null. `readers` are the nodes known to read the new format. */
function refusalOf({ readers, format }: Upgrade, view: View): Answer | null {
  if (format !== null && format !== KV_FORMAT)
    return refused("USAGE", `the keys cannot be raised to format ${format}`);
  const map = view.get(replicatedKeys.clusterMap());
  if (map === null || allMembers(decodeMap(map.value)).some(({ id }) => !readers.includes(id)))
    return refused("NOT_READY", "the members have just changed");
  return null;
}

function upgrade(body: Upgrade, view: View, version: number): CommandResult {
  const refusal = refusalOf(body, view);
  if (refusal !== null) return { ops: [], outcome: refusal };
  // The first revision must exceed every key's version, and any history that a recovery left.
  const keys = replicatedKeys.kv(NO_BYTES);
  const [firstKey] = view.range(keys, prefixEnd(keys));
  const isRecovered = view.get(replicatedKeys.passedOver()) !== null;
  const isNew = firstKey === undefined && !isRecovered;
  const revision = isNew ? 1 : version * (isRecovered ? REVISIONS_PER_VERSION : 1);
  const compacted = isNew ? 0 : revision;
  const headsAfter = body.format === null ? null : { version: isNew ? 0 : version, revision };
  return {
    ops: [
      { op: "put", key: FORMAT_KEY, value: Uint8Array.of(body.format ?? REVISIONS_FORMAT) },
      putState({
        revision,
        compacted,
        swept: compacted,
        historyBytes: 0,
        leaseCount: 0,
        headsAfter,
        removal: null,
        leaseClockMs: null,
        restore: null,
      }),
    ],
    outcome: done({ kind: "done", revision, more: false }),
  };
}

/** Upgrades the format of a store that already has revisions. The command gets a version of its own. */
function raise(draft: ProposalDraft, body: Upgrade): Answer {
  const { state } = draft;
  if (body.format === null || state.headsAfter !== null) return done(unchanged(draft));
  const refusal = refusalOf(body, draft.before);
  if (refusal !== null) return refusal;
  draft.put(FORMAT_KEY, Uint8Array.of(KV_FORMAT));
  draft.state = { ...state, headsAfter: { version: draft.proposed, revision: state.revision } };
  return done(unchanged(draft));
}

function stepOf(state: KvState): (draft: ProposalDraft, roomBytes: number) => void {
  if (state.removal === null) return stepRestore;
  return isRollingBack(state) ? stepRollback : stepBulkDelete;
}

function proposalOf(draft: ProposalDraft): BatchEvaluator {
  const first = draft.state;
  let hasStepped = false;
  return {
    evaluate(command, isFirst) {
      draft.isEmpty = isFirst;
      const from = draft.ops.length;
      try {
        const outcome = answer(draft, command);
        return { ops: draft.ops.slice(from), outcome };
      } catch (thrown) {
        draft.meter.spend(1, 0);
        if (thrown === NEXT_PROPOSAL) return null;
        if (!(thrown instanceof KvFault)) throw thrown;
        return { ops: [], outcome: done({ kind: "failed", fault: thrown.fault }) };
      }
    },
    isSpent: () => hasStepped || draft.meter.isSpent,
    close(bytes) {
      const from = draft.ops.length;
      draft.writeEvents();
      hasStepped = draft.isRemovalAwaited;
      if (hasStepped && bytes <= STEP_BESIDE_BYTES_MAX)
        stepOf(draft.state)(draft, TOUCHED_BYTES_MAX - bytes);
      flagVacatedLeases(draft);
      const { state } = draft;
      invariant(state.revision >= first.revision, "kv: the revision never falls");
      invariant(state.compacted >= first.compacted, "kv: a compaction is never undone");
      return [...draft.ops.slice(from), ...(state === first ? [] : [putState(state)])];
    },
  };
}

function answer(draft: ProposalDraft, command: PaxosCommand): Answer {
  const { body } = command;
  if (body.kind === "kv.put" || body.kind === "kv.delete") return plain(draft, command, body);
  if (body.kind === "kv.upgrade") return raise(draft, body);
  if (body.kind !== "kv.command") return done(unchanged(draft));
  let request: KvCommand;
  try {
    request = kvCommandCodec.decode(body.body);
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return refused("USAGE", `a command of ${command.from} is malformed: ${error.message}`);
  }
  if (request.kind !== "put-for") return done(perform(draft, request, body.caller));
  const { id, ttlSeconds } = request;
  mustBeGrantable(draft, id);
  const outcome = plain(draft, command, { ...request, kind: "kv.put" }, id);
  if (outcome.kind === "kv.written") grantLease(draft, id, ttlSeconds, body.caller, true);
  return outcome;
}

/** Evaluates a plain put or delete, with the same conditions and replies as in format 1. */
function plain(
  draft: ProposalDraft,
  command: PaxosCommand,
  body: RequestOf<"kv.put" | "kv.delete">,
  lease = 0n,
): Answer {
  return inNewRevision(draft, (revision) => {
    revision.claim(body.key);
    const { before: view, proposed } = draft;
    const place = { index: 0, timeMs: 0 };
    const { ops, outcome } = kvService.evaluate({ ...command, body }, view, proposed, place);
    const [op] = ops;
    const before = op === undefined ? null : draft.headBefore(body.key);
    const copiedBytes = before?.value?.length ?? 0;
    // A value that is stored in its head is copied to the history, in the same version as the new one.
    if (op?.op === "put" && copiedBytes + op.value.length > TOUCHED_BYTES_MAX) {
      draft.awaitMove();
      return refused(
        "USAGE",
        "the key's old and new value are too large together: delete it first",
      );
    }
    revision.meter.spend(1, copiedBytes);
    if (op?.op === "put") revision.put(body.key, op.value, lease, before);
    else if (before !== null) revision.delete(before);
    return outcome;
  });
}

const unchanged = ({ state }: ProposalDraft): KvResult => ({
  kind: "done",
  revision: state.revision,
  more: false,
});

function perform(
  draft: ProposalDraft,
  command: Exclude<KvCommand, { kind: "put-for" }>,
  caller: string,
): KvResult {
  switch (command.kind) {
    case "compact":
      return compactHistory(draft, command.revision);
    case "keep":
      retainForWatches(draft, command.revision);
      return unchanged(draft);
    case "sweep":
      return sweepHistory(draft, command.keepBytes);
    case "grant":
      return grantLease(draft, command.id, command.ttlSeconds, caller);
    case "revoke":
      return revokeLease(draft, command.id, caller);
    case "renew":
      return renewKvLeases(draft, command.ids, caller);
    case "time-to-live":
      return timeToLive(draft, command.id, command.wantsKeys, caller);
    case "expire":
      return expireLeases(draft);
    case "finish":
      return pollBulkDelete(draft, command.revision);
    case "announce":
      draft.put(rowKeys.port(command.node), utf8(command.url));
      return unchanged(draft);
    case "create-token":
      createToken(draft, command.name, command);
      return unchanged(draft);
    case "rotate-token":
      rotateToken(draft, command.name, command.hash);
      return unchanged(draft);
    case "restore-begin":
    case "restore-stage":
    case "restore-switch":
    case "restore-drop":
    case "restore-step":
      return performRestore(draft, command);
    case "record":
      return accessRecord(draft, command);
    case "revoke-token":
      revokeToken(draft, command.name);
      return unchanged(draft);
    default:
      return transact(draft, command, caller);
  }
}
