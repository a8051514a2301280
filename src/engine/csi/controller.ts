/**
 * The controller service of the CSI driver (docs/design/csi.md). It keeps no state, and each call can
 * be repeated.
 */
import type { VolumeAnswer } from "../admin/answers.ts";
import { isBackupSnapshot } from "../volume/layers/identity.ts";
import { type CsiCluster, findVolume } from "./cluster.ts";
import { CsiError, toCsiError, unlessRefused } from "./errors.ts";
import { rpcCapabilities } from "./identity.ts";
import { fateOfMachine, type KubernetesApi } from "./kubernetes.ts";
import type { CsiHandlers, CsiRequests } from "./messages.ts";
import {
  checkGivenUp,
  checkMayDelete,
  checkMayDeleteSnapshot,
  checkNotForeign,
  holdingMachine,
} from "./ownership.ts";
import { growVolume, provisionVolume } from "./provision.ts";
import {
  claimedBytesOf,
  classSettingsOf,
  refuseUnknownParameters,
  requireCapabilities,
  requireField,
  sizeInRange,
  volumeNameOf,
  volumeUseOf,
} from "./requests.ts";
import { checkNotCopy } from "./site-mark.ts";
import {
  ensureSnapshot,
  findSnapshot,
  isCloningSnapshot,
  parseSnapshotId,
  removeSnapshot,
  requireUniqueName,
  type SnapshotName,
  snapshotNameOf,
  snapshotsOf,
} from "./snapshots.ts";
import { CallTurns } from "./turns.ts";

const CAPABILITIES = { volumes: 1, snapshots: 5, clones: 7, expansion: 9 };

export type ControllerDeps = { readonly cluster: CsiCluster; readonly kubernetes: KubernetesApi };

/** Returns a volume that this Kubernetes may change. */
async function ownVolume(deps: ControllerDeps, name: string): Promise<VolumeAnswer> {
  const found = await deps.cluster.request("GET /volumes/:name", { name });
  checkNotForeign(found, await deps.kubernetes.site());
  await checkNotCopy(found, deps.kubernetes);
  return found;
}

async function deleteVolume({ cluster, kubernetes }: ControllerDeps, name: string): Promise<void> {
  const found = await findVolume(cluster, name);
  if (found === null) return;
  const { assignment } = found;
  const site = await kubernetes.site();
  checkMayDelete(found, site);
  await checkNotCopy(found, kubernetes);
  const machine = holdingMachine(found, site);
  if (machine !== null) checkGivenUp(found, await fateOfMachine(kubernetes, machine));
  const snapshots = found.snapshotCount === 0 ? [] : await snapshotsOf(cluster, name);
  const names = snapshots
    .filter((each) => !isBackupSnapshot(each) && each.isScheduled !== true)
    .map((each) => each.name);
  const kept = names.filter((each) => !isCloningSnapshot(each));
  if (kept.length > 0)
    throw new CsiError(
      "FAILED_PRECONDITION",
      `${name} has snapshots; delete their VolumeSnapshots first: ${kept.join(", ")}`,
    );
  // The rest were left by clones that were given up. The cluster keeps one that a clone still reads.
  for (const snapshot of names) await removeSnapshot(cluster, { name, snapshot });
  const query = { expected: assignment?.attachment };
  await unlessRefused(cluster.request("DELETE /volumes/:name", { name, query }), "NOT_FOUND");
}

async function deleteSnapshot(deps: ControllerDeps, named: SnapshotName): Promise<void> {
  const { cluster, kubernetes } = deps;
  const found = await findVolume(cluster, named.name);
  if (found === null || !(await unlessRefused(findSnapshot(cluster, named), "NOT_FOUND"))) return;
  checkMayDeleteSnapshot(found, await kubernetes.site());
  await checkNotCopy(found, kubernetes);
  await removeSnapshot(cluster, named);
}

async function validate(
  cluster: CsiCluster,
  { volumeId, capabilities, parameters }: CsiRequests["ValidateVolumeCapabilities"],
): Promise<object> {
  requireCapabilities(capabilities);
  await cluster.request("GET /volumes/:name", { name: requireField(volumeId, "volume ID") });
  try {
    for (const each of capabilities) volumeUseOf(each);
    classSettingsOf(parameters);
    return { confirmed: { capabilities, parameters } };
  } catch (error) {
    return { message: toCsiError(error).message };
  }
}

async function createSnapshot(deps: ControllerDeps, wanted: SnapshotName): Promise<object> {
  const { cluster } = deps;
  await ownVolume(deps, wanted.name);
  await requireUniqueName(cluster, wanted);
  const taken = await ensureSnapshot(cluster, wanted);
  // The provisioner restores into no smaller claim, and the source's own size must do.
  const sizeBytes = claimedBytesOf(taken.sizeBytes);
  const takenMs = Date.parse(taken.takenAt);
  const creationTime = { seconds: Math.floor(takenMs / 1_000), nanos: (takenMs % 1_000) * 1e6 };
  const snapshotId = `${wanted.name}:${wanted.snapshot}`;
  return {
    snapshot: { sizeBytes, snapshotId, volumeId: wanted.name, creationTime, readyToUse: true },
  };
}

export function controllerHandlers(deps: ControllerDeps): CsiHandlers {
  const { cluster } = deps;
  const [volumeTurns, snapshotTurns] = [new CallTurns(), new CallTurns()];
  return {
    ControllerGetCapabilities: () => rpcCapabilities(CAPABILITIES),
    ValidateVolumeCapabilities: (request) => validate(cluster, request),
    async CreateVolume(request) {
      const volumeId = volumeNameOf(requireField(request.name, "name"));
      const capacityBytes = await volumeTurns.take(volumeId, async () =>
        provisionVolume(cluster, volumeId, request, await deps.kubernetes.site()),
      );
      return { volume: { volumeId, capacityBytes, source: request.source } };
    },
    async DeleteVolume({ volumeId }) {
      await volumeTurns.take(requireField(volumeId, "volume ID"), () =>
        deleteVolume(deps, volumeId),
      );
      return {};
    },
    async ControllerExpandVolume({ volumeId: name, range }) {
      requireField(name, "volume ID");
      const { requiredBytes } = requireField(range, "capacity range");
      const wantedBytes = requiredBytes === 0 ? 0 : sizeInRange(range);
      const capacityBytes = await volumeTurns.take(name, async () =>
        growVolume(cluster, await ownVolume(deps, name), wantedBytes),
      );
      return { capacityBytes, nodeExpansionRequired: true };
    },
    CreateSnapshot(request) {
      const name = requireField(request.volumeId, "source volume ID");
      const snapshot = snapshotNameOf(requireField(request.name, "name"));
      refuseUnknownParameters(request.parameters, []);
      return snapshotTurns.take(snapshot, () => createSnapshot(deps, { name, snapshot }));
    },
    async DeleteSnapshot({ snapshotId }) {
      const named = parseSnapshotId(requireField(snapshotId, "snapshot ID"));
      if (named !== null)
        await snapshotTurns.take(named.snapshot, () => deleteSnapshot(deps, named));
      return {};
    },
  };
}
