/**
 * A node's view of a log, read from its own rows and hand-over files: the sizes of its copy, its
 * heads and, on the primary, the secondaries' positions and the signed head. Used by `GET /status`,
 * `GET /metrics` and the log's `GET /`. Read-only.
 */
import type { Snapshot } from "../../base/effects.ts";
import { unlessDamaged } from "../../base/errors.ts";
import { LOG_HELD_ADVICE } from "../../paxos/services/log-hold.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { MergeConfig } from "../merge/config.ts";
import { readCursor } from "../merge/cursor.ts";
import { readCurrentSize, readLatch, readPosition, readSth } from "../merge/files.ts";
import { chooseSignSize, quorumFormula, type SecondaryPosition } from "../merge/publish/choose.ts";
import { readWitnessFile, type WitnessRecord } from "../merge/publish/witness-file.ts";
import { needsWitnesses } from "../merge/publish/witness-policy.ts";
import { mergeRows, readEdge } from "../merge/records.ts";
import { readCounters } from "../merge/storage/state.ts";
import { type PublishState, readPublishStates } from "./publish-state.ts";
import { logVkey } from "./reads.ts";

export type LogStatus = {
  readonly name: string;
  readonly origin: string;
  readonly vkey: string;
  readonly epoch: number;
  readonly primary: string;
  readonly backupquorum: number;
  readonly storagequorum: number;
  /** The number of entries whose leaf hashes this node has. It may have stored and verified fewer. */
  readonly orderSize: number;
  readonly storedSize: number;
  readonly verifiedSize: number;
  readonly publishedSize: number | null;
  readonly cosignedSize: number | null;
  /** The entries that this node has taken, and does not know to be signed. */
  readonly unsettledCount: number;
  /** Whether checkpoints wait for outside witnesses, as far as this node's store knows. */
  readonly needsWitnesses: boolean;
  /** Set while the log waits for `log resume` after a restore. */
  readonly isHeld: true | undefined;
  /** The status of the merge, which only the primary has. */
  readonly merge: MergeStatus | undefined;
};

export type MergeStatus = {
  readonly currentSize: number | null;
  readonly signedSize: number | null;
  /** How many listed entries the queue handler has passed, repeats included. It shows progress without a new size. */
  readonly readCount: number;
  /** Each secondary's verified size. A missing or unreadable file is 0, as `dist` counts it. */
  readonly positions: Readonly<Record<string, number>>;
  readonly latch: { readonly code: string; readonly detail: string } | null;
  /** The `backupquorum`: how many secondaries must verify a size before it is signed. */
  readonly k: number;
  /** The largest tree size that could be signed now. */
  readonly size: number;
  readonly formula: string;
  /**
   * The signable size if the formula counted only the secondaries' positions, without the primary's. It
   * is only displayed, and is null unless there are more than `k` secondaries.
   */
  readonly otherReading: number | null;
  readonly standings: readonly SecondaryPosition[];
  /** The secondaries that have verified `size`. To sign all entries, `missingCount` of `behind` must catch up. */
  readonly counted: readonly string[];
  readonly behind: readonly string[];
  readonly missingCount: number;
  /**
   * The signer's check against a rolled-back directory, or null before the first `dist`. It is `open`
   * once enough secondaries have confirmed the log since the daemon started. `floor` is the least size
   * to sign.
   */
  readonly gate: { readonly open: boolean; readonly floor: number } | null;
  /** Notes about files that are ignored and about missing safeguards. */
  readonly notes: readonly string[];
  /** The targets of `[merge] publish`. */
  readonly publish: readonly PublishState[];
  /** The state of each witness in `[merge] witnessPolicy`. */
  readonly witnesses: readonly WitnessRecord[];
  readonly withheld: string | null;
};

/**
 * The warning for a log where no secondary or other disk could detect a restore from an old copy
 * (docs/design/log.md).
 */
const UNGUARDED =
  "backupquorum 0 with a local register: nothing keeps an old copy of this directory from signing again";

export function logStatus(snap: Snapshot, config: MergeConfig): LogStatus {
  const edgeSize = readEdge(snap, config.log).size;
  const isPrimary = config.self === config.primary;
  // On the primary, all three sizes are the tree's size. A replica records them in a row.
  const sizes = isPrimary
    ? { orderSize: edgeSize, storedSize: edgeSize, verifiedSize: edgeSize }
    : mergeRows.copy(snap, config.log);
  const { nextSeq, settledSeq } = readCounters(snap, config);
  return {
    name: config.logName,
    origin: config.origin,
    vkey: logVkey(config),
    epoch: config.epoch,
    primary: config.primary,
    backupquorum: config.backupquorum,
    storagequorum: config.storagequorum,
    orderSize: sizes.orderSize,
    storedSize: sizes.storedSize,
    verifiedSize: sizes.verifiedSize,
    publishedSize: mergeRows.published(snap, config.log)?.size ?? null,
    cosignedSize: mergeRows.cosigned(snap, config.log)?.size ?? null,
    unsettledCount: Math.max(0, nextSeq - settledSeq),
    needsWitnesses: needsWitnesses(
      unlessDamaged(() => mergeRows.register(snap, config.log))?.head ?? null,
    ),
    isHeld: unlessDamaged(() => mergeRows.isHeld(snap)) || undefined,
    merge: isPrimary ? mergeStatus(snap, config) : undefined,
  };
}

function mergeStatus(snap: Snapshot, config: MergeConfig): MergeStatus {
  const current = readCurrentSize(snap, config);
  const sth = readSth(snap, config);
  const latch = readLatch(snap, config);
  const choice = chooseSignSize(snap, config);
  const { witnesses, withheld } = readWitnessFile(snap, config);
  const gate = mergeRows.gate(snap, config.log);
  const position = (secondary: string): number => {
    const read = readPosition(snap, config, secondary);
    return read.kind === "ok" ? read.value.size : 0;
  };
  const lost = (storage: string): string | null => {
    const count = readCursor(snap, config.log, storage)?.held.seqs.length ?? 0;
    return count === 0
      ? null
      : `${storage}: no node can serve ${count} of the entries that it lists, so it will stop accepting new ones: see \`cairn merge give-up\``;
  };
  const { k, size, otherReading, standings, counted, behind, missingCount } = choice;
  const isGuarded =
    k > 0 || snap.get("replicated", replicatedKeys.register(config.log)) !== undefined;
  return {
    currentSize: current.kind === "ok" ? current.value.size : null,
    signedSize: sth.kind === "ok" ? sth.value.size : null,
    readCount: config.storages.reduce(
      (sum, storage) => sum + (readCursor(snap, config.log, storage)?.seq ?? 0),
      0,
    ),
    positions: Object.fromEntries(
      config.secondaries.map((secondary) => [secondary, position(secondary)]),
    ),
    latch:
      latch.kind === "missing"
        ? null
        : latch.kind === "ok"
          ? { code: latch.value.code, detail: latch.value.detail }
          : { code: "FAILED", detail: latch.why },
    k,
    size,
    formula: quorumFormula(choice),
    otherReading,
    standings,
    counted,
    behind,
    missingCount,
    gate:
      gate === null
        ? null
        : { open: config.boot !== null && gate.boot === config.boot, floor: gate.floor },
    publish: readPublishStates(snap, config.folder),
    witnesses,
    withheld,
    notes: [
      choice.currentWhy,
      ...standings.map(({ why }) => why),
      isGuarded ? null : UNGUARDED,
      mergeRows.isHeld(snap) ? LOG_HELD_ADVICE : null,
      ...config.storages.map(lost),
    ].filter((note) => note !== null),
  };
}
