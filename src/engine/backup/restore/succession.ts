/**
 * Makes a restored cluster a trial or the successor of the old one (docs/design/backup.md).
 */
import type { Op } from "../../base/effects.ts";
import { Trust } from "../../calls/client-trust.ts";
import { lookForOldCluster } from "../../calls/old-cluster.ts";
import { vkeyOf } from "../../log/format/note.ts";
import { planRotation } from "../../operations/cluster-secret.ts";
import { sealSaved } from "../../operations/restored/take-over.ts";
import {
  oldClusterSign,
  type RestoreRequest,
  trialReason,
} from "../../operations/restored/verdict.ts";
import { random } from "../../os/random.ts";
import {
  OLD_PLACES_COUNT_MAX,
  type OldCluster,
  putRestored,
  restoredRow,
} from "../../paxos/services/restored.ts";
import { FIRST_RAISED_FORMAT, raiseFormat } from "../../s3/metadata/format.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import { rowKeys, secretRow } from "../../s3/metadata/schema.ts";
import { setSecret } from "../../s3/metadata/sealed.ts";
import { type Keyring, rootCredentials, type S3Credentials } from "../../s3/policy/keys.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { OpenBackup } from "../repository/repository.ts";
import { RowSearch, sortPrefixes } from "../row-search.ts";
import { addressesIn, type RestoredSettings } from "../settings.ts";

export type Succession = {
  readonly old: OldCluster;
  readonly rootKey: S3Credentials | null;
  /** Why the restore is a trial, or null if it makes a successor. */
  readonly trialReason: string | null;
};

/** The `later` backups come newest first. Their cluster may have succeeded the saved one, so it is looked for too. */
export async function planSuccession(
  backup: OpenBackup,
  later: readonly OpenBackup[],
  request: RestoreRequest,
): Promise<Succession> {
  const places: OldCluster[] = [backup, ...later].map(({ manifest }) => ({
    ids: [manifest.cluster],
    vkeys: [vkeyOf(manifest.log.origin, 1, Uint8Array.fromHex(manifest.log.key))],
    ...addressesIn(manifest.config),
  }));
  // The original of a saved trial may still run.
  const search = await RowSearch.open(backup.blobs, backup.manifest);
  await search.each(sortPrefixes(replicatedKeys.restored()), ({ value }) => {
    const { isTrial, old } = restoredRow.decode(value);
    if (isTrial) places.push(old);
  });
  const all = (part: keyof OldCluster): string[] =>
    [...new Set(places.flatMap((each) => each[part]))].slice(0, OLD_PLACES_COUNT_MAX);
  const old = {
    ids: all("ids"),
    vkeys: all("vkeys"),
    admins: all("admins"),
    logs: all("logs"),
    publicUrls: all("publicUrls"),
  };
  const { secret } = (later[0] ?? backup).manifest;
  const rootKey = secret === null ? null : rootCredentials(Uint8Array.fromHex(secret));
  const reason =
    trialReason(request) ?? oldClusterSign(old, await lookForOldCluster(old, rootKey, new Trust()));
  return { old, rootKey, trialReason: reason };
}

/** Rotates the cluster secret in the rows, so that the old cluster refuses the root key that a trial hands out. */
export function rotateForTrial(rows: S3Rows, keyring: Keyring): Keyring {
  const { next, change } = planRotation(keyring, [], random);
  const replaces = rows.get(rowKeys.secret(), secretRow)?.id ?? null;
  raiseFormat(rows, FIRST_RAISED_FORMAT);
  setSecret({ rows, timeMs: Date.now() }, { kind: "set-secret", replaces, ...change });
  return next;
}

export const putSuccession = (
  { old, rootKey, trialReason }: Succession,
  settings: RestoredSettings["outward"],
  keyring: Keyring,
): Op =>
  putRestored({
    old,
    isTrial: trialReason !== null,
    saved: sealSaved({ rootKey, settings }, keyring, random),
  });
