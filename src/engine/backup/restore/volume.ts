/**
 * Restores a saved volume into a running cluster, as a new one. Each block is written once,
 * and blocks of zeros not at all.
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
import { DEFAULT_MIRRORS } from "../../volume/map.ts";
import { defaultQuorum } from "../../volume/quorums.ts";
import {
  type PositionedExtent,
  readSavedVolume,
  VOLUME_START,
  type VolumePosition,
} from "../merged-layers.ts";
import type { BackupProgress } from "../progress.ts";
import type { BlobStore } from "../repository/blobs.ts";
import type { SavedVolume } from "../repository/manifest.ts";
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
  step: RestorePhase<VolumePosition>,
): Promise<void> {
  const client = new VolumeClient(into.cluster, into.timeoutMs);
  if (!(await client.list()).some(({ name }) => name === saved.name))
    await create(client, saved, into);
  await fill(blobs, saved, into, step);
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
  const restore = restoreIdOf(JSON.stringify([saved.sizeBytes, saved.layers]));
  const into = { ...given, restore };
  const client = new VolumeClient(into.cluster, into.timeoutMs);
  const { cluster } = await client.request("GET /status", {});
  const path = join(stateFolder(), "restores", Bun.SHA256.hash(`${cluster} ${name}`, "hex"));
  type Entries = { stopped: VolumePosition & { readonly state: string } };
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
  let position: VolumePosition = VOLUME_START;
  if (before?.isUnfinished && step.position?.state === stateOf(before)) position = step.position;
  else await create(client, saved, into);
  if (before !== undefined) into.logLine(`going on with the unfinished restore of ${name}`);
  await rm(path, { force: true }).catch(() => {});
  try {
    await fill(blobs, saved, into, {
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
      if (state === null || position.offset === 0 || isDamage) return false;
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
        .request("DELETE /volumes/:name", { name })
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

/** The most data that a saved volume can have. */
export const savedBytesOf = ({ layers, sizeBytes }: SavedVolume): number =>
  Math.min(
    sizeBytes,
    layers.reduce((sum, layer) => sum + layer.bytes, 0),
  );

/** Whether a volume comes back as new. It may have been formatted and used before its data was saved. */
export const isRestoredAsNew = ({ claim, layers }: SavedVolume): boolean =>
  claim?.wasNew === true && layers.every(({ bytes }) => bytes === 0);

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
  const { name, sizeBytes, answer } = saved;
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

async function fill(
  blobs: BlobStore,
  saved: SavedVolume,
  { cluster, timeoutMs, progress, restore }: Into,
  step: RestorePhase<VolumePosition>,
): Promise<void> {
  const advance = progress(`volume ${saved.name}`);
  let usual: ClientNode | null = null;
  const write = async ({ offset, data, position }: PositionedExtent): Promise<VolumePosition> => {
    const request = { name: saved.name, query: { offset, restore }, body: data };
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
    for await (reached of mapInOrder(readSavedVolume(blobs, saved, reached), WRITES_MAX, write))
      if (++unsavedCount % SAVE_WRITES === 0) await step.save(reached);
  } finally {
    await step.save(reached);
  }
}
