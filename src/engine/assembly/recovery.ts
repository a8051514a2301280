/**
 * Plans the recovery after a majority of disks is lost (docs/operations.md), for both drivers. No
 * quorum is left, so one survivor's store is changed offline, in one commit. Values that it accepted
 * count as chosen, since they may have been acknowledged. The other members are then removed from the
 * cluster map, one version each, as proposals would do it. Versions that only they held are lost, and
 * their numbers are not reused (paxos/cluster/version-jump.ts).
 */

import { concatBytes, equalBytes, u64be, utf8 } from "../base/bytes.ts";
import type { Op, Snapshot } from "../base/effects.ts";
import { EngineError, unlessDamaged } from "../base/errors.ts";
import type { Hash, NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { revisionJumpOps } from "../kv/schema.ts";
import type { MergeConfig } from "../log/merge/config.ts";
import { unsettleOps } from "../log/merge/storage/numbering.ts";
import {
  allMembers,
  anyMemberOf,
  type ClusterMap,
  decodeMap,
  findVoter,
  initialMap,
  nonVotersOf,
  type PaxosMember,
  putMap,
} from "../paxos/cluster/cluster-map.ts";
import { type VersionJump, versionJumpFrom } from "../paxos/cluster/version-jump.ts";
import type { PaxosEntry } from "../paxos/core/state.ts";
import { chainsTo } from "../paxos/core/votes.ts";
import { isOldCopy, paxosEntry, storedAccepted } from "../paxos/records.ts";
import { clusterService } from "../paxos/services/cluster.ts";
import { type LogHold, logHoldIn, putLogHold } from "../paxos/services/log-hold.ts";
import { addToOverlay, emptyOverlay, overlayOps } from "../paxos/services/overlay.ts";
import { evaluate, formatOps } from "../paxos/services/services.ts";
import { lookUpRow, overlaid, storedView, type View } from "../paxos/services/view.ts";
import { trimVersions } from "../paxos/trim.ts";
import { markRestore } from "../s3/metadata/feed/write.ts";
import { S3Rows } from "../s3/metadata/rows.ts";
import { gcHoldRow, rowKeys } from "../s3/metadata/schema.ts";
import { s3Service } from "../s3/metadata/service.ts";
import { encodeBatch } from "../store/batch.ts";
import { replicatedKeys } from "../store/keys.ts";
import {
  chainHashAt,
  putLastVersion,
  type ReplicatedReader,
  replicatedOf,
  type VersionRange,
  versionOps,
  versionRangeOf,
  versionsIn,
  ZERO_HASH,
} from "../store/versions.ts";
import { hasSyncFlag } from "../sync/records.ts";
import type { RequestOf } from "../wire/messages.ts";
import { findRecoveryLoss, type RecoveryLoss, type SurvivingDisks } from "./recovery-loss.ts";
import { findMissingSigned, type LogGap, rewindHeadOp } from "./rewind-log.ts";

export type Survivor = SurvivingDisks & {
  /** The survivor's name in error messages. */
  readonly label: string;
  readonly birth: Uint8Array;
  /** The cluster's initial voters. */
  readonly founders: readonly PaxosMember[];
  readonly merge: MergeConfig;
};

export type RecoveryPlan = {
  readonly id: NodeId;
  /** The newest version that is known to be chosen. */
  readonly last: number;
  /** The versions after `last` that the survivor accepted. The recovery treats them as chosen. */
  readonly accepted: readonly number[];
  /** The members that the recovery removes: all others in the cluster map after the accepted versions. */
  readonly leaving: readonly NodeId[];
};

export type PlannedRecovery = {
  readonly plan: RecoveryPlan;
  /** The other voters as of the newest chosen version. If enough of their disks survive, nothing is lost. */
  readonly voters: readonly PaxosMember[];
  /** The Paxos entries of the versions in `plan.accepted`. */
  readonly entries: readonly Pick<PaxosEntry, "version" | "ballot" | "hash">[];
  /** The chain hash of the last accepted entry, or else of the newest chosen version. */
  readonly hash: Hash;
  /** False if the clock could not be used to choose the new version numbers. */
  readonly isFromClock: boolean;
  /** Set if the log has signed entries that the survivor lacks. */
  readonly logGap: LogGap | null;
  /** The objects and volumes that the survivor lacks. */
  readonly loss: RecoveryLoss;
  /** The recovery itself, as one commit to the `replicated` database. */
  readonly batch: readonly Op[];
  /** A commit to the `log` database that comes first. By itself, it only makes entries be listed again. */
  readonly logBatch: readonly Op[];
  /** The first version that this member decides alone. */
  readonly version: number;
};

/**
 * Plans a recovery. Throws NOT_READY for a store that is partly synced, PAXOS_REGRESSED for an old
 * copy, or UNKNOWN_NODE. With `rewindsLog`, signed entries that this node lacks are given up. The log is
 * held, even if it looks empty, since the lost disks may have signed more.
 */
export function planRecovery(
  node: Survivor,
  snap: Snapshot,
  timeMs: number,
  rewindsLog: boolean,
): PlannedRecovery {
  const { id, birth } = node;
  if (hasSyncFlag(snap))
    throw new EngineError(
      "NOT_READY",
      `${node.label} has an incomplete store: its sync has not finished`,
    );
  const { last } = versionsIn(snap);
  if (isOldCopy(snap, last))
    throw new EngineError("PAXOS_REGRESSED", `${node.label} is an old copy of its disk`);
  const stored = clusterMapInRows(node.founders, replicatedOf(snap));
  const self = anyMemberOf(stored, id);
  if (self === null)
    throw new EngineError(
      "UNKNOWN_NODE",
      `${id} is no longer a member; the members are ${stored.members.map((each) => each.id).join(", ")}`,
    );
  const entries = acceptedAbove(snap, last);
  const draft = new PlannedVersions(snap, `recovered by ${id}, disk ${birth.toHex()}`);
  for (const { version, batch, ops } of entries) draft.add(version, batch, ops);
  const { hash } = draft;
  const map = clusterMapInRows(node.founders, draft.rows);
  const leaving = map.members.flatMap((each) => (each.id === id ? [] : [each.id]));
  const logGap = findMissingSigned(snap, draft.rows, node.merge);
  const stranger = node.others.find((each) => each === id || anyMemberOf(map, each) === null);
  if (stranger !== undefined)
    throw new EngineError(
      "UNKNOWN_NODE",
      `${stranger} is no further survivor; the members besides ${id} are ${
        allMembers(map)
          .flatMap((each) => (each.id === id ? [] : each.id))
          .join(", ") || "none"
      }`,
    );
  const loss = findRecoveryLoss(overlaid(storedView(snap), draft.layer), last, node);
  const givenUp = rewindsLog ? logGap : null;
  const { isFromClock } = draft.leap(timeMs, (version) => [
    ...(givenUp === null ? [] : [rewindHeadOp(snap, draft.rows, node.merge)]),
    putLogHold(holdAfterRecovery(logHoldIn(draft.view), givenUp)),
    ...settledMap(map, { ...self, birth }, version),
    { op: "put", key: rowKeys.gcHold(), value: gcHoldRow.encode({ version }) },
  ]);
  for (const other of leaving) draft.decide((version) => removal(draft.view, id, other, version));
  const batch = overlayOps(draft.layer);
  const version = versionRangeOf(draft.rows).last;
  const plan = { id, last, accepted: entries.map((each) => each.version), leaving };
  // Only other members can have decided a checkpoint that this node does not know.
  const logBatch = leaving.length === 0 ? [] : unlessDamaged(() => unsettleOps(snap, node.merge));
  return {
    plan,
    voters: stored.members.filter((each) => each !== self),
    entries,
    hash,
    isFromClock,
    logGap,
    loss,
    batch,
    logBatch: logBatch ?? [],
    version,
  };
}

/** A log that is held already keeps what is known about its missing entries. */
const holdAfterRecovery = (before: LogHold | null, givenUp: LogGap | null): LogHold => ({
  willFork: before?.willFork === true || givenUp !== null,
  signedSize: Math.max(before?.signedSize ?? 0, givenUp?.signedSize ?? 0),
});

/**
 * The accepted entries that follow the newest version without a gap. No others can have been
 * chosen.
 */
export function acceptedAbove(snap: Snapshot, last: number): PaxosEntry[] {
  const known = new Map(
    [...storedAccepted(snap)].map(({ version, ballot, batch }) => [
      version,
      paxosEntry(version, ballot, batch.slice()),
    ]),
  );
  const entries: PaxosEntry[] = [];
  let hash = chainHashAt(replicatedOf(snap), last) ?? ZERO_HASH;
  for (
    let next = known.get(last + 1);
    next !== undefined && chainsTo(next, hash);
    next = known.get(next.version + 1)
  ) {
    entries.push(next);
    hash = next.hash;
  }
  return entries;
}

export function clusterMapInRows(
  founders: readonly PaxosMember[],
  rows: ReplicatedReader,
): ClusterMap {
  const raw = rows.get(replicatedKeys.clusterMap());
  return raw === undefined ? initialMap(founders) : decodeMap(raw);
}

/**
 * Makes the cluster map list the survivor's disk as a voter, even if nothing was decided yet, another
 * disk had its place, it had no vote, or its removal was accepted.
 */
function settledMap(map: ClusterMap, self: PaxosMember, version: number): Op[] {
  const known = findVoter(map, self.id);
  if (map.version > 0 && known !== null && equalBytes(known.birth, self.birth)) return [];
  if (known !== null)
    return [
      putMap({
        ...map,
        version,
        members: map.members.map((each) =>
          each === known ? { ...known, birth: self.birth } : each,
        ),
      }),
    ];
  const number = map.lastNumber + 1;
  const members = [...map.members, { ...self, number }];
  const nonVoters = nonVotersOf(map).filter(({ id }) => id !== self.id);
  return [putMap({ ...map, version, lastNumber: number, members, nonVoters })];
}

function removal(view: View, from: NodeId, id: NodeId, version: number): readonly Op[] {
  const body: RequestOf<"cluster.change"> = {
    kind: "cluster.change",
    what: "remove",
    id,
    rank: 0,
    birth: new Uint8Array(8),
  };
  const { operations, outcomes } = evaluate(
    [clusterService],
    [{ id: 0, isForwarded: false, deadlineMs: 0, from, body }],
    view,
    version,
  );
  const [outcome] = outcomes;
  invariant(
    outcome?.body.kind === "cluster.is",
    `${id} leaves the map: ${JSON.stringify(outcome?.body.kind)}`,
  );
  return operations;
}

/** Versions overlaid on a snapshot before any of them is written. */
export class PlannedVersions {
  readonly layer = emptyOverlay();
  readonly view: View = { get: (key) => lookUpRow(this.snap, [this.layer], key), range: () => [] };
  readonly rows: ReplicatedReader = { get: (key) => this.view.get(key)?.value };
  private readonly snap: Snapshot;
  private readonly proposer: string;

  constructor(snap: Snapshot, proposer: string) {
    this.snap = snap;
    this.proposer = proposer;
  }

  /** Hash of the newest version. */
  get hash(): Hash {
    return chainHashAt(this.rows, versionRangeOf(this.rows).last) ?? ZERO_HASH;
  }

  add(version: number, batch: Uint8Array, ops: readonly Op[]): void {
    addToOverlay(this.layer, version, [
      ...versionOps(version, batch, ops),
      putLastVersion(version),
    ]);
  }

  /** Adds the first version after a recovery or a restore, above any that was used before. */
  leap(timeMs: number, changesOf: (version: number) => readonly Op[]): VersionJump {
    const hasStamps = this.rows.get(replicatedKeys.serviceLast(s3Service.name)) !== undefined;
    const leap = versionJumpFrom(versionRangeOf(this.rows).last, timeMs, hasStamps);
    // Subscribers of a feed may have seen changes that are now lost, so they get a gap.
    const feeds = new S3Rows(overlaid(storedView(this.snap), this.layer), leap.version - 1);
    markRestore(feeds, timeMs);
    this.decide(
      (version) => [
        ...changesOf(version),
        ...feeds.ops(),
        ...formatOps(s3Service, this.view, version),
        ...revisionJumpOps(this.view, leap),
      ],
      leap.version,
    );
    return leap;
  }

  /** Adds one version, numbered at least `from`, as a leader would have proposed it. */
  decide(changesOf: (version: number) => readonly Op[], from = 0): void {
    const history = versionRangeOf(this.rows);
    const version = Math.max(history.last + 1, from);
    const changes = changesOf(version);
    const passed = version > history.last + 1 ? skipVersions(this.rows, history, version) : [];
    const ops: Op[] = [
      ...changes,
      ...passed,
      { op: "put", key: replicatedKeys.proposer(), value: utf8(this.proposer) },
    ];
    this.add(version, encodeBatch(ops, this.hash), ops);
  }
}

/**
 * Skips version numbers. Stored versions must be contiguous, so the earlier ones are trimmed. The
 * skipped range is recorded, to recognise the lost disks.
 */
function skipVersions(
  rows: ReplicatedReader,
  { first, last }: VersionRange,
  version: number,
): Op[] {
  const before = rows.get(replicatedKeys.passedOver()) ?? new Uint8Array(0);
  const numbers = concatBytes(before, u64be(last + 1), u64be(version));
  return [
    ...trimVersions(first, version),
    { op: "put", key: replicatedKeys.passedOver(), value: numbers },
  ];
}
