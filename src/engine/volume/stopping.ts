/**
 * The order in which a node's volumes stop, so that clients of the other nodes see only a short pause
 * and no answered write is left unflushed. Every step has a deadline: the other nodes may be stopping too.
 */

import { sleep } from "../host/host.ts";
import { allOf, type Task, until } from "../host/task.ts";
import type { VolumeGateway } from "./attach/gateway.ts";
import { drain, type HandoverNode, handOver } from "./handover.ts";
import type { LocalMirrors } from "./local-mirrors.ts";
import { cleanNodes } from "./map.ts";
import type { Mirror } from "./mirror/mirror.ts";
import type { ClientRecords } from "./names.ts";
import { isFlushUnrecorded } from "./owner/flush-record.ts";
import type { Owner } from "./owner/owner.ts";
import { swapMap } from "./owner/swap.ts";

export type StoppingNode = HandoverNode & {
  readonly gateways: ReadonlyMap<number, VolumeGateway>;
  readonly mirrors: LocalMirrors;
  readonly attachments: ClientRecords;
};

/** The timeout for local clients' requests, and for the last flush of an owner without a successor. */
const REQUESTS_MS = 3_000;
/** The timeout of optional shutdown steps, which only spare the other nodes some work. */
const COURTESY_MS = 500;
const QUIET_MS = 100;
const POLL_MS = 5;

export function* stopVolumes(node: StoppingNode): Task {
  const { host } = node;
  const untilMs = host.monotonicMs() + REQUESTS_MS;
  const active = [...node.owners.values()].filter(({ state }) => state.phase === "active");
  yield* handOver(node, active);
  yield* stopGateways(node, untilMs);
  const owners = [...node.owners.values()];
  yield* waitFor(node, COURTESY_MS, () => owners.every(isIdle));
  for (const { state } of owners) state.isStopping = true;
  const drainedMs = host.monotonicMs() + REQUESTS_MS;
  yield* allOf(owners.map((owner) => drain(owner, drainedMs)));
  for (const owner of owners) recordFlush(owner);
  yield* waitFor(node, COURTESY_MS, () => owners.every(({ state }) => state.proposed === null));
  for (const id of [...node.owners.keys()]) node.resign(id);
  yield* stopMirrors(node);
}

function* waitFor({ host }: StoppingNode, limitMs: number, isMet: () => boolean): Task {
  for (const untilMs = host.monotonicMs() + limitMs; !isMet() && host.monotonicMs() < untilMs;)
    yield* sleep(host, POLL_MS, "stop");
}

/** Whether an owner has no clients or no writes. When the whole cluster stops, remote clients are finishing too. */
const isIdle = ({ state }: Owner): boolean => state.shares.size === 0 || state.window.newest === 0;

function* stopGateways(node: StoppingNode, untilMs: number): Task {
  const gateways = [...node.gateways.values()];
  yield* waitFor(node, untilMs - node.host.monotonicMs(), () =>
    gateways.every(({ connections }) => connections.size === 0),
  );
  for (const gateway of gateways) gateway.failConnections("ESHUTDOWN");
  yield* waitFor(node, 2 * COURTESY_MS, () => {
    for (const gateway of gateways) gateway.flush();
    return gateways.every((gateway) => gateway.isIdle) && node.attachments.isSettled;
  });
}

/** Records the last flush in the map, so that a mirror restored from an old copy can be detected. */
function recordFlush({ state }: Owner): void {
  if (isFlushUnrecorded(state) && state.phase === "active" && state.proposed === null)
    state.tasks.run(swapMap(state, { flushed: state.stampOf(state.flushed) }));
}

/**
 * Stops this node's mirrors. One that is still being written must be marked stale, or its volume
 * stalls. That takes Paxos, so this node stays until then: it may be the leader.
 */
function* stopMirrors(node: StoppingNode): Task {
  const { host } = node;
  const isWritten = ({ attachment, writtenMs }: Mirror): boolean =>
    attachment !== null && host.monotonicMs() - writtenMs < QUIET_MS;
  yield* waitFor(node, 4 * QUIET_MS, () => !node.mirrors.all().some(isWritten));
  const written = node.mirrors.all().filter(isWritten);
  yield* node.mirrors.drain();
  const isAwaited = ({ volume }: Mirror): boolean => {
    const map = node.mapOf(volume.id);
    return map !== undefined && cleanNodes(map).includes(host.self);
  };
  for (
    const untilMs = host.monotonicMs() + COURTESY_MS;
    written.some(isAwaited) && host.monotonicMs() < untilMs;
  ) {
    yield* sleep(host, 4 * POLL_MS, "stop");
    yield* until((done) => node.refresh(done));
  }
}
