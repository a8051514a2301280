/**
 * Rules of the volume map, which Paxos stores: what a valid volume is, and how much of a returning
 * mirror's history still counts.
 */

import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { nodeToReplace } from "../wire/released-sentences.ts";
import {
  BLOCK_BYTES,
  type ExclusiveState,
  HISTORY_MAX,
  MIRRORS_MAX,
  type VolumeMap,
} from "../wire/volume-messages.ts";
import type { ClaimDraft } from "./assignment/rules.ts";
import { defaultQuorum } from "./quorums.ts";
import { compareStamps, earlierStamp, NO_STAMP, type Stamp } from "./stamp.ts";

export type MirrorRow = VolumeMap["mirrors"][number];

export const ANSWER_MODES = ["window", "applied", "durable"] as const;
/** The valid volume names. Each is also a folder name and an NBD export name. */
export const VOLUME_NAME = /^[a-z0-9][a-z0-9._-]{0,63}$/;
/** The largest volume, 8 TiB, so that block numbers fit in 31 bits. */
const SIZE_BYTES_MAX = 2 ** 43;
export const DEFAULT_MIRRORS = 3;
export const DEFAULT_ANSWER = "applied";
export const NO_HOLDER: ExclusiveState = { holder: "", detached: [] };

export type VolumeDraft = ClaimDraft & {
  readonly name: string;
  readonly sizeBytes: number;
  /** The number of mirrors: three by default, as far as there are nodes. `on` names their nodes instead. */
  readonly mirrors?: number | undefined;
  readonly on?: readonly string[] | undefined;
  readonly writeQuorum?: number | undefined;
  readonly answer?: string | undefined;
  /** Whether only one host may write at a time, which is the default. */
  readonly exclusive?: boolean | undefined;
  /** How often to take a snapshot and how many to keep, as `EVERY:KEEP`, or `off`. */
  readonly snapshotSchedule?: string | undefined;
};

const invalid = (detail: string): EngineError => new EngineError("BAD_OPTION", detail);

/** Throws BAD_OPTION unless a new volume's name and size are valid. */
export function checkNameAndSize({ name, sizeBytes }: VolumeDraft): void {
  if (!VOLUME_NAME.test(name))
    throw invalid(
      `invalid volume name ${JSON.stringify(name)}: use up to 64 lower-case letters, digits, ".", "_" and "-", starting with a letter or digit`,
    );
  if (!Number.isSafeInteger(sizeBytes) || sizeBytes < 1 || sizeBytes > SIZE_BYTES_MAX)
    throw invalid(`invalid volume size ${sizeBytes}: expected ${BLOCK_BYTES} bytes to 8T`);
  if (sizeBytes % BLOCK_BYTES !== 0)
    throw invalid(
      `the size of ${sizeBytes} bytes is not a multiple of ${BLOCK_BYTES}; add a unit, as in 10G, or take ${Math.ceil(sizeBytes / BLOCK_BYTES) * BLOCK_BYTES}`,
    );
}

/** Throws BAD_OPTION unless the mode is one of `ANSWER_MODES`. */
export function checkAnswerMode(answer: string): void {
  if (!ANSWER_MODES.some((mode) => mode === answer))
    throw invalid(
      `invalid answer mode ${JSON.stringify(answer)}: expected ${ANSWER_MODES.join(", ")}`,
    );
}

/** Throws BAD_OPTION unless the write quorum is an integer from 1 to `mirrorCount`. */
export function checkWriteQuorum(writeQuorum: number, mirrorCount: number): void {
  if (!Number.isInteger(writeQuorum) || writeQuorum < 1 || writeQuorum > mirrorCount)
    throw invalid(
      `invalid write quorum ${writeQuorum}: expected 1 to ${mirrorCount}, the number of mirrors`,
    );
}

/** The write quorum as a plan records it. The default of today's mirrors follows their number. */
export const quorumToPlan = (writeQuorum: number, mirrorCount: number): number =>
  writeQuorum === defaultQuorum(mirrorCount) ? 0 : writeQuorum;

/** Throws UNKNOWN_NODE unless the node is a member. */
export function checkMember(node: string, members: readonly NodeId[]): void {
  if (!members.some((member) => member === node))
    throw new EngineError(
      "UNKNOWN_NODE",
      `no node ${JSON.stringify(node)}: the members are ${members.toSorted().join(", ")}`,
    );
}

/** Builds a new mirror's map entry. It is up to date if the volume was never used, and else stale for `reason`. */
export function newMirror(
  map: Pick<VolumeMap, "history">,
  node: string,
  reason: string,
): MirrorRow {
  const isClean = !wasActivated(map);
  return { node, isClean, incarnation: 0, prefix: NO_STAMP, reason: isClean ? "" : reason };
}

/** Returns a mirror's `reason` once it is up to date: empty, unless it records which mirror this one replaces. */
export const reasonWhenClean = (row: MirrorRow): string =>
  nodeToReplace(row) === null ? "" : row.reason;

/** The first map of a volume. `members` are in order of preference. Throws BAD_OPTION, UNKNOWN_NODE. */
export function newMap(id: number, draft: VolumeDraft, members: readonly NodeId[]): VolumeMap {
  checkNameAndSize(draft);
  const { name, sizeBytes, on, answer = DEFAULT_ANSWER } = draft;
  const named = on?.length ?? draft.mirrors;
  const count = named ?? Math.min(DEFAULT_MIRRORS, members.length);
  const countMax = Math.min(MIRRORS_MAX, members.length);
  for (const node of on ?? []) checkMember(node, members);
  if (on !== undefined && new Set(on).size < on.length)
    throw invalid("a node can hold only one mirror of a volume");
  if (draft.mirrors !== undefined && draft.mirrors !== count)
    throw invalid(`${draft.mirrors} mirrors were asked for, but ${count} nodes were named`);
  if (!Number.isInteger(count) || count < 1 || count > countMax)
    throw invalid(`cannot place ${count} mirrors: this cluster allows 1 to ${countMax}`);
  const writeQuorum = draft.writeQuorum ?? defaultQuorum(count);
  checkWriteQuorum(writeQuorum, count);
  checkAnswerMode(answer);
  const nodes = on ?? members.slice(0, count).sort();
  return {
    id,
    name,
    sizeBytes,
    writeQuorum,
    answer,
    created: 0,
    version: 1,
    owner: nodes[0] ?? "",
    epoch: 0,
    session: 0,
    flushed: NO_STAMP,
    history: [],
    mirrors: nodes.map((node) => newMirror({ history: [] }, node, "")),
    exclusive: draft.exclusive === false ? undefined : NO_HOLDER,
    plan: { mirrors: named ?? DEFAULT_MIRRORS, writeQuorum: quorumToPlan(writeQuorum, count) },
  };
}

export const cleanNodes = ({ mirrors }: VolumeMap): NodeId[] =>
  mirrors.filter(({ isClean }) => isClean).map(({ node }) => node as NodeId);

/** Whether an owner has ever started I/O. Before that, the volume is all zeros and has no files. */
export const wasActivated = ({ history }: Pick<VolumeMap, "history">): boolean =>
  history.length > 0;

/** Adds an epoch and its starting transaction to the history. If it is full, the oldest epochs become invalid. */
export function withEpoch(
  history: VolumeMap["history"],
  epoch: number,
  from: Stamp,
): VolumeMap["history"] {
  const next = [...history.filter((entry) => compareStamps(entry.from, from) < 0), { epoch, from }];
  const [, second, ...rest] = next;
  if (next.length <= HISTORY_MAX || second === undefined) return next;
  return [{ epoch: second.epoch, from: NO_STAMP }, ...rest];
}

/** Lowers a mirror's last applied transaction, to exclude those that later takeovers have dropped. */
export function survivingStamp({ history }: Pick<VolumeMap, "history">, prefix: Stamp): Stamp {
  return history.reduce(
    (valid, { epoch, from }) => (prefix.epoch < epoch ? earlierStamp(valid, from) : valid),
    prefix,
  );
}
