/**
 * The read-only export `NAME@MIRROR`: exactly what that mirror holds, stale or not.
 * It needs no owner, and neither fails over nor repairs. An unknown or damaged block is EIO.
 */
import type { NodeId } from "../base/ids.ts";
import { type Task, TaskScope } from "../host/task.ts";
import { DATA, HOLE, type VolumeMap } from "../wire/volume-messages.ts";
import type { Disk } from "./disk.ts";
import { type LayerPiece, locate, mirrorRangeOf, NO_ENTRIES } from "./layers/locate.ts";
import { blockStatusOf, copyRuns, readPieces } from "./layers/pieces.ts";
import { readMirrorTree } from "./layers/record.ts";
import type { SnapshotReader } from "./layers/snapshot-disk.ts";
import { headChain, SINGLE_LAYER, treeOf } from "./layers/tree.ts";
import { wasActivated } from "./map.ts";
import { PAGE_BLOCKS } from "./mirror/table-page.ts";
import { entryWordsOf } from "./owner/spans.ts";
import type { BlockRange, Extent } from "./runs.ts";

const CALL_MS = 10_000;
const TRIES_MAX = 32;

export function mirrorDisk(node: SnapshotReader, mapNow: () => VolumeMap, mirror: NodeId): Disk {
  const { calls } = node;
  const unfenced = { volume: mapNow().id, link: 0 };
  const { origin } = treeOf(mapNow());
  const tasks = new TaskScope();

  function* entries(range: BlockRange): Task<Uint32Array | null> {
    const call = { kind: "volume.sums", ...unfenced, ...range, isDeep: false } as const;
    const reply = yield* calls.reply(mirror, call, CALL_MS);
    if (reply.kind === "volume.entries") return entryWordsOf(reply.entries);
    return wasActivated(mapNow()) ? null : NO_ENTRIES; // a volume has no files before its first use
  }

  /** Runs `use` on the layers that hold a range, and repeats it if blocks have moved between layers meanwhile. */
  function* steadily<T>(range: BlockRange, use: (pieces: LayerPiece[]) => Task<T>): Task<T | null> {
    function* look(): Task<LayerPiece[] | null> {
      const map = mapNow();
      const found = wasActivated(map)
        ? yield* readMirrorTree(calls, mirror, 0, map)
        : { tree: SINGLE_LAYER };
      return found && (yield* locate(headChain(found.tree), range, entries));
    }
    let pieces = yield* look();
    for (let tries = 0; pieces !== null && tries < TRIES_MAX; tries++) {
      const result = yield* use(pieces);
      const before = JSON.stringify(pieces);
      pieces = yield* look();
      if (JSON.stringify(pieces) === before) return result;
    }
    return null;
  }

  function* read(range: BlockRange, target: Uint8Array, at: number): Task<boolean | null> {
    function* readPiece(piece: LayerPiece, to: number): Task<boolean> {
      const call = { kind: "volume.read", ...unfenced, ranges: [mirrorRangeOf(piece)] } as const;
      const reply = yield* calls.reply(mirror, call, CALL_MS);
      return reply.kind === "volume.data" && copyRuns(reply.runs, mirrorRangeOf(piece), target, to);
    }
    if (mapNow().tree === undefined && wasActivated(mapNow()))
      return yield* readPiece({ ...range, layer: headChain(SINGLE_LAYER)[0], kind: DATA }, at);
    return yield* steadily(range, (pieces) =>
      readPieces(node, origin, pieces, { target, at, readPiece }),
    );
  }

  function* extents({ first, count }: BlockRange): Task<readonly Extent[] | null> {
    if (mapNow().tree !== undefined) {
      const range = { first, count: Math.min(count, PAGE_BLOCKS) };
      return yield* steadily(range, (pieces) => blockStatusOf(node, origin, pieces));
    }
    const call = { kind: "volume.extents", ...unfenced, first, count } as const;
    const reply = yield* calls.reply(mirror, call, CALL_MS);
    if (reply.kind === "volume.kinds") return reply.extents;
    return wasActivated(mapNow()) ? null : [{ kind: HOLE, count }];
  }

  return {
    read: (range, target, at, done) =>
      tasks.run(read(range, target, at), (isRead) => done(isRead ? null : "EIO")),
    extents: (range, done) => tasks.run(extents(range), done),
    write({ done }) {
      done("EIO");
      return true;
    },
    flush: (done) => done(null),
    close() {},
  };
}
