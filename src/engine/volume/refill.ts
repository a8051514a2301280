/**
 * Repairs a mirror that has found some of its files missing (docs/design/volumes.md). Its node asks the
 * owner to verify and repair the whole volume. The mirror stays clean, because its other blocks may
 * be the only good copies, and a missing block fails its checksum.
 */
import type { NodeId } from "../base/ids.ts";
import { sleep } from "../host/host.ts";
import type { Task } from "../host/task.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import type { VolumeCalls } from "./calls.ts";
import type { VolumeHost } from "./host.ts";
import type { Mirror } from "./mirror/mirror.ts";
import type { RegionComparison } from "./owner/verify.ts";

const REGION_MS = 60_000;
const RETRY_MS = 2_000;

type RefillNode = {
  readonly host: VolumeHost;
  readonly calls: VolumeCalls;
  mapOf(volume: number): VolumeMap | undefined;
};
type Region = RegionComparison & { readonly end: number; readonly mirrors: readonly string[] };

/** Repairs the mirror. It ends early if the mirror is closed, or no longer belongs to the volume. */
export function* refill(node: RefillNode, mirror: Mirror): Task {
  const { host } = node;
  const total = { repaired: 0, lost: 0 };
  for (let first = 0, end = 1; first < end;) {
    const map = node.mapOf(mirror.volume.id);
    if (mirror.open === null || !map?.mirrors.some((each) => each.node === host.self)) return;
    const region = yield* repairRegion(node, map, first);
    if (region === null) {
      yield* sleep(host, RETRY_MS, "refill");
      continue;
    }
    total.repaired += region.repaired;
    total.lost += region.lost;
    first = region.next;
    end = region.end;
  }
  mirror.lacksFiles = false;
  host.mark("volume.refilled", {
    volume: mirror.volume.name,
    detail: `${total.repaired} blocks were repaired, and ${total.lost} have no good copy`,
  });
}

/** Repairs one region, or returns null if it must be retried: a mirror that is down may have the lost blocks. */
function* repairRegion(
  { host, calls }: RefillNode,
  map: VolumeMap,
  first: number,
): Task<Region | null> {
  const json = JSON.stringify({
    kind: "compare",
    mirrors: null,
    first,
    isDeep: true,
    repairs: true,
  });
  const call = { kind: "volume.command", volume: map.id, json } as const;
  const reply = yield* calls.reply(map.owner as NodeId, call, REGION_MS);
  if (reply.kind !== "volume.result") return null;
  const { value } = JSON.parse(reply.json) as { value?: Region }; // trusted: a member sent it
  if (value === undefined || !value.mirrors.includes(host.self)) return null;
  return value.lost > 0 && value.mirrors.length < map.mirrors.length ? null : value;
}
