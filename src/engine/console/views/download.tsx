/**
 * The dialog that downloads a selection. Each object is a download of its own, so the tab holds no data.
 */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { listSelectedPages, type ObjectEntry } from "../api/objects.ts";
import { presignedLink } from "../api/session.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Await } from "../parts/elements.tsx";
import { useLoad } from "../parts/state.ts";
import { totalText } from "./buckets.tsx";

const FILES_MAX = 100;
/** Chromium drops the downloads beyond ten in a second. */
const PAUSE_MS = 200;

export function DownloadObjects(props: {
  bucket: string;
  chosen: readonly ObjectEntry[];
}): JSX.Element {
  const [closed] = useState(new AbortController());
  useEffect(() => () => closed.abort(), []);
  const files = useLoad(async (signal) => {
    const all: ObjectEntry[] = [];
    for await (const page of listSelectedPages(props.bucket, props.chosen, false, signal)) {
      all.push(...page.filter(({ key, size }) => size > 0 || !key.endsWith("/")));
      if (all.length > FILES_MAX) throw new Error(`For over ${FILES_MAX} files, use an S3 client.`);
    }
    return { all, count: all.length, bytes: all.reduce((sum, { size }) => sum + size, 0) };
  });
  const save = async (): Promise<void> => {
    for (const { key } of files.value?.all ?? []) {
      closed.signal.throwIfAborted();
      const href = presignedLink({ path: `${props.bucket}/${key}` });
      Object.assign(document.createElement("a"), { href, download: "" }).click();
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
  };
  return (
    <Dialog title="Download" verb="Download" isBlocked={!files.value?.count} action={save}>
      <Await for={files}>{(sum) => <p>This saves {totalText(sum, "file")}.</p>}</Await>
      <p class="muted">Folders are not kept. Your browser may ask to allow several downloads.</p>
    </Dialog>
  );
}
