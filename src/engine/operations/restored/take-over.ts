/**
 * A node's side of `cairn backup take-over`, which ends a trial and turns on the saved outward settings
 * (docs/design/backup.md).
 */
import type { AnswerTo } from "../../admin/table.ts";
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError, unlessFailed } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { expectKind } from "../../kv/api/routes.ts";
import { type OldCluster, type RestoredRow, restoredIn } from "../../paxos/services/restored.ts";
import type { Keyring, S3Credentials } from "../../s3/policy/keys.ts";
import { type Random, seal } from "../../s3/protocol/cipher.ts";
import type { NodeParts } from "../deps.ts";
import { oldClusterSign, type Sighting } from "./verdict.ts";

const SEAL_CONTEXT = "restored cluster";

/** What a restore keeps for the take-over. */
export type SavedForTakeOver = {
  /** The root key of the old cluster, at its newest backup. */
  readonly rootKey: S3Credentials | null;
  /** The outward settings that the restore has left off, by key. */
  readonly settings: Readonly<Record<string, unknown>>;
};

export const sealSaved = (saved: SavedForTakeOver, keyring: Keyring, random: Random): Uint8Array =>
  seal(keyring.sealingKey("restore"), SEAL_CONTEXT, utf8(JSON.stringify(saved)), random);

export type TakeOverParts = Pick<NodeParts, "ask"> & {
  readonly replica: Pick<NodeParts["replica"], "chosen">;
  /** The cluster's ID in hex. */
  readonly clusterId: string;
  readonly random: Random;
  /** The cluster's secrets, or null while this node lacks the current one. */
  keyring(): Keyring | null;
  lookFor(old: OldCluster, rootKey: S3Credentials | null): Task<readonly Sighting[]>;
  /** The keys of the settings that a command or a member's files have stated, also those that a trial ignores. */
  statedKeys(): Task<readonly string[]>;
  /** Does what `cairn config set` does. */
  set(settings: SavedForTakeOver["settings"]): Task;
  /** Whether this node's own settings say that it belongs to a trial. */
  runsAsTrial(): boolean;
  stopRunningAsTrial(): Task;
};

/** Throws NOT_FOUND if the cluster was never restored, and NOT_ALLOWED while the old cluster answers. */
export function* takeOver(
  parts: TakeOverParts,
  isDryRun: boolean,
): Task<AnswerTo<"POST /backup/take-over">> {
  const { ask, replica, clusterId } = parts;
  expectKind(yield* ask({ kind: "cluster.read" }), "cluster.is");
  const row = replica.chosen(restoredIn);
  if (row === null)
    throw new EngineError("NOT_FOUND", "this cluster has no old cluster to take over from", {
      hint: "name the restored cluster with --cluster",
    });
  const { old, isTrial: wasTrial } = row;
  const facts = { source: old.ids[0] ?? "", wasTrial, hadTakenOver: row.saved === null };
  if (row.saved === null) return { ...facts, settings: [] };
  const { rootKey, settings: saved } = openSaved(row.saved, parts.keyring());
  const sightings = yield* parts.lookFor({ ...old, ids: [...old.ids, clusterId] }, rootKey);
  const sign = oldClusterSign(old, sightings, clusterId);
  if (sign !== null)
    throw new EngineError("NOT_ALLOWED", `this cluster cannot take over, since ${sign}`, {
      hint: "stop every node of the old cluster for good, and run this again",
    });
  const stated = new Set((yield* parts.statedKeys()).map(destinationOf));
  const wanted = Object.entries(saved).filter(([key]) => !stated.has(destinationOf(key)));
  const answer = { ...facts, settings: wanted.map(([key]) => key) };
  if (isDryRun) return answer;
  // The settings come first, so that an interrupted take-over still has them.
  if (wanted.length > 0) yield* parts.set(Object.fromEntries(wanted));
  expectKind(yield* ask({ kind: "cluster.restored", saved: null }), "cluster.is");
  expectKind(yield* ask({ kind: "cluster.read" }), "cluster.is");
  yield* followRestored(parts);
  return answer;
}

/** An address and its credentials count as one, so that no saved token goes to another receiver. */
const destinationOf = (key: string): string =>
  /^(webhook\..+\.|requests\.webhook|publish\.)/.exec(key)?.[0] ?? key;

/** Nothing is left of the saved settings if the cluster secret was given up since. */
function openSaved(sealed: Uint8Array, keyring: Keyring | null): SavedForTakeOver {
  if (keyring === null)
    throw new EngineError("NOT_READY", "this node does not have the cluster's secret");
  const plain = keyring.open("restore", SEAL_CONTEXT, sealed);
  return plain === null ? { rootKey: null, settings: {} } : JSON.parse(fromUtf8(plain));
}

/** The row in this node's store, or null if there is none or it cannot be read now. */
export const restoredOf = ({ replica }: Pick<TakeOverParts, "replica">): RestoredRow | null =>
  unlessFailed(() => replica.chosen(restoredIn)) ?? null;

/** Ends this node's trial after a take-over. Until then, encrypts the saved settings again after each rotation. */
export function* followRestored(parts: TakeOverParts): Task {
  const row = restoredOf(parts);
  if (row === null) return;
  if (row.saved === null) {
    if (parts.runsAsTrial()) yield* parts.stopRunningAsTrial();
    return;
  }
  const saved = parts.keyring()?.resealed("restore", SEAL_CONTEXT, row.saved, parts.random);
  if (saved) expectKind(yield* parts.ask({ kind: "cluster.restored", saved }), "cluster.is");
}
