/**
 * The store in a rehearsal: a new key for each write, and the versions that were chosen before.
 */

import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { type View, viewAt } from "../../paxos/services/view.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { versionsIn } from "../../store/versions.ts";
import { kvPutRequest } from "../paxos/clients.ts";
import { type StoreAtRest, storeAtRest } from "../paxos/store-at-rest.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import type { ScriptedPaxos } from "../sync/scripted.ts";
import type { PollWrite, ProbeFindings, ServiceProbe } from "./client.ts";

/** The stores that may still decide what the cluster holds, newest first. With a leader, only its own does. */
export function authoritativeStores(paxos: PaxosCluster): StoreAtRest[] {
  for (const id of paxos.nodeIds) {
    const state = paxos.stateOf(id);
    if (state === null || !paxos.isSettledAt(id)) continue;
    return [{ version: state.last, view: viewAt({ state, snap: paxos.snapOf(id) }, state.last) }];
  }
  return paxos.nodeIds
    .filter((id) => !paxos.isCopying(id))
    .map((id) => storeAtRest(paxos.snapOf(id)))
    .sort((a, b) => b.version - a.version);
}

export class KvProbe implements ServiceProbe {
  readonly service = "kv";
  private readonly paxos: ScriptedPaxos;
  private readonly acknowledged: string[] = [];
  private writeCount = 0;
  private chosenVersion = 0;
  private lostVersionCount = 0;

  constructor(paxos: ScriptedPaxos) {
    this.paxos = paxos;
  }

  nodes(): readonly NodeId[] {
    return this.paxos.nodeIds;
  }

  write(via: NodeId): PollWrite {
    const { clients } = this.paxos;
    const key = `rehearsal/${this.paxos.world.nowMs}.${++this.writeCount}`;
    const call = clients.ask(via, kvPutRequest(key, clients.nextValue()));
    return () => {
      if (call.state === "waiting") return "waiting";
      if (call.body?.kind !== "kv.written") return "failed";
      this.acknowledged.push(key);
      return "acknowledged";
    };
  }

  /** Records when the last copy of a chosen version is lost, since a recovery hides that by skipping versions. */
  watchVersions(): void {
    const { paxos } = this;
    const heldVersion = authoritativeStores(paxos)[0]?.version ?? 0;
    this.lostVersionCount = Math.max(this.lostVersionCount, this.chosenVersion - heldVersion);
    for (const id of paxos.nodeIds) {
      if (paxos.isCopying(id)) continue;
      const last = paxos.stateOf(id)?.last ?? versionsIn(paxos.snapOf(id)).last;
      this.chosenVersion = Math.max(this.chosenVersion, last);
    }
  }

  check(): ProbeFindings {
    const { service, acknowledged, lostVersionCount } = this;
    const views = authoritativeStores(this.paxos).map(({ view }) => view);
    const has = (view: View, key: string): boolean =>
      view.get(replicatedKeys.kv(utf8(key))) !== null;
    const lostKeys = acknowledged.filter((key) => !views.some((view) => has(view, key)));
    const losses = [
      { noun: "acknowledged key", count: lostKeys.length, why: "no store has them" },
      { noun: "version", count: lostVersionCount, why: "every disk that had them is gone" },
    ];
    return { losses: losses.map((loss) => ({ service, ...loss })), unchecked: [] };
  }
}
