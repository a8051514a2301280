/**
 * Decides whether a node has the room to give coded chunks a second form (docs/design/erasure.md). That may
 * triple what they take, so it must neither fill the disks for a weekend's outage, nor in the middle of a recovery.
 */
import { codingTotalsIn } from "../../metadata/chunk-table.ts";
import { shardCountOf } from "../../metadata/codes.ts";
import { type Form, nodesOf, wantedForm } from "../../metadata/layout.ts";
import { type Chunk, rowKeys } from "../../metadata/schema.ts";
import type { S3Deps } from "../deps.ts";
import type { Placement } from "../placement.ts";
import type { ChunkStore } from "../storage/store.ts";

/** No file is freed until a recovery is released, so the way back to the code needs as much room again. */
const RECOVERY_ROOM_FACTOR = 2;

type Parts = {
  readonly deps: S3Deps;
  readonly placement: Placement;
  readonly store: ChunkStore;
};

export class WideningGate {
  private readonly parts: Parts;
  /** The last file for which there was no room. It stands for all others. */
  private declined: { readonly chunk: Chunk; readonly form: Form } | null = null;

  constructor(parts: Parts) {
    this.parts = parts;
  }

  /** Whether this node may build a file of `form` for a chunk that another code protects. */
  allows(chunk: Chunk, form: Form): boolean {
    const isAllowed = this.hasRoom(chunk, form);
    if (!isAllowed) this.declined = { chunk, form };
    return isAllowed;
  }

  /** Returns true, once, when there is room for what was declined. */
  takeReopened(): boolean {
    const { declined } = this;
    if (declined === null || !this.hasRoom(declined.chunk, declined.form)) return false;
    this.declined = null;
    return true;
  }

  hasRoom(chunk: Chunk, form: Form): boolean {
    const { deps, placement, store } = this.parts;
    const members = deps.members();
    const workingCount = Math.max(1, members.filter((node) => placement.counts(node)).length);
    const factor = form === null ? placement.copyCount : shardCountOf(form) / form.dataCount;
    const share = Math.min(1, factor / workingCount);
    const { codes } = deps.read(codingTotalsIn);
    const sumOf = (partOf: (dataCount: number) => number): number =>
      codes.reduce((sum, { bytes, dataCount }) => sum + bytes * partOf(dataCount), 0);
    const room = store.room();
    const awaitsMembers =
      nodesOf(chunk).some((node) => !members.includes(node)) &&
      deps.read((rows) => rows.has(rowKeys.gcHold()));
    if (awaitsMembers) return room.bytes >= RECOVERY_ROOM_FACTOR * sumOf(() => share);
    if (!room.isShort || form === wantedForm(placement.rules(), chunk)) return true;
    // A node that is short of space gets the space of its old shards back.
    return room.bytes >= sumOf((dataCount) => share - 1 / dataCount);
  }
}
