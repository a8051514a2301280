/**
 * The operator commands that a volume's owner carries out. Any node accepts them and sends them on
 * as JSON, so they are plain data in both directions.
 */
import { EngineError } from "../base/errors.ts";
import { sleep } from "../host/host.ts";
import { type Task, until } from "../host/task.ts";
import { BLOCK_BYTES } from "../wire/volume-messages.ts";
import { type AssignmentCommand, commitAssignment } from "./assignment/commit.ts";
import type { MapEdit } from "./edits.ts";
import { type LayerCommand, runLayerCommand } from "./layers/commands.ts";
import { endBlockOf } from "./layers/tree.ts";
import { survivingStamp } from "./map.ts";
import { commitEdit } from "./owner/editing.ts";
import type { Owner } from "./owner/owner.ts";
import type { Peer } from "./owner/peer.ts";
import { countChanged } from "./owner/resync.ts";
import type { OwnerState } from "./owner/state.ts";
import { type Comparison, compareRegion, type RegionComparison } from "./owner/verify.ts";
import { ownerStatus, txnStatus } from "./status.ts";

export type OwnerCommand =
  | LayerCommand
  | AssignmentCommand
  | { readonly kind: "status"; readonly countsDirty: boolean }
  | { readonly kind: "txns" }
  | { readonly kind: "edit"; readonly edit: MapEdit }
  | { readonly kind: "resync"; readonly mirror: string | null }
  /** Compares the content of the named mirrors, or of all up-to-date mirrors if `mirrors` is null. */
  | ({ readonly kind: "compare"; readonly mirrors: readonly string[] | null } & Comparison);

export type CompareResult = RegionComparison & {
  /** The block number at which the volume ends. The comparison is complete once `next` reaches it. */
  readonly end: number;
  readonly mirrors: readonly string[];
  readonly skipped: readonly string[];
};

const TXNS_SHOWN_MAX = 4_096;
/** How long a status waits for the count of a stale mirror's blocks, before it shows the previous count. */
const COUNT_MS = 500;
const SETTLE_MS = 1_000;

/** Runs a command at the owner. Throws BAD_OPTION, VOLUME_CONFLICT, NOT_FOUND, UNAVAILABLE, VOLUME_SUSPENDED. */
export function* runCommand(owner: Owner, command: OwnerCommand): Task<object> {
  const { state } = owner;
  switch (command.kind) {
    case "status":
      if (command.countsDirty && state.phase === "active") yield* countDirty(owner);
      return ownerStatus(state);
    case "txns":
      return {
        txns: state.window
          .all()
          .slice(0, TXNS_SHOWN_MAX)
          .map((txn) => txnStatus(state, txn)),
      };
    case "resync":
      for (const peer of command.mirror === null
        ? state.peers
        : [mirrorNamed(state, command.mirror)]) {
        peer.retryMs = 0;
        peer.deferredMs = 0;
        peer.failures = 0;
      }
      return ownerStatus(state);
    case "edit":
      yield* commitEdit(owner, command.edit);
      return ownerStatus(state);
    case "assign":
    case "formatted":
      yield* commitAssignment(owner, command);
      return ownerStatus(state);
    case "compare":
      return yield* compare(state, command);
    default:
      return yield* runLayerCommand(owner, command);
  }
}

function mirrorNamed(state: OwnerState, node: string): Peer {
  const peer = state.peerOf(node);
  if (peer !== undefined) return peer;
  const mirrors = state.peers.map((each) => each.node).join(", ");
  throw new EngineError(
    "NOT_FOUND",
    `${state.map.name} has no mirror on ${JSON.stringify(node)}; its mirrors are ${mirrors}`,
  );
}

function* compare(
  state: OwnerState,
  command: Extract<OwnerCommand, { kind: "compare" }>,
): Task<CompareResult> {
  const { map, host, window } = state;
  if (!Number.isInteger(command.first) || command.first < 0 || command.first >= endBlockOf(map))
    throw new EngineError("BAD_OPTION", `block ${command.first} is outside ${map.name}`);
  if (command.mirrors !== null && new Set(command.mirrors).size < 2)
    throw new EngineError("BAD_OPTION", "a comparison needs two different mirrors");
  const peers =
    command.mirrors?.map((node) => mirrorNamed(state, node)) ??
    state.peers.filter((peer) => peer.isReadable);
  if (state.phase !== "active" || peers.length === 0)
    throw new EngineError("VOLUME_SUSPENDED", ownerStatus(state).reason ?? "no mirror answers");
  // Writes that were answered before the command should be compared, not skipped as in flight.
  const [newest, untilMs] = [window.newest, host.monotonicMs() + SETTLE_MS];
  while (command.first === 0 && window.released < newest && host.monotonicMs() < untilMs)
    yield* sleep(host, 1, "verify");
  const skipped =
    command.mirrors === null ? state.peers.filter((peer) => !peers.includes(peer)) : [];
  const compared = yield* compareRegion(state, peers, command);
  return {
    ...compared,
    end: endBlockOf(map),
    mirrors: peers.map(({ node }) => node),
    skipped: skipped.map(({ node }) => node),
  };
}

function* countDirty({ state, reads }: Owner): Task {
  const counting = state.peers.filter(
    (peer) => !peer.isClean && peer.resync === null && !peer.isCounted,
  );
  function* count(peer: Peer): Task {
    peer.isCounted = true;
    const blocks = yield* countChanged(
      state,
      reads,
      survivingStamp(state.map, peer.prefix),
      state.window.released,
    );
    peer.isCounted = false;
    if (blocks !== null) peer.dirtyBytes = blocks * BLOCK_BYTES;
  }
  if (counting.length === 0) return;
  yield* until((done) => {
    let isOver = false;
    const end = (): void => {
      if (isOver) return;
      isOver = true;
      done();
    };
    state.tasks.run(state.tasks.all(counting.map(count)), end);
    state.host.timer(COUNT_MS, "status", end);
  });
}
