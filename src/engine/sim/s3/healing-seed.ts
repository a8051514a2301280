/**
 * One random life of a cluster that codes its chunks. Its faults are slow ones: members are away, die for good
 * and are removed, disks fill up, and new members join. `health-checks.ts` has its invariants, besides
 *   S-room  a full cluster takes uploads within a minute of getting a member with an empty disk
 */
import { type NodeId, nodeId } from "../../base/ids.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { diskReserveOf } from "../../s3/chunks/storage/space.ts";
import { isReadableFrom } from "../../s3/metadata/layout.ts";
import { PAGE_BYTES } from "../host/base-files.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { assignZonesRequest } from "../seeds/zones.ts";
import { runFor } from "../world/steer.ts";
import { checkHealed, checkMargin, checkUndone } from "./health-checks.ts";
import { failureCodeOf, outcomeText } from "./replies.ts";
import { S3Sim } from "./simulation.ts";

const EVENTS_MAX = 20_000;
/** A shard takes a page or two, so that a disk with little room takes a few of them. */
const BLOCK_BYTES = 2_000;
const OBJECT_BYTES_MAX = 8 * BLOCK_BYTES;
const KEY_COUNT = 16;
const MACHINES_MAX = 8;
const GONE_MS = 4_000;
const READY_MS = 20_000;
/** Within this time every node has probed all others, and has repaired and converted what it can. */
const HEALED_MS = 90_000;
const ROOM_MS = 60_000;
const ZONINGS = ["xyzxyzxy", "xxxyyzzw", "xxyzwvyz"];

export function runHealingSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x4845_414c);
  const nodeCount = how.nodeCount ?? pickRandom(rng, [3, 4, 4, 5, 5, 5, 6, 6, 7]);
  const settings = { blockBytes: BLOCK_BYTES, goneAfterMs: GONE_MS };
  const sim = new S3Sim({ seed, nodeCount, settings, coding: { isStandardCoded: true } });
  const begin = (): SeedPart => new Life(sim, rng);
  return runSeed(sim.world, how, { seed, rng, events: EVENTS_MAX, driftMax: 50, begin });
}

class Life implements SeedPart {
  private readonly sim: S3Sim;
  private readonly rng: Prng;
  private readonly members: NodeId[];
  private readonly dead = new Set<NodeId>();
  private readonly zones: string | null;

  constructor(sim: S3Sim, rng: Prng) {
    this.sim = sim;
    this.rng = rng;
    this.members = [...sim.cluster.ids];
    this.zones = nextChance(rng, 0.3) ? pickRandom(rng, ZONINGS) : null;
    sim.cluster.begin();
    this.assignZones();
    for (let at = 0; at < KEY_COUNT; at++) this.put(`k${at}`);
  }

  act(): void {
    const { sim, rng } = this;
    const key = `k${nextBelow(rng, KEY_COUNT)}`;
    const actions = [
      () => this.put(key),
      () => this.put(key),
      () => sim.wait([sim.clients.remove(this.anyNode(), key)]),
      () => sim.wait([sim.clients.setClass(this.anyNode(), nextChance(rng, 0.5))]),
      () => this.stopOne(false),
      () => this.stopOne(true),
      () => this.startAbsent(),
      () => this.removeDead(),
      () => this.leaveRoom([this.anyNode()], pickRandom(rng, [0, 4, 12, null])),
      () => this.leaveRoom(this.members, pickRandom(rng, [6, 24, null])),
      () => (nextChance(rng, 0.7) ? this.fillAndGrow() : this.addMember()),
    ];
    pickRandom(rng, actions)();
    this.pass(nextBelow(rng, pickRandom(rng, [1_000, 10_000, 25_000])));
  }

  recover(): string | null {
    const { sim } = this;
    const { clients } = sim;
    this.startAbsent();
    const working = this.running();
    this.pass(READY_MS);
    this.awaitRight(() => checkUndone(sim, working));
    this.leaveRoom(this.members, null);
    this.awaitRight(() => checkHealed(sim, working));
    const gets = [...clients.histories.byKey.keys()].map((key) => clients.get(this.anyNode(), key));
    sim.wait(gets);
    const failed = gets.find((get) => ![null, "NOT_FOUND"].includes(failureCodeOf(get)));
    return failed === undefined ? null : `S-live ${failed.text}: ${outcomeText(failed)}`;
  }

  /** Lets time pass, and tests the margin before and after. */
  private pass(ms: number): void {
    const { sim } = this;
    const before = checkMargin(sim);
    runFor(sim.world, ms, () => sim.world.violations.length > 0);
    const fault = before ?? checkMargin(sim);
    if (fault !== null) throw new BrokenInvariant(fault);
  }

  private awaitRight(check: () => string | null, withinMs = HEALED_MS): void {
    const { world } = this.sim;
    const endMs = world.nowMs + withinMs;
    for (let fault = check(); fault !== null && world.violations.length === 0; fault = check()) {
      if (world.nowMs >= endMs) throw new BrokenInvariant(fault);
      this.pass(2_000);
    }
  }

  private running(): NodeId[] {
    return this.members.filter((id) => this.sim.cluster.nodeAt(id) !== null);
  }

  private anyNode(): NodeId {
    return pickRandom(this.rng, this.running());
  }

  private awaitGates(): void {
    const { cluster, world } = this.sim;
    runFor(world, READY_MS, () => this.running().every((id) => cluster.isGateOpen(id)));
  }

  /** Returns whether the upload was taken. */
  private put(key: string, size = BLOCK_BYTES + nextBelow(this.rng, OBJECT_BYTES_MAX)): boolean {
    const { sim, rng } = this;
    const put = sim.clients.put(this.anyNode(), key, size, { isReduced: nextChance(rng, 0.25) });
    sim.wait([put]);
    return outcomeText(put)?.startsWith("200") === true;
  }

  /** Stops a member that the voters can do without. One that dies takes no chunk's last files with it. */
  private stopOne(isForGood: boolean): void {
    const { world, checkers } = this.sim;
    const id = this.anyNode();
    if (2 * (this.running().length - 1) <= this.members.length) return;
    const isLeft = (node: NodeId): boolean =>
      node !== id && this.members.includes(node) && !this.dead.has(node);
    if (isForGood && checkers.chunks.every((chunk) => isReadableFrom(chunk, isLeft)))
      this.dead.add(id);
    world.crashNode(id);
    this.awaitGates();
  }

  private startAbsent(): void {
    for (const id of this.members)
      if (!this.dead.has(id) && this.sim.cluster.nodeAt(id) === null) this.sim.world.startNode(id);
    this.awaitGates();
  }

  private removeDead(): void {
    const id = this.members.find((each) => this.dead.has(each));
    if (id === undefined || this.members.length <= 3) return;
    this.change("remove", id);
    this.members.splice(this.members.indexOf(id), 1);
  }

  /** Returns whether a machine was left to add. */
  private addMember(): boolean {
    const { cluster, world } = this.sim;
    const { ids, paxos } = cluster;
    if (ids.length >= MACHINES_MAX) return false;
    this.startAbsent();
    const id = nodeId(String.fromCharCode("a".charCodeAt(0) + ids.length));
    paxos.addMachine(id, paxos.stateOf(cluster.newest())?.map.members ?? []);
    world.startNode(id);
    this.change("add", id);
    this.members.push(id);
    this.awaitGates();
    this.assignZones();
    return true;
  }

  private change(what: "add" | "remove", id: NodeId): void {
    const { cluster } = this.sim;
    const { ids, paxos } = cluster;
    const member = { id, rank: ids.indexOf(id), birth: paxos.birthOf(id) };
    this.awaitRight(() => {
      const members = cluster.nodeAt(cluster.newest())?.members() ?? [];
      if (members.includes(id) === (what === "add")) return null;
      paxos.request(cluster.leader() ?? this.anyNode(), {
        kind: "cluster.change",
        what,
        ...member,
      });
      return `S-live the members do not ${what} ${id}`;
    });
  }

  private assignZones(): void {
    const { cluster, world } = this.sim;
    const { zones, members } = this;
    if (zones === null) return;
    const request = assignZonesRequest(
      members,
      members.map((id) => zones[cluster.ids.indexOf(id)] ?? ""),
    );
    cluster.run(this.anyNode(), function* ({ deps }) {
      yield* deps.ask(request);
    });
    runFor(world, 1_000);
  }

  /** Leaves this many pages for chunks on the disks of these nodes, or with null frees them again. */
  private leaveRoom(ids: readonly NodeId[], pageCount: number | null): void {
    for (const id of ids) {
      const files = this.sim.world.filesOf(id, "chunks");
      files.leaveFree(
        pageCount === null ? null : diskReserveOf(files.space()) + pageCount * PAGE_BYTES,
      );
    }
  }

  private fillAndGrow(): void {
    const { sim } = this;
    this.startAbsent();
    if (this.running().length < this.members.length || this.zones !== null) return;
    this.leaveRoom(this.members, null);
    this.pass(READY_MS);
    for (let at = 0; at < KEY_COUNT; at++) this.put(`k${at}`, OBJECT_BYTES_MAX);
    this.pass(READY_MS);
    for (const id of this.members) sim.wait([sim.expire(id)]);
    sim.wait(this.members.map((id) => sim.collect(id)));
    this.leaveRoom(this.members, 0);
    if (!this.addMember()) return;
    const upload = (): string | null =>
      this.put("new", 2 * BLOCK_BYTES) ? null : "S-room a new member gives a full cluster no room";
    this.awaitRight(upload, ROOM_MS);
  }
}
