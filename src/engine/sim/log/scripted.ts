/**
 * The merge cluster that scenarios act on. It checks every invariant after every event, lets verbs
 * change settings or make a secondary lie, and tracks clients' adds to their receipts. The lies and
 * setting changes are implemented here; the shipped cores know nothing of them.
 */

import { utf8 } from "../../base/bytes.ts";
import type { Core } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { encodeBundle } from "../../log/format/entry.ts";
import { leafHashes } from "../../log/format/merkle.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import type { LogTerm } from "../../paxos/services/register.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import { listCall } from "../waiting/follow.ts";
import { DiskSnapshot } from "../world/disk.ts";
import { type ClientCall, DAEMON } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import { AddTracker } from "./adds.ts";
import { MergeCheckers } from "./checkers.ts";
import {
  type LogRoster,
  type LogTopology,
  MergeCluster,
  type MergeInput,
  type MergeReply,
  type PaxosBackend,
} from "./world.ts";

/** Settings that a scenario may change. The node restarts, as after an edit of its config.toml. */
export type MergeOverrides = {
  -readonly [Name in
    | "backupquorum"
    | "storagequorum"
    | "promiseMs"
    | "epoch"
    | "cosign"]?: MergeConfig[Name];
};

type DaemonCore = Core<MergeInput, Answer, WireRequest, MergeReply>;

/**
 * How long a client waits for a receipt: longer than a storage node tries to replicate the entry.
 */
const ADD_WAIT_MS = 10_000;
/** Entries per request while building a world of a given size. */
const GROW_COUNT = 4_096;
/** The storage role's cleanup timer repeats forever. */
const PERIODIC_TIMER = /\.keep$/;

export class ScriptedLog extends MergeCluster {
  readonly checkers: MergeCheckers;
  /** Secondaries that report false roots. */
  readonly liars = new Set<NodeId>();
  /** Number of the next generated entry. */
  nextEntry = 0;
  /** The adds that verbs have sent, with the leaf hashes of their entries. */
  readonly sentAdds: { readonly hashes: Uint8Array; readonly call: ClientCall<MergeReply> }[] = [];
  /** The leaf hashes of the entries that probes have sent. */
  readonly probeHashes: Uint8Array[] = [];

  private readonly knobs = new Map<NodeId, MergeOverrides>();
  private readonly adds: AddTracker;
  /** Violations that were already reported. */
  private readonly said = new Set<string>();

  constructor(seed: number, shape: LogTopology, replicas?: PaxosBackend) {
    const options = {
      ...(replicas && { replicas }),
      seed,
      shape,
      recording: true,
      periodic: (timer: string) => PERIODIC_TIMER.test(timer),
    };
    super(options);

    this.checkers = new MergeCheckers(this);
    this.adds = new AddTracker(this.checkers);
    for (const id of shape.secondaries) this.letLie(id);
  }

  override config(self: NodeId): MergeConfig {
    return { ...super.config(self), ...this.knobs.get(self) };
  }

  /** A term's `backupquorum` overrides the one that an operator has set. */
  protected override recordTerm(id: NodeId, term: LogTerm): void {
    delete this.knobs.get(id)?.backupquorum;
    super.recordTerm(id, term);
  }

  /** New roles (a roster) already include the quorums that an operator has set, so the overrides are dropped. */
  override takeRoster(id: NodeId, roster: LogRoster): void {
    delete this.knobs.get(id)?.backupquorum;
    delete this.knobs.get(id)?.storagequorum;
    super.takeRoster(id, roster);
  }

  snapOf(id: NodeId): DiskSnapshot {
    return new DiskSnapshot(this.world.diskOf(id), id);
  }

  /** The nodes in the order of their roles: storage nodes, the primary, secondaries, frontends. */
  get nodesByRole(): readonly NodeId[] {
    const { storages, primary, secondaries, frontends } = this.shape;
    return [...new Set([...storages, primary, ...secondaries, ...frontends])];
  }

  get primary(): NodeId {
    return this.shape.primary;
  }

  /** What the node's wall clock says. */
  timeMs(id: NodeId): number {
    return this.world.epochMs + this.world.nowMs + this.world.node(id).clockSkewMs;
  }

  get signedSize(): number | null {
    return this.register()?.head?.size ?? null;
  }

  /** Starts all nodes, without running `log init`. */
  beginBare(): void {
    const { world } = this;
    world.trace.recording = false;
    this.startNodes();
    runFor(world, 0);
    world.addCheck(() => this.check());
    world.trace.recording = true;
  }

  /**
   * Starts all nodes, makes the first head, and signs and publishes `size` entries. None of this is
   * traced, and invariant checks start afterwards.
   */
  begin(size: number): void {
    const { world } = this;
    world.trace.recording = false;
    this.startNodes();
    this.init();
    while (this.nextEntry < size)
      this.add(
        this.shape.storages[0] as NodeId,
        this.generate(Math.min(GROW_COUNT, size - this.nextEntry)),
      );
    if (size > 0) for (const group of this.roundSteps) this.runSteps(group);
    if (this.signedSize !== size)
      throw new EngineError(
        "FAILED",
        `a world of size ${size} was asked for, ${this.signedSize} entries are signed`,
      );
    this.adds.forget();
    // The first verb may wipe a disk or change a quorum before any event has been checked.
    const wrong = this.checkers.check();
    invariant(wrong === null, `a new world keeps its invariants: ${wrong}`);
    world.addCheck(() => this.check());
    world.trace.recording = true;
  }

  /** Generates `count` entries, starting at number `from`, padded to `bytes`. */
  generate(count: number, from = this.nextEntry, bytes = 0): Uint8Array[] {
    this.nextEntry = Math.max(this.nextEntry, from + count);
    return Array.from({ length: count }, (_, i) => utf8(`entry ${from + i}`.padEnd(bytes, ".")));
  }

  /** Adds entries and runs until the client gets an answer or gives up. */
  add(
    storage: NodeId,
    entries: readonly Uint8Array[],
    waitMs = ADD_WAIT_MS,
  ): ClientCall<MergeReply> {
    const bundle = encodeBundle(entries);
    const call = this.world.request(storage, { kind: "add", bundle }, this.service);
    if (this.world.trace.recording) this.sentAdds.push({ hashes: leafHashes(bundle), call });
    listCall(this.world, "log add", call);
    this.adds.follow(call);
    runFor(this.world, waitMs, () => call.state !== "waiting");
    return call;
  }

  /** Changes settings of some nodes and restarts those that are up. */
  turn(ids: readonly NodeId[], knobs: MergeOverrides): void {
    for (const id of ids) this.knobs.set(id, { ...this.knobs.get(id), ...knobs });
    if (ids.includes(this.primary)) {
      if (knobs.backupquorum !== undefined) this.open.backupquorum = knobs.backupquorum;
      if (knobs.storagequorum !== undefined) this.open.storagequorum = knobs.storagequorum;
    }
    const up = ids.filter((id) => this.world.running(id, DAEMON) !== null);
    for (const id of up) this.world.crashNode(id);
    this.startNodes(up);
  }

  /** Reports each violation once. Rows damaged on purpose are left for the cores to find. */
  private check(): string | null {
    try {
      const wrong = this.adds.check() ?? this.checkers.check();
      if (wrong === null || this.said.has(wrong)) return null;
      this.said.add(wrong);
      return wrong;
    } catch (error) {
      if (error instanceof EngineError && error.code === "STORE_CORRUPT" && this.checkers.doubtful)
        return null;
      throw error;
    }
  }

  /** Wraps a secondary's daemon so that it lies while the node is in `liars`. */
  private letLie(id: NodeId): void {
    const make = this.world.node(id).services.get(this.service);
    if (make !== undefined) this.world.setService(id, this.service, () => this.liar(id, make()));
  }

  private liar(id: NodeId, core: DaemonCore): DaemonCore {
    const step: DaemonCore["step"] = (event, snap) => {
      const effects = core.step(event, snap);
      return this.liars.has(id)
        ? effects.map((effect) =>
            effect.kind === "answer" ? { ...effect, body: falsifyRoot(effect.body) } : effect,
          )
        : effects;
    };
    return { name: core.name, memory: core, step };
  }
}

/** Falsifies the root in a `backup.verified` answer. */
function falsifyRoot(body: MergeReply): MergeReply {
  if (!("kind" in body) || body.kind !== "backup.verified") return body;
  return { ...body, root: body.root.map((byte) => byte ^ 0xff) };
}
