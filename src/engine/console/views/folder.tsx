/**
 * One folder of a bucket. Files and folders can be dropped on it.
 */

import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import type { FolderScope } from "../api/folder-rows.ts";
import { ifTaken } from "../api/send.ts";
import { callS3, grantedPrefixes } from "../api/session.ts";
import { enqueueUploads, listDroppedFiles } from "../api/uploads.ts";
import { checkedBy } from "../parts/checked.ts";
import { Dialog, DialogButton, type FormReader } from "../parts/dialog.tsx";
import { Breadcrumbs, Button, ErrorNotice, Field } from "../parts/elements.tsx";
import { hrefOf, navigateTo, parentPrefix } from "../parts/state.ts";
import { BucketBadges } from "./buckets.tsx";
import { FolderTable } from "./folder-table.tsx";

type Add = (named: [string, File][]) => void;

function checkFolderName(typed: string): void {
  for (const name of typed.replace(/\/$/, "").split("/")) {
    if (["", ".", ".."].includes(name))
      throw new Error("A folder needs a name, and it cannot be . or .. either.");
    if (name.trim() !== name)
      throw new Error("A folder's name cannot begin or end with white space.");
  }
}

export function Folder(scope: FolderScope): JSX.Element {
  const { bucket, prefix } = scope;
  const folder = parentPrefix(prefix);
  const [isOver, setOver] = useState(false);
  const [dropError, setDropError] = useState<unknown>(undefined);
  const add: Add = (named) => enqueueUploads(bucket, folder, named);
  const onDrop = ({ dataTransfer }: DragEvent): void => {
    const entries = [...(dataTransfer?.items ?? [])].flatMap(
      (item) => item.webkitGetAsEntry() ?? [],
    );
    setOver(false);
    listDroppedFiles(entries).then(add, setDropError);
  };
  const create = async (field: FormReader): Promise<void> => {
    const key = `${folder}${field("name").replace(/\/$/, "")}/`;
    await callS3({
      method: "PUT",
      path: `${bucket}/${key}`,
      headers: { "if-none-match": "*" },
    }).catch(ifTaken("A folder of this name exists already."));
    navigateTo({ bucket, prefix: key });
  };
  return (
    <section
      aria-label="Folder"
      class="stack target"
      onDragOver={() => setOver(true)}
      onDragLeave={() => setOver(false)}
      onDrop={onDrop}
    >
      <Breadcrumbs bucket={bucket} path={folder}>
        <BucketBadges bucket={bucket} prefix={folder} />
        {grantedPrefixes(bucket).includes("") && (
          <a class="button" href={hrefOf({ view: "settings", bucket })}>
            Settings
          </a>
        )}
        <DialogButton label="New folder">
          <Dialog title="Create a folder" verb="Create" action={create}>
            <Field label="Name" name="name" required {...checkedBy(checkFolderName)} />
          </Dialog>
        </DialogButton>
        <Picker add={add} isFolder />
        <Picker add={add} isFolder={false} />
      </Breadcrumbs>
      <ErrorNotice error={dropError} />
      <section class={`panel stack objects ${isOver ? "over" : ""}`}>
        <FolderTable {...scope} />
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
