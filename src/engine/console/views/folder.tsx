/**
 * One folder of a bucket, a page at a time. Files and folders can be dropped on it.
 */

import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import { sizeText } from "../../base/text.ts";
import { type ListingScope, listPage, type ObjectEntry } from "../api/objects.ts";
import { callS3, grantedPrefixes } from "../api/session.ts";
import type { StringMap } from "../api/sign.ts";
import { enqueueUploads, listDroppedFiles } from "../api/uploads.ts";
import { Dialog, DialogButton, type FormReader, fieldsOf } from "../parts/dialog.tsx";
import {
  Breadcrumbs,
  Button,
  ErrorNotice,
  Field,
  SafeText,
  Table,
  timeText,
} from "../parts/elements.tsx";
import { hrefOf, navigateTo, parentPrefix, usePages } from "../parts/state.ts";
import { BucketBadges } from "./buckets.tsx";
import { DeleteObjects } from "./delete.tsx";
import { DownloadObjects } from "./download.tsx";

const EMPTY = "Nothing is here. Drop files or folders to upload them.";

type Add = (named: [string, File][]) => void;

export function Folder(listing: ListingScope): JSX.Element {
  const { bucket, prefix, hasVersions } = listing;
  const [folder, view] = [parentPrefix(prefix), hasVersions ? "deleted" : ""];
  const [ticked, setTicked] = useState<readonly string[]>([]);
  const [isOver, setOver] = useState(false);
  const [dropError, setDropError] = useState<unknown>(undefined);
  const pages = usePages(async (from: StringMap | undefined) => {
    const { items, next } = await listPage(listing, { ...from, delimiter: "/" });
    // Hide old versions, and the empty marker object of the folder itself.
    const isShown = ({ key, size, isLatest }: ObjectEntry): boolean =>
      isLatest && (key !== folder || size > 0);
    return { items: items.filter(isShown), next };
  });
  const all = pages.value?.items ?? [];
  const chosen = all.filter(({ key }) => ticked.includes(key));
  const add: Add = (named) => enqueueUploads(bucket, folder, named);
  const onDrop = ({ dataTransfer }: DragEvent): void => {
    const entries = [...(dataTransfer?.items ?? [])].flatMap(
      (item) => item.webkitGetAsEntry() ?? [],
    );
    setOver(false);
    listDroppedFiles(entries).then(add, setDropError);
  };
  const find = (event: Event): void => {
    event.preventDefault();
    const field = fieldsOf(event.currentTarget as HTMLFormElement);
    navigateTo({ view, bucket, prefix: folder + field("start") });
  };
  const create = async (field: FormReader): Promise<void> => {
    const key = `${folder}${field("name").replace(/\/$/, "")}/`;
    await callS3({ method: "PUT", path: `${bucket}/${key}`, headers: { "if-none-match": "*" } });
    navigateTo({ bucket, prefix: key });
  };
  const tick = (label: string, entries: readonly { key: string }[]): JSX.Element => {
    const keys = entries.map(({ key }) => key);
    const isTicked = keys.every((key) => ticked.includes(key));
    const others = ticked.filter((key) => !keys.includes(key));
    const toggle = (): void => setTicked(isTicked ? others : [...others, ...keys]);
    return <input type="checkbox" aria-label={label} checked={isTicked} onChange={toggle} />;
  };
  const row = ({ key, kind, size, modified }: ObjectEntry): JSX.Element => (
    <tr key={key}>
      <td>{tick(`Select ${key}`, [{ key }])}</td>
      <th>
        <SafeText
          text={key.slice(folder.length) || key}
          to={kind === "folder" ? { view, bucket, prefix: key } : { bucket, key }}
          icon={kind}
        />
      </th>
      <td>
        {kind === "object" && sizeText(size)}
        {kind === "marker" && <span class="badge">deleted</span>}
      </td>
      <td class="wide">{timeText(modified)}</td>
    </tr>
  );
  return (
    <section
      aria-label="Folder"
      class="stack target"
      onDragOver={() => setOver(true)}
      onDragLeave={() => setOver(false)}
      onDrop={onDrop}
    >
      <Breadcrumbs bucket={bucket} path={folder}>
        <BucketBadges bucket={bucket} />
        {grantedPrefixes(bucket).includes("") && (
          <a class="button" href={hrefOf({ view: "settings", bucket })}>
            Settings
          </a>
        )}
        <DialogButton label="New folder">
          <Dialog title="Create a folder" verb="Create" action={create}>
            <Field label="Name" name="name" required />
          </Dialog>
        </DialogButton>
        <Picker add={add} isFolder />
        <Picker add={add} isFolder={false} />
      </Breadcrumbs>
      <ErrorNotice error={dropError} />
      <section class={`panel stack objects ${isOver ? "over" : ""}`}>
        <div class="row">
          <form class="grow" onSubmit={find}>
            <input
              type="search"
              name="start"
              aria-label="Find by prefix"
              placeholder="Find by prefix"
              defaultValue={prefix.slice(folder.length)}
            />
          </form>
          {chosen.length > 0 && (
            <DialogButton label={`Download ${chosen.length} selected`}>
              <DownloadObjects bucket={bucket} chosen={chosen} />
            </DialogButton>
          )}
          {chosen.length > 0 && (
            <DialogButton label={`Delete ${chosen.length} selected`} class="bad">
              <DeleteObjects bucket={bucket} chosen={chosen} />
            </DialogButton>
          )}
          <Field
            label="Show deleted"
            type="checkbox"
            checked={hasVersions}
            onChange={() => navigateTo({ view: hasVersions ? "" : "deleted", bucket, prefix })}
          />
        </div>
        <Table
          pages={pages}
          columns={[tick("Select all", all), "Name", "Size", "Modified"]}
          empty={prefix === folder ? EMPTY : "No name begins like that."}
        >
          {row}
        </Table>
      </section>
    </section>
  );
}

function Picker({ add, isFolder }: { add: Add; isFolder: boolean }): JSX.Element {
  const input = useRef<HTMLInputElement | null>(null);
  const take = ({ currentTarget }: Event): void => {
    const picker = currentTarget as HTMLInputElement;
    add([...(picker.files ?? [])].map((file) => [file.webkitRelativePath || file.name, file]));
    picker.value = "";
  };
  return (
    <>
      <Button
        label={isFolder ? "Upload folder" : "Upload files"}
        class={isFolder ? "wide" : "main"}
        onClick={() => input.current?.click()}
      />
      <input
        ref={input}
        type="file"
        hidden
        multiple
        onChange={take}
        {...{ webkitdirectory: isFolder }}
      />
    </>
  );
}
