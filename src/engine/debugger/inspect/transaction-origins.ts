/**
 * Follows a replay, and notes which client's request each transaction of a volume comes from. A request
 * is known by the event at which it was made.
 */
import type { AnyWorld } from "../../sim/world/any-world.ts";
import type { OpenRequest } from "../../sim/world/requests.ts";
import { ClientSession } from "../../volume/owner/clients/client-session.ts";
import type { OwnerState } from "../../volume/owner/state.ts";
import { type Stamp, stampText } from "../../volume/stamp.ts";
import { AREA_BLOCKS } from "../../wire/volume-layers.ts";
import { ownersOf } from "./memory.ts";
import { RecentMap } from "./recent-map.ts";

export class TransactionOrigins {
  private readonly world: AnyWorld;
  /** The requests, by the volume's ID and the transaction's. */
  private readonly requests = new RecentMap<string, number>();
  /** The writes that were open before this step and are no transaction yet, oldest first. */
  private waiting: readonly OpenRequest[] = [];
  private readonly admitted = new WeakSet<OpenRequest>();
  /** Each gateway's newest write of each range. It sends that again after a takeover. */
  private readonly newest = new RecentMap<string, number>();
  private readonly seenUpTo = new WeakMap<OwnerState, number>();

  constructor(world: AnyWorld) {
    this.world = world;
  }

  /** Notes the transactions that the last step has admitted. */
  update(): void {
    for (const { core } of this.world.live())
      for (const { state } of ownersOf(core)) this.noteAdmitted(state);
    this.waiting = this.world.trace.requests
      .list()
      .filter((request) => request.blocks !== undefined && !this.admitted.has(request));
  }

  requestOf(volume: number, stamp: Stamp): number | undefined {
    return this.requests.get(`${volume}/${stampText(stamp)}`);
  }

  /** A client's writes are admitted in the order in which it has sent them. */
  private noteAdmitted(owner: OwnerState): void {
    const { window, map } = owner;
    const seen = Math.max(this.seenUpTo.get(owner) ?? 0, window.released);
    for (let seq = seen + 1; seq <= window.newest; seq++) {
      const { run, share } = window.at(seq);
      if (!(share.client instanceof ClientSession)) continue;
      const { node, host } = share.client;
      const blocks = { volume: map.id, host, first: run.first % AREA_BLOCKS, count: run.count };
      const range = `${map.id}/${node}/${blocks.first}/${blocks.count}`;
      const open = this.waiting.find(
        (each) =>
          each.node === node && Bun.deepEquals(each.blocks, blocks) && !this.admitted.has(each),
      );
      if (open !== undefined) {
        this.admitted.add(open);
        this.newest.set(range, open.event);
      }
      const request = this.newest.get(range);
      if (request !== undefined) this.requests.set(`${map.id}/${stampText(run)}`, request);
    }
    this.seenUpTo.set(owner, window.newest);
  }
}
