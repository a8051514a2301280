/**
 * What an operator can ask any node about volumes. Maps are created and deleted through Paxos,
 * and changed there until their first use. Everything else is sent to the volume's owner, waiting through a takeover if there is one.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { sleep } from "../../host/host.ts";
import { allOf, type Task, until } from "../../host/task.ts";
import type { LayerTree } from "../../wire/volume-layers.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { detachedHosts } from "../access.ts";
import { assignmentText, mayDelete, newClaim } from "../assignment/rules.ts";
import { applyMapEdit, type MapEdit } from "../edits.ts";
import { isUsersSnapshot } from "../layers/identity.ts";
import { withSchedule } from "../layers/schedule.ts";
import { clonesOf, treeOf } from "../layers/tree.ts";
import { checkMember, cleanNodes, newMap, type VolumeDraft, wasActivated } from "../map.ts";
import { clearClientRecords, isRetired, mayHaveClients } from "../names.ts";
import type { VolumeNode } from "../node.ts";
import {
  type PresenceByNode,
  rankForMirrors,
  rankForOwner,
  stayingMembers,
  whyCannotServe,
} from "../placement.ts";
import { isUp } from "../presence.ts";
import { mapStatus, unusedStatus, type VolumeStatus } from "../status.ts";
import {
  callPaxos,
  findKnownMap,
  findMap,
  OWNER_CALL_MS,
  RETRY_MS,
  tryOwnerCommand,
} from "./owner-calls.ts";
import { beginRestore, isRestoring, isUnfinished, requireRestored } from "./restoring.ts";

/** The timeout of a status request. It outlasts a takeover, so that a takeover is not reported as a suspension. */
const STATUS_MS = 4_000;
/** How long a delete waits for the record of a just disconnected client to be cleared. */
const LEAVE_MS = 500;

/**
 * Creates a volume. It returns null instead with `ifUnused` if any volume was ever created, and with
 * `restore` if that restore left the volume unfinished. Throws VOLUME_EXISTS, VOLUME_NAME_RETIRED,
 * UNAVAILABLE.
 */
export function* createVolume(
  node: VolumeNode,
  draft: VolumeDraft & {
    ifUnused?: boolean;
    reusesName?: boolean;
    tree?: LayerTree;
    restore?: string | undefined;
  },
  timeoutMs: number,
): Task<VolumeStatus | null> {
  const { host } = node;
  const claim = newClaim(draft);
  if (claim !== undefined && draft.exclusive === false)
    throw new EngineError("BAD_OPTION", "a volume with a claim cannot be shared");
  const { maps, isUsed } = yield* callPaxos(
    node,
    { kind: "volume.list", local: false, stored: [] },
    "volume.maps",
    timeoutMs,
  );
  if (draft.ifUnused === true && isUsed) return null;
  const { restore } = draft;
  const before = maps.find(({ name }) => name === draft.name);
  if (restore !== undefined && before && (yield* isRestoring({ node, timeoutMs }, before, restore)))
    return null;
  const presences = yield* node.presence.surveyForChange(timeoutMs);
  const { places } = host.layout();
  const first = newMap(host.random(), draft, rankForMirrors({ maps, presences, places }));
  const scheduled = withSchedule(first, draft.snapshotSchedule);
  const map = placed({ ...scheduled, tree: draft.tree, claim }, draft, maps, presences);
  const { name } = map;
  const exists = new EngineError("VOLUME_EXISTS", `a volume named ${name} exists already`);
  if (restore !== undefined && before && (yield* isUnfinished(node, before)))
    throw new EngineError(
      "VOLUME_EXISTS",
      `${name} is an unfinished restore of another backup: name that one with --backup, or delete the volume`,
    );
  if (before !== undefined) throw exists;
  const obstacle = whyCannotServe(map, presences);
  if (obstacle !== null)
    throw new EngineError("UNAVAILABLE", `${name} could not be opened: ${obstacle}`);
  if (yield* isRetired(node, name)) {
    if (draft.reusesName !== true)
      throw new EngineError(
        "VOLUME_NAME_RETIRED",
        `a client of the deleted volume ${name} may still be running, and would reconnect to the new one`,
      );
    yield* callPaxos(
      node,
      { kind: "volume.retire", name, isRetired: false },
      "volume.name",
      timeoutMs,
    );
  }
  if (restore !== undefined) yield* beginRestore({ node, timeoutMs }, map, restore);
  const { map: found } = yield* callPaxos(
    node,
    { kind: "volume.create", map },
    "volume.map",
    timeoutMs,
  );
  if (found?.id !== map.id) throw exists;
  node.learn(found.id, found);
  return unusedStatus(found, host, { presences, hasQuorum: true });
}

/** Picks a new volume's first owner: the node that owns the fewest, unless the operator has named the nodes. */
function placed(
  map: VolumeMap,
  { on }: VolumeDraft,
  maps: readonly VolumeMap[],
  presences: PresenceByNode,
): VolumeMap {
  const [owner = map.owner] = rankForOwner(
    cleanNodes(map),
    on === undefined ? maps : [],
    presences,
  );
  return { ...map, owner };
}

/**
 * Deletes a volume. `retired` lists the export names that no other volume gets (names.ts).
 * An assigned volume is deleted only if `expected` names its attachment.
 */
export function* deleteVolume(
  node: VolumeNode,
  name: string,
  timeoutMs: number,
  withSnapshots = false,
  expected: string | null = null,
): Task<{ name: string; deleted: true; retired: string[] }> {
  const map = yield* findMap(node, name, timeoutMs);
  if (!mayDelete(map, expected)) throw new EngineError("VOLUME_ASSIGNED", assignmentText(map));
  const clones = clonesOf(node.maps(), map.id);
  const { snapshots } = treeOf(map);
  if (clones.length > 0)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${name} has clones; flatten or delete them first: ${clones.join(", ")}`,
    );
  if (snapshots.some(isUsersSnapshot) && !withSnapshots)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${name} has snapshots; delete them first, or add --snapshots to delete them too`,
    );
  const retired = yield* namesInUse(node, map);
  for (const each of retired)
    yield* callPaxos(
      node,
      { kind: "volume.retire", name: each, isRetired: true },
      "volume.name",
      timeoutMs,
    );
  const { id } = map;
  const request =
    expected === null || map.claim?.assignment == null
      ? ({ kind: "volume.delete", name, id } as const)
      : ({ kind: "volume.delete-assigned", name, id, attachment: expected } as const);
  yield* callPaxos(node, request, "volume.map", timeoutMs);
  node.announce();
  yield* until((done) => node.refresh(done));
  if (retired.includes(name)) yield* clearClientRecords(node, map.id);
  return { name, deleted: true, retired };
}

/** Returns the export names under which a client of this volume may reconnect. "" is the default export. */
function* namesInUse(node: VolumeNode, map: VolumeMap): Task<string[]> {
  if (!wasActivated(map)) return [];
  const untilMs = node.host.monotonicMs() + LEAVE_MS;
  let isHeld = yield* mayHaveClients(node, map.id);
  for (; isHeld && node.host.monotonicMs() < untilMs; isHeld = yield* mayHaveClients(node, map.id))
    yield* sleep(node.host, RETRY_MS, "command");
  const reply = isHeld
    ? null
    : yield* tryOwnerCommand(node, map, { kind: "status", countsDirty: false }, OWNER_CALL_MS);
  // The newest client may not be recorded yet.
  isHeld ||= typeof reply === "object" && (reply as VolumeStatus).clients.length > 0;
  return [...(isHeld ? [map.name] : []), ...(node.maps()[0]?.id === map.id ? [""] : [])];
}

/** Edits a map. Throws BAD_OPTION, VOLUME_CONFLICT, NOT_FOUND, UNAVAILABLE, UNKNOWN_NODE, VOLUME_SUSPENDED. */
export function* editVolume(
  node: VolumeNode,
  name: string,
  asked: MapEdit,
  timeoutMs: number,
): Task<VolumeStatus> {
  const { host } = node;
  const untilMs = host.monotonicMs() + timeoutMs;
  const first = yield* findMap(node, name, timeoutMs);
  // A claim would shut the restore out.
  if (asked.kind === "set" && (asked.claim != null || asked.claimOrigin !== undefined))
    yield* requireRestored({ node, name, timeoutMs });
  const presences = yield* node.presence.surveyForChange(timeoutMs);
  // A mirror that goes with its node is no sign that the volume wants fewer.
  const goesWithNode =
    asked.kind === "remove" &&
    first.plan !== undefined &&
    !stayingMembers(host).includes(asked.node as NodeId);
  const edit = goesWithNode ? { ...asked, keepsQuorum: true } : asked;
  checkEdit(node, first, edit, presences);
  for (let map = first; ; map = yield* findKnownMap(node, name, timeoutMs)) {
    if (map.id !== first.id) throw new EngineError("NOT_FOUND", `${name} was deleted`);
    let why = "its map keeps changing";
    if (!wasActivated(map)) {
      const next = { ...applyMapEdit(map, edit), version: map.version + 1, session: host.random() };
      const { map: found } = yield* callPaxos(
        node,
        { kind: "volume.swap", map: next },
        "volume.map",
        timeoutMs,
      );
      if (found?.session === next.session) {
        node.learn(found.id, found);
        node.announce();
        return unusedStatus(found, host, { presences, hasQuorum: true });
      }
    } else {
      const presence = yield* node.presence.probe(map.owner as NodeId);
      const leftMs = Math.max(OWNER_CALL_MS, untilMs - host.monotonicMs());
      const reply =
        presence === "down"
          ? "its owner does not answer"
          : yield* tryOwnerCommand(node, map, { kind: "edit", edit }, leftMs);
      if (typeof reply !== "string") return reply as VolumeStatus;
      why = reply;
    }
    if (host.monotonicMs() + OWNER_CALL_MS >= untilMs)
      throw new EngineError("VOLUME_SUSPENDED", `${name}: ${why}`);
    yield* sleep(host, RETRY_MS, "command");
  }
}

function checkEdit(
  node: VolumeNode,
  map: VolumeMap,
  edit: MapEdit,
  presences: PresenceByNode,
): void {
  const nodes = map.mirrors.map((row) => row.node);
  if (edit.kind === "add" && !nodes.includes(edit.node)) {
    checkMember(edit.node, node.host.members());
    if (!isUp(presences.get(edit.node)))
      throw new EngineError(
        "UNAVAILABLE",
        `${edit.node} does not answer; choose a node that is up`,
      );
  }
  if (edit.kind === "remove" && !nodes.includes(edit.node))
    throw new EngineError(
      "NOT_FOUND",
      `${map.name} has no mirror on ${JSON.stringify(edit.node)}; its mirrors are ${nodes.join(", ")}`,
    );
  const detached = map.exclusive === undefined ? [] : detachedHosts(map.exclusive);
  if (edit.kind === "set" && edit.admit !== undefined && !detached.includes(edit.admit))
    throw new EngineError(
      "NOT_FOUND",
      `${JSON.stringify(edit.admit)} is not detached from ${map.name}; detached: ${detached.join(", ") || "none"}`,
    );
}

/** Lists the status of all volumes, without waking those that were never used. */
export function* listVolumes(node: VolumeNode): Task<VolumeStatus[]> {
  yield* until((done) => node.refresh(done));
  const unused = node.maps().filter(({ epoch }) => epoch === 0);
  function* unusedStatuses(): Task<VolumeStatus[]> {
    const presences = yield* node.presence.survey([...new Set(unused.flatMap(cleanNodes))]);
    const facts = { presences, hasQuorum: node.isCurrent };
    return unused.map((map) => unusedStatus(map, node.host, facts));
  }
  function* statusOf(map: VolumeMap): Task<VolumeStatus[]> {
    const reply = yield* tryOwnerCommand(
      node,
      map,
      { kind: "status", countsDirty: false },
      OWNER_CALL_MS,
    );
    return [
      typeof reply === "string" ? mapStatus(map, node.host.limits, reply) : (reply as VolumeStatus),
    ];
  }
  const maps = node.maps();
  const used = maps.filter(({ epoch }) => epoch > 0);
  const statuses = (yield* allOf([unusedStatuses(), ...used.map(statusOf)])).flat();
  return maps.flatMap((map) => statuses.filter(({ name }) => name === map.name));
}

export function* volumeStatus(
  node: VolumeNode,
  name: string,
  timeoutMs: number,
): Task<VolumeStatus> {
  const { host } = node;
  const untilMs = host.monotonicMs() + Math.min(timeoutMs, STATUS_MS);
  for (;;) {
    const map = yield* findKnownMap(node, name, Math.max(timeoutMs, OWNER_CALL_MS));
    node.wake(map);
    const reply = yield* tryOwnerCommand(
      node,
      map,
      { kind: "status", countsDirty: true },
      OWNER_CALL_MS,
    );
    const status =
      typeof reply === "string" ? mapStatus(map, host.limits, reply) : (reply as VolumeStatus);
    if (status.state !== "suspended" || host.monotonicMs() >= untilMs) return status;
    yield* sleep(host, RETRY_MS, "status");
  }
}

/** Starts an epoch from the best mirror that answers, whatever it lacks. Only for a suspended volume. */
export function* recoverVolume(
  node: VolumeNode,
  name: string,
  timeoutMs: number,
): Task<VolumeStatus> {
  const { host } = node;
  const untilMs = host.monotonicMs() + timeoutMs;
  if ((yield* volumeStatus(node, name, timeoutMs / 2)).state !== "suspended")
    throw new EngineError(
      "VOLUME_NOT_SUSPENDED",
      `${name} is not suspended, so there is nothing to recover`,
    );
  const { id, epoch } = yield* findMap(node, name, timeoutMs);
  node.restart(id, Math.max(1, epoch));
  while (node.owners.get(id)?.state.phase !== "active") {
    if (host.monotonicMs() >= untilMs) {
      node.cancelRecovery(id);
      throw new EngineError(
        "VOLUME_SOURCE_MISSING",
        `${name}: no mirror answered, or the cluster has no Paxos quorum`,
      );
    }
    yield* sleep(host, RETRY_MS, "recover");
  }
  return yield* volumeStatus(node, name, 0);
}
