/**
 * A running node's part in zones and capacities (docs/deployment.md). It has the cluster record its
 * `[node] zone`, and passes the cluster map on to the volumes and the log. The leader also records the
 * members' capacities.
 */
import { EngineError } from "../../base/errors.ts";
import { nodeId } from "../../base/ids.ts";
import { isMisweighted, placeOf, ZONE_FORM, ZONE_PATTERN } from "../../base/zones.ts";
import { promised } from "../../host/task.ts";
import { mustBe } from "../../kv/api/routes.ts";
import type { Finalizer } from "../../operations/finalize.ts";
import { allMembers, type ClusterMap, leavingOf, placesOf } from "../../paxos/cluster-map.ts";
import { isFinalized } from "../../paxos/finalized.ts";
import type { RequestOf } from "../../wire/messages.ts";
import type { NodeConfig } from "../config/config.ts";
import type { EventLog } from "../events/event-log.ts";
import type { LogHost } from "../log/log-host.ts";
import { ZoneFile } from "../log/zone-file.ts";
import type { Replica } from "../replica/replica.ts";
import type { S3Host } from "../s3/host.ts";
import type { Volumes } from "../volume/volumes.ts";
import { Chores } from "./chores.ts";

const LOOK_MS = 250;
const WEIGH_MS = 15_000;
/** A recorded capacity stays for this long after it has changed, as while a disk is exchanged. */
const REWEIGH_MS = 600_000;

type Change = RequestOf<"cluster.place">["changes"][number];
const KEEP = { zone: null, configured: null, capacityBytes: null };

export type ZoneParts = {
  readonly node: NodeConfig;
  readonly replica: Replica;
  readonly s3: S3Host;
  readonly log: LogHost;
  readonly volumes: Volumes;
  readonly finalizer: Finalizer;
  readonly events: EventLog;
};

export class Zones {
  private readonly parts: ZoneParts;
  private readonly others: ZoneFile;
  private readonly chores: Chores;
  private passedOn: ClusterMap | null = null;
  private misweightedSinceMs: number | null = null;

  constructor(parts: ZoneParts) {
    this.parts = parts;
    this.others = new ZoneFile(parts.node, parts.log);
    this.chores = new Chores(parts.events);
    this.passOn();
    this.chores.repeat(LOOK_MS, "zones not followed", async () => this.passOn());
    this.chores.repeat(LOOK_MS, "zones not passed to the signer", () => this.others.record());
    this.chores.repeat(LOOK_MS, "zone not recorded", () => this.tellOwn());
    this.chores.repeat(WEIGH_MS, "capacities not recorded", () => this.weigh());
  }

  /** An empty zone stands for none. Throws BAD_OPTION, UNKNOWN_NODE, NOT_READY. */
  async set(id: string, zone: string): Promise<void> {
    const { replica } = this.parts;
    if (zone !== "" && !ZONE_PATTERN.test(zone))
      throw new EngineError("BAD_OPTION", `invalid zone ${JSON.stringify(zone)}: use ${ZONE_FORM}`);
    const { members } = mustBe(await replica.ask({ kind: "cluster.read" }), "cluster.is");
    const isMember = members.some((each) => each.id === id);
    // A change that changes nothing must not end the way back.
    if (isMember && placeOf(placesOf(replica.map()), id).zone === zone) return;
    await this.place([{ ...KEEP, id: nodeId(id), zone }]);
  }

  close(): void {
    this.chores.close();
    this.others.close();
  }

  private passOn(): void {
    const map = this.parts.replica.map();
    const places = placesOf(map);
    if (map !== this.passedOn) this.parts.volumes.setLayout({ places, leaving: leavingOf(map) });
    this.passedOn = map;
    this.others.look(map);
  }

  private async tellOwn(): Promise<void> {
    const { node, replica, events } = this.parts;
    const { zone } = node;
    const id = node.self.name;
    if (zone === null || !replica.isMember() || !replica.hasQuorum()) return;
    if (placeOf(placesOf(replica.map()), id).configured === zone) return;
    await this.place([{ ...KEEP, id, zone, configured: zone }]);
    events.info("zone recorded", { zone });
  }

  /** Nobody has asked for this, so it waits until the cluster is finalized. */
  private async weigh(): Promise<void> {
    const { replica, s3, events } = this.parts;
    const sinceMs = this.misweightedSinceMs ?? performance.now();
    this.misweightedSinceMs = null;
    if (!replica.facts().isSettledLeader || !replica.chosen(isFinalized)) return;
    const { upgrader } = s3.openTable();
    const capacities = new Map<string, number>();
    const members = allMembers(replica.map());
    for (const { id } of members) {
      const bytes = await promised(upgrader.capacityOf(id));
      if (bytes === null) return;
      capacities.set(id, bytes);
    }
    const places = placesOf(replica.map());
    if (!isMisweighted(places, capacities)) return;
    this.misweightedSinceMs = sinceMs;
    const areKnown = members.every(({ id }) => placeOf(places, id).capacityBytes > 0);
    if (areKnown && performance.now() - sinceMs < REWEIGH_MS) return;
    await this.place(
      Array.from(capacities, ([id, capacityBytes]) => ({ ...KEEP, id, capacityBytes })),
    );
    events.info("capacities recorded", {
      bytes: [...capacities].map((each) => each.join("=")).join(),
    });
  }

  private async place(changes: readonly Change[]): Promise<void> {
    const { replica, finalizer } = this.parts;
    const readers = allMembers(replica.map()).map(({ id }) => id);
    const doubt = await promised(finalizer.doubtAboutAll(readers));
    if (doubt !== null)
      throw new EngineError(
        "NOT_READY",
        `zones need every node to run this release, but ${doubt}; their first use ends the way back to an earlier release`,
      );
    mustBe(await replica.ask({ kind: "cluster.place", readers, changes }), "cluster.is");
  }
}
