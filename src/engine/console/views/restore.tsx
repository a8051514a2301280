/**
 * The dialog that brings back the deleted objects of a selection, each as its newest version.
 */
import type { JSX } from "preact";
import { listSelectedPages, type ObjectEntry, restoreVersion } from "../api/objects.ts";
import type { StringMap } from "../api/sign.ts";
import { type BulkProps, refusalsFor, useBulk } from "../parts/bulk.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Await } from "../parts/elements.tsx";
import { useLoad } from "../parts/state.ts";
import { totalText } from "./buckets.tsx";
import { checkVersioning, UNKNOWN_VERSIONING, versioningOf } from "./delete.tsx";

/** How many copies are requested at once. */
const BATCH_COUNT = 8;
const EFFECTS: StringMap = {
  Enabled: "The others stay.",
  Suspended: "It replaces what was stored while versioning was off.",
};

/** What a restore does to an object's other versions. */
export const restoreEffect = (versioning: string | null | undefined): string =>
  EFFECTS[versioning ?? ""] ?? UNKNOWN_VERSIONING;

/** Yields the newest version of each selected object that is deleted. */
async function* listRestorable(
  bucket: string,
  chosen: readonly ObjectEntry[],
  signal: AbortSignal,
): AsyncGenerator<readonly ObjectEntry[]> {
  const wanted = chosen.filter(({ kind }) => kind !== "object");
  let deletedKey: string | null = null;
  let batch: ObjectEntry[] = [];
  for await (const page of listSelectedPages(bucket, wanted, true, signal))
    for (const entry of page) {
      if (entry.kind === "marker" && entry.isLatest) deletedKey = entry.key;
      if (entry.kind === "marker" || entry.key !== deletedKey) continue;
      deletedKey = null;
      if (batch.push(entry) < BATCH_COUNT) continue;
      yield batch;
      batch = [];
    }
  if (batch.length > 0) yield batch;
}

export function RestoreObjects(props: BulkProps): JSX.Element {
  const { bucket } = props;
  const { chosen, closed, progress, run } = useBulk(props, "restored");
  const versioning = useLoad(() => versioningOf(bucket)).value;
  const total = useLoad(async (signal) => {
    const sum = { count: 0, bytes: 0 };
    for await (const batch of listRestorable(bucket, chosen, signal)) {
      sum.count += batch.length;
      for (const { size } of batch) sum.bytes += size;
    }
    return sum;
  }, chosen);
  const restore = (): Promise<void> =>
    run({
      count: total.value?.count ?? 0,
      batches: listRestorable(bucket, chosen, closed),
      async act(batch) {
        await checkVersioning(bucket, versioning);
        const copies = batch.map((entry) =>
          restoreVersion(bucket, entry, true).then(() => [], refusalsFor([entry])),
        );
        return (await Promise.all(copies)).flat();
      },
    });
  const isBlocked = !total.value?.count || versioning === undefined;
  return (
    <Dialog title="Restore" verb="Restore" isBlocked={isBlocked} action={restore}>
      <Await for={total}>
        {(sum) => (
          <p>
            This brings back {totalText(sum, "deleted object")}. A copy of the newest version of
            each becomes the current one. {versioning !== undefined && restoreEffect(versioning)}
          </p>
        )}
      </Await>
      {progress && <p role="status">{progress}</p>}
    </Dialog>
  );
}
