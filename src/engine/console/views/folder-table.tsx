/**
 * The table of a folder: its pages of rows, its search, and a selection that spans the pages.
 */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { sizeText } from "../../base/text.ts";
import { type Extent, publicExtentOf } from "../../s3/api/survey/answer.ts";
import { type FolderRows, type FolderScope, readFolderRows } from "../api/folder-rows.ts";
import type { ObjectEntry } from "../api/objects.ts";
import type { StringMap } from "../api/sign.ts";
import { DialogButton, fieldsOf } from "../parts/dialog.tsx";
import { Button, ErrorNotice, Field, SafeText, Table, timeText } from "../parts/elements.tsx";
import { navigateTo, parentPrefix, useLoad, usePages } from "../parts/state.ts";
import { fetchAccess, PublicBadge } from "./access.tsx";
import { DeleteObjects } from "./delete.tsx";
import { DownloadObjects } from "./download.tsx";
import { RestoreObjects } from "./restore.tsx";

const PAGE_ROWS = 100;
const SELECTED_ROWS_MAX = 100_000;
const EMPTY = "Nothing is here. Drop files or folders to upload them.";

/** A read of rows that has taken more than one answer, and is not over. */
type Reading = { readonly rows: FolderRows; stop(): void };

/** Reads rows and shows the progress. After a stop, the result has the rows so far, and `next` goes on from there. */
function useReading(scope: FolderScope) {
  const [reading, setReading] = useState<Reading | null>(null);
  const read = (from: StringMap, countMax: number, signal: AbortSignal): Promise<FolderRows> => {
    const stopped = new AbortController();
    let soFar: FolderRows | undefined;
    const either = AbortSignal.any([signal, stopped.signal]);
    return readFolderRows(scope, from, countMax, either, (rows) => {
      soFar = rows;
      setReading({ rows, stop: () => stopped.abort() });
    })
      .catch((error: unknown) => (stopped.signal.aborted && soFar ? soFar : Promise.reject(error)))
      .finally(() => setReading((shown) => (shown?.rows === soFar ? null : shown)));
  };
  return [reading, read] as const;
}

const Progress = ({ reading }: { reading: Reading | null }): JSX.Element | null =>
  reading && (
    <div class="row">
      <p class="grow muted" role="status">
        Looked at {reading.rows.readCount.toLocaleString()} names so far…
      </p>
      <Button label="Stop" onClick={reading.stop} />
    </div>
  );

/** The ticked rows of all pages, by their keys. */
function useSelection(scope: FolderScope) {
  const [ticked, setTicked] = useState<ReadonlyMap<string, ObjectEntry>>(new Map());
  const [isAll, setAll] = useState(false);
  const [error, setError] = useState<unknown>(undefined);
  const [reading, read] = useReading(scope);
  const running = useRef<AbortController | null>(null);
  useEffect(() => () => running.current?.abort(), []);
  const select = (entries: readonly ObjectEntry[], isWholeFolder = false): void => {
    running.current?.abort();
    setTicked(new Map(entries.map((entry) => [entry.key, entry])));
    setAll(isWholeFolder);
    setError(undefined);
  };
  const selectAll = async (): Promise<void> => {
    select([], true);
    running.current = new AbortController();
    const { signal } = running.current;
    try {
      const { items, next } = await read({}, SELECTED_ROWS_MAX, signal);
      if (next !== null && items.length === SELECTED_ROWS_MAX)
        throw new Error(
          `There are over ${SELECTED_ROWS_MAX.toLocaleString()} rows. Search for fewer, or select the folder itself.`,
        );
      select(items, next === null);
    } catch (failure) {
      if (signal.aborted) return;
      select([]);
      setError(failure);
    }
  };
  return { ticked, isAll, error, reading, select, selectAll };
}

/** How much of each row anyone can read without a key, by the row's key. */
function usePublicExtents(bucket: string, entries: readonly ObjectEntry[]): Map<string, Extent> {
  const [places = [], objects = []] = ["folder", "object"].map((wanted) =>
    entries.filter(({ kind }) => kind === wanted).map(({ key }) => key),
  );
  const keys = [...places, ...objects];
  const { value } = useLoad(
    async (signal) =>
      keys.length === 0 ? null : fetchAccess({ bucket, places, objects, as: "" }, signal),
    JSON.stringify([bucket, keys]),
  );
  return new Map(keys.map((key, at) => [key, publicExtentOf(value?.places[at])]));
}

export function FolderTable(scope: FolderScope): JSX.Element {
  const { bucket, prefix, hasVersions, search } = scope;
  const [folder, view] = [parentPrefix(prefix), hasVersions ? "deleted" : ""];
  const [reading, read] = useReading(scope);
  const pages = usePages((from: StringMap | undefined, signal) =>
    read(from ?? {}, PAGE_ROWS, signal),
  );
  const { ticked, isAll, select, ...selection } = useSelection(scope);
  const early = reading?.rows.items.length ? { items: reading.rows.items, next: null } : undefined;
  const shown = pages.value ?? early;
  const publicExtents = usePublicExtents(bucket, pages.value?.items ?? []);
  // A ticked row counts as it was last shown.
  const shownByKey = new Map(shown?.items.map((entry) => [entry.key, entry]));
  const chosen = Array.from(ticked.values(), (entry) => shownByKey.get(entry.key) ?? entry);
  const find = (event: Event): void => {
    event.preventDefault();
    const field = fieldsOf(event.currentTarget as HTMLFormElement);
    navigateTo({ view, bucket, prefix, search: field("search").trim() });
  };
  const row = (entry: ObjectEntry): JSX.Element => {
    const { key, kind, size, modified } = entry;
    // A search finds the empty object that stands for a folder.
    const isFolder = kind === "folder" || (size === 0 && key.endsWith("/"));
    const toggle = (): void =>
      select(ticked.has(key) ? chosen.filter((each) => each.key !== key) : [...chosen, entry]);
    return (
      <tr key={key}>
        <td>
          <input
            type="checkbox"
            aria-label={`Select ${key}`}
            checked={ticked.has(key)}
            onChange={toggle}
          />
        </td>
        <th>
          <SafeText
            text={key.slice(folder.length) || key}
            to={isFolder ? { view, bucket, prefix: key } : { bucket, key }}
            icon={isFolder ? "folder" : kind}
          />
        </th>
        <td>
          {kind === "object" && !isFolder && sizeText(size)}
          {kind === "marker" && <span class="badge">deleted</span>}{" "}
          <PublicBadge extent={publicExtents.get(key) ?? "none"} />
        </td>
        <td class="wide">{timeText(modified)}</td>
      </tr>
    );
  };
  const tickAll = (
    <input
      type="checkbox"
      aria-label="Select all"
      checked={isAll}
      onChange={() => (isAll ? select([]) : selection.selectAll())}
    />
  );
  const selected = `${chosen.length.toLocaleString()} selected`;
  const emptyText = (): string => {
    if (shown?.next) return "Nothing was found before the stop. Next goes on from there.";
    if (pages.number > 1) return "There is nothing more.";
    return search === "" ? EMPTY : "No name in this folder or below it has that text.";
  };
  return (
    <>
      <div class="row">
        <form class="grow" onSubmit={find}>
          <input
            type="search"
            name="search"
            aria-label="Search this folder"
            placeholder="Search this folder"
            defaultValue={search}
          />
        </form>
        {chosen.length > 0 && (
          <>
            <DialogButton label={`Download ${selected}`}>
              <DownloadObjects bucket={bucket} chosen={chosen} />
            </DialogButton>
            <DialogButton label={`Delete ${selected}`} class="bad">
              <DeleteObjects bucket={bucket} chosen={chosen} after={select} />
            </DialogButton>
            {hasVersions && chosen.some(({ kind }) => kind !== "object") && (
              <DialogButton label={`Restore ${selected}`}>
                <RestoreObjects bucket={bucket} chosen={chosen} after={select} />
              </DialogButton>
            )}
          </>
        )}
        <Field
          label="Show deleted"
          type="checkbox"
          checked={hasVersions}
          onChange={() =>
            navigateTo({ view: hasVersions ? "" : "deleted", bucket, prefix, search })
          }
        />
      </div>
      <ErrorNotice error={selection.error} />
      <Progress reading={selection.reading ?? reading} />
      <Table
        pages={{ ...pages, ...(shown && { value: foldersFirst(shown) }) }}
        columns={[tickAll, "Name", "Size", "Modified"]}
        empty={emptyText()}
      >
        {row}
      </Table>
    </>
  );
}

const foldersFirst = <Rows extends Pick<FolderRows, "items">>(rows: Rows): Rows => ({
  ...rows,
  items: rows.items.toSorted((a, b) => Number(b.kind === "folder") - Number(a.kind === "folder")),
});
