/**
 * What an operator can ask any node about volumes. Maps are created and deleted through Paxos.
 * Everything else is sent to the volume's owner, waiting through a takeover if there is one.
 */
import { EngineError, errorCodeOf } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { type Answer, type AnswerOf, type Request, refusalError } from "../wire/messages.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import { reasonOf } from "./calls.ts";
import type { OwnerCommand } from "./commands.ts";
import { cleanNodes, newMap, type VolumeDraft } from "./map.ts";
import type { VolumeNode } from "./node.ts";
import { mapStatus, type VolumeStatus } from "./status.ts";
import { sleep, type Task, Tasks, until } from "./task.ts";

const RETRY_MS = 50;
/** Longer than a takeover: a volume that is suspended only for that is not reported as such. */
const STATUS_MS = 4_000;
const QUICK_MS = 1_000;

/** Throws VOLUME_EXISTS. With `ifUnused`, returns null instead if any volume was ever created. */
export function* createVolume(
  node: VolumeNode,
  draft: VolumeDraft & { ifUnused?: boolean },
  timeoutMs: number,
): Task<VolumeStatus | null> {
  const { host } = node;
  const { maps, isUsed } = yield* askPaxos(
    node,
    { kind: "volume.list", local: false, stored: [] },
    "volume.maps",
    timeoutMs,
  );
  if (draft.ifUnused === true && isUsed) return null;
  const load = (member: NodeId): number =>
    maps.filter(({ mirrors }) => mirrors.some((row) => row.node === member)).length;
  const map = newMap(
    host.random(),
    draft,
    host.members().toSorted((a, b) => load(a) - load(b)),
  );
  const { map: found } = yield* askPaxos(
    node,
    { kind: "volume.create", map },
    "volume.map",
    timeoutMs,
  );
  if (found?.id !== map.id)
    throw new EngineError("VOLUME_EXISTS", `a volume named ${draft.name} exists already`);
  node.learn(found.id, found);
  return mapStatus(found, host.limits, null);
}

export function* deleteVolume(node: VolumeNode, name: string, timeoutMs: number): Task<object> {
  const { id } = yield* findMap(node, name);
  yield* askPaxos(node, { kind: "volume.delete", name, id }, "volume.map", timeoutMs);
  node.announce();
  yield* until((done) => node.refresh(done));
  return { name, deleted: true };
}

/** Does not wake a volume that was never used. */
export function* listVolumes(node: VolumeNode): Task<VolumeStatus[]> {
  yield* until((done) => node.refresh(done));
  function* statusOf(map: VolumeMap): Task<VolumeStatus> {
    if (map.epoch === 0) return mapStatus(map, node.host.limits, null);
    const said = yield* askOwner(node, map, { kind: "status", countsDirty: false }, QUICK_MS);
    return typeof said === "string"
      ? mapStatus(map, node.host.limits, said)
      : (said as VolumeStatus);
  }
  return yield* new Tasks().all(node.maps().map(statusOf));
}

export function* volumeStatus(
  node: VolumeNode,
  name: string,
  timeoutMs: number,
): Task<VolumeStatus> {
  const { host } = node;
  const untilMs = host.nowMs() + Math.min(timeoutMs, STATUS_MS);
  for (;;) {
    const map = yield* findMap(node, name);
    node.wake(map);
    const said = yield* askOwner(node, map, { kind: "status", countsDirty: true }, QUICK_MS);
    const status =
      typeof said === "string" ? mapStatus(map, host.limits, said) : (said as VolumeStatus);
    if (status.state !== "suspended" || host.nowMs() >= untilMs) return status;
    yield* sleep(host, RETRY_MS, "status");
  }
}

/** Throws what the owner throws, or VOLUME_SUSPENDED. */
export function* commandOwner(
  node: VolumeNode,
  name: string,
  command: OwnerCommand,
  timeoutMs: number,
): Task<object> {
  const { host } = node;
  const untilMs = host.nowMs() + timeoutMs;
  for (;;) {
    const map = node.maps().find((each) => each.name === name) ?? (yield* findMap(node, name));
    node.wake(map);
    const said = yield* askOwner(node, map, command, Math.max(QUICK_MS, untilMs - host.nowMs()));
    if (typeof said !== "string") return said;
    if (host.nowMs() + QUICK_MS >= untilMs)
      throw new EngineError("VOLUME_SUSPENDED", `${name}: ${said}`);
    yield* sleep(host, RETRY_MS, "command");
    yield* until((done) => node.refresh(done));
  }
}

/** Starts an epoch from the best mirror that answers, whatever it lacks. Only for a suspended volume. */
export function* recoverVolume(
  node: VolumeNode,
  name: string,
  timeoutMs: number,
): Task<VolumeStatus> {
  const { host } = node;
  const untilMs = host.nowMs() + timeoutMs;
  if ((yield* volumeStatus(node, name, timeoutMs / 2)).state !== "suspended")
    throw new EngineError(
      "VOLUME_NOT_SUSPENDED",
      `${name} is not suspended, so there is nothing to recover`,
    );
  const { id, epoch } = yield* findMap(node, name);
  node.restart(id, Math.max(1, epoch));
  while (node.owners.get(id)?.state.phase !== "active") {
    if (host.nowMs() >= untilMs) {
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

/** Throws NOT_FOUND. */
function* findMap(node: VolumeNode, name: string): Task<VolumeMap> {
  yield* until((done) => node.refresh(done));
  const maps = node.maps();
  const found = maps.find((map) => map.name === name);
  if (found !== undefined) return found;
  // Only a quorum can say that it does not exist.
  const listed = yield* askPaxos(
    node,
    { kind: "volume.list", local: false, stored: [] },
    "volume.maps",
    QUICK_MS,
  );
  const map = listed.maps.find((each) => each.name === name);
  if (map !== undefined) return map;
  const others =
    maps.length === 0
      ? "there are none"
      : `there are ${maps
          .slice(0, 16)
          .map((each) => each.name)
          .join(", ")}`;
  throw new EngineError("NOT_FOUND", `no volume named ${JSON.stringify(name)}; ${others}`);
}

/** The owner's result, or why there is none. Throws the owner's error. */
function* askOwner(
  { calls }: VolumeNode,
  map: VolumeMap,
  command: OwnerCommand,
  timeoutMs: number,
): Task<object | string> {
  const call = { kind: "volume.command", volume: map.id, json: JSON.stringify(command) } as const;
  const reply = yield* calls.reply(map.owner as NodeId, call, timeoutMs);
  if (reply.kind !== "volume.result")
    return `it has no owner (${reasonOf(reply)}); a takeover needs a Paxos quorum and the clean mirrors (${cleanNodes(map).join(", ")})`;
  const said = JSON.parse(reply.json) as { value?: object; code?: string; message?: string }; // made by a member
  if (said.code === "VOLUME_SUSPENDED") return said.message ?? "";
  if (said.value === undefined)
    throw new EngineError(errorCodeOf(said.code ?? ""), said.message ?? "");
  return said.value;
}

function* askPaxos<Kind extends Answer["kind"]>(
  { host }: VolumeNode,
  request: Request,
  kind: Kind,
  timeoutMs: number,
): Task<AnswerOf<Kind>> {
  const answer = yield* until<Answer>((done) => host.ask(request, timeoutMs, done));
  if (answer.kind === kind) return answer as AnswerOf<Kind>;
  if (answer.kind !== "refused")
    throw new EngineError("FAILED", `unexpected answer ${answer.kind}`);
  // A leader of an older release does not know the command.
  if (answer.code === "USAGE")
    throw new EngineError(
      "UNAVAILABLE",
      "the leader runs a release without volumes; upgrade every node first",
    );
  throw refusalError(answer);
}
