/**
 * The dialog that deletes objects and folders. It first counts what it would delete.
 */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { deleteEntries, listSelectedPages, type ObjectEntry } from "../api/objects.ts";
import { RequestFailure } from "../api/send.ts";
import { fetchXml } from "../api/session.ts";
import { type BulkProps, useBulk } from "../parts/bulk.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Await, Field, SafeText } from "../parts/elements.tsx";
import { useLoad } from "../parts/state.ts";
import { totalText } from "./buckets.tsx";

const NAMED_MAX = 5;
const storedMs = ({ modified }: ObjectEntry): number => Date.parse(modified ?? "") || 0;

/** A bucket's versioning status. It is empty if versioning was never enabled, and null if this key may not read it. */
export const versioningOf = (bucket: string): Promise<string | null> =>
  fetchXml({ path: bucket, query: { versioning: "" } }).then(
    (xml) => xml.text("Status") ?? "",
    (error: unknown) =>
      error instanceof RequestFailure && error.status === 403 ? null : Promise.reject(error),
  );

export const UNKNOWN_VERSIONING = "Your key may not read whether this bucket keeps versions.";

/** Throws unless the versioning is still the one on which a dialog has based its promise. */
export async function checkVersioning(
  bucket: string,
  shown: string | null | undefined,
): Promise<void> {
  if ((await versioningOf(bucket)) !== shown)
    throw new Error("The bucket's versioning has changed. Cancel, and look again.");
}

export function DeleteObjects(props: BulkProps): JSX.Element {
  const { bucket } = props;
  const { chosen, closed, progress, run } = useBulk(props, "deleted");
  const [hasVersions, setHasVersions] = useState(false);
  const versioning = useLoad(() => versioningOf(bucket)).value;
  const total = useLoad(
    async (signal) => {
      const sum = { count: 0, bytes: 0, newestMs: 0 };
      for await (const page of listSelectedPages(bucket, chosen, hasVersions, signal)) {
        sum.count += page.length;
        for (const { size } of page) sum.bytes += size;
        sum.newestMs = Math.max(sum.newestMs, ...page.map(storedMs));
      }
      return sum;
    },
    hasVersions,
    chosen,
  );
  const isKept = versioning === "Enabled" && !hasVersions;
  const isUnknown = versioning === null && !hasVersions;
  const otherwise = isUnknown
    ? `${UNKNOWN_VERSIONING} If not, they are gone for good.`
    : "It cannot be undone.";
  const outcome = isKept ? "Their versions stay, and can be brought back." : otherwise;
  const isNew = (entry: ObjectEntry): boolean => storedMs(entry) > (total.value?.newestMs ?? 0);
  const remove = (): Promise<void> =>
    run({
      count: total.value?.count ?? 0,
      batches: listSelectedPages(bucket, chosen, hasVersions, closed),
      async act(batch) {
        if (isKept) await checkVersioning(bucket, versioning);
        closed.throwIfAborted();
        const reason = "It was stored since the count.";
        const kept = batch.filter(isNew).map(({ key }) => ({ key, reason }));
        const counted = batch.filter((entry) => !isNew(entry));
        return [...kept, ...(await deleteEntries(bucket, counted))];
      },
    });
  return (
    <Dialog
      title="Delete"
      verb="Delete"
      isDanger
      isBlocked={!total.value || versioning === undefined}
      action={remove}
    >
      <ul>
        {chosen.slice(0, NAMED_MAX).map(({ key }) => (
          <li key={key}>
            <SafeText text={key} />
          </li>
        ))}
        {chosen.length > NAMED_MAX && <li>and {chosen.length - NAMED_MAX} more</li>}
      </ul>
      <Await for={total}>
        {(sum) => (
          <p class="note warn">
            This deletes {totalText(sum, hasVersions ? "version" : "object")}.{" "}
            {versioning !== undefined && outcome}
          </p>
        )}
      </Await>
      {(versioning || versioning === null) && (
        <Field
          label="Delete all their versions too"
          type="checkbox"
          onChange={() => setHasVersions(!hasVersions)}
        />
      )}
      {progress && <p role="status">{progress}</p>}
    </Dialog>
  );
}
