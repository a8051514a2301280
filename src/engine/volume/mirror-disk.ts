/**
 * The read-only export `NAME@MIRROR`: exactly what that mirror holds, stale or not.
 * It needs no owner, and neither fails over nor repairs. An unknown or damaged block is EIO.
 */
import type { NodeId } from "../base/ids.ts";
import { BLOCK_BYTES, HOLE, UNKNOWN, type VolumeMap } from "../wire/volume-messages.ts";
import type { Calls } from "./calls.ts";
import type { Disk } from "./disk.ts";
import { wasActivated } from "./map.ts";
import { copyBlocks } from "./runs.ts";

const CALL_MS = 10_000;

export function mirrorDisk(calls: Calls, mapNow: () => VolumeMap, node: NodeId): Disk {
  const unfenced = { volume: mapNow().id, link: 0 };
  return {
    read(range, target, at, done) {
      calls.ask(node, { kind: "volume.read", ...unfenced, ranges: [range] }, CALL_MS, (reply) => {
        if (reply.kind !== "volume.data") {
          target.fill(0, at, at + range.count * BLOCK_BYTES); // a volume has no files before its first use
          return done(wasActivated(mapNow()) ? "EIO" : null);
        }
        for (const run of reply.runs)
          copyBlocks(
            run,
            run.first,
            run.count,
            target,
            at + (run.first - range.first) * BLOCK_BYTES,
          );
        done(reply.runs.some(({ kind }) => kind === UNKNOWN) ? "EIO" : null);
      });
    },
    extents(range, done) {
      calls.ask(node, { kind: "volume.extents", ...unfenced, ...range }, CALL_MS, (reply) => {
        if (reply.kind === "volume.kinds") done(reply.extents);
        else done(wasActivated(mapNow()) ? null : [{ kind: HOLE, count: range.count }]);
      });
    },
    write({ done }) {
      done("EIO");
      return true;
    },
    flush: (done) => done(null),
    close() {},
  };
}
