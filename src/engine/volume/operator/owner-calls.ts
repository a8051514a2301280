/**
 * How an operator's command finds a volume's map, and reaches Paxos or the volume's owner.
 */
import { EngineError, errorCodeOf } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { sleep } from "../../host/host.ts";
import { type Task, until } from "../../host/task.ts";
import { type Answer, type AnswerOf, refusalError, type WireRequest } from "../../wire/messages.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { reasonOf } from "../calls.ts";
import type { OwnerCommand } from "../commands.ts";
import { cleanNodes } from "../map.ts";
import type { VolumeNode } from "../node.ts";

export const RETRY_MS = 50;
export const OWNER_CALL_MS = 1_000;
/** The timeout of a quorum read. It outlasts an election, and leaves the caller time for another node. */
const QUORUM_READ_MS = 3_000;

/** Sends a command to a volume's owner. Throws the owner's error, or VOLUME_SUSPENDED. */
export function* commandOwner(
  node: VolumeNode,
  name: string,
  command: OwnerCommand,
  timeoutMs: number,
): Task<object> {
  const { host } = node;
  const untilMs = host.monotonicMs() + timeoutMs;
  for (;;) {
    const map =
      node.maps().find((each) => each.name === name) ?? (yield* findMap(node, name, timeoutMs));
    node.wake(map);
    const reply = yield* tryOwnerCommand(
      node,
      map,
      command,
      Math.max(OWNER_CALL_MS, untilMs - host.monotonicMs()),
    );
    if (typeof reply !== "string") return reply;
    if (host.monotonicMs() + OWNER_CALL_MS >= untilMs)
      throw new EngineError("VOLUME_SUSPENDED", `${name}: ${reply}`);
    yield* sleep(host, RETRY_MS, "command");
    yield* until((done) => node.refresh(done));
  }
}

/** Reads the maps through a quorum, so that they have every earlier change. Throws PAXOS_NO_QUORUM. */
export function* confirmMaps(node: VolumeNode, timeoutMs: number): Task {
  const request = { kind: "volume.list", local: false, stored: [] } as const;
  const withinMs = Math.min(timeoutMs, QUORUM_READ_MS);
  try {
    node.takeMaps(yield* callPaxos(node, request, "volume.maps", withinMs));
  } catch (cause) {
    if (!(cause instanceof EngineError) || cause.code !== "TIMEOUT") throw cause;
    // A read has no effect, so even the write that needed it may go to another node.
    throw new EngineError("PAXOS_NO_QUORUM", `${node.host.self}: ${cause.message}`, { cause });
  }
}

/** Like `findMap`, but without a quorum it returns the map in this node's replica, if that has one. */
export function* findKnownMap(node: VolumeNode, name: string, timeoutMs: number): Task<VolumeMap> {
  yield* until((done) => node.refresh(done));
  return node.maps().find((map) => map.name === name) ?? (yield* findMap(node, name, timeoutMs));
}

/** Looks up a volume's current map by name. Throws NOT_FOUND, PAXOS_NO_QUORUM. */
export function* findMap(
  node: VolumeNode,
  name: string,
  timeoutMs = QUORUM_READ_MS,
): Task<VolumeMap> {
  yield* confirmMaps(node, timeoutMs);
  const maps = node.maps();
  const found = maps.find((map) => map.name === name);
  if (found !== undefined) return found;
  const others =
    maps.length === 0
      ? "there are none"
      : `there are ${maps
          .slice(0, 16)
          .map((each) => each.name)
          .join(", ")}`;
  throw new EngineError("NOT_FOUND", `no volume named ${JSON.stringify(name)}; ${others}`);
}

/** Sends a command to a volume's owner once. Returns the result, or a reason to retry. Throws other errors. */
export function* tryOwnerCommand(
  { calls }: VolumeNode,
  map: VolumeMap,
  command: OwnerCommand,
  timeoutMs: number,
): Task<object | string> {
  const call = { kind: "volume.command", volume: map.id, json: JSON.stringify(command) } as const;
  const reply = yield* calls.reply(map.owner as NodeId, call, timeoutMs);
  if (reply.kind !== "volume.result") return noOwnerReason(map, reasonOf(reply));
  const response = JSON.parse(reply.json) as { value?: object; code?: string; message?: string }; // trusted: a member sent it
  if (response.code === "VOLUME_SUSPENDED") return response.message ?? "";
  if (response.value === undefined)
    throw new EngineError(errorCodeOf(response.code ?? ""), response.message ?? "");
  return response.value;
}

export const noOwnerReason = (map: VolumeMap, why: string): string =>
  `it has no owner (${why}); a takeover needs a Paxos quorum and the clean mirrors (${cleanNodes(map).join(", ")})`;

export function* callPaxos<Kind extends Answer["kind"]>(
  { host }: VolumeNode,
  request: WireRequest,
  kind: Kind,
  timeoutMs: number,
): Task<AnswerOf<Kind>> {
  const answer = yield* host.ask(request, timeoutMs);
  if (answer.kind === kind) return answer as AnswerOf<Kind>;
  if (answer.kind !== "refused")
    throw new EngineError("FAILED", `unexpected answer ${answer.kind}`);
  throw refusalError(answer);
}
