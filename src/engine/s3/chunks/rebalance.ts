/**
 * Chunks follow the members. A node takes over the existing chunks that the rendezvous order gives
 * it, at a limited rate, and `node remove` asks what still depends on a member. A chunk moves as a
 * repair copies it: the new copy is durable before it is listed in the place of an old one.
 */
import type { NodeId } from "../../base/ids.ts";
import { placeOf, zoneCount } from "../../base/zones.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { COPY_COUNT, chunkRow, keyParts, prefixes } from "../metadata/schema.ts";
import type { Placement } from "./placement.ts";
import { type S3Ports, scanPages } from "./ports.ts";
import { emptyRepair, type Repairer } from "./repair.ts";
import type { ChunkStore } from "./store.ts";

/** Each move is a commit and several fsyncs, so a smaller chunk counts as this much. */
const MOVE_BYTES_MIN = 64 * 1_024;

type Parts = {
  readonly ports: S3Ports;
  readonly placement: Placement;
  readonly repairer: Repairer;
  readonly store: ChunkStore;
};

/** One pass over all chunks. Returns false if some that belong here are still elsewhere. */
export function* rebalance({ ports, placement, repairer, store }: Parts): Task<boolean> {
  const report = emptyRepair();
  let isComplete = true;
  yield* scanPages(ports, prefixes.chunk, function* (page) {
    for (const { key, value } of page) {
      const [id, { holders, size }] = [keyParts.chunk(key), chunkRow.decode(value)];
      if (holders.includes(ports.self) || !placement.homes(id).includes(ports.self)) continue;
      if (holders.length < COPY_COUNT) continue; // repair adds those copies, at full speed
      if (!placement.isSettled || !store.isRoomy) {
        isComplete = false;
        continue;
      }
      if (!(yield* repairer.takeOver(id, report))) isComplete = false;
      const seconds = Math.max(size, MOVE_BYTES_MIN) / ports.settings.rebalanceBytesPerSecond;
      yield* sleep(ports, Math.ceil(1_000 * seconds), "rebalance");
    }
  });
  return isComplete;
}

/** What a pass over the chunk rows finds in a cluster with zones. */
export type ZoneSurvey = {
  /** By zone, the chunks that have no copy on a store that answers outside it. */
  readonly confined: Map<string, number>;
  /** Whether some chunk that belongs here lies in fewer zones than it could. */
  isWanted: boolean;
};

export function* surveyZones({
  ports,
  placement,
}: Pick<Parts, "ports" | "placement">): Task<ZoneSurvey> {
  const survey: ZoneSurvey = { confined: new Map(), isWanted: false };
  yield* scanPages(ports, prefixes.chunk, function* (page) {
    const places = ports.places();
    const up = ports.members().filter((node) => !placement.isDown(node));
    const widest = Math.min(COPY_COUNT, zoneCount(places, placement.staying()));
    for (const { key, value } of page) {
      const { holders } = chunkRow.decode(value);
      if (zoneCount(places, holders) < widest && !holders.includes(ports.self))
        survey.isWanted ||= placement.homes(keyParts.chunk(key)).includes(ports.self);
      const readable = holders.filter((node) => up.includes(node));
      const { zone } = placeOf(places, readable[0] ?? "");
      if (zone !== "" && zoneCount(places, readable) === 1)
        survey.confined.set(zone, (survey.confined.get(zone) ?? 0) + 1);
    }
  });
  return survey;
}

/** The chunks that are listed on one node. */
export type Census = {
  chunks: number;
  bytes: number;
  /** Those that would have too few copies without it, and their size. */
  short: number;
  shortBytes: number;
  /** Those with no copy on another member that answers, and their size. */
  last: number;
  lastBytes: number;
};

export const emptyCensus = (): Census => ({
  chunks: 0,
  bytes: 0,
  short: 0,
  shortBytes: 0,
  last: 0,
  lastBytes: 0,
});

export function* takeCensus(
  { ports, placement }: Pick<Parts, "ports" | "placement">,
  node: NodeId,
  census: Census,
): Task<void> {
  const others = ports.members().filter((each) => each !== node);
  const staying = placement.staying().filter((each) => each !== node);
  const wanted = Math.min(COPY_COUNT, staying.length);
  yield* scanPages(ports, prefixes.chunk, function* (page) {
    for (const { value } of page) {
      const { holders, size } = chunkRow.decode(value);
      if (!holders.includes(node)) continue;
      census.chunks++;
      census.bytes += size;
      if (holders.filter((each) => staying.includes(each)).length < wanted) {
        census.short++;
        census.shortBytes += size;
      }
      if (!holders.some((each) => others.includes(each) && !placement.isDown(each))) {
        census.last++;
        census.lastBytes += size;
      }
    }
  });
}
