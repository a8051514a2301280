/**
 * Repairs under-replicated chunks: those whose PUT could not make every copy. Their rows may be
 * many while a node is down, and then are that node's work. So a round over them goes at full speed
 * only when the stores that answer have changed, or while it finds work. Otherwise it reads a page
 * in each call, and then pauses until the S3 metadata changes.
 */
import { sleep } from "../../../host/host.ts";
import type { Task } from "../../../host/task.ts";
import { lastS3Version } from "../../metadata/format.ts";
import { nextRowKey } from "../../metadata/rows.ts";
import { keyParts, prefixes } from "../../metadata/schema.ts";
import { PAGE_ROWS, readBarrier, type S3Deps } from "../deps.ts";
import type { Placement } from "../placement.ts";
import { newRepairReport, type Repairer } from "./repair.ts";

type Parts = {
  readonly deps: S3Deps;
  readonly placement: Placement;
  readonly repairer: Repairer;
};

export class ReplicaBackfill {
  /** Whether this node has tried to make every copy that it missed before its start. */
  hasCaughtUp = false;
  private readonly parts: Parts;
  /** The key at which the scan of under-replicated chunks continues, or null between scans. */
  private from: Uint8Array | null = null;
  private isUnthrottled = false; // this round runs at full speed
  /** The placement state and metadata version at the last round's start. A null version forces another round. */
  private seen: { readonly situation: string; version: number | null } | null = null;

  constructor(parts: Parts) {
    this.parts = parts;
  }

  *repair(): Task {
    const { deps, placement, repairer } = this.parts;
    if (!this.hasCaughtUp) yield* readBarrier(deps);
    const { situation } = placement;
    const version = deps.read(lastS3Version);
    const isNew = situation !== this.seen?.situation;
    if (this.seen === null || isNew || (this.from === null && version !== this.seen.version)) {
      this.seen = { situation, version };
      this.from = prefixes.owed;
      this.isUnthrottled = isNew;
    }
    for (let { from } = this; from !== null; { from } = this) {
      const start = from;
      const report = newRepairReport();
      const page = deps.read((rows) => rows.page(prefixes.owed, start, PAGE_ROWS));
      yield* repairer.visit(
        repairer.chunksOf(page.map(({ key }) => keyParts.chunk(key))),
        report,
        null,
      );
      const last = page[PAGE_ROWS - 1];
      this.from = last === undefined ? null : nextRowKey(last.key);
      if (report.failed > 0) this.seen.version = null;
      if (this.from === null) this.hasCaughtUp = true;
      else if (this.isUnthrottled || report.copied > 0) yield* sleep(deps, 1, "scan");
      else return;
    }
  }
}
