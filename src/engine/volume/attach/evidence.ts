/**
 * The evidence that `cairn volume attach` leaves for its successor, which takes over its block device
 * (docs/design/volume-clients.md). Each part is stored before the step that it covers: a write before a
 * node gets it, an answer before the kernel gets it, and a generation before it is dialled. Hot path.
 */
import { BLOCK_BYTES, DATA } from "../../wire/volume-messages.ts";
import type { Write } from "../disk.ts";
import { contentHashOf, dataOffset } from "../runs.ts";
import type { Stamp } from "../stamp.ts";
import type { Connection, WriteOperation } from "./connection.ts";
import type { ExportOffer } from "./finder.ts";
import type { Lineage } from "./lineage.ts";
import type { TrackedRequest } from "./requests.ts";
import type { BlockSample } from "./samples.ts";

/** The unit in which the kernel writes. */
export const DEVICE_SECTOR_BYTES = 512;

/** A write to the sectors `[from, to)` that no flush has covered. A later write has a higher `id`. */
export type RecordedWrite = {
  readonly id: number;
  readonly from: number;
  readonly to: number;
  /** The hash of each sector, or null for a trim, which is answered only once it is flushed. */
  readonly hashes: readonly number[] | null;
};

/** What the gateway knows of its volume. */
type VolumeFacts = ExportOffer & {
  readonly cluster: string | null;
  readonly identity: string | null;
  /** The newest generation of connections that may have reached a node. */
  readonly generation: number;
  readonly flushed: Stamp | null;
  readonly samples: readonly BlockSample[];
};

/** A write that is sent, or the ID of one that is answered. */
export type EvidenceEntry = RecordedWrite | number;
export type Evidence = VolumeFacts & {
  /** Whether the attachment has held the volume exclusively. */
  readonly wasHolder: boolean;
  /** Why the device has failed already, or null. */
  readonly failure: string | null;
  readonly entries: readonly EvidenceEntry[];
};

/** Storage that outlives the process. A call is complete when it returns, and a kill never leaves half of one. */
export type EvidenceStore = {
  replace(evidence: Evidence): void;
  append(entry: EvidenceEntry): void;
};

export function sectorHashes(data: Uint8Array): number[] {
  const hashes: number[] = [];
  for (let at = 0; at < data.length; at += DEVICE_SECTOR_BYTES)
    hashes.push(contentHashOf(data.subarray(at, at + DEVICE_SECTOR_BYTES)));
  return hashes;
}

function recordedWrite(id: number, write: Write): RecordedWrite {
  const { kind, first, count, keepHead, keepTail, body } = write;
  const from = (first * BLOCK_BYTES + keepHead) / DEVICE_SECTOR_BYTES;
  const to = ((first + count) * BLOCK_BYTES - keepTail) / DEVICE_SECTOR_BYTES;
  const data = body.subarray(dataOffset(write, 0) + keepHead, dataOffset(write, count) - keepTail);
  return { id, from, to, hashes: kind === DATA ? sectorHashes(data) : null };
}

/** Keeps the evidence of one device up to date, for a `FailoverGateway`. */
export class EvidenceRecorder {
  /** The evidence of the process that served the device before, until it has been checked. */
  predecessor: Evidence | null;
  /** The device's connection to the gateway, once it has one. */
  connection: Connection | null = null;
  private readonly store: EvidenceStore;
  private readonly writes = new WeakMap<TrackedRequest, RecordedWrite>();
  private saved: Evidence | null;
  private wasHolder: boolean;

  constructor(store: EvidenceStore, predecessor: Evidence | null) {
    this.store = store;
    this.predecessor = predecessor;
    this.saved = predecessor;
    this.wasHolder = predecessor?.wasHolder === true;
  }

  sent(request: TrackedRequest, write: Write): void {
    if (request.connection !== this.connection) return;
    const recorded = recordedWrite(request.id, write);
    this.writes.set(request, recorded);
    this.store.append(recorded);
  }

  answered(request: TrackedRequest): void {
    if (this.writes.has(request)) this.store.append(request.id);
  }

  /** Notes that the attachment holds the volume, if a node says so or has taken its write. Returns whether that is new. */
  learnsHold(lineage: Lineage | null, hasWritten: boolean): boolean {
    const holds = lineage?.isHolder === true || (hasWritten && lineage?.isExclusive === true);
    const isNew = holds && !this.wasHolder;
    this.wasHolder ||= holds;
    return isNew;
  }

  /** Stores the evidence again, with only those writes that are still `unflushed`. */
  save(facts: VolumeFacts, unflushed: readonly TrackedRequest<WriteOperation>[]): void {
    const entries = unflushed.flatMap((request): EvidenceEntry[] => {
      const write = this.writes.get(request);
      if (write === undefined) return [];
      return request.operation.stamp === null ? [write] : [write, write.id];
    });
    // A device stays as writable as it was set up.
    const { isReadOnly } = this.saved ?? facts;
    this.saved =
      this.predecessor === null
        ? { ...facts, isReadOnly, wasHolder: this.wasHolder, failure: null, entries }
        : { ...this.predecessor, generation: facts.generation };
    this.store.replace(this.saved);
  }

  /** Makes every successor fail the device. */
  fail(failure: string): void {
    if (this.saved !== null) this.store.replace({ ...this.saved, failure });
  }
}
