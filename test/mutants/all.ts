/** Every deliberate bug. */

import type { Mutant } from "./mutant.ts";
import { assignmentMutants } from "./table/assignments.ts";
import { attachMutants } from "./table/attach.ts";
import { auditMutants } from "./table/audit.ts";
import { authorityMutants } from "./table/authority.ts";
import { backupMutants } from "./table/backup.ts";
import { bundleMutants } from "./table/bundles.ts";
import { captureMutants } from "./table/capture.ts";
import { secretMutants } from "./table/cluster-secret.ts";
import { consoleMutants } from "./table/console.ts";
import { copierMutants } from "./table/copier.ts";
import { csiMutants } from "./table/csi.ts";
import { cutOffMutants } from "./table/cut-off.ts";
import { diskMutants } from "./table/disks.ts";
import { drainMutants } from "./table/drain.ts";
import { entryCopyMutants } from "./table/entry-copies.ts";
import { floorMutants } from "./table/floor.ts";
import { foundingMutants } from "./table/founding.ts";
import { guardMutants } from "./table/guards.ts";
import { healthMutants } from "./table/health.ts";
import { holderMutants } from "./table/holders.ts";
import { keyRestoreMutants } from "./table/key-restores.ts";
import { kvMutants } from "./table/kv.ts";
import { laneMutants } from "./table/lanes.ts";
import { mergeMutants } from "./table/merge.ts";
import { nodeMutants } from "./table/node.ts";
import { openAccessMutants } from "./table/open-access.ts";
import { paxosMutants } from "./table/paxos.ts";
import { receiptMutants } from "./table/receipts.ts";
import { rehearseMutants } from "./table/rehearse.ts";
import { relayMutants } from "./table/relay.ts";
import { requestMutants } from "./table/requests.ts";
import { s3Mutants } from "./table/s3.ts";
import { accessMutants } from "./table/s3-access.ts";
import { backgroundMutants } from "./table/s3-background.ts";
import { s3ErasureMutants } from "./table/s3-erasure.ts";
import { expiryMutants } from "./table/s3-expiry.ts";
import { feedMutants } from "./table/s3-feed.ts";
import { identityMutants } from "./table/s3-identities.ts";
import { lockMutants } from "./table/s3-lock.ts";
import { minioMutants } from "./table/s3-minio.ts";
import { watchMutants } from "./table/s3-watch.ts";
import { websiteMutants } from "./table/s3-website.ts";
import { scrubMutants } from "./table/scrubs.ts";
import { sealMutants } from "./table/seal.ts";
import { settingsMutants } from "./table/settings.ts";
import { slowMutants } from "./table/slow.ts";
import { slowDataMutants } from "./table/slow-data.ts";
import { smallSiteMutants } from "./table/small-sites.ts";
import { snapshotMutants } from "./table/snapshot.ts";
import { storeMutants } from "./table/store.ts";
import { syncMutants } from "./table/sync.ts";
import { unusedLogMutants } from "./table/unused-log.ts";
import { volumeMutants } from "./table/volume.ts";
import { volumeSyncMutants } from "./table/volume-syncs.ts";
import { wallMutants } from "./table/walls.ts";
import { witnessMutants } from "./table/witness.ts";
import { zoneMutants } from "./table/zones.ts";

export const mutants: readonly Mutant[] = [
  ...mergeMutants,
  ...bundleMutants,
  ...csiMutants,
  ...entryCopyMutants,
  ...witnessMutants,
  ...paxosMutants,
  ...foundingMutants,
  ...settingsMutants,
  ...storeMutants,
  ...syncMutants,
  ...s3Mutants,
  ...attachMutants,
  ...assignmentMutants,
  ...holderMutants,
  ...auditMutants,
  ...lockMutants,
  ...minioMutants,
  ...identityMutants,
  ...backgroundMutants,
  ...expiryMutants,
  ...s3ErasureMutants,
  ...feedMutants,
  ...watchMutants,
  ...requestMutants,
  ...volumeMutants,
  ...volumeSyncMutants,
  ...snapshotMutants,
  ...scrubMutants,
  ...backupMutants,
  ...captureMutants,
  ...guardMutants,
  ...healthMutants,
  ...cutOffMutants,
  ...drainMutants,
  ...unusedLogMutants,
  ...rehearseMutants,
  ...receiptMutants,
  ...relayMutants,
  ...floorMutants,
  ...copierMutants,
  ...nodeMutants,
  ...kvMutants,
  ...keyRestoreMutants,
  ...laneMutants,
  ...diskMutants,
  ...zoneMutants,
  ...openAccessMutants,
  ...authorityMutants,
  ...secretMutants,
  ...sealMutants,
  ...slowMutants,
  ...slowDataMutants,
  ...smallSiteMutants,
  ...wallMutants,
  ...consoleMutants,
  ...accessMutants,
  ...websiteMutants,
];
