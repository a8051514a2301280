/**
 * Repeats a running node's work for zones and capacities (docs/deployment.md), and passes the cluster map
 * on to the volumes and the log.
 */

import type { NodeConfig } from "../../config/config.ts";
import { toPromise } from "../../host/task.ts";
import type { Zones } from "../../operations/zones.ts";
import { type ClusterMap, leavingMembers, placesOf } from "../../paxos/cluster/cluster-map.ts";
import type { EventLog } from "../events/event-log.ts";
import type { LogHost } from "../log/log-host.ts";
import { ZoneFile } from "../log/zone-file.ts";
import type { Replica } from "../replica/replica.ts";
import type { Volumes } from "../volume/volumes.ts";
import { PeriodicJobs } from "./chores.ts";

const LOOK_MS = 250;
const WEIGH_MS = 15_000;

export type ZoneChoreParts = {
  readonly node: NodeConfig;
  /** The configured zone. An empty string means no zone, and null keeps the member's current zone. */
  readonly zone: string | null;
  readonly zones: Zones;
  readonly replica: Replica;
  readonly log: LogHost;
  readonly volumes: Volumes;
  readonly events: EventLog;
};

/** Starts the periodic jobs for zones and capacities. Returns a function that stops them. */
export function startZoneChores(parts: ZoneChoreParts): () => void {
  const { node, zone, zones, replica, log, volumes, events } = parts;
  const others = new ZoneFile(node, log);
  const chores = new PeriodicJobs(events);
  let passedOn: { readonly map: ClusterMap; readonly isTrial: boolean } | null = null;
  const passOn = (): void => {
    const map = replica.map();
    const { isTrial } = node;
    if (map !== passedOn?.map || isTrial !== passedOn.isTrial)
      volumes.setLayout({ places: placesOf(map), leaving: leavingMembers(map), isTrial });
    passedOn = { map, isTrial };
    others.look(map);
  };
  passOn();
  chores.repeat(LOOK_MS, "zones not followed", async () => passOn());
  chores.repeat(LOOK_MS, "zones not passed to the signer", () => others.record());
  chores.repeat(LOOK_MS, "zone not recorded", () => toPromise(zones.recordOwn(zone)));
  chores.repeat(WEIGH_MS, "capacities not recorded", () => toPromise(zones.weigh()));
  return () => {
    chores.close();
    others.close();
  };
}
