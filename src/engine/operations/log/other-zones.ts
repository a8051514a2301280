/**
 * Which members of other zones the log waits for (docs/design/log.md). The storage role waits for those
 * that answer. The signer also leaves out those that verify nothing. Without zones, nothing is sent.
 */
import type { NodeId } from "../../base/ids.ts";
import { hasZones, zoneOf } from "../../base/zones.ts";
import type { LogStatus } from "../../log/api/status.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { StalledSecondaries } from "../../log/merge/publish/laggards.ts";
import { allMembers, type ClusterMap, placesOf } from "../../paxos/cluster/cluster-map.ts";
import type { MemberProbe } from "./member-probe.ts";

export type ZoneDeps = {
  config(): MergeConfig;
  monotonicMs(): number;
  readonly probe: MemberProbe;
  /** The log's status, or null while the log cannot be read. */
  status(): LogStatus | null;
};

export class RemoteZoneWatch {
  /** The members in other zones that responded at the last check. */
  answering: readonly NodeId[] = [];
  private readonly deps: ZoneDeps;
  private readonly laggards = new StalledSecondaries();
  private wereSilent: readonly NodeId[] = [];

  constructor(deps: ZoneDeps) {
    this.deps = deps;
  }

  /** Updates which members of other zones respond. A node calls this several times a second. */
  look(map: ClusterMap): void {
    const { probe, monotonicMs } = this.deps;
    const config = this.deps.config();
    const places = placesOf(map);
    const own = zoneOf(places, config.self);
    const members = hasZones(places) ? allMembers(map).map(({ id }) => id) : [];
    const far = members.filter((id) => zoneOf(places, id) !== own);
    const silent = far.filter((id) => probe.isSilent(config, id, monotonicMs()));
    // A member must be silent in two checks, since replies are still unread right after a pause of this
    // process.
    this.answering = far.filter((id) => !silent.includes(id) || !this.wereSilent.includes(id));
    this.wereSilent = silent;
  }

  /** Returns the members in other zones of which one must verify entries before they are signed. */
  awaitedBySigner(): readonly NodeId[] {
    const { answering, deps } = this;
    const { self, primary } = deps.config();
    const status = answering.length > 0 && self === primary ? deps.status()?.merge : undefined;
    const positions = status?.positions ?? {};
    const lagging = this.laggards.among(positions, status?.currentSize ?? 0, deps.monotonicMs());
    return answering.filter((id) => !lagging.includes(id));
  }
}
