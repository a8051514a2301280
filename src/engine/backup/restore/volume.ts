/**
 * Restores a saved volume into a running cluster, as a new one. Each of its snapshots is a stage that
 * writes only what differs from an earlier one, and the volume's own data is the last stage.
 */

import { rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import type { VolumeAnswer } from "../../admin/answers.ts";
import { freeBuffer } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { mapInOrder } from "../../base/in-order.ts";
import { restoreIdOf } from "../../base/sha256.ts";
import { callAdminPort, streamAdmin } from "../../calls/admin-client.ts";
import { tryEachNode } from "../../client/ask-in-turn.ts";
import type { ClientCluster, ClientNode } from "../../client/cluster.ts";
import { VolumeClient } from "../../client/volume.ts";
import { restoredOrigin } from "../../csi/ownership.ts";
import { makeDurableFolder } from "../../os/make-folder.ts";
import { stateFolder } from "../../os/state-folder.ts";
import { isScheduledId } from "../../volume/layers/identity.ts";
import { DEFAULT_MIRRORS } from "../../volume/map.ts";
import { defaultQuorum } from "../../volume/quorums.ts";
import {
  type PositionedExtent,
  readSavedImage,
  VOLUME_START,
  type VolumePosition,
} from "../merged-layers.ts";
import type { BackupProgress, ReportBytes } from "../progress.ts";
import type { BlobStore } from "../repository/blobs.ts";
import { imagesOf, type SavedImage, type SavedVolume } from "../repository/manifest.ts";
import { TRANSIENT_CODES } from "../source.ts";
import { RestoreJournal, type RestorePhase } from "./journal.ts";

const WRITES_MAX = 8;
/** The progress is saved after this many writes. */
const SAVE_WRITES = 256;

export type RestoreDestination = {
  readonly cluster: ClientCluster;
  readonly timeoutMs: number;
  readonly progress: BackupProgress;
  logLine(text: string): void;
};

/** Where a restore goes on. The journals of 0.10.0 have no stage, which means the first. */
export type StagePosition = VolumePosition & { readonly stage?: number | undefined };

type Into = RestoreDestination & {
  readonly reuseName?: boolean;
  /** The restore's ID in the cluster. Without one, the volume is not marked as unfinished. */
  readonly restore?: string;
};

/** Restores a volume into a cluster that no client can reach. A volume that exists is taken for an interrupted try. */
export async function restoreVolume(
  blobs: BlobStore,
  saved: SavedVolume,
  into: Into,
  step: RestorePhase<StagePosition>,
): Promise<void> {
  const client = new VolumeClient(into.cluster, into.timeoutMs);
  const found = (await client.list()).find(({ name }) => name === saved.name);
  if (found === undefined) await create(client, saved, into);
  // A volume that has its claim is complete, and takes no writes.
  if (!found?.needsAssignment || isRestoredAsNew(saved)) await fillStages(blobs, saved, into, step);
  await restoreSettings(client, saved);
  await restoreClaim(client, saved);
  await restoreSchedule(client, saved);
}

/**
 * Restores a volume into a cluster in use. If interrupted, it leaves the volume marked as unfinished,
 * and its position in a journal on this machine. Without a matching journal, the next run writes every
 * block again. Throws VOLUME_EXISTS if a client may have written to the volume, or if the volume holds
 * other data.
 */
export async function restoreVolumeLive(
  blobs: BlobStore,
  saved: SavedVolume,
  given: Into,
): Promise<void> {
  const { name } = saved;
  const restore = restoreIdOf(
    JSON.stringify([saved.sizeBytes, saved.layers, ...(saved.snapshots ?? [])]),
  );
  const into = { ...given, restore };
  const client = new VolumeClient(into.cluster, into.timeoutMs);
  const { cluster } = await client.request("GET /status", {});
  const path = join(stateFolder(), "restores", Bun.SHA256.hash(`${cluster} ${name}`, "hex"));
  type Entries = { stopped: StagePosition & { readonly state: string } };
  const step = (await RestoreJournal.open<Entries>(path, saved)).step("stopped");
  const find = async (): Promise<VolumeAnswer | undefined> =>
    (await client.list()).find((each) => each.name === name);
  const stateOf = (found: VolumeAnswer | undefined): string | null => {
    if (found === undefined || found.allocatedBytes === null) return null;
    const stamps = found.mirrors.map(({ prefix }) => prefix);
    const newest = stamps.sort(new Intl.Collator("en", { numeric: true }).compare).at(-1);
    return `${found.allocatedBytes} bytes at ${newest}${found.isUnfinished ? ", marked" : ""}`;
  };
  const before = await find();
  let position: StagePosition = VOLUME_START;
  if (before?.isUnfinished && step.position?.state === stateOf(before)) position = step.position;
  else await create(client, saved, into);
  if (before !== undefined) into.logLine(`going on with the unfinished restore of ${name}`);
  await rm(path, { force: true }).catch(() => {});
  try {
    await fillStages(blobs, saved, into, {
      position,
      async save(reached) {
        position = reached;
      },
    });
    await restoreSettings(client, saved);
  } catch (error) {
    const found = await find().catch(() => undefined);
    // Another run may have finished the volume, or the operator replaced it.
    const isTaken = error instanceof EngineError && error.code === "VOLUME_EXISTS";
    if (isTaken || !found?.isUnfinished) throw error;
    const keep = async (): Promise<boolean> => {
      const state = stateOf(found);
      const isDamage = error instanceof EngineError && error.code === "BACKUP_DAMAGED";
      const hasBegun = position.offset > 0 || (position.stage ?? 0) > 0;
      if (state === null || !hasBegun || isDamage) return false;
      await makeDurableFolder(dirname(path), 0o700);
      await step.save({ ...position, state });
      return true;
    };
    if (await keep().catch(() => false))
      into.logLine(
        `the volume ${name} is incomplete: run the same command again to go on, or delete it`,
      );
    else
      await client
        .request("DELETE /volumes/:name", { name, query: { snapshots: "true" } })
        .catch(() => into.logLine(`the volume ${name} is incomplete: delete it`));
    throw error;
  }
  await tryEachNode(into.cluster, {
    timeoutMs: into.timeoutMs,
    tryNext: TRANSIENT_CODES,
    ask: (node, leftMs) =>
      callAdminPort(node, "POST /volumes/:name/finish-restore", leftMs, {
        name,
        body: { restore },
      }),
  });
  await restoreClaim(client, saved);
  await restoreSchedule(client, saved);
}

/** The most data that a saved volume and its snapshots can have. */
export const savedBytesOf = (saved: SavedVolume): number =>
  imagesOf(saved)
    .map(({ sizeBytes, layers }) =>
      Math.min(
        sizeBytes,
        layers.reduce((sum, { bytes }) => sum + bytes, 0),
      ),
    )
    .reduce((sum, bytes) => sum + bytes);

/** Whether a volume comes back as new. It may have been formatted and used before its data was saved. */
export const isRestoredAsNew = (saved: SavedVolume): boolean =>
  saved.claim?.wasNew === true && savedBytesOf(saved) === 0;

/** Gives a volume its claim back. That comes last, since the restore cannot write to a claimed volume. */
async function restoreClaim(client: VolumeClient, { name, claim }: SavedVolume): Promise<void> {
  if (claim === undefined) return;
  const body = { claim: claim.name ?? undefined, claimOrigin: restoredOrigin(claim.origin) };
  await client.request("POST /volumes/:name/set", { name, body });
}

/** Gives a complete volume its snapshot schedule back. */
async function restoreSchedule(client: VolumeClient, saved: SavedVolume): Promise<void> {
  const { name, snapshotSchedule } = saved;
  if (snapshotSchedule === undefined) return;
  await client.request("POST /volumes/:name/set", { name, body: { snapshotSchedule } });
}

const wantedMirrorsOf = ({ mirrors, wantedMirrors = DEFAULT_MIRRORS }: SavedVolume): number =>
  Math.max(mirrors, wantedMirrors);

/** Sets what a volume cannot be created with: one writer while several nodes fill it, and more mirrors than nodes. */
async function restoreSettings(client: VolumeClient, saved: SavedVolume): Promise<void> {
  const { name } = saved;
  const wanted = wantedMirrorsOf(saved);
  const present = (await client.list()).find((each) => each.name === name)?.wantedMirrors;
  const mirrors = (present ?? wanted) === wanted ? undefined : wanted;
  if (!saved.exclusive && mirrors === undefined) return;
  const body = { exclusive: saved.exclusive, mirrors };
  await client.request("POST /volumes/:name/set", { name, body });
}

async function create(client: VolumeClient, saved: SavedVolume, into: Into): Promise<void> {
  const { name, answer } = saved;
  const { sizeBytes } = saved.snapshots?.[0] ?? saved;
  const { members } = await client.request("GET /status", {});
  const mirrors = Math.min(wantedMirrorsOf(saved), members.length);
  const isNew = isRestoredAsNew(saved) || undefined;
  const isDefault = saved.writeQuorum === defaultQuorum(saved.mirrors);
  const writeQuorum = isDefault ? defaultQuorum(mirrors) : Math.min(saved.writeQuorum, mirrors);
  await client.request("POST /volumes", {
    body: {
      name,
      sizeBytes,
      mirrors,
      writeQuorum,
      answer,
      exclusive: isNew === true,
      isNew,
      reuseName: into.reuseName,
      restore: into.restore,
    },
  });
  if (mirrors < saved.mirrors)
    into.logLine(
      `the volume ${name} had ${saved.mirrors} mirrors, and has ${mirrors} until this cluster has more nodes`,
    );
}

/** Writes the snapshots and then the volume. The snapshots that it has already say where to go on. */
async function fillStages(
  blobs: BlobStore,
  saved: SavedVolume,
  into: Into,
  step: RestorePhase<StagePosition>,
): Promise<void> {
  const { name, snapshots = [] } = saved;
  const client = new VolumeClient(into.cluster, into.timeoutMs);
  const images = imagesOf(saved);
  const doneCount = (await client.request("GET /volumes/:name/snapshots", { name })).snapshots
    .length;
  const advance = into.progress(`volume ${name}`);
  for (const [stage, image] of images.entries()) {
    const { sizeBytes } = image;
    if (stage >= doneCount) {
      if (stage > 0)
        await client.request("POST /volumes/:name/resize", { name, body: { sizeBytes } });
      const position = (step.position?.stage ?? 0) === stage ? step.position : undefined;
      const target = { ...into, name, advance, stage: images.length > 1 ? stage : undefined };
      await fill(blobs, image, target, {
        position,
        save: (reached) => step.save({ ...reached, stage }),
      });
    }
    const nextBase = snapshots.find(({ id }) => id === images[stage + 1]?.base)?.name;
    const snapshot = snapshots[stage];
    if (snapshot === undefined || nextBase === undefined || stage < doneCount - 1) continue;
    const { id, takenMs } = snapshot;
    const body = {
      restore: into.restore,
      stage,
      takenMs,
      isScheduled: isScheduledId(id),
      nextBase,
    };
    const route = "POST /volumes/:name/snapshots/:snapshot/restore";
    await tryEachNode(into.cluster, {
      timeoutMs: into.timeoutMs,
      // The rollback conflicts with a write that has not ended yet.
      tryNext: [...TRANSIENT_CODES, "VOLUME_CONFLICT"],
      ifOlder: "OLD_RELEASE",
      ask: (node, leftMs) =>
        callAdminPort(node, route, leftMs, { name, snapshot: snapshot.name, body }),
    });
  }
}

type Target = Into & {
  readonly name: string;
  readonly stage: number | undefined;
  readonly advance: ReportBytes;
};

async function fill(
  blobs: BlobStore,
  image: SavedImage,
  { cluster, timeoutMs, restore, name, stage, advance }: Target,
  step: RestorePhase<VolumePosition>,
): Promise<void> {
  let usual: ClientNode | null = null;
  const write = async ({ offset, data, position }: PositionedExtent): Promise<VolumePosition> => {
    const request = { name, query: { offset, restore, stage }, body: data };
    const ask = async (node: ClientNode): Promise<void> => {
      for await (const _ of streamAdmin(node, "PUT /volumes/:name/data", timeoutMs, request));
      usual = node;
    };
    const askAny = () => tryEachNode(cluster, { timeoutMs, ask, tryNext: TRANSIENT_CODES });
    await (usual === null
      ? askAny()
      : ask(usual).catch((error) =>
          error instanceof EngineError ? askAny() : Promise.reject(error),
        ));
    advance(data.length);
    freeBuffer(data);
    return position;
  };
  let reached = step.position ?? VOLUME_START;
  let unsavedCount = 0;
  try {
    for await (reached of mapInOrder(readSavedImage(blobs, image, reached), WRITES_MAX, write))
      if (++unsavedCount % SAVE_WRITES === 0) await step.save(reached);
  } finally {
    await step.save(reached);
  }
}
