/** The volume routes over volumes in memory, with the cluster's own rules for assignments. */
import { EngineError } from "../../src/engine/base/errors.ts";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { originOf } from "../../src/engine/csi/ownership.ts";
import { connectionIdOf } from "../../src/engine/sim/volume/attached.ts";
import {
  asFormatted,
  claimStatus,
  mayDelete,
  newClaim,
  withAssignment,
  withClaim,
} from "../../src/engine/volume/assignment/rules.ts";
import { withSchedule } from "../../src/engine/volume/layers/schedule.ts";
import { newMap } from "../../src/engine/volume/map.ts";
import { NO_STAMP } from "../../src/engine/volume/stamp.ts";
import type { VolumeMap } from "../../src/engine/wire/volume-messages.ts";

// biome-ignore lint/suspicious/noExplicitAny: requests and answers of every route pass through here
export type Json = Record<string, any>;
/** What a volume holds. `fileSystemBytes` is 0 if it has no file system. */
export type Content = { fileSystemBytes: number; data: string[] };
type Snapshot = { content: Content; sizeBytes: number; isNew: boolean; isScheduled?: boolean };
export type FakeVolume = {
  map: VolumeMap;
  content: Content;
  readonly snapshots: Map<string, Snapshot>;
  /** The snapshot that a clone still reads, and the calls that flattening it takes. */
  parent: { readonly snapshot: Snapshot; calls: number } | null;
};

const MEMBERS = ["a", "b", "c"] as NodeId[];

export class FakeCluster {
  readonly volumes = new Map<string, FakeVolume>();
  volumesMax = 256;
  /** Whether the mirrors have room for the copy that flattens a clone. */
  hasRoom = true;
  state = "ok";
  /** The newest mark of each Kubernetes. */
  readonly siteMarks = new Map<string, string>();
  /** For each machine, the attachments that are connected to a volume. */
  readonly connected = new Set<(volume: string) => string[]>();

  volume(name: string): FakeVolume {
    const found = this.volumes.get(name);
    if (found === undefined) throw new EngineError("NOT_FOUND", `no volume named ${name}`);
    return found;
  }

  status(name: string): Json {
    const { map, snapshots, parent } = this.volume(name);
    const clients = [...this.connected].flatMap((attachments) =>
      attachments(name).map((each) => ({ id: connectionIdOf(each, 1) })),
    );
    const snapshotCount = [...snapshots.values()].filter((each) => !each.isScheduled).length;
    const counts = { sizeBytes: map.sizeBytes, snapshotCount };
    const origin = parent && "a snapshot";
    const { site } = originOf(claimStatus(map));
    const siteMark = site === null ? undefined : (this.siteMarks.get(site) ?? "");
    return { name, ...counts, origin, state: this.state, clients, ...claimStatus(map), siteMark };
  }

  answer(route: string, { name, snapshot, body, query }: Json): Json {
    if (route === "GET /volumes")
      return { volumes: [...this.volumes.keys()].map((each) => this.status(each)) };
    if (route === "POST /volumes") return this.create(body, { fileSystemBytes: 0, data: [] }, null);
    if (route === "POST /csi/site-mark") {
      const status = this.status(body.name);
      if (body.mark > status["siteMark"]) this.siteMarks.set(originOf(status).site!, body.mark);
      return {};
    }
    const volume = this.volume(name);
    const { map, snapshots } = volume;
    switch (route.replace("/volumes/:name", "")) {
      case "GET ":
        return this.status(name);
      case "DELETE ":
        if (!mayDelete(map, query.expected ?? null)) throw new EngineError("VOLUME_ASSIGNED", name);
        if (this.status(name)["snapshotCount"] > 0)
          throw new EngineError("VOLUME_CONFLICT", "it has snapshots");
        return { deleted: this.volumes.delete(name) };
      case "POST /assign":
        volume.map = withAssignment(map, body, NO_STAMP);
        return { ...this.status(name), isCommitted: true };
      case "POST /set":
        volume.map = withClaim(map, body);
        return this.status(name);
      case "POST /formatted":
        volume.map = asFormatted(map, body.attachment);
        return this.status(name);
      case "POST /resize":
        if (body.sizeBytes < map.sizeBytes) throw new EngineError("VOLUME_CONFLICT", "it shrinks");
        volume.map = { ...map, sizeBytes: body.sizeBytes };
        return this.status(name);
      case "POST /flatten":
        if (volume.parent !== null && !this.hasRoom)
          throw new EngineError("VOLUME_FULL", "no room");
        if (volume.parent !== null && --volume.parent.calls === 0) volume.parent = null;
        return { isFlat: volume.parent === null };
      case "GET /snapshots":
        return { snapshots: [...snapshots].map(([each, kept]) => snapshotAnswer(each, kept)) };
      case "POST /snapshots": {
        if (snapshots.has(body.name)) throw new EngineError("VOLUME_EXISTS", body.name);
        const content = structuredClone(volume.content);
        const taken = { content, sizeBytes: map.sizeBytes, isNew: claimStatus(map).isNew };
        snapshots.set(body.name, taken);
        return snapshotAnswer(body.name, taken);
      }
    }
    const kept = snapshots.get(snapshot);
    if (kept === undefined) throw new EngineError("NOT_FOUND", `no snapshot named ${snapshot}`);
    if (route.endsWith("/clone")) {
      const { content, ...rest } = kept;
      return this.create({ ...body, ...rest }, structuredClone(content), kept);
    }
    if ([...this.volumes.values()].some(({ parent }) => parent?.snapshot === kept))
      throw new EngineError("VOLUME_CONFLICT", "it has clones");
    return { deleted: snapshots.delete(snapshot) };
  }

  private create(draft: Json, content: Content, snapshot: Snapshot | null): Json {
    const { name, sizeBytes } = draft;
    if (this.volumes.has(name)) throw new EngineError("VOLUME_EXISTS", name);
    if (this.volumes.size >= this.volumesMax)
      throw new EngineError("NOT_ALLOWED", `a cluster can have at most ${this.volumesMax} volumes`);
    const first = newMap(1, { ...draft, name, sizeBytes }, MEMBERS);
    const map = { ...withSchedule(first, draft["snapshotSchedule"]), claim: newClaim(draft) };
    const parent = snapshot && { snapshot, calls: 2 };
    this.volumes.set(name, { map, content, snapshots: new Map(), parent });
    return this.status(name);
  }
}

const snapshotAnswer = (name: string, { sizeBytes, isScheduled }: Snapshot): Json => ({
  name,
  isScheduled,
  sizeBytes,
  takenAt: "2027-01-01T00:00:00.250Z",
});
