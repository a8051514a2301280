/**
 * What the stages of a daemon's start have opened.
 */

import type { NodeParts } from "../../operations/deps.ts";
import type { Finalizer } from "../../operations/finalize.ts";
import type { LogKindWatch } from "../../operations/log/kind-watch.ts";
import type { Traits } from "../../operations/members/traits.ts";
import type { Reservations } from "../../operations/reservations.ts";
import type { StopNotice } from "../../operations/stop-notice.ts";
import type { Zones } from "../../operations/zones.ts";
import type { EtcdHost } from "../kv/host.ts";
import type { Lanes } from "../lane/lanes.ts";
import type { LaneKind } from "../lane/protocol.ts";
import type { LaneReads } from "../lane/reads.ts";
import type { Listener } from "../link/listener.ts";
import type { LogHost } from "../log/log-host.ts";
import type { LogPort } from "../log/log-port.ts";
import type { ReceiptKeyFile } from "../log/receipt-key-file.ts";
import type { TermDriver } from "../log/term-driver.ts";
import type { Replica } from "../replica/replica.ts";
import type { SettingsService } from "../settings/service.ts";
import type { Disk } from "../store/disk.ts";
import type { Volumes } from "../volume/volumes.ts";
import type { DiskWatch } from "./disk-watch.ts";
import type { Scrubs } from "./scrubs.ts";

/** The worker threads, by their duty. */
export type OpenLanes = Readonly<Record<LaneKind, Lanes>>;

/** The node's copies of the store and the log. It has not yet opened its peer port. */
export type OpenMember = {
  readonly disk: Disk;
  readonly lanes: OpenLanes;
  readonly diskWatch: DiskWatch;
  readonly log: LogHost;
  readonly receiptKeys: ReceiptKeyFile;
  readonly replica: Replica;
  readonly laneReads: LaneReads;
  readonly nodeParts: NodeParts;
  readonly traits: Traits;
};

/** The services on top of those copies, and the jobs that keep them in order. */
export type OpenServices = {
  /** The ports that were actually bound. */
  readonly ports: Readonly<Record<"peer" | "admin" | "log", number>>;
  readonly listener: Listener;
  readonly etcd: EtcdHost;
  readonly finalizer: Finalizer;
  readonly settings: SettingsService;
  readonly volumes: Volumes;
  readonly zones: Zones;
  readonly reservations: Reservations;
  readonly stopNotice: StopNotice;
  readonly logPort: LogPort;
  readonly logKinds: LogKindWatch;
  readonly scrubs: Scrubs;
  readonly terms: TermDriver;
};
